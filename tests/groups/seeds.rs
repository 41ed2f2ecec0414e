//! Groups under faults by chance, on every engine. `QUORATE_SEEDS=0..1000` runs those seeds, `QUORATE_TELL=1` prints their journals, and
//! `QUORATE_LAW=Failover` checks that law alone.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use quorate::Engine;
use testkit::groups::{Failed, Law, Plan, Report, run};

use crate::files::Files;
use crate::options;

/// What a sample must have seen, or it shows nothing of it.
const EVENTS: [&str; 8] = [
    "writes answered",
    "outcomes unknown",
    "reads answered",
    "lease reads answered",
    "snapshots taken",
    "snapshots restored",
    "compactions that a storage asked for",
    "ends amid batches of several groups",
];

pub(crate) fn seeds() -> Option<Range<u64>> {
    let told = std::env::var("QUORATE_SEEDS").ok()?;
    let (first, end) = told.split_once("..").unwrap_or(("0", &told));
    Some(first.parse().unwrap()..end.parse().unwrap())
}

fn run_seed<E: Engine>(seed: u64) -> Result<Report, Failed> {
    let mut plan = Plan::drawn(seed);
    plan.setup.tells = std::env::var_os("QUORATE_TELL").is_some();
    let alone = std::env::var("QUORATE_LAW").ok();
    plan.watched_by = alone.map(|name| Law::ALL.into_iter().find(|law| format!("{law:?}") == name).unwrap());
    run::<E, _>(&plan, Files::new, options::of::<E>(&plan))
}

fn every_law_holds<E: Engine>() {
    sample::<E>(0..3, &[]);
}

fn in_a_larger_sample_replicas_are_replaced_too<E: Engine>() {
    let changes = ["replicas replaced", "logs lost"];
    sample::<E>(3..20, if E::CAPABILITIES.membership_change { &changes } else { &[] });
}

/// Runs these seeds, unless others are asked for. They must show the usual events, and those `besides`.
fn sample<E: Engine>(sample: Range<u64>, besides: &[&'static str]) {
    let (mut counts, mut simulated, mut failed) = (BTreeMap::<_, u64>::new(), Duration::ZERO, Vec::new());
    for seed in seeds().unwrap_or(sample) {
        match run_seed::<E>(seed) {
            Ok(report) => {
                simulated += report.simulated;
                report.counts.into_iter().for_each(|(what, count)| *counts.entry(what).or_default() += count);
            }
            Err(Failed { law, .. }) => failed.push((seed, law)),
        }
    }
    println!("{}: {:.1} h simulated, {counts:?}", E::NAME, simulated.as_secs_f64() / 3600.0);
    assert!(
        failed.is_empty(),
        "on {} these seeds fail: {failed:?}; QUORATE_SEEDS=7..8 runs seed 7 again",
        E::NAME
    );
    let rests = ["rests"].into_iter().filter(|_| E::CAPABILITIES.leader);
    let absent: Vec<_> = EVENTS
        .into_iter()
        .chain(rests)
        .chain(besides.iter().copied())
        .filter(|it| !counts.contains_key(it))
        .collect();
    assert!(absent.is_empty() || seeds().is_some(), "never happened, so nothing was shown of it: {absent:?}");
}

fn one_seed_gives_one_run<E: Engine>() {
    for seed in seeds().unwrap_or(1..2) {
        assert_eq!(run_seed::<E>(seed).unwrap(), run_seed::<E>(seed).unwrap(), "seed {seed}");
    }
}

tests::on_every_engine! { tests::each:
    every_law_holds,
    one_seed_gives_one_run,
    #[ignore = "takes long"] in_a_larger_sample_replicas_are_replaced_too,
}
