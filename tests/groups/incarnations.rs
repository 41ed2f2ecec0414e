//! A group that is deleted and bootstrapped again, on every engine. `QUORATE_SEEDS=0..1000` runs
//! those seeds, and `QUORATE_TELL=1` prints their journals.

use std::collections::BTreeSet;
use std::ops::Range;

use quorate::engine::Engine;
use quorate_testkit::incarnations::{Failed, Plan, Report, run};
use quorate_testkit::requested_seeds;
use quorate_tests::simulation::host_files::Files;

/// The coverage marks that a large sample must hit.
const EVENTS: [&str; 14] = [
    "writes answered",
    "reads answered",
    "blank initial states",
    "given initial states",
    "restores",
    "crashes at a bootstrap",
    "initial members with another state",
    "old logs among initial members",
    "cluster names reused",
    "group numbers reused",
    "writes in restored sessions",
    "sessions of earlier incarnations refused",
    "changes consumed",
    "cursors of earlier incarnations refused",
];

/// The additional coverage marks on engines that can add members.
const WITH_CHANGES: [&str; 4] = [
    "members added",
    "old logs added",
    "new members with a state",
    "initial states refused",
];

fn run_seed<E: Engine>(seed: u64) -> Result<Report, Failed> {
    let mut plan = Plan::new(seed);
    plan.prints_journal = std::env::var_os("QUORATE_TELL").is_some();
    run::<E, _>(plan, Files::new)
}

/// Runs the seeds in `sample`, unless `QUORATE_SEEDS` is set. Returns the coverage marks that were
/// hit.
fn sample<E: Engine>(sample: Range<u64>) -> BTreeSet<&'static str> {
    let mut events = BTreeSet::new();
    let mut failed = Vec::new();
    for seed in requested_seeds().unwrap_or(sample) {
        match run_seed::<E>(seed) {
            Ok(report) => events.extend(report.counts.into_keys()),
            Err(Failed { property, .. }) => failed.push((seed, property)),
        }
    }
    assert!(
        failed.is_empty(),
        "on {} these seeds fail: {failed:?}; QUORATE_SEEDS=7..8 runs seed 7",
        E::NAME
    );
    events
}

fn properties_in_small_sample_hold<E: Engine>() {
    assert!(sample::<E>(0..3).contains("writes answered"));
}

fn properties_in_sample_with_every_fault_hold<E: Engine>() {
    let events = sample::<E>(3..100);
    let expected = EVENTS.iter().chain(&WITH_CHANGES);
    let absent: Vec<_> = expected.filter(|event| !events.contains(*event)).collect();
    assert!(
        absent.is_empty() || requested_seeds().is_some(),
        "these events never occurred: {absent:?}"
    );
}

fn same_seed_gives_same_result<E: Engine>() {
    assert_eq!(run_seed::<E>(1).unwrap(), run_seed::<E>(1).unwrap());
}

quorate_tests::on_every_engine! { quorate_tests::each:
    properties_in_small_sample_hold,
    same_seed_gives_same_result,
    #[ignore = "takes long"] properties_in_sample_with_every_fault_hold,
}
