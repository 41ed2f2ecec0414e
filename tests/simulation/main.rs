//! A sample of single-cluster simulations for each engine, with faults of the network, the disks
//! and the clocks. Half of the runs use the real file log, on a simulated disk that loses unsynced
//! data.
//!
//! `cargo run --release --example simulate` runs any number of seeds. Add a seed that fails there
//! to `regressions`. `docs/dev/testing.md` describes how to debug a seed.

mod recording;
#[cfg(any(feature = "raft", feature = "multi-paxos"))]
mod regressions;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use quorate::engine::Engine;
use quorate_testkit::simulator::{Faults, Plan, Report, Run, absent, run};
use quorate_tests::simulation::node_files::Files;
use quorate_tests::simulation::node_options;

/// Minimum number of seeds. More seeds run while time is left.
const SEEDS_MIN: u64 = 100;
/// Maximum number of seeds while a coverage mark has no hit. Some marks are rare in runs this
/// short.
const SEEDS_MAX: u64 = 500;

/// Returns the time budget for one engine's sample: `QUORATE_SECONDS`, or 20 s by default.
fn time() -> Duration {
    let seconds = std::env::var("QUORATE_SECONDS")
        .ok()
        .and_then(|seconds| seconds.parse().ok());
    Duration::from_secs(seconds.unwrap_or(20))
}

fn in_model<E: Engine>(plan: &Plan) -> Report {
    finish::<E>(Run::of(*plan), plan, "")
}

fn on_files<E: Engine>(plan: &Plan) -> Report {
    finish::<E>(
        Run::of(*plan).on(|_, seed| Files::new(seed)),
        plan,
        " --files",
    )
}

fn finish<E: Engine>(mut run: Run, plan: &Plan, option: &str) -> Report {
    run.go_with::<E>(node_options::of::<E>(plan)).unwrap_or_else(|failed| {
        panic!(
            "{plan:?} on {}: {}: {}\nto reproduce a plan with drawn faults: cargo run --release --example simulate --all-features -- --engine {} --from {} --seeds 1 --steps {}{option}",
            E::NAME, failed.0.property, failed.0.what, E::NAME, plan.seed, plan.steps
        )
    })
}

fn plan(seed: u64, steps: u64) -> Plan {
    Plan {
        seed,
        steps,
        nodes: None,
        faults: None,
    }
}

/// Runs at least `SEEDS_MIN` seeds, and checks coverage. Samples share the processors, so only that
/// number of seeds is guaranteed.
fn sample<E: Engine>() {
    let begin = Instant::now();
    let mut seeds = 0;
    let mut steps = 0;
    let mut checks = 0;
    let mut simulated = Duration::ZERO;
    let mut counts = BTreeMap::new();
    let lacks = |counts: &_| absent(counts, E::CAPABILITIES, cfg!(feature = "file"));
    while seeds < SEEDS_MIN
        || begin.elapsed() < time()
        || (seeds < SEEDS_MAX && !lacks(&counts).is_empty())
    {
        // A member that lost a disk needs time to be added again.
        let mut plan = plan(seeds, if seeds % 20 == 19 { 12_000 } else { 3000 });
        // At the drawn rates, disks are corrupted or wiped too rarely in runs this short.
        let faults = plan.faults();
        plan.faults = match seeds % 20 {
            9 => Some(Faults {
                disk_damage_every_ms: 1000,
                ..faults
            }),
            14 | 15 => Some(Faults {
                disk_damage_every_ms: 1000,
                change_every_ms: 0,
                crash_every_ms: 1000,
                ..faults
            }),
            // A disk is wiped early, which leaves time to add its node again.
            19 => Some(Faults {
                disk_wipe_every_ms: 500,
                change_every_ms: 0,
                down_max_ms: 200,
                ..faults
            }),
            _ => None,
        };
        let report = if seeds % 2 == 0 {
            in_model::<E>(&plan)
        } else {
            on_files::<E>(&plan)
        };
        seeds += 1;
        steps += report.steps;
        checks += report.checks;
        simulated += report.simulated;
        report
            .counts
            .iter()
            .for_each(|(what, count)| *counts.entry(*what).or_default() += count);
    }
    let hours = simulated.as_secs_f64() / 3600.0;
    println!(
        "engine {}: {seeds} seeds, {steps} steps, {hours:.1} h simulated, {checks} checks, {counts:?}",
        E::NAME
    );
    let absent = lacks(&counts);
    assert!(
        absent.is_empty(),
        "coverage marks without a hit: {absent:?}"
    );
}

