//! [`Report`] and [`Failed`]: the outcome of a run, and the sum over several seeds.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::ops::Range;
use std::{fmt, thread};

use super::kinds::{KindCounts, Kinds};
use crate::hosts::Findings;

/// Number of journal lines in a failure.
const JOURNAL_LINES_MAX: usize = 25;

/// Statistics of a run in which all checks passed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Report {
    /// See [`Simulation::digest`](crate::hosts::Simulation::digest).
    pub digest: u64,
    /// The number of events of each kind, such as `"commands applied"` or `"snapshots restored"`.
    /// The [kinds](Self::kinds) have keys such as `"command Complete"`, `"response Err(NotFound)"`
    /// and `"Complete -> Err(NotFound)"`. An event that never occurred has no key.
    pub counts: BTreeMap<&'static str, u64>,
    /// The applied commands and their responses by kind, for printing.
    pub kinds: KindCounts,
}

/// The failure of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Failed {
    /// The seed, which repeats the run.
    pub seed: u64,
    /// The name of the engine.
    pub engine: &'static str,
    /// The failed check, or the message of a panic.
    pub cause: String,
    /// The last faults and restarts before the failure, one in each line.
    pub journal: String,
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "seed {} fails on {}: {}\n{}",
            self.seed, self.engine, self.cause, self.journal
        )
    }
}

impl std::error::Error for Failed {}

/// Returns the failure of a run that cannot begin.
pub const fn failed_start(seed: u64, engine: &'static str, cause: String) -> Failed {
    Failed {
        seed,
        engine,
        cause,
        journal: String::new(),
    }
}

/// Returns the outcome of a run. `result` is that of [`Scenario::run`](crate::hosts::Scenario::run).
pub fn conclude(
    (seed, engine): (u64, &'static str),
    result: Result<u64, String>,
    findings: &Findings<()>,
    journal: &str,
    kinds: KindCounts,
) -> Result<Report, Failed> {
    let failed = |cause, journal| Failed {
        seed,
        engine,
        cause,
        journal,
    };
    match (result, findings.violations().first()) {
        (Ok(digest), _) => {
            let mut counts = findings.counts().clone();
            kinds.add_to(&mut counts);
            Ok(Report {
                digest,
                counts,
                kinds,
            })
        }
        // The message of the simulator's own failures includes the journal.
        (Err(panic), None) => Err(failed(panic, String::new())),
        // A task may have panicked between the violation and the next check.
        (Err(_), Some(((), cause))) => {
            let skipped = journal.lines().count().saturating_sub(JOURNAL_LINES_MAX);
            Err(failed(
                cause.clone(),
                journal.split_inclusive('\n').skip(skipped).collect(),
            ))
        }
    }
}

/// Runs each of `seeds`, prints the sum of the kinds, and returns the sum of the counts. Panics at
/// the first seed that fails.
#[track_caller]
pub fn simulate_seeds(
    kinds: &Kinds,
    seeds: Range<u64>,
    engine: &str,
    run_seed: &dyn Fn(u64) -> Result<Report, Failed>,
) -> BTreeMap<&'static str, u64> {
    let mut counts = BTreeMap::new();
    let mut kinds = kinds.count(std::iter::empty());
    for seed in seeds.clone() {
        let report = match run_seed(seed) {
            Ok(report) => report,
            Err(failed) => panic!("{failed}"),
        };
        for (what, count) in report.counts {
            *counts.entry(what).or_default() += count;
        }
        kinds.add(report.kinds);
    }
    print_kinds(&kinds, seeds, engine);
    counts
}

/// Prints the table of `kinds` under the name of the running test, which is the thread's name.
fn print_kinds(kinds: &KindCounts, seeds: Range<u64>, engine: &str) {
    let thread = thread::current();
    let test = thread.name().unwrap_or("simulation");
    let table = format!("\n{test}: commands and responses in seeds {seeds:?} on {engine}\n{kinds}");
    // `cargo test` would hide the output of `eprint!` in a test that passes. A closed stderr must
    // not fail the test.
    let _ = io::stderr().write_all(table.as_bytes());
}
