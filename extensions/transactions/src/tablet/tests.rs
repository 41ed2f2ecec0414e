//! Unit tests that apply commands to a single tablet.

mod formats;
mod holds;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_consensus_api::{ApplyContext, Index, LogTime, Payload, Queryable, StateMachine};
use quorate_partitions::{KeyRange, Partition};
use quorate_testkit::Random;

use super::Tablet;
use crate::name::{Attempt, TransactionName};
use crate::protocol::{
    Access, Answer, Command, Conditions, HeldKey, Keys, Leftovers, Limits, LoadAction, Query,
    QueueAction, Refusal, Reply, Resolution, Row, Step, TRANSACTION_BYTES_MAX, TicketUse, Verdict,
    Write,
};
use crate::range::RangePart;
use crate::time::HybridTime;

/// An arbitrary start time, in milliseconds since the Unix epoch.
const NOON: u64 = 1_800_000_000_000;
const YEAR_MS: u64 = 365 * 86_400_000;
const LIMITS: Limits = Limits {
    clock_ahead_max_ms: 10_000,
    history_ms: 1_000,
    history_bytes_max: u64::MAX,
    outcome_ms: 60_000,
    outcome_bytes_max: u64::MAX,
};

/// A tablet with a simulated log time.
#[derive(Clone)]
struct Log {
    tablet: Tablet,
    now: u64,
    limits: Limits,
    names: u64,
}

fn at(millis: u64) -> HybridTime {
    HybridTime::at(LogTime(millis))
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str) -> Access {
    Access {
        key: bytes(key),
        read: None,
        write: Some(Write(Some(bytes(value)))),
    }
}

fn delete(key: &str) -> Access {
    Access {
        key: bytes(key),
        read: None,
        write: Some(Write(None)),
    }
}

fn read(key: &str, time: HybridTime) -> Access {
    Access {
        key: bytes(key),
        read: Some(time),
        write: None,
    }
}

fn committed(reply: Reply) -> HybridTime {
    match reply {
        Reply::Decided(Verdict::Committed(commit)) => commit.time,
        other => panic!("{other:?}"),
    }
}

fn locked_by(key: &str, holder: &Attempt) -> Reply {
    Reply::Conflict(Some(HeldKey {
        key: bytes(key),
        holder: holder.clone(),
    }))
}

impl Log {
    fn new() -> Self {
        Self {
            tablet: Tablet::default(),
            now: NOON,
            limits: LIMITS,
            names: 0,
        }
    }

    fn attempt(&mut self, primary: &str) -> Attempt {
        self.names += 1;
        Attempt {
            name: TransactionName {
                created_at: at(self.now),
                nonce: self.names,
                primary: bytes(primary),
            },
            number: 1,
        }
    }

    fn apply(&mut self, resolutions: Vec<Resolution>, step: Step) -> Reply {
        let context = ApplyContext {
            index: Index(1),
            offset: 0,
            time: LogTime(self.now),
        };
        self.tablet.apply(
            context,
            Command {
                limits: self.limits,
                resolutions,
                step,
            },
        )
    }

    fn step(&mut self, step: Step) -> Reply {
        self.apply(Vec::new(), step)
    }

    fn advance_time(&mut self, millis: u64) {
        self.now += millis;
        self.step(Step::Collect(Bytes::new()));
    }

    fn prepare(&mut self, attempt: &Attempt, accesses: &[Access]) -> Reply {
        self.step(Step::Prepare {
            attempt: attempt.clone(),
            after: at(self.now),
            accesses: accesses.to_vec(),
        })
    }

    fn commit(&mut self, attempt: &Attempt, accesses: &[Access], prepared: &[&str]) -> Reply {
        let attempt = attempt.clone();
        let accesses = accesses.to_vec();
        let prepared = prepared.iter().map(|key| bytes(key)).collect();
        let encoded_result = bytes("done");
        self.step(Step::Commit {
            attempt,
            after: at(self.now),
            accesses,
            prepared,
            encoded_result,
        })
    }

