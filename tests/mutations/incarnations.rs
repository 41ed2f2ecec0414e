//! Tests that each property of the simulation of incarnations detects a seeded bug while all other properties are disabled.

use consensus_api::mutation::mutate;
use quorate::Raft;
use testkit::incarnations::{Failed, Law, Plan, run};

use crate::hosted::files::Files;

/// Each property, with a seeded bug that violates it.
const ROWS: [(Law, &str); 5] = [
    (Law::Isolation, "node/any-cluster-id"),
    (Law::Agreement, "node/any-initial-state"),
    (Law::Agreement, "node/any-given-state"),
    (Law::Sessions, "node/session-id-is-a-position"),
    (Law::Progress, "node/founded-without-all"),
];

/// Maximum number of seeds per bug.
const SEEDS: u64 = 100;

/// Runs `seed` with `bug` enabled, and returns the failure.
pub(crate) fn failure(bug: &'static str, seed: u64, watched_by: Option<Law>) -> Option<Failed> {
    let mut plan = Plan::new(seed);
    plan.watched_by = watched_by;
    mutate(Some(bug));
    let ran = run::<Raft, _>(plan, Files::new);
    mutate(None);
    ran.err()
}

#[test]
fn each_law_of_incarnations_alone_finds_its_bug() {
    let mut missed = Vec::new();
    for (law, bug) in ROWS {
        let shows = |seed: &u64| failure(bug, *seed, Some(law)).is_some_and(|it| it.law == Some(law));
        let found = (0..SEEDS).find(shows);
        println!("{law}: {bug}: {found:?}");
        missed.extend(found.is_none().then_some((law, bug)));
    }
    assert!(missed.is_empty(), "not found in {SEEDS} seeds: {missed:?}");
}
