//! Tests of the stored bytes of a tablet's snapshots and commands, and of damaged input.

use quorate_consensus_api::{LogTime, NodeId, Payload, Snapshot, StateMachine};
use quorate_partitions::{KeyRange, Partition};
use quorate_testkit::Random;

use super::{LIMITS, Log, NOON, at, bytes, committed, delete, put, read, scanned};
use crate::protocol::{Command, Keys, LoadAction, QueueAction, Resolution, Step, TicketUse};
use crate::tablet::Tablet;
use crate::time::HybridTime;

/// Returns a tablet with data in every part of the state of version 1, and a command of each kind
/// that version 1 has added.
fn sample_state_1() -> (Log, Vec<Command>) {
    let mut log = Log::new();
    let [holding, decided] = ["x", "a"].map(|primary| log.attempt(primary));
    let key = bytes("q");
    let keys = Keys::from([bytes("a")]);
    let after = at(NOON);
    let load = |action| Step::Load {
        keys: keys.clone(),
        id: 5,
        action,
    };
    let queue = |action| Step::Queue {
        key: key.clone(),
        ticket: 6,
        action,
    };
    let mut conditions = Box::new(scanned("m", "m\0"));
    conditions.values.push((bytes("a"), Some(bytes("1"))));
    conditions.tickets.push(TicketUse {
        key: key.clone(),
        id: 6,
        is_last: true,
    });
    let steps = [
        load(LoadAction::Check),
        load(LoadAction::Begin(after)),
        load(LoadAction::Write(vec![(bytes("a"), bytes("1"))])),
        load(LoadAction::Finish),
        load(LoadAction::CheckAbort),
        load(LoadAction::Abort),
        Step::Hold {
            keys: keys.clone(),
            id: 7,
            moment: after,
            lease_ms: 9000,
        },
        Step::PrepareIf {
            attempt: holding,
            after,
            accesses: vec![put("b", "2")],
            conditions: scanned("c", "d\0").into(),
        },
        Step::CommitIf {
            attempt: decided,
            after,
            accesses: vec![put("a", "2")],
            prepared: Keys::new(),
            encoded_result: bytes("ok"),
            conditions,
            prepared_ranges: vec![KeyRange::starting_at("x")],
        },
        queue(QueueAction::Leave),
        queue(QueueAction::Join {
            is_writer: true,
            replaces: Some(4),
        }),
        queue(QueueAction::Renew { expire_before: 1 }),
        Step::ExpireTickets {
            key: key.clone(),
            before: 1,
        },
        Step::Alarm {
            key: key.clone(),
            host: NodeId(3),
            lease_ms: 9000,
        },
    ];
    steps.iter().for_each(|step| _ = log.step(step.clone()));
    log.advance_time(LIMITS.history_ms);
    (
        log,
        steps
            .map(|step| Command {
                limits: LIMITS,
                resolutions: Vec::new(),
                step,
            })
            .into(),
    )
}

#[test]
fn version_1_snapshot_and_commands_match_stored_bytes() {
    let (log, commands) = sample_state_1();
    let mut written = Vec::new();
    let mut restored = Tablet::default();
    assert!(
        commands
            .iter()
            .all(|command| Tablet::version_needed(command) == 1)
    );
    assert!(
        sample_state()
            .1
            .iter()
            .all(|command| Tablet::version_needed(command) == 0)
    );
    log.tablet.snapshot_at(1).write_to(&mut written).unwrap();
    let stored: &[u8] = include_bytes!("../data/1b52a1fe/snapshot");
    assert_eq!(written, stored, "a change needs a new machine version");
    assert_eq!(
        commands.into_bytes().unwrap(),
        include_bytes!("../data/1b52a1fe/commands")[..]
    );
    restored.restore_at(1, &mut &*stored).unwrap();
    assert_eq!(restored, log.tablet);
    let status = restored.status(LogTime(NOON));
    assert_eq!(
        (status.locks, status.queued, status.held_bytes),
        (1, 1, 162)
    );
}