    fn write(&mut self, accesses: &[Access]) -> HybridTime {
        let attempt = self.attempt("home");
        committed(self.commit(&attempt, accesses, &[]))
    }

    fn finish(&mut self, attempt: &Attempt, committed: Option<HybridTime>) {
        let finish = Resolution::Finish {
            attempt: attempt.clone(),
            keys: Keys::new(),
            committed,
        };
        self.apply(vec![finish], Step::Collect(Bytes::new()));
    }

    fn row(&self, key: &str, timestamp: Option<HybridTime>) -> Result<Row, Answer> {
        match self.tablet.query(Query::Read {
            keys: vec![bytes(key)],
            moment: timestamp,
        }) {
            Answer::Rows { mut rows, .. } => Ok(rows.remove(0)),
            other => Err(other),
        }
    }

    fn value(&self, key: &str, timestamp: Option<HybridTime>) -> Option<Bytes> {
        self.row(key, timestamp).unwrap().version.value
    }
}

#[test]
fn read_at_timestamp_returns_version_of_own_key() {
    let mut log = Log::new();
    let first = log.write(&[put("a", "1")]);
    let second = log.write(&[put("a", "2"), put("b", "2")]);
    let third = log.write(&[delete("a")]);
    let values = |key| {
        [HybridTime::ZERO, first, second, third].map(|timestamp| log.value(key, Some(timestamp)))
    };
    assert_eq!(
        values("a"),
        [None, Some(bytes("1")), Some(bytes("2")), None]
    );
    assert_eq!(
        values("b"),
        [None, None, Some(bytes("2")), Some(bytes("2"))]
    );
    assert_eq!(values("ab"), [None, None, None, None]);
}

#[test]
pub(crate) fn read_after_collection_and_split_matches_model_or_fails() {
    const KEYS: [&str; 5] = ["", "a", "a\0", "b", "c"];
    for seed in 0..20 {
        let mut log = Log::new();
        let mut random = Random::new(seed);
        log.limits.history_bytes_max = [1000, u64::MAX][seed as usize % 2];
        let mut states: Vec<(HybridTime, BTreeMap<&str, Bytes>)> = vec![Default::default()];
        for step in 0..60 {
            log.now += random.below(100);
            let key = *random.pick(&KEYS).unwrap();
            let value = step.to_string();
            let mut state = states[step].1.clone();
            let access = if random.one_in(3) {
                delete(key)
            } else {
                put(key, &value)
            };
            state.remove(key);
            state.extend(access.write.clone().unwrap().0.map(|value| (key, value)));
            states.push((log.write(&[access]), state));
        }
        let upper = Log {
            tablet: log.tablet.split_off(b"a\0"),
            ..log.clone()
        };
        let mut halves = [log, upper];
        let mut refused = 0;
        for ((timestamp, state), key) in
            states.iter().flat_map(|state| KEYS.map(|key| (state, key)))
        {
            match halves[usize::from(key >= "a\0")].row(key, Some(*timestamp)) {
                Ok(row) => assert_eq!(row.version.value.as_ref(), state.get(key), "seed {seed}"),
                Err(Answer::Collected(oldest)) if *timestamp < oldest => refused += 1,
                Err(other) => panic!("seed {seed}: {other:?}"),
            }
        }
        assert!((1..KEYS.len() * 60).contains(&refused), "seed {seed}");
        halves
            .iter_mut()
            .for_each(|half| half.advance_time(LIMITS.outcome_ms + 1));
        let version_count: usize = halves.iter().map(|half| half.tablet.versions.count()).sum();
        assert_eq!(
            version_count,
            states[60].1.len(),
            "seed {seed}: one version for each value, none for a deletion"
        );
        assert!(
            halves
                .iter()
                .all(|half| half.tablet.leftovers(None) == Leftovers::default())
        );
    }
}

