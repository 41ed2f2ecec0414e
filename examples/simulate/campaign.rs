//! Runs many seeds on all cores, and prints their totals.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use quorate::engine::Engine;
use quorate_testkit::simulator::{
    DEGRADED_CASES, Report, Violation, absent, missing_degraded_marks,
};

use crate::{Arguments, failure, page};

/// The totals of all seeds.
#[derive(Default)]
struct Totals {
    seeds: u64,
    /// Number of seeds that ran on the real file log.
    on_files: u64,
    steps: u64,
    checks: u64,
    simulated: Duration,
    /// The longest time from the end of the faults until there was a leader.
    led_after_max: Duration,
    counts: BTreeMap<&'static str, u64>,
}

/// Number of seeds from which every kind of event must have occurred.
const SEEDS_FOR_COVERAGE: u64 = 100;
/// Factor by which a campaign may exceed `--seconds` while a rare kind of event has not occurred
/// yet.
const OVERTIME_FACTOR: u64 = 5;

/// Runs the requested seeds. Returns whether no property was violated.
pub(crate) fn run<E: Engine>(arguments: &Arguments) -> bool {
    let begin = Instant::now();
    let next = AtomicU64::new(arguments.from);
    let failed = AtomicBool::new(false);
    let totals = Mutex::new(Totals::default());
    let bar = ProgressBar::new(arguments.seeds);
    let style = "{bar:40} {pos} of {len} seeds, {elapsed} gone, {eta} to go";
    bar.set_style(
        ProgressStyle::with_template(style).unwrap_or_else(|_| ProgressStyle::default_bar()),
    );
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                let has_time = || {
                    let elapsed = begin.elapsed().as_secs();
                    arguments.seconds.is_none_or(|max| {
                        elapsed < max
                            || (elapsed < max * OVERTIME_FACTOR
                                && !missing_events::<E>(arguments, &totals).is_empty())
                    })
                };
                while !failed.load(Ordering::Relaxed) && has_time() {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= arguments.from + arguments.seeds {
                        break;
                    }
                    match run_seed::<E>(arguments, seed) {
                        Ok(report) => add(&totals, &report, arguments.on_files(seed)),
                        Err(violation) => {
                            // Only the first violation is reported.
                            if !failed.swap(true, Ordering::Relaxed) {
                                bar.suspend(|| failure::report::<E>(arguments, seed, violation));
                            }
                        }
                    }
                    bar.inc(1);
                }
            });
        }
    });
    bar.finish_and_clear();
    let missing_events = missing_events::<E>(arguments, &totals);
    print::<E>(&totals.into_inner().unwrap_or_default(), begin.elapsed());
    if failed.into_inner() {
        return false;
    }
    page::write_first_seed::<E>(arguments);
    if !missing_events.is_empty() {
        println!(
            "these kinds of event never occurred, so they were not tested: {missing_events:?}"
        );
    }
    missing_events.is_empty()
}

/// Returns the kinds of event that should have occurred by now, but have not.
fn missing_events<E: Engine>(arguments: &Arguments, totals: &Mutex<Totals>) -> Vec<&'static str> {
    match totals.lock() {
        Ok(totals) if arguments.degraded && totals.seeds >= DEGRADED_CASES => {
            missing_degraded_marks(&totals.counts, E::CAPABILITIES)
        }
        Ok(totals) if totals.seeds >= SEEDS_FOR_COVERAGE && arguments.without.is_empty() => {
            absent(&totals.counts, E::CAPABILITIES, totals.on_files > 0)
        }
        _ => Vec::new(),
    }
}

fn run_seed<E: Engine>(arguments: &Arguments, seed: u64) -> Result<Report, Violation> {
    let plan = arguments.plan(seed);
    let mut run = arguments.run(&plan);
    if arguments.tell {
        run = run.logging();
    }
    let report = run
        .go_with::<E>(arguments.options::<E>(&plan))
        .map_err(|failed| failed.0)?;
    run.journal.iter().for_each(|line| println!("{line}"));
    if arguments.twice {
        let again = arguments
            .run(&plan)
            .go_with::<E>(arguments.options::<E>(&plan))
            .map_err(|failed| failed.0)?;
        if (again.trace, again.steps) != (report.trace, report.steps) {
            let what = format!("{:x} and {:x}", report.trace, again.trace);
            return Err(Violation {
                property: "the same seed gives the same run",
                what,
            });
        }
    }
    Ok(report)
}

fn add(totals: &Mutex<Totals>, report: &Report, on_files: bool) {
    let Ok(mut totals) = totals.lock() else {
        return;
    };
    totals.seeds += 1;
    totals.on_files += u64::from(on_files);
    totals.steps += report.steps;
    totals.checks += report.checks;
    totals.simulated += report.simulated;
    totals.led_after_max = totals
        .led_after_max
        .max(report.led_after.unwrap_or_default());
    let network = report.network;
    let frames = [
        ("frames sent", network.sent),
        ("frames lost", network.lost),
        ("frames twice", network.duplicated),
        ("frames late", network.delayed),
        ("frames into a cut", network.cut),
        ("frames over the queue", network.overflowed),
        ("frames lost with the link", network.broken),
    ];
    for (what, count) in frames
        .into_iter()
        .chain(report.counts.iter().map(|(what, count)| (*what, *count)))
    {
        *totals.counts.entry(what).or_default() += count;
    }
}

#[allow(clippy::cast_precision_loss)] // the rates are only printed
fn print<E: Engine>(totals: &Totals, took: Duration) {
    println!(
        "engine {}: {} seeds ({} on files), {} steps, {:.1} h simulated, {} properties and invariants evaluated, in {:.1} s ({:.0} steps/s)",
        E::NAME,
        totals.seeds,
        totals.on_files,
        totals.steps,
        totals.simulated.as_secs_f64() / 3600.0,
        totals.checks,
        took.as_secs_f64(),
        totals.steps as f64 / took.as_secs_f64(),
    );
    println!(
        "  once faults stopped, there was a leader after {:?} at most",
        totals.led_after_max
    );
    for (what, count) in &totals.counts {
        println!("  {what:<28} {count:>12}");
    }
}
