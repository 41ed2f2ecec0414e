//! Tests that each property of the simulator of hosts detects a seeded bug while all other properties are disabled.

#[path = "../groups/files.rs"]
pub(crate) mod files;
#[path = "../groups/options.rs"]
mod options;

use consensus_api::mutation::mutate;
use quorate::Raft;
use testkit::groups::{Failed, Law, Plan, run};

/// Each property, with a seeded bug that violates it. No seeded bug violates only `Deadlines`; `tests/groups/incidents.rs` tests that property.
const ROWS: [(Law, &str); Law::ALL.len() - 1] = [
    (Law::Agreement, "node/log-time-not-restored"),
    (Law::Isolation, "file/extent-over-another-group"),
    (Law::Answers, "node/forwarded-twice"),
    (Law::Linearizability, "node/read-before-applied"),
    (Law::Disks, "file/copied-to-group-0"),
    (Law::Durability, "node/applied-before-durable"),
    (Law::Survival, "file/extent-over-another-group"),
    (Law::Leaders, "raft/elected-by-the-first-vote"),
    (Law::Failover, "host/listed-for-ever"),
    (Law::Stability, "host/pulses-not-heard"),
    (Law::RestAgreement, "host/listed-for-ever"),
    (Law::Rest, "host/listed-for-ever"),
    (Law::Convergence, "file/extent-over-another-group"),
];

/// Maximum number of seeds per bug. Any change of timing changes which seeds detect a bug.
const SEEDS: u64 = 300;

/// Runs `seed` with `bug` enabled, and returns the failure.
pub(crate) fn failure(bug: &'static str, seed: u64, watched_by: Option<Law>) -> Option<Failed> {
    let mut plan = Plan::drawn(seed);
    plan.watched_by = watched_by;
    mutate(Some(bug));
    let ran = run::<Raft, _>(&plan, files::Files::new, options::of::<Raft>(&plan));
    mutate(None);
    ran.err()
}

#[test]
fn each_law_of_groups_alone_finds_the_bug_it_is_there_for() {
    let mut missed = Vec::new();
    for (law, bug) in ROWS {
        let shows = |seed: &u64| failure(bug, *seed, Some(law)).is_some_and(|it| it.law == Some(law));
        let found = (0..SEEDS).find(shows);
        println!("{law}: {bug}: {found:?}");
        missed.extend(found.is_none().then_some((law, bug)));
    }
    assert!(missed.is_empty(), "not found in {SEEDS} seeds: {missed:?}");
    let laws = Law::ALL.into_iter().filter(|law| *law != Law::Deadlines);
    assert!(laws.eq(ROWS.map(|(law, _)| law)), "each has a row");
}
