//! Tests that each checker of the single-cluster simulator detects a seeded bug while all other
//! checkers are disabled.

use quorate::engine::Engine;
use quorate::{MultiPaxos, Raft};
use quorate_mutation::mutate;
use quorate_testkit::checkers::CHECKERS;
use quorate_testkit::simulator::{Plan, Run};
use quorate_tests::simulation::node_options;

/// A checker, a seeded bug, and the property that the checker reports.
type Row = (&'static str, &'static str, &'static str);

#[rustfmt::skip] // a table
const ROWS: &[Row] = &[
    ("agreement", "paxos/nothing-adopted", "committed entries never change"),
    ("answers", "node/forwarded-twice", "no command is applied twice"),
    ("bounds", "node/cache-never-shrinks", "memory stays within its budget"),
    ("chosen", "paxos/nothing-adopted", "one value per slot"),
    ("completeness", "raft/vote-for-a-shorter-log", "a leader has what was committed before its term"),
    ("digests", "node/log-time-not-restored", "equal logs give equal states"),
    ("durability", "node/applied-before-durable", "applied only once durable"),
    ("invariants", "raft/own-disk-taken-for-granted", "an assertion"),
    ("leaders", "raft/elected-by-the-first-vote", "at most one leader per term"),
    ("leases", "raft/lease-after-handing-over", "no lease read is served after a new leader is elected"),
    ("levels", "node/stale-without-bound", "a stale read keeps its staleness bound"),
    ("linearizability", "node/read-before-applied", "linearizable"),
    ("log time", "node/own-clock-believed", "log time is real time"),
    ("matching", "raft/conflict-kept", "an index and a generation name one entry"),
    ("memberships", "raft/change-without-joint", "quorums of successive memberships intersect"),
    ("monotony", "raft/commit-goes-back", "round, commit and applied never go back"),
    ("order", "node/last-in-first-out", "first in, first out"),
    ("outsiders", "node/another-disk-takes-part", "a wiped disk takes no part until its node is added again"),
    ("sessions", "node/answers-not-remembered", "no numbered command is applied twice"),
    ("speech", "raft/vote-before-sync", "votes are durable before they are cast"),
    ("transfers", "raft/transfer-done-once-requested", "a completed leadership transfer has changed the leader"),
];

/// Number of events in the fault phase of each seed.
const STEPS: u64 = 3000;
/// Maximum number of seeds per bug. The rarest bugs need hundreds of seeds, and any change of
/// timing changes which seeds detect them.
const SEEDS: u64 = 2000;

/// Returns the property that the row's checker reports for this seed.
fn reported<E: Engine>((checker, bug, _): Row, seed: u64) -> Option<&'static str> {
    let plan = Plan {
        seed,
        steps: STEPS,
        nodes: None,
        faults: None,
    };
    mutate(Some(bug));
    let ran = Run::of(plan)
        .watched_by(checker)
        .go_with::<E>(node_options::of::<E>(&plan));
    mutate(None);
    ran.err().map(|failed| failed.0.property)
}

/// Returns whether the row's checker reports the row's property for this seed, on an engine that
/// has the bug.
fn shows(row: Row, seed: u64) -> bool {
    let (_, bug, property) = row;
    (!bug.starts_with("paxos/") && reported::<Raft>(row, seed) == Some(property))
        || (!bug.starts_with("raft/") && reported::<MultiPaxos>(row, seed) == Some(property))
}

#[test]
fn each_checker_alone_detects_its_bug() {
    std::panic::set_hook(Box::new(|_| {})); // the bugs are expected to fail assertions
    let mut missed: Vec<&Row> = Vec::new();
    for row in ROWS {
        let found = (0..SEEDS).find(|seed| shows(*row, *seed));
        println!("{}: {}: {found:?}", row.0, row.1);
        missed.extend(found.is_none().then_some(row));
    }
    assert!(missed.is_empty(), "not found in {SEEDS} seeds: {missed:?}");
    let named: Vec<&str> = ROWS.iter().map(|row| row.0).collect();
    assert_eq!(named, CHECKERS, "each has a row");
}
