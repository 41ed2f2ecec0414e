//! Measures the sustained rate of writes, their CPU time and their latency, for quorate and for
//! openraft.
//!
//! Each system runs as three processes on an emulated network, with synced logs on one disk and the
//! same [state machine](table). The load generator runs in the leader's process. The systems
//! alternate in each round. After each run, all members of the system must reach the same state.

mod case;
pub mod member;
mod openraft;
mod ours;
mod processes;
mod table;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, value_parser};
use quorate_load::{Table, rounds};
use serde::{Deserialize, Serialize};

use crate::Failure;
use case::Case;
use member::{Load, Pace};
use processes::{ComparedCluster, Measurement};

const PEERS: [System; 2] = [System::OpenraftDefaults, System::OpenraftTuned];
const CPU_TIME: &str = "CPU for a write, µs";

/// The options of the comparison.
#[derive(Args, Clone, Serialize, Deserialize)]
pub struct Options {
    /// The cases to measure.
    #[arg(long, value_delimiter = ',', default_values = ["large", "small", "distant", "callers"])]
    only: Vec<Case>,
    /// Replaces the round trip of each case.
    #[arg(long)]
    round_trip_micros: Option<u64>,
    /// Number of measurements for each figure.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    rounds: u16,
    /// Minimum seconds of a run.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Number of keys in the large state. Its interval between snapshots is proportional to this
    /// number.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1000..))]
    keys: u32,
    /// Minimum number of intervals between snapshots in a run at the sustained rate of the large
    /// state. With fewer intervals, a single snapshot moves the result.
    #[arg(long, default_value_t = 4)]
    intervals: u64,
    /// Skips the writes after which quorate's log reuses its files. The figures then include the
    /// filling of new files.
    #[arg(long)]
    cold: bool,
    /// Sets `api_batch_linger_ms` in tuned openraft, which then waits for further writes before it
    /// submits a batch.
    #[arg(long, default_value_t = 0)]
    openraft_linger_ms: u64,
    /// Sets `broadcast_submitted_on_append` in tuned openraft, which trades batching for latency.
    #[arg(long)]
    openraft_early_broadcast: bool,
}

/// A library under test, with its configuration.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum System {
    Quorate,
    OpenraftDefaults,
    OpenraftTuned,
}

impl System {
    const ALL: [Self; 3] = [Self::Quorate, Self::OpenraftDefaults, Self::OpenraftTuned];

    const fn name(self) -> &'static str {
        match self {
            Self::Quorate => "quorate",
            Self::OpenraftDefaults => "openraft, defaults",
            Self::OpenraftTuned => "openraft, tuned",
        }
    }
}

/// Measures the chosen cases, and publishes the tables and the plot.
pub fn compare(options: &Options) -> Result<(), Failure> {
    let mut comparison = Comparison {
        options,
        clusters: BTreeMap::new(),
        failures: Vec::new(),
        rates: Table::new("beside-openraft", &["writes/s"]),
        costs: Table::new("openraft-costs", &["case", "system"]),
        latencies: Table::new("openraft-latency", &["system"]),
    };
    for &case in &options.only {
        comparison.clusters.clear();
        comparison.measure_rates(case);
        if case == Case::Large {
            comparison.measure_latencies(case);
        }
    }
    comparison.publish()
}

/// The running clusters of the current case, and the results so far.
struct Comparison<'a> {
    options: &'a Options,
    clusters: BTreeMap<System, ComparedCluster>,
    failures: Vec<String>,
    rates: Table,
    costs: Table,
    latencies: Table,
}