fn emptied_members_rejoin_under_faults<E: Engine>() {
    let mut readmitted = 0;
    for seed in 0..60 {
        let mut plan = plan(seed, 8000);
        plan.faults = Some(Faults {
            disk_wipe_every_ms: 500,
            change_every_ms: 0,
            down_max_ms: 200,
            ..plan.faults()
        });
        let counts = in_model::<E>(&plan).counts;
        readmitted += counts.get("empty members readmitted").unwrap_or(&0);
    }
    println!("engine {}: {readmitted} readmitted", E::NAME);
    assert!(readmitted > 0);
}

fn rollbacks_of_whole_disks_are_found<E: Engine>() {
    let marks = ["whole disks rolled back", "committed entries replaced"];
    let mut hits = [0; 2];
    for plan in (0..24).map(Plan::rolling_back) {
        let report = finish::<E>(Run::of(plan).rolling_back(), &plan, "");
        for (hits, mark) in hits.iter_mut().zip(marks) {
            *hits += report.counts.get(mark).unwrap_or(&0);
        }
    }
    assert!(!hits.contains(&0), "{marks:?}: {hits:?}");
}

fn same_seed_gives_same_trace<E: Engine>() {
    for seed in 0..10 {
        let one = in_model::<E>(&plan(seed, 2000));
        let two = in_model::<E>(&plan(seed, 2000));
        assert_eq!(
            (one.trace, one.steps, one.checks),
            (two.trace, two.steps, two.checks),
            "seed {seed}"
        );
        let one = on_files::<E>(&plan(seed, 500));
        let two = on_files::<E>(&plan(seed, 500));
        assert_eq!(
            (one.trace, one.steps, one.checks),
            (two.trace, two.steps, two.checks),
            "seed {seed}"
        );
    }
}

/// Long downtimes and frequent compaction force returning nodes to install snapshots.
fn node_after_long_downtime_restores_snapshot<E: Engine>() {
    let faults = Faults {
        snapshot_every_entries: 5,
        crash_every_ms: 3000,
        down_max_ms: 20_000,
        partition_every_ms: 5000,
        partition_max_ms: 10_000,
        ..Faults::none()
    };
    let restored = |seed| {
        let report = in_model::<E>(&Plan {
            seed,
            steps: 6000,
            nodes: Some(3),
            faults: Some(faults),
        });
        report
            .counts
            .get("snapshots restored")
            .copied()
            .unwrap_or_default()
    };
    assert!(
        (0..15).map(restored).sum::<u64>() > 0,
        "no snapshot was ever needed: the test is vacuous"
    );
}

/// Corruption after a clean shutdown must be detected, even if an I/O error was pending at the
/// shutdown.
fn corruption_after_clean_shutdown_is_refused<E: Engine>() {
    let faults = Faults {
        disk_error_every_ms: 300,
        disk_damage_every_ms: 1000,
        ..Faults::none()
    };
    let refused = |seed| {
        let report = on_files::<E>(&Plan {
            seed,
            steps: 1500,
            nodes: Some(3),
            faults: Some(faults),
        });
        report
            .counts
            .get("damaged disks refused")
            .copied()
            .unwrap_or_default()
    };
    assert!(
        (0..20).map(refused).sum::<u64>() > 0,
        "nothing was ever refused: the test is vacuous"
    );
}

/// Without faults, every request has a known outcome.
fn healthy_cluster_has_no_unknown_outcome<E: Engine>() {
    let mut faults = Faults::none();
    faults.network.delay_max_us = faults.network.delay_min_us; // forwarded requests keep their order
    for seed in 0..8 {
        let plan = Plan {
            faults: Some(faults),
            ..plan(seed, 4000)
        };
        let counts = run::<E>(plan)
            .unwrap_or_else(|failed| panic!("seed {seed}: {:?}", failed.0))
            .counts;
        assert!(
            !counts.contains_key("outcomes unknown"),
            "seed {seed}: {counts:?}"
        );
        assert!(counts["writes answered"] > 100);
    }
}

quorate_tests::on_every_engine! { quorate_tests::each:
    #[ignore = "takes long"] sample,
    #[ignore = "takes long"] emptied_members_rejoin_under_faults,
    #[ignore = "takes long"] same_seed_gives_same_trace,
    #[ignore = "takes long"] node_after_long_downtime_restores_snapshot,
    #[ignore = "takes long"] corruption_after_clean_shutdown_is_refused,
    #[ignore = "takes long"] healthy_cluster_has_no_unknown_outcome,
    rollbacks_of_whole_disks_are_found,
}
