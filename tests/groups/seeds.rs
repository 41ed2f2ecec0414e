//! Many groups under random faults, on every engine.
//!
//! | variable | effect |
//! |---|---|
//! | `QUORATE_SEEDS=0..1000` | runs these seeds |
//! | `QUORATE_TELL=1` | prints the journals |
//! | `QUORATE_LAW=Failover` | checks only this property |
//! | `QUORATE_HTML=/tmp/runs` | shrinks each failing seed, and writes the page of the shrunk run into this directory |

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use quorate::engine::Engine;
use quorate_testkit::groups::{Failed, Plan, Property, Report, absent, run, run_recorded, shrink};
use quorate_testkit::recording::Recording;
use quorate_testkit::requested_seeds;
use quorate_tests::simulation::host_files::Files;
use quorate_tests::simulation::host_options;

/// Maximum number of runs for shrinking one seed.
const SHRINK_RUNS_MAX: u64 = 200;

fn plan(seed: u64) -> Plan {
    let mut plan = Plan::drawn(seed);
    plan.setup.prints_journal = std::env::var_os("QUORATE_TELL").is_some();
    let only = std::env::var("QUORATE_LAW").ok();
    plan.watched_by = only.map(|name| {
        Property::ALL
            .into_iter()
            .find(|property| format!("{property:?}") == name)
            .unwrap()
    });
    plan
}

fn run_plan<E: Engine>(plan: &Plan) -> Result<Report, Failed> {
    run::<E, _>(plan, Files::new, host_options::of::<E>(plan))
}

/// Shrinks a failing seed, and writes the page of the shrunk run into `directory`.
fn write_page<E: Engine>(seed: u64, failed: Failed, directory: &Path) {
    let shrunk = shrink(plan(seed), failed, SHRINK_RUNS_MAX, |plan| {
        run_plan::<E>(plan).err()
    });
    let plan = &shrunk.plan;
    let options = host_options::of::<E>(&shrunk.plan);
    let (_, mut recording) = run_recorded::<E, _>(
        plan,
        Files::new,
        options,
        shrunk.failed.group,
        Recording::default(),
    );
    recording.set_title(format!("{}, seed {seed}, shrunk", E::NAME), "");
    let file = directory.join(format!("{}-{seed}.html", E::NAME));
    std::fs::create_dir_all(directory).unwrap();
    std::fs::write(&file, recording.page()).unwrap();
    println!(
        "{}: shrunk in {} runs to {plan:?}",
        file.display(),
        shrunk.runs
    );
}

fn all_properties_hold<E: Engine>() {
    sample::<E>(0..3, false);
}

fn large_sample_covers_replica_replacement<E: Engine>() {
    sample::<E>(3..20, true);
}

/// Runs `default_seeds`, unless `QUORATE_SEEDS` is set. The default seeds must hit all coverage
/// marks.
fn sample<E: Engine>(default_seeds: Range<u64>, is_large: bool) {
    let (mut counts, mut simulated, mut failures) =
        (BTreeMap::<_, u64>::new(), Duration::ZERO, Vec::new());
    for seed in requested_seeds().unwrap_or(default_seeds) {
        match run_plan::<E>(&plan(seed)) {
            Ok(report) => {
                simulated += report.simulated;
                report
                    .counts
                    .into_iter()
                    .for_each(|(mark, count)| *counts.entry(mark).or_default() += count);
            }
            Err(failed) => {
                failures.push((seed, failed.property));
                if let Some(directory) = std::env::var_os("QUORATE_HTML") {
                    write_page::<E>(seed, failed, directory.as_ref());
                }
            }
        }
    }
    println!(
        "{}: {:.1} h simulated, {counts:?}",
        E::NAME,
        simulated.as_secs_f64() / 3600.0
    );
    assert!(
        failures.is_empty(),
        "on {} these seeds fail: {failures:?}; QUORATE_SEEDS=7..8 QUORATE_HTML=/tmp/runs shrinks and records seed 7",
        E::NAME
    );
    let absent = absent(&counts, E::CAPABILITIES, is_large);
    assert!(
        absent.is_empty() || requested_seeds().is_some(),
        "coverage marks without a hit: {absent:?}"
    );
}

#[test]
fn drawn_plans_have_1_to_64_groups_and_mostly_few() {
    let counts: Vec<usize> = (0..20_000)
        .map(|seed| Plan::drawn(seed).groups.len())
        .collect();
    assert!(
        (1..=64).all(|count| counts.contains(&count))
            && counts.iter().all(|count| (1..=64).contains(count))
    );
    let total: usize = counts.iter().sum();
    assert!(
        (70_000..90_000).contains(&total),
        "the mean must be 3.5 to 4.5 groups; the total is {total}"
    );
}

fn same_seed_gives_same_report<E: Engine>() {
    for seed in requested_seeds().unwrap_or(1..2) {
        assert_eq!(
            run_plan::<E>(&plan(seed)).unwrap(),
            run_plan::<E>(&plan(seed)).unwrap(),
            "seed {seed}"
        );
    }
}

quorate_tests::on_every_engine! { quorate_tests::each:
    all_properties_hold,
    same_seed_gives_same_report,
    #[ignore = "takes long"] large_sample_covers_replica_replacement,
}