impl Comparison<'_> {
    /// Measures the rates of `case`, and the costs of a write.
    fn measure_rates(&mut self, case: Case) {
        let options = self.options;
        let label = &case.label(options);
        // The snapshots of a small state cost too little to move a result.
        let intervals = match case {
            Case::Large => options.intervals,
            _ => 0,
        };
        for (_, system) in rounds(options.rounds.into(), System::ALL) {
            let run = self.run(case, system, case.pace(options), intervals);
            self.rates
                .record(&[label], system.name(), run.figures.per_second);
            if system != System::OpenraftDefaults {
                let row = &[label, system.name()];
                let writes = run.figures.writes;
                self.costs.record(row, CPU_TIME, run.cpu_micros / writes);
                if case == Case::Large {
                    let per_million = run.snapshots * 1e6 / writes;
                    self.costs
                        .record(row, "snapshots for a million writes", per_million);
                }
                let percent = 100.0 * run.applied_on_thread / writes;
                self.costs.record(row, "`apply` on a thread, %", percent);
            }
        }
        if let Some(fastest) = self.rates.highest(&[label], &PEERS.map(System::name)) {
            let ours = self.rates.samples(&[label], System::Quorate.name());
            let ratio = ours.relative_to(&self.rates.samples(&[label], fastest));
            self.rates
                .set(&[label], "ratio to the faster openraft", ratio);
        }
        let [ours, theirs] = [System::Quorate, System::OpenraftTuned].map(|it| [label, it.name()]);
        let our_time = self.costs.samples(&ours, CPU_TIME);
        let ratio = self.costs.samples(&theirs, CPU_TIME).relative_to(&our_time);
        self.costs.set(&theirs, "CPU relative to quorate", ratio);
    }

    /// Measures quorate and tuned openraft at half of the lower sustained rate, for one interval
    /// between snapshots.
    fn measure_latencies(&mut self, case: Case) {
        let systems = [System::Quorate, System::OpenraftTuned];
        let label = &case.label(self.options);
        let rates = systems.map(|it| self.rates.samples(&[label], it.name()).median());
        let [Some(ours), Some(theirs)] = rates else {
            return;
        };
        let rate = (ours.min(theirs) / 2.0).ceil() as u32;
        for (_, system) in rounds(self.options.rounds.into(), systems) {
            let figures = self.run(case, system, Pace::Fixed(rate), 1).figures;
            let row = &[system.name()];
            self.latencies.record(row, "offered writes/s", rate.into());
            self.latencies.record(row, "p50, ms", figures.p50_ms);
            self.latencies.record(row, "p99, ms", figures.p99_ms);
        }
    }

    /// Runs one load for at least `intervals` between snapshots. A run that fails has no result,
    /// and the next run of its system gets a new cluster.
    fn run(&mut self, case: Case, system: System, pace: Pace, intervals: u64) -> Measurement {
        let title = format!("{}, {}, {pace:?}", case.label(self.options), system.name());
        match self.try_run(case, system, pace, intervals) {
            Ok(measurement) => {
                eprintln!("{title}: {measurement:.1?}");
                measurement
            }
            Err(error) => {
                eprintln!("{title}: {error}");
                self.failures.push(format!("{title}: {error}"));
                Measurement::MISSING
            }
        }
    }

    fn try_run(
        &mut self,
        case: Case,
        system: System,
        pace: Pace,
        intervals: u64,
    ) -> Result<Measurement, Failure> {
        let duration = Duration::try_from_secs_f64(self.options.seconds)?;
        let interval = match system {
            System::OpenraftDefaults => openraft::DEFAULT_WRITES_PER_SNAPSHOT,
            _ => case.writes_per_snapshot(self.options),
        };
        let load = Load {
            pace,
            // TCP and the closed loop each need several round trips to open their windows.
            warm_up: duration / 5 + case.round_trip(self.options) * 20,
            duration,
            writes_min: intervals * interval,
        };
        let mut cluster = match self.clusters.remove(&system) {
            Some(cluster) => cluster,
            None => ComparedCluster::start(system, case, self.options)?,
        };
        let measurement = cluster.measure(load)?;
        self.clusters.insert(system, cluster);
        Ok(measurement)
    }

    /// Publishes the results, and fails if a run has failed.
    fn publish(self) -> Result<(), Failure> {
        for table in [&self.rates, &self.costs, &self.latencies] {
            table.publish()?;
        }
        self.rates.publish_plot(
            "Synced writes per second: median and range",
            &System::ALL.map(System::name),
        )?;
        if self.failures.is_empty() {
            Ok(())
        } else {
            Err(self.failures.join("; ").into())
        }
    }
}
