//! Tests of [`Applier`]: applying entries, sessions, snapshots and persistent state machines.

mod comparison;
mod keys;
mod upgrades;
mod verification;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    Commands, NodeId, Payload, ProposalId, SerdeSnapshot, SessionId, snapshot_with_serde,
};
use serde::{Deserialize, Serialize};

use super::*;
use crate::fixtures::voters;

/// Adds up its commands, and records their log times. Panics on command 13.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sum(u64, Vec<u64>);

impl StateMachine for Sum {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, at: ApplyContext, add: u64) -> u64 {
        assert!(add != 13, "unlucky");
        self.0 += add;
        self.1.push(at.time.0);
        self.0
    }

    snapshot_with_serde!();
}

fn entry(index: u64, time: u64, commands: &[u64]) -> Entry {
    let mut body = BytesMut::new();
    for command in commands {
        Commands::push(&mut body, &command.into_bytes().unwrap()).unwrap();
    }
    let count = commands.len() as u32;
    let kind = EntryKind::Commands;
    let body = body.freeze();
    let mut entry = Entry::new(kind, count, ProposalId::default(), LogTime(time), body);
    entry.index = Index(index);
    entry.generation = Generation::new(3, NodeId(1));
    entry
}

fn applier() -> Applier<Sum> {
    Applier::new(Sum::default(), voters(&[1]))
}

fn write_snapshot<S: StateMachine>(applier: &Applier<S>) -> (SnapshotMark, Vec<u8>) {
    let point = applier.snapshot().unwrap();
    let mut bytes = Vec::new();
    let mark = point.mark.clone();
    point.write_to(&mut bytes).unwrap();
    (mark, bytes)
}

#[test]
fn log_time_older_entries_and_restore_keeps_maximum() {
    let mut original = applier();
    let mut responses = Vec::new();
    original
        .apply(&entry(1, 50, &[1, 2]), |reply| responses.push(reply))
        .unwrap();
    original
        .apply(&entry(2, 20, &[3]), |reply| responses.push(reply))
        .unwrap();
    assert_eq!(responses, [1, 3, 6].map(Reply::Answer));
    let (mark, bytes) = write_snapshot(&original);
    let mut restored = applier();
    restored.restore(mark.clone(), &mut &bytes[..]).unwrap();
    assert_eq!(
        (restored.applied(), mark.generation),
        (Index(2), Generation::new(3, NodeId(1)))
    );
    restored
        .apply(&entry(3, 10, &[4]), |reply| responses.push(reply))
        .unwrap();
    assert_eq!(responses, [1, 3, 6, 10].map(Reply::Answer));
    assert!(restored.machine().1.iter().all(|time| *time == 50));
}

#[test]
fn apply_panic_or_undecodable_command_fails() {
    let mut applier = applier();
    let failure = applier.apply(&entry(1, 0, &[1, 13]), drop).unwrap_err();
    assert!(failure.0.contains("entry 1 command 1"), "{failure}");
    assert!(
        failure
            .0
            .contains("panicked: unlucky; the node stops here at every start"),
        "{failure}"
    );
    assert_eq!(applier.applied(), Index::ZERO);
    let mut broken = entry(1, 0, &[1]);
    broken.body = Bytes::from_static(&[9, 0, 0, 0, 1]);
    assert!(applier.apply(&broken, drop).is_err());
    let mut foreign = entry(1, 0, &[1]);
    foreign.body = Bytes::from_static(&[1, 0, 0, 0, 0x80]);
    let failure = applier.apply(&foreign, drop).unwrap_err();
    assert!(
        failure.0.contains("another version of it wrote them"),
        "{failure}"
    );
}

/// Entry 3 after entry 1 is a gap, and entry 1 again is a duplicate. Both are rejected, and entry 2
/// is still applied.
#[test]
fn apply_gap_or_duplicate_fails_without_effect() {
    let mut applier = applier();
    applier.apply(&entry(1, 0, &[1]), drop).unwrap();
    for index in [3, 1] {
        let failure = applier.apply(&entry(index, 0, &[4]), drop).unwrap_err();
        assert_eq!(failure.0, format!("entry {index} does not follow entry 1"));
        assert_eq!((applier.applied(), applier.machine().0), (Index(1), 1));
    }
    applier.apply(&entry(2, 0, &[2]), drop).unwrap();
    assert_eq!((applier.applied(), applier.machine().0), (Index(2), 3));
}

fn in_session(index: u64, time: u64, commands: &[(SessionOp, u64)]) -> Entry {
    let mut body = BytesMut::new();
    for (op, command) in commands {
        Commands::push_in_session(&mut body, op, &command.into_bytes().unwrap()).unwrap();
    }
    let kind = EntryKind::Sessions;
    let count = commands.len() as u32;
    let mut entry = Entry::new(
        kind,
        count,
        ProposalId::default(),
        LogTime(time),
        body.freeze(),
    );
    entry.index = Index(index);
    entry
}

