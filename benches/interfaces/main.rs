//! Times each feature through the interfaces that users call, with the default configuration and
//! with secrets. Needs Linux and root.
//!
//! The members and the callers are child processes of this program. `cargo xtask bench --baseline`
//! also builds these files with the last release, and without the feature `unreleased`. So only
//! code under that feature may use an API that the last release lacks.

#![allow(clippy::cast_precision_loss, reason = "figures for people")]

mod cases;
mod cluster;
mod gateway;
mod group;
mod job;
mod partitions;
mod references;
mod store;

use std::env;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Parser;
use quorate_load::{Table, rounds};
use quorate_network::Network;
use quorate_test_base::{Failure, benchmark_process as process};
use tokio::runtime::Builder;

use cases::{Part, Scenario};
use cluster::{Cluster, FIGURES};
use job::{Job, Kind, Setup};

const LABELS: [&str; 5] = ["interface", "unit", "load", "runtime", "round trip"];

/// Times each feature through the interfaces that users call, and prints a Markdown table.
#[derive(Parser)]
struct Options {
    /// Number of measurements for each figure.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Duration of a measurement on loopback, in milliseconds. With a delay, it is three times as
    /// long.
    #[arg(long, default_value_t = 600)]
    millis: u32,
    /// Sizes of the state for the operator's commands. The baseline runs only the first size.
    #[arg(long, value_delimiter = ',', default_values_t = [20, 200])]
    megabytes: Vec<usize>,
    /// Maximum number of callers of a row.
    #[arg(long, default_value_t = 5000)]
    callers_max: usize,
    /// The parts of the table to measure. The default is all parts.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    /// Another build of this program. A second table compares both builds, in alternating rounds.
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// Succeeds without a measurement if this process cannot create the emulated network.
    #[arg(long)]
    skip_without_root: bool,
    /// Ignored. `cargo bench` passes this flag to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

/// The results so far.
struct Results {
    /// The figures of this build, and those of the baseline.
    figures: [Table; 2],
    /// The figures of the baseline, and the ratios to them.
    comparison: Table,
    failures: Vec<String>,
}

impl Results {
    /// Measures the cases of `scenario`, on a cluster of each build.
    fn measure(&mut self, scenario: &Scenario, options: &Options) -> Result<(), Failure> {
        let mut clusters = vec![Cluster::start(&env::current_exe()?, scenario)?];
        if let Some(baseline) = &options.baseline
            && scenario.has_baseline
        {
            clusters.push(Cluster::start(baseline, scenario)?);
        }
        for cluster in &mut clusters {
            cluster.prepare()?;
        }
        let factor = if scenario.round_trip.is_zero() { 1 } else { 3 };
        for &(operation, load) in &scenario.cases {
            let load = load.min(options.callers_max.max(scenario.megabytes));
            let labels = scenario.labels(operation, load);
            let row = &labels.each_ref().map(String::as_str);
            for (round, build) in rounds(options.rounds.into(), 0..clusters.len()) {
                let job = Job {
                    operation,
                    load,
                    duration: Duration::from_millis(options.millis.into()) * factor,
                    round,
                };
                let title = format!("{}{}", ["", "baseline: "][build], row.join(", "));
                let figures = clusters[build].measure(job).unwrap_or_else(|error| {
                    eprintln!("{title}: {error}");
                    self.failures.push(format!("{title}: {error}"));
                    vec![f64::NAN; operation.figures()]
                });
                eprintln!("{title}: {figures:.1?}");
                for (column, value) in FIGURES.into_iter().zip(figures) {
                    self.figures[build].record(row, column, value);
                }
            }
            self.compare(row);
        }
        Ok(())
    }

    /// Adds `row` to the comparison, if the baseline has a result.
    fn compare(&mut self, row: &[&str]) {
        for column in FIGURES {
            let [ours, theirs] = self.figures.each_ref().map(|it| it.samples(row, column));
            if theirs.median().is_some() {
                let ratio = ours.relative_to(&theirs);
                self.comparison
                    .set(row, &format!("baseline: {column}"), theirs);
                self.comparison.set(row, &format!("ratio: {column}"), ratio);
            }
        }
    }
}

/// Runs a child process until its standard input ends.
fn run_child(arguments: &[String]) -> Result<(), Failure> {
    let setup: Setup = serde_json::from_str(arguments.first().ok_or("a child needs its setup")?)?;
    let mut runtime = if setup.is_multi_thread {
        Builder::new_multi_thread()
    } else {
        Builder::new_current_thread()
    };
    runtime.enable_all().build()?.block_on(async {
        match setup.kind {
            Kind::References => references::run(&setup).await,
            Kind::Group => group::run(&setup).await,
            Kind::Partitions => partitions::run_partitions(&setup).await,
            Kind::Table => partitions::run_table(&setup).await,
        }
    })
}

fn main() -> Result<(), Failure> {
    if let Some(arguments) = process::arguments() {
        return run_child(&arguments);
    }
    let options = Options::parse();
    if let Err(error) = Network::new(1) {
        if options.skip_without_root && error.kind() == ErrorKind::Unsupported {
            println!("The benchmark is skipped: {error}");
            return Ok(());
        }
        return Err(error.into());
    }
    let mut results = Results {
        figures: ["interfaces", "baseline"].map(|name| Table::new(name, &LABELS)),
        comparison: Table::new("interfaces-baseline", &LABELS),
        failures: Vec::new(),
    };
    let begin = Instant::now();
    for scenario in cases::scenarios(&options.megabytes) {
        if !options.only.is_empty() && !options.only.contains(&scenario.part) {
            continue;
        }
        let title = format!("{:?} at {:?}", scenario.kind, scenario.round_trip);
        eprintln!("After {:.0?}: {title}", begin.elapsed());
        if let Err(error) = results.measure(&scenario, &options) {
            eprintln!("{title}: {error}");
            results.failures.push(format!("{title}: {error}"));
        }
    }
    results.figures[0].publish()?;
    if options.baseline.is_some() {
        results.comparison.publish()?;
    }
    if results.failures.is_empty() {
        Ok(())
    } else {
        Err(results.failures.join("; ").into())
    }
}
