//! Tests that each property of the simulator of hosts detects a seeded bug while all other
//! properties are disabled.

use quorate::Raft;
use quorate_mutation::mutate;
use quorate_testkit::groups::{Failed, Plan, Property, run};
use quorate_tests::simulation::host_files::Files;
use quorate_tests::simulation::host_options;

/// Each property, with a seeded bug that violates it. No seeded bug violates only `Deadlines`;
/// `tests/groups/incidents.rs` tests that property.
const ROWS: [(Property, &str); Property::ALL.len() - 1] = [
    (Property::Agreement, "node/log-time-not-restored"),
    (Property::Isolation, "file/extent-over-another-group"),
    (Property::Answers, "node/forwarded-twice"),
    (Property::Linearizability, "node/read-before-applied"),
    (Property::Disks, "file/copied-to-group-0"),
    (Property::Durability, "node/applied-before-durable"),
    (Property::Survival, "file/extent-over-another-group"),
    (Property::Leaders, "raft/elected-by-the-first-vote"),
    (Property::Failover, "host/quiescence-record-kept"),
    (Property::Stability, "host/heartbeats-not-counted"),
    (Property::RestAgreement, "host/quiescence-record-kept"),
    (Property::Rest, "host/quiescence-record-kept"),
    (Property::Convergence, "file/extent-over-another-group"),
];

/// Maximum number of seeds per bug. Any change of timing changes which seeds detect a bug.
const SEEDS: u64 = 300;

/// Runs `seed` with `bug` enabled, and returns the failure.
pub(crate) fn failure(
    bug: &'static str,
    seed: u64,
    watched_by: Option<Property>,
) -> Option<Failed> {
    let mut plan = Plan::drawn(seed);
    plan.watched_by = watched_by;
    mutate(Some(bug));
    let ran = run::<Raft, _>(&plan, Files::new, host_options::of::<Raft>(&plan));
    mutate(None);
    ran.err()
}

#[test]
fn each_group_property_alone_detects_its_bug() {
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
    let properties = Property::ALL
        .into_iter()
        .filter(|property| *property != Property::Deadlines);
    assert!(
        properties.eq(ROWS.map(|(property, _)| property)),
        "each has a row"
    );
}
