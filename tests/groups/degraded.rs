//! Hosts with thin links or a small disk, on every engine. `QUORATE_SEEDS=0..1000` runs these
//! seeds, and `QUORATE_TELL=1` prints the journals.

use std::collections::BTreeSet;

use quorate::engine::Engine;
use quorate_testkit::groups::{Plan, run_degraded};
use quorate_testkit::requested_seeds;
use quorate_tests::simulation::host_files::Files;
use quorate_tests::simulation::host_options;

const MARKS: [&str; 3] = [
    "requests answered by their deadline",
    "large commands on slow links answered by their deadline",
    "writes refused by a full disk",
];

fn writes_on_healthy_hosts_succeed_in_time<E: Engine>() {
    let mut marks = BTreeSet::new();
    let mut failures = Vec::new();
    for seed in requested_seeds().unwrap_or(2..4) {
        let mut plan = Plan::quiet(seed, 3, 3);
        plan.setup.prints_journal = std::env::var_os("QUORATE_TELL").is_some();
        // Snapshots free the segments of the shared log.
        plan.config = plan.config.snapshot_every_entries(40).keep_bytes(2 << 10);
        match run_degraded::<E, _>(&plan, Files::new, host_options::of::<E>(&plan)) {
            Ok(report) => marks.extend(report.counts.into_keys()),
            Err(_) => failures.push(seed),
        }
    }
    assert!(failures.is_empty(), "these seeds fail: {failures:?}");
    let is_covered = MARKS.iter().all(|mark| marks.contains(mark));
    assert!(is_covered || requested_seeds().is_some(), "{marks:?}");
}

quorate_tests::on_every_engine! { quorate_tests::each:
    writes_on_healthy_hosts_succeed_in_time,
}