/// Returns a tablet with data in every part of the state of version 0, and a command of each kind.
fn sample_state() -> (Log, Vec<Command>) {
    let mut log = Log::new();
    let [holding, decided, next] = ["x", "a", "b"].map(|primary| log.attempt(primary));
    log.write(&[put("a", "1")]);
    log.write(&[delete("a")]);
    log.prepare(&holding, &[put("b", "2"), read("c", HybridTime::ZERO)]);
    let time = committed(log.commit(&decided, &[], &["far"]));
    let resolutions = vec![
        Resolution::Finish {
            attempt: holding,
            keys: [bytes("b")].into(),
            committed: Some(time),
        },
        Resolution::Settle(decided.name),
    ];
    let accesses = vec![put("a", "3"), read("b", time)];
    let steps = [
        Step::Prepare {
            attempt: next.clone(),
            after: time,
            accesses: accesses.clone(),
        },
        Step::Commit {
            attempt: next.clone(),
            after: time,
            accesses,
            prepared: [bytes("z")].into(),
            encoded_result: bytes("ok"),
        },
        Step::Abort(next.clone()),
        Step::Withdraw(next.name),
        Step::Close {
            key: bytes("a"),
            moment: time,
        },
        Step::Collect(bytes("a")),
    ];
    (
        log,
        steps
            .map(|step| Command {
                limits: LIMITS,
                resolutions: resolutions.clone(),
                step,
            })
            .into(),
    )
}

#[test]
fn snapshot_round_trips_and_encoding_matches_released_bytes() {
    let (log, commands) = sample_state();
    let mut written = Vec::new();
    let mut restored = Tablet::default();
    log.tablet.snapshot_at(0).write_to(&mut written).unwrap();
    restored.restore_at(0, &mut written.as_slice()).unwrap();
    assert_eq!(restored, log.tablet);
    written.extend(commands.into_bytes().unwrap());
    let image = (written.len(), quorate_partitions::stable_hash(&written));
    assert_eq!(
        image,
        (797, 18_282_754_895_272_425_921),
        "logs and snapshots hold these bytes: a change needs a new machine version"
    );
}

#[test]
fn apply_damaged_command_never_panics() {
    let (mut log, mut commands) = sample_state();
    let mut random = Random::new(1);
    let mut applied = 0;
    commands.extend(sample_state_1().1);
    for _ in 0..6000 {
        let mut damaged = random
            .pick(&commands)
            .unwrap()
            .clone()
            .into_bytes()
            .unwrap()
            .to_vec();
        for _ in 0..random.between(1, 3) {
            let at = random.below(damaged.len() as u64) as usize;
            damaged[at] = [0, 1, 0x7f, 0xff, random.next() as u8][random.below(5) as usize];
        }
        if let Ok(Command {
            limits,
            resolutions,
            step,
        }) = Command::decode(damaged.into())
        {
            log.limits = limits;
            log.apply(resolutions, step);
            applied += 1;
        }
        if random.one_in(50) {
            let _ = log.tablet.split_off(&[random.next() as u8]);
            log = random
                .pick(&[sample_state, sample_state_1, || (Log::new(), Vec::new())])
                .unwrap()()
            .0;
        }
    }
    assert!(applied > 300, "{applied}");
}

#[test]
fn restore_huge_map_length_fails_without_allocating() {
    let huge = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
    let mut empty = Vec::new();
    Tablet::default().snapshot().write_to(&mut empty).unwrap();
    for at in 0..empty.len() {
        // The snapshot is truncated after the number, so it is valid only if the number replaces
        // the last field.
        let damaged = [&empty[..at], &huge].concat();
        let restored = Tablet::default().restore(&mut damaged.as_slice());
        assert!(restored.is_err() || at == empty.len() - 1, "offset {at}");
    }
}