#[test]
fn close_timestamp_allows_reads_and_forbids_writes() {
    let mut log = Log::new();
    let timestamp = at(NOON + 5_000);
    assert_eq!(log.row("a", Some(timestamp)), Err(Answer::Open));
    assert_eq!(
        log.step(Step::Close {
            key: bytes("a"),
            moment: timestamp
        }),
        Reply::Done
    );
    let mut upper = Log {
        tablet: log.tablet.split_off(b"m"),
        now: NOON - 100,
        ..log.clone()
    };
    assert!(log.write(&[put("a", "1")]) > timestamp && upper.write(&[put("z", "1")]) > timestamp);
    assert_eq!(
        (
            log.value("a", Some(timestamp)),
            upper.value("z", Some(timestamp))
        ),
        (None, None)
    );
}

#[test]
pub(crate) fn lock_is_shared_by_readers_and_exclusive_for_writer() {
    let mut log = Log::new();
    let version = log.write(&[put("a", "1")]);
    let [one, two, writer] = ["x", "y", "z"].map(|primary| log.attempt(primary));
    assert_eq!(
        log.prepare(&one, &[read("a", HybridTime::ZERO)]),
        Reply::Conflict(None)
    );
    assert!(matches!(
        log.prepare(&one, &[read("a", version)]),
        Reply::Prepared(_)
    ));
    assert!(matches!(
        log.prepare(&two, &[read("a", version)]),
        Reply::Prepared(_)
    ));
    assert_eq!(
        log.prepare(&writer, &[put("b", "2"), put("a", "2")]),
        locked_by("a", &one)
    );
    assert_eq!(
        log.row("b", None).unwrap().intent,
        None,
        "a prepare locks all its keys or none"
    );
    log.finish(&one, None);
    assert_eq!(log.prepare(&writer, &[put("a", "2")]), locked_by("a", &two));
    log.finish(&two, Some(at(NOON + 900)));
    let Reply::Prepared(time) = log.prepare(&writer, &[put("a", "2")]) else {
        panic!()
    };
    assert!(time > at(NOON + 900), "the writer comes after the reader");
    let reader = log.attempt("x");
    assert_eq!(
        log.prepare(&reader, &[read("a", version)]),
        locked_by("a", &writer)
    );
    assert_eq!(
        log.row("a", Some(version)).unwrap().intent,
        None,
        "the writer cannot commit at or before this timestamp"
    );
    assert_eq!(
        log.row("a", Some(time)).unwrap().intent,
        Some((writer, Write(Some(bytes("2")))))
    );
}

#[test]
fn first_decision_is_final() {
    let mut log = Log::new();
    let [won, lost, refused, withdrawn] = ["a"; 4].map(|primary| log.attempt(primary));
    let commit = log.commit(&won, &[put("a", "won")], &[]);
    assert_eq!(log.step(Step::Abort(won.clone())), commit);
    assert_eq!(log.step(Step::Withdraw(won.name.clone())), commit);
    assert_eq!(
        log.commit(&Attempt { number: 2, ..won }, &[put("a", "again")], &[]),
        commit
    );

    assert_eq!(
        log.step(Step::Abort(lost.clone())),
        Reply::Decided(Verdict::Aborted)
    );
    assert_eq!(
        log.commit(&lost, &[put("a", "lost")], &[]),
        Reply::Decided(Verdict::Aborted)
    );
    assert_eq!(
        log.commit(&refused, &[read("a", HybridTime::ZERO)], &[]),
        Reply::Conflict(None)
    );
    assert_eq!(
        log.commit(&refused, &[], &[]),
        Reply::Decided(Verdict::Aborted)
    );
    log.step(Step::Withdraw(withdrawn.name.clone()));
    assert_eq!(
        log.commit(&withdrawn, &[put("a", "late")], &[]),
        Reply::Decided(Verdict::Withdrawn)
    );
    assert_eq!(log.value("a", None), Some(bytes("won")));
    committed(log.commit(&Attempt { number: 2, ..lost }, &[], &[]));
}