fn replies<S: StateMachine>(
    applier: &mut Applier<S>,
    entry: &Entry,
) -> Vec<Result<SessionAnswer, Error>> {
    let mut replies = Vec::new();
    applier
        .apply(entry, |reply| match reply {
            Reply::Session(reply) => replies.push(reply),
            Reply::Answer(_) => panic!("a response outside a session"),
        })
        .unwrap();
    replies
}

#[test]
fn session_retry_after_restore_returns_cached_response() {
    let mut original = applier();
    let opened = replies(
        &mut original,
        &in_session(1, 10, &[(SessionOp::Open { idle_max_ms: 100 }, 0)]),
    );
    let session = SessionId {
        index: Index(1),
        offset: 0,
    };
    assert_eq!(opened, [Ok(SessionAnswer::Opened(session))]);
    let command = |sequence| SessionOp::Command {
        session,
        sequence,
        acknowledged: 1,
    };
    let twice = [(command(1), 5), (command(2), 7), (command(1), 5)];
    let first = replies(&mut original, &in_session(2, 20, &twice));
    assert_eq!(first[0], first[2]);
    assert_eq!(original.machine().0, 12);

    let (mark, bytes) = write_snapshot(&original);
    let mut restored = applier();
    restored.restore(mark, &mut &bytes[..]).unwrap();
    let again = in_session(3, 30, &twice);
    assert_eq!(replies(&mut restored, &again), first);
    assert_eq!(replies(&mut original, &again), first);
    assert_eq!((original.machine().0, restored.machine().0), (12, 12));

    let late = in_session(4, 131, &twice[..1]);
    assert_eq!(
        replies(&mut original, &late),
        [Err(Error::SessionExpired { session })]
    );
    assert_eq!(original.machine().0, 12, "the command is not applied again");
}

/// A balance. A command withdraws its amount, or returns an error if the balance is too low.
/// Command 0 refills the balance.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Balance {
    remaining: u64,
    applied_count: u64,
}

impl StateMachine for Balance {
    type Command = u64;
    type Response = Result<u64, String>;

    fn apply(&mut self, _: ApplyContext, take: u64) -> Result<u64, String> {
        self.applied_count += 1;
        self.remaining = if take == 0 {
            100
        } else {
            self.remaining
                .checked_sub(take)
                .ok_or("insufficient balance")?
        };
        Ok(self.remaining)
    }

    snapshot_with_serde!();
}

/// An error response is cached like any other response. The retry would succeed by now, but it is
/// not applied.
#[test]
fn session_retry_of_error_response_returns_cached_error() {
    let balance = || Applier::new(Balance::default(), voters(&[1]));
    let mut original = balance();
    replies(
        &mut original,
        &in_session(1, 0, &[(SessionOp::Open { idle_max_ms: 100 }, 0)]),
    );
    let session = SessionId {
        index: Index(1),
        offset: 0,
    };
    let command = |sequence| SessionOp::Command {
        session,
        sequence,
        acknowledged: 1,
    };
    let first = replies(
        &mut original,
        &in_session(2, 0, &[(command(1), 7), (command(2), 0)]),
    );
    let Ok(SessionAnswer::Answered(error)) = &first[0] else {
        panic!("{first:?}")
    };
    let error = <Result<u64, String>>::decode(error.clone());
    assert_eq!(error, Ok(Err("insufficient balance".to_owned())));

    let (mark, bytes) = write_snapshot(&original);
    let mut restored = balance();
    restored.restore(mark, &mut &bytes[..]).unwrap();
    for applier in [&mut original, &mut restored] {
        assert_eq!(
            replies(applier, &in_session(3, 0, &[(command(1), 7)])),
            first[..1]
        );
        assert_eq!(
            (applier.machine().remaining, applier.machine().applied_count),
            (100, 2)
        );
    }
}

#[test]
fn restore_frees_old_sessions_before_reading_new_sessions() {
    let open = |index| in_session(index, 0, &[(SessionOp::Open { idle_max_ms: 100 }, 0)]);
    let mut original = applier();
    let mut lagging = applier();
    replies(&mut lagging, &open(1));
    replies(&mut original, &open(1));
    replies(&mut original, &open(2));
    let (mark, bytes) = write_snapshot(&original);
    let encode = |sessions: &Sessions| {
        let mut bytes = Vec::new();
        let snapshot = sessions.snapshot();
        snapshot.write_to(LogTime::ZERO, &mut bytes).unwrap();
        bytes
    };
    // The input ends inside the session table.
    let end = SnapshotHeader::len_with_sessions(&bytes).unwrap() as usize - 1;
    let failure = lagging.restore(mark, &mut &bytes[..end]).unwrap_err();
    assert_eq!(failure.0, "the sessions in the snapshot are damaged");
    assert_eq!(
        encode(&lagging.erased().sessions),
        encode(&Sessions::new(&Limits::CURRENT))
    );
}

