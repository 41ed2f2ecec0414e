//! Tests that degraded runs detect each seeded bug in the rules for slow and full members, by the
//! property that states the rule.

use quorate::config::RaftConfig;
use quorate::engine::Engine;
use quorate::{MultiPaxos, Raft};
use quorate_mutation::mutate;
use quorate_testkit::groups::{self, Property};
use quorate_testkit::simulator::{DEGRADED_CASES, Plan, Run};
use quorate_tests::simulation::host_files::Files;
use quorate_tests::simulation::node_options;

const IN_TIME: &str = "with a healthy majority, requests succeed in time";
const KEEPS_LEADER: &str = "leadership moves only from a leader that is worse off";
const IS_REPORTED: &str = "a lasting condition is a health problem";

/// Maximum number of seeds of a bug's case.
const SEEDS: u64 = 10;

/// A bug that needs a degraded run, the first seed of the case that shows it, and the property that
/// it violates.
type Row = (&'static str, u64, &'static str);

#[rustfmt::skip] // a table
const ROWS: [Row; 14] = [
    ("node/clients-go-first", 19, "clients do not starve internal commands"),
    ("node/copy-retried-without-backoff", 12, "a refused copy is retried with a backoff"),
    ("node/entry-in-transit-sent-again", 14, IN_TIME),
    ("node/forwarded-entry-of-any-size", 17, IN_TIME),
    ("node/hands-over-to-equal", 4, KEEPS_LEADER),
    ("node/impaired-leader-stays", 0, "an unfit leader hands over"),
    ("node/large-frame-ahead-of-heartbeats", 14, KEEPS_LEADER),
    ("node/leader-without-snapshot-stays", 12, IN_TIME),
    ("node/restoring-member-holds-requests", 5, "a restoring member refuses requests at once"),
    ("node/stalled-commit-unreported", 11, IS_REPORTED),
    ("node/stalled-snapshot-unreported", 6, IS_REPORTED),
    ("node/successor-by-log-alone", 1, "a successor is fit to lead"),
    ("node/unavailable-snapshot-unreported", 13, IS_REPORTED),
    ("node/unsendable-entry-unreported", 18, IS_REPORTED),
];

/// Returns the seed with this `number` among the seeds of the case that shows `bug`. Returns `None`
/// for a bug that needs no degraded run.
pub(crate) fn seed_for(bug: &str, number: u64) -> Option<u64> {
    let (_, first, _) = ROWS.iter().find(|(name, ..)| *name == bug)?;
    Some(first + number * DEGRADED_CASES)
}

/// Runs `seed` with `bug` enabled, and returns the engine and the violated property.
pub(crate) fn failure(bug: &'static str, seed: u64) -> Option<(&'static str, &'static str)> {
    failure_on::<Raft>(bug, seed).or_else(|| failure_on::<MultiPaxos>(bug, seed))
}

fn failure_on<E: Engine>(bug: &'static str, seed: u64) -> Option<(&'static str, &'static str)> {
    let plan = Plan::degraded(seed);
    mutate(Some(bug));
    let options = node_options::draw::<E>(&plan, true);
    let ran = Run::of(plan).degraded().go_with::<E>(options);
    mutate(None);
    Some((E::NAME.0, ran.err()?.0.property))
}

#[test]
fn degraded_runs_detect_each_bug_by_its_property() {
    let is_missed = |&(bug, _, property): &Row| {
        let mut seeds = (0..SEEDS).filter_map(|number| seed_for(bug, number));
        let found = seeds.find_map(|seed| {
            let (engine, _) = failure(bug, seed).filter(|(_, found)| *found == property)?;
            Some((seed, engine))
        });
        println!("{bug}: {found:?}");
        found.is_none()
    };
    let missed: Vec<_> = ROWS.into_iter().filter(is_missed).collect();
    assert!(missed.is_empty(), "not found in {SEEDS} seeds: {missed:?}");
}

#[test]
fn degraded_hosts_detect_blocked_link_and_full_leader() {
    // Even seeds have thin links, and odd seeds a small disk.
    for (bug, seed) in [
        ("node/large-frame-ahead-of-heartbeats", 0),
        ("node/impaired-leader-stays", 3),
    ] {
        let mut plan = groups::Plan::quiet(seed, 3, 3);
        plan.config = plan.config.snapshot_every_entries(40).keep_bytes(2 << 10);
        mutate(Some(bug));
        let ran = groups::run_degraded::<Raft, _>(&plan, Files::new, RaftConfig::default());
        mutate(None);
        let property = ran.err().and_then(|failed| failed.property);
        assert!(
            matches!(property, Some(Property::Deadlines | Property::Stability)),
            "{bug}: {property:?}"
        );
    }
}
