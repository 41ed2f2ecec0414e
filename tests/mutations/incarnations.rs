//! Tests that each property of the simulation of incarnations detects a seeded bug while all other
//! properties are disabled.

use quorate::Raft;
use quorate_mutation::mutate;
use quorate_testkit::incarnations::{Failed, Plan, Property, run};
use quorate_tests::simulation::host_files::Files;

/// Each property, with a seeded bug that violates it.
const ROWS: [(Property, &str); 6] = [
    (Property::Isolation, "node/any-cluster-id"),
    (Property::Agreement, "node/any-initial-state"),
    (Property::Agreement, "node/any-given-state"),
    (Property::Sessions, "node/session-id-is-a-position"),
    (Property::Cursors, "node/cursor-of-any-cluster"),
    (Property::Progress, "node/bootstrap-without-all-members"),
];

/// Maximum number of seeds per bug.
const SEEDS: u64 = 100;

/// Runs `seed` with `bug` enabled, and returns the failure.
pub(crate) fn failure(
    bug: &'static str,
    seed: u64,
    watched_by: Option<Property>,
) -> Option<Failed> {
    let mut plan = Plan::new(seed);
    plan.watched_by = watched_by;
    mutate(Some(bug));
    let ran = run::<Raft, _>(plan, Files::new);
    mutate(None);
    ran.err()
}

#[test]
fn each_incarnation_property_alone_detects_its_bug() {
    let mut missed = Vec::new();
    for (property, bug) in ROWS {
        let shows = |seed: &u64| {
            failure(bug, *seed, Some(property)).is_some_and(|it| it.property == Some(property))
        };
        let found = (0..SEEDS).find(shows);
        println!("{property}: {bug}: {found:?}");
        missed.extend(found.is_none().then_some((property, bug)));
    }
    assert!(missed.is_empty(), "not found in {SEEDS} seeds: {missed:?}");
}