/// Reproduces tikv#921.
#[test]
fn prepare_after_abort_locks_nothing() {
    let mut log = Log::new();
    let attempt = log.attempt("elsewhere");
    log.finish(&attempt, None);
    let mut upper = Log {
        tablet: log.tablet.split_off(b"m"),
        ..log.clone()
    };
    for (half, key) in [(&mut log, "a"), (&mut upper, "z")] {
        assert_eq!(
            half.prepare(&attempt, &[put(key, "1")]),
            Reply::Decided(Verdict::Aborted)
        );
        half.advance_time(LIMITS.outcome_ms + 1);
        assert!(matches!(
            half.prepare(&attempt, &[put(key, "1")]),
            Reply::Decided(Verdict::Forgotten { .. })
        ));
        assert_eq!(half.tablet.leftovers(None), Leftovers::default());
    }
}

#[test]
fn duplicate_prepare_and_finish_write_once() {
    let mut log = Log::new();
    let attempt = log.attempt("elsewhere");
    log.prepare(&attempt, &[put("a", "1")]);
    let Reply::Prepared(time) = log.prepare(&attempt, &[put("a", "1")]) else {
        panic!()
    };
    log.finish(&attempt, Some(time));
    log.write(&[delete("a")]);
    log.advance_time(LIMITS.history_ms);
    log.prepare(&attempt, &[put("a", "1")]);
    log.finish(&attempt, Some(time));
    assert_eq!(
        (log.value("a", None), log.tablet.versions.count()),
        (None, 0)
    );
}

#[test]
fn unsettled_commit_never_expires() {
    let mut log = Log::new();
    let attempt = log.attempt("z");
    let commit = log.commit(&attempt, &[], &["far"]);
    log.tablet = log.tablet.split_off(b"m");
    log.advance_time(YEAR_MS);
    assert_eq!(log.step(Step::Abort(attempt.clone())), commit);
    assert_eq!(
        log.tablet.leftovers(None).unsettled[0].keys[..],
        [bytes("far")]
    );
    assert_eq!(
        log.apply(
            vec![Resolution::Settle(attempt.name.clone())],
            Step::Abort(attempt.clone())
        ),
        commit
    );
    log.advance_time(LIMITS.outcome_ms);
    assert!(matches!(
        log.commit(&attempt, &[], &[]),
        Reply::Decided(Verdict::Forgotten { .. })
    ));
    assert_eq!(log.tablet.leftovers(None), Leftovers::default());
}

#[test]
fn evicted_outcome_expires_its_name() {
    let mut log = Log::new();
    log.limits.outcome_bytes_max = 1000;
    let first = log.attempt("a");
    log.commit(&first, &[put("a", "first")], &[]);
    for _ in 0..20 {
        log.now += 1;
        log.write(&[put("a", "later")]);
    }
    assert!(log.tablet.leftovers(None).outcomes_since_ms > Some(NOON + 10));
    assert!(matches!(
        log.commit(&first, &[put("a", "first")], &[]),
        Reply::Decided(Verdict::Forgotten { .. })
    ));
}

#[test]
fn large_records_after_small_records_stay_within_limits() {
    let mut log = Log::new();
    let limit = 1 << 20;
    (log.limits.history_bytes_max, log.limits.outcome_bytes_max) = (limit, limit);
    for _ in 0..8_000 {
        log.now += 1;
        log.write(&[put("a", "small")]);
    }
    let large = "x".repeat(TRANSACTION_BYTES_MAX / 2 - 8);
    for _ in 0..20 {
        log.now += 1;
        let attempt = log.attempt("a");
        let after = at(log.now);
        let accesses = vec![put("a", &large)];
        let prepared = Keys::new();
        let encoded_result = bytes(&large);
        committed(log.step(Step::Commit {
            attempt,
            after,
            accesses,
            prepared,
            encoded_result,
        }));
    }
    let snapshot_bytes = log.tablet.into_bytes().unwrap().len();
    assert!(
        snapshot_bytes < 2 * limit as usize + 2 * TRANSACTION_BYTES_MAX,
        "{snapshot_bytes}"
    );
}