/// A state machine that persists its own state after each entry.
#[derive(Default)]
struct Persistent {
    upto: Index,
    sum: u64,
    batches: Vec<usize>,
    omits_responses: bool,
}

impl StateMachine for Persistent {
    type Command = u64;
    type Response = u64;
    type Snapshot = SerdeSnapshot<u64>;

    fn apply(&mut self, _: ApplyContext, _: u64) -> u64 {
        unreachable!("the applier calls `apply_batch`")
    }

    fn apply_batch(
        &mut self,
        commands: impl Iterator<Item = Result<(ApplyContext, u64), Failure>>,
        mut reply: impl FnMut(u64),
    ) -> Result<(), Failure> {
        let batch = commands.collect::<Result<Vec<_>, _>>()?;
        let index = batch.first().map_or(self.upto, |(at, _)| at.index);
        assert!(index > self.upto, "entry {index} again");
        for (_, add) in &batch {
            self.sum += add;
            if !self.omits_responses {
                reply(self.sum);
            }
        }
        self.upto = index;
        self.batches.push(batch.len());
        Ok(())
    }

    fn applied(&self) -> Option<Index> {
        Some(self.upto)
    }

    fn snapshot(&self) -> SerdeSnapshot<u64> {
        SerdeSnapshot(self.sum)
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        self.sum = SerdeSnapshot::read_from(from)?;
        Ok(())
    }

    fn proofread(_: u32, from: &mut dyn Read) -> Result<(), Failure> {
        SerdeSnapshot::<u64>::read_from(from).map(drop)
    }
}

#[test]
fn apply_persisted_entries_are_skipped() {
    let machine = Persistent {
        upto: Index(2),
        sum: 3,
        ..Persistent::default()
    };
    let mut applier = Applier::new(machine, voters(&[1]));
    let mut responses = Vec::new();
    for (index, commands) in [(1, &[1][..]), (2, &[2]), (3, &[4, 8])] {
        applier
            .apply(&entry(index, 0, commands), |reply| responses.push(reply))
            .unwrap();
        // At entry 1 the state already includes entry 2. A member that restored such a snapshot
        // would apply entry 2 twice.
        assert_eq!(applier.snapshot().is_ok(), index >= 2, "entry {index}");
    }
    assert_eq!(responses, [7, 15].map(Reply::Answer));
    assert_eq!(applier.machine().batches, [2], "one batch per entry");
    let opened = replies(
        &mut applier,
        &in_session(4, 0, &[(SessionOp::Open { idle_max_ms: 9 }, 0)]),
    );
    assert!(
        matches!(opened[..], [Err(Error::Refused { .. })]),
        "{opened:?}"
    );
}

#[test]
fn restore_already_persisted_index_keeps_state() {
    let mut writer = Applier::new(Persistent::default(), voters(&[1]));
    (1..=3).for_each(|index| writer.apply(&entry(index, 0, &[index]), drop).unwrap());
    let (mark, bytes) = write_snapshot(&writer);
    for (upto, expected) in [(5, 100), (3, 100), (2, 6)] {
        let machine = Persistent {
            upto: Index(upto),
            sum: 100,
            ..Persistent::default()
        };
        let mut reader = Applier::new(machine, voters(&[1]));
        reader.restore(mark.clone(), &mut &bytes[..]).unwrap();
        assert_eq!(
            (reader.machine().sum, reader.applied()),
            (expected, Index(3))
        );
    }
}

#[test]
fn apply_missing_responses_fails() {
    let machine = Persistent {
        omits_responses: true,
        ..Persistent::default()
    };
    let mut applier = Applier::new(machine, voters(&[1]));
    let failure = applier.apply(&entry(1, 0, &[1, 2]), drop).unwrap_err();
    assert!(failure.0.contains("0 responses to 2 commands"), "{failure}");
}

#[test]
fn snapshot_expired_session_is_omitted() {
    let mut applier = applier();
    applier.apply(&entry(1, 10, &[1]), drop).unwrap();
    let without = write_snapshot(&applier).1.len();
    replies(
        &mut applier,
        &in_session(2, 10, &[(SessionOp::Open { idle_max_ms: 100 }, 0)]),
    );
    applier.apply(&entry(3, 110, &[]), drop).unwrap();
    assert!(
        write_snapshot(&applier).1.len() > without,
        "a session is still valid at its expiry time"
    );
    applier.apply(&entry(4, 111, &[]), drop).unwrap();
    assert_eq!(write_snapshot(&applier).1.len(), without);
}