#[test]
fn split_moves_locks_with_their_keys() {
    let mut log = Log::new();
    let attempt = log.attempt("elsewhere");
    let Reply::Prepared(time) = log.prepare(&attempt, &[put("a", "1"), put("m", "2")]) else {
        panic!()
    };
    let mut upper = Log {
        tablet: log.tablet.split_off(b"m"),
        ..log.clone()
    };
    log.finish(&attempt, Some(time));
    assert_eq!(
        upper.tablet.leftovers(None).locks,
        [HeldKey {
            key: bytes("m"),
            holder: attempt.clone()
        }]
    );
    upper.finish(&attempt, Some(time));
    assert_eq!(
        [log.value("a", None), log.value("m", None)],
        [Some(bytes("1")), None]
    );
    assert_eq!(
        [upper.value("a", None), upper.value("m", None)],
        [None, Some(bytes("2"))]
    );
}

#[test]
fn command_from_next_year_changes_nothing() {
    let mut log = Log::new();
    log.write(&[put("a", "1")]);
    let before = log.tablet.clone();
    let timestamp = at(NOON + YEAR_MS);
    let attempt = Attempt {
        name: TransactionName {
            created_at: timestamp,
            nonce: 0,
            primary: bytes("a"),
        },
        number: 1,
    };
    let replies = [
        log.prepare(&attempt, &[put("a", "2")]),
        log.commit(&attempt, &[put("a", "2")], &[]),
        log.step(Step::Abort(attempt.clone())),
        log.step(Step::Withdraw(attempt.name.clone())),
        log.step(Step::Close {
            key: bytes("a"),
            moment: timestamp,
        }),
    ];
    log.finish(&attempt, None);
    assert!(
        replies
            .iter()
            .all(|reply| matches!(reply, Reply::ClockAhead(_))),
        "{replies:?}"
    );
    assert_eq!(log.tablet, before);
}

#[test]
fn new_name_after_log_time_jump_is_accepted() {
    let mut log = Log::new();
    let old = log.attempt("a");
    log.commit(&old, &[put("a", "1")], &[]);
    log.advance_time(YEAR_MS);
    log.now = NOON + 1;
    assert!(matches!(
        log.commit(&old, &[put("a", "1")], &[]),
        Reply::Decided(Verdict::Forgotten { .. })
    ));
    assert_eq!(log.write(&[put("a", "2")]).wall(), LogTime(NOON + 1));
}

#[test]
fn may_block_is_true_for_many_keys_but_not_for_default_history() {
    let mut log = Log::new();
    let large = [put("hot", &"v".repeat(256 << 10))];
    for (limits, may_block) in [
        (LIMITS, true),
        (crate::TableConfig::default().limits(), false),
    ] {
        log.limits = limits;
        (0..400).for_each(|_| _ = log.write(&large));
        assert_eq!(log.tablet.may_block(), may_block);
    }
    log.write(
        &(0..super::INLINE_KEYS_MAX)
            .map(|key| put(&key.to_string(), ""))
            .collect::<Vec<_>>(),
    );
    assert!(log.tablet.may_block());
}

fn scanned(start: &str, end: &str) -> Conditions {
    Conditions {
        ranges: vec![RangePart::of_range(KeyRange::new(start, end))],
        ..Conditions::default()
    }
}

#[test]
pub(crate) fn range_lock_rejects_inserts_in_both_halves_of_a_split() {
    let mut log = Log::new();
    let [scanner, writer] = ["x", "y"].map(|primary| log.attempt(primary));
    let step = Step::PrepareIf {
        attempt: scanner.clone(),
        after: at(NOON),
        accesses: Vec::new(),
        conditions: scanned("c", "t").into(),
    };
    assert!(matches!(log.step(step), Reply::Prepared(_)));
    let mut upper = Log {
        tablet: log.tablet.split_off(b"m"),
        ..log.clone()
    };
    for (half, first, outside) in [(&mut log, "c", "b"), (&mut upper, "m", "t")] {
        assert_eq!(
            half.tablet.leftovers(None).locks,
            [HeldKey {
                key: bytes(first),
                holder: scanner.clone()
            }]
        );
        assert_eq!(
            half.prepare(&writer, &[put(first, "1")]),
            locked_by(first, &scanner)
        );
        half.write(&[put(outside, "1")]);
        half.finish(&scanner, Some(at(NOON + 900)));
        assert!(half.write(&[put(first, "1")]) > at(NOON + 900));
    }
}

#[test]
pub(crate) fn prepared_insert_rejects_scan_of_its_range() {
    let mut log = Log::new();
    let [scanner, writer] = ["x", "y"].map(|primary| log.attempt(primary));
    log.prepare(&writer, &[put("m", "1")]);
    let mut scan = |end| {
        let attempt = scanner.clone();
        let conditions = scanned("c", end).into();
        log.step(Step::PrepareIf {
            attempt,
            after: at(NOON),
            accesses: Vec::new(),
            conditions,
        })
    };
    assert_eq!(scan("t"), locked_by("m", &writer));
    assert!(matches!(scan("m"), Reply::Prepared(_)));
}

#[test]
fn queue_admits_only_first_ticket_and_still_validates_it() {
    let mut log = Log::new();
    for ticket in [1, 2] {
        log.step(Step::Queue {
            key: bytes("a"),
            ticket,
            action: QueueAction::Join {
                is_writer: true,
                replaces: None,
            },
        });
    }
    let mut commits = |id, expected: Option<&str>| {
        let tickets = vec![TicketUse {
            key: bytes("a"),
            id,
            is_last: true,
        }];
        let conditions = Box::new(Conditions {
            ranges: Vec::new(),
            values: vec![(bytes("a"), expected.map(bytes))],
            tickets,
        });
        let attempt = log.attempt("a");
        let accesses = vec![put("a", "1")];
        let prepared = Keys::new();
        let encoded_result = Bytes::new();
        let prepared_ranges = Vec::new();
        let step = Step::CommitIf {
            attempt,
            after: at(NOON),
            accesses,
            prepared,
            encoded_result,
            conditions,
            prepared_ranges,
        };
        log.step(step) != Reply::Conflict(None)
    };
    let results = [
        commits(2, None),
        commits(1, Some("1")),
        commits(1, None),
        commits(1, Some("1")),
        commits(2, Some("1")),
    ];
    assert_eq!(results, [false, false, true, false, true]);
}

#[test]
fn split_key_halves_current_data_whatever_the_history() {
    let mut log = Log::new();
    log.limits.history_ms = YEAR_MS;
    (0..100).for_each(|_| _ = log.write(&[put("00", "value")]));
    assert_eq!(
        (log.tablet.size_bytes(), log.tablet.split_key()),
        (Some(167), None)
    );
    (1..40).for_each(|key| _ = log.write(&[put(&format!("{key:02}"), "value")]));
    assert_eq!(log.tablet.split_key(), Some("20".into()));
    let upper = log.tablet.split_off(b"20");
    assert_eq!(
        [log.tablet.size_bytes(), upper.size_bytes()],
        [Some(20 * 167); 2]
    );
}

#[test]
fn load_actions_of_version_2_keep_encoding_and_check_count() {
    let mut log = Log::new();
    let mut load = |action| {
        log.step(Step::Load {
            keys: Keys::from([bytes("a")]),
            id: 5,
            action,
        })
    };
    load(LoadAction::BeginAndExpire(at(NOON)));
    load(LoadAction::Write(vec![(bytes("a"), bytes("1"))]));
    assert_eq!(
        load(LoadAction::FinishWith(2)),
        Reply::Refused(Refusal::LoadChanged)
    );
    assert_eq!(load(LoadAction::Count), Reply::Loaded(Some(1)));
    assert_eq!(load(LoadAction::FinishWith(1)), Reply::Done);
    assert_eq!(load(LoadAction::Count), Reply::Loaded(None));
    let actions = [
        LoadAction::BeginAndExpire(HybridTime::ZERO),
        LoadAction::Count,
        LoadAction::FinishWith(0),
    ];
    assert_eq!(
        actions.map(|action| (action.version(), action.into_bytes().unwrap()[0])),
        [(2, 6), (2, 7), (2, 8)]
    );
}
