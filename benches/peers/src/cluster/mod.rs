//! Measures the sustained rate of writes and their latency, for quorate and for openraft.
//!
//! Each system runs as three processes on an emulated network, with synced logs on one disk and the
//! same [state machine](table). The load generator runs in the leader's process. The systems
//! alternate in each round. A run covers a whole interval between snapshots, and afterwards all
//! members of the system must reach the same state.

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
use member::{Figures, Load, Pace};
use processes::ComparedCluster;

/// The median latency at the sustained rate is the round trip plus this time.
const QUEUEING_DELAY: Duration = Duration::from_millis(50);
const PEERS: [System; 3] = [
    System::OpenraftDefaults,
    System::OpenraftTuned,
    System::OpenraftLingering,
];

/// The options of the comparison.
#[derive(Args, Clone, Serialize, Deserialize)]
pub struct Options {
    /// Round trips between the members, in milliseconds.
    #[arg(long, value_delimiter = ',', default_values_t = [0.2, 2.0, 60.0])]
    round_trips: Vec<f64>,
    /// Number of measurements for each figure.
    #[arg(long, default_value_t = 5, value_parser = value_parser!(u16).range(1..))]
    rounds: u16,
    /// Minimum seconds of a run. A run continues until it covers an interval between snapshots.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Number of keys in the state. The interval between snapshots is proportional to this number.
    #[arg(long, default_value_t = 1_000_000, value_parser = value_parser!(u32).range(1000..))]
    keys: u32,
    /// Number of runtime threads in each member.
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// Skips the writes after which quorate's log reuses its files. The figures then include the
    /// filling of new files.
    #[arg(long)]
    cold: bool,
    /// openraft's `api_batch_linger_ms` in the configuration that lingers.
    #[arg(long, default_value_t = 2)]
    openraft_linger_ms: u64,
    /// Sets `broadcast_submitted_on_append` in openraft's tuned configurations, which trades
    /// batching for latency.
    #[arg(long)]
    openraft_early_broadcast: bool,
}

/// A library under test, with its configuration.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum System {
    Quorate,
    QuorateWithoutSnapshots,
    OpenraftDefaults,
    OpenraftTuned,
    /// The tuned configuration, which also waits for further writes before it submits a batch.
    OpenraftLingering,
}

impl System {
    const fn name(self) -> &'static str {
        match self {
            Self::Quorate => "quorate",
            Self::QuorateWithoutSnapshots => "quorate without snapshots",
            Self::OpenraftDefaults => "openraft, defaults",
            Self::OpenraftTuned => "openraft, tuned",
            Self::OpenraftLingering => "openraft, tuned and lingering",
        }
    }

    const fn is_quorate(self) -> bool {
        matches!(self, Self::Quorate | Self::QuorateWithoutSnapshots)
    }
}

/// Measures all round trips, and publishes the tables and the plot.
pub fn compare(options: &Options) -> Result<(), Failure> {
    let mut comparison = Comparison {
        options,
        clusters: BTreeMap::new(),
        failures: Vec::new(),
        headline: Table::new("headline-openraft", &["round trip"]),
        rates: Table::new("beside-openraft", &["round trip"]),
        latencies: Table::new("openraft-latency", &["round trip", "system", "load"]),
        snapshots: Table::new("library-snapshots", &["round trip"]),
    };
    for milliseconds in &options.round_trips {
        let round_trip = Duration::try_from_secs_f64(milliseconds / 1e3)?;
        let label = format!("{milliseconds} ms");
        let peer = comparison.measure_rates(round_trip, &label)?;
        comparison.measure_latencies(round_trip, &label, peer)?;
    }
    comparison.publish()
}

/// The running clusters, and the results so far.
struct Comparison<'a> {
    options: &'a Options,
    clusters: BTreeMap<System, ComparedCluster>,
    failures: Vec<String>,
    headline: Table,
    rates: Table,
    latencies: Table,
    snapshots: Table,
}

impl Comparison<'_> {
    /// Measures the sustained rates, and returns the fastest configuration of openraft.
    fn measure_rates(&mut self, round_trip: Duration, label: &str) -> Result<System, Failure> {
        let row = &[label];
        let systems = [System::Quorate].into_iter().chain(PEERS);
        let mut fewest_snapshots = vec![f64::NAN; self.options.rounds.into()];
        for (round, system) in rounds(self.options.rounds.into(), systems) {
            let pace = Pace::Saturated(round_trip + QUEUEING_DELAY);
            let (figures, snapshots) = self.run(system, round_trip, pace)?;
            self.rates.record(row, system.name(), figures.per_second);
            fewest_snapshots[round] = fewest_snapshots[round].min(snapshots);
        }
        let fastest = self.rates.highest(row, &PEERS.map(System::name));
        let peer = PEERS.into_iter().find(|it| Some(it.name()) == fastest);
        let peer = peer.ok_or("openraft has completed no run")?;
        let ours = self.rates.samples(row, System::Quorate.name());
        let theirs = self.rates.samples(row, peer.name());
        let ratio = ours.relative_to(&theirs);
        self.rates
            .set(row, "ratio to the fastest openraft", ratio.clone());
        self.rates.set(
            row,
            "fewest snapshots of a member",
            fewest_snapshots.into_iter().collect(),
        );
        self.headline.set(row, "quorate, writes/s", ours);
        self.headline.set(row, "fastest openraft, writes/s", theirs);
        self.headline.set(row, "ratio", ratio);
        Ok(peer)
    }

    /// Measures quorate and `peer` at half of their own sustained rates, and the faster system also
    /// at the rate of the slower system.
    fn measure_latencies(
        &mut self,
        round_trip: Duration,
        label: &str,
        peer: System,
    ) -> Result<(), Failure> {
        const OWN: &str = "half of its rate";
        const EQUAL: &str = "the other system's load";
        let half = |system: System| {
            let rate = self.rates.samples(&[label], system.name()).median();
            rate.map(|rate| (rate / 2.0).ceil() as u32)
                .ok_or("a system has completed no run")
        };
        let ours = half(System::Quorate)?;
        let theirs = half(peer)?;
        let faster = if ours >= theirs {
            System::Quorate
        } else {
            peer
        };
        let cases = [
            (System::Quorate, OWN, ours),
            (System::QuorateWithoutSnapshots, "quorate's load", ours),
            (peer, OWN, theirs),
            (faster, EQUAL, ours.min(theirs)),
        ];
        for (_, (system, load, rate)) in rounds(self.options.rounds.into(), cases) {
            let (figures, snapshots) = self.run(system, round_trip, Pace::Fixed(rate))?;
            let row = &[label, system.name(), load];
            self.latencies.record(row, "offered writes/s", rate.into());
            self.latencies.record(row, "p50, ms", figures.p50_ms);
            self.latencies.record(row, "p99, ms", figures.p99_ms);
            self.latencies
                .record(row, "fewest snapshots of a member", snapshots);
        }
        let [with, without, peers, _] = cases.map(|(system, load, _)| {
            self.latencies
                .samples(&[label, system.name(), load], "p99, ms")
        });
        let row = &[label];
        let ratio = with.relative_to(&without);
        self.headline
            .set(row, "quorate: p99 at half of its rate, ms", with.clone());
        self.headline
            .set(row, "openraft: p99 at half of its rate, ms", peers);
        self.snapshots.set(row, "p99 through snapshots, ms", with);
        self.snapshots
            .set(row, "p99 without snapshots, ms", without);
        self.snapshots.set(row, "ratio", ratio);
        Ok(())
    }

    /// Runs one load, and returns its figures and its number of snapshots. A run that fails has no
    /// result, and the next run of its system gets a new cluster.
    fn run(
        &mut self,
        system: System,
        round_trip: Duration,
        pace: Pace,
    ) -> Result<(Figures, f64), Failure> {
        let duration = Duration::try_from_secs_f64(self.options.seconds)?;
        let interval = table::writes_per_snapshot(self.options.keys);
        let load = Load {
            pace,
            // TCP and the closed loop each need several round trips to open their windows.
            warm_up: duration / 5 + round_trip * 20,
            duration,
            writes_min: match system {
                System::OpenraftDefaults => interval.min(openraft::DEFAULT_WRITES_PER_SNAPSHOT),
                _ => interval,
            },
        };
        let mut cluster = match self.clusters.remove(&system) {
            Some(cluster) => cluster,
            None => ComparedCluster::start(system, self.options)?,
        };
        let title = format!("{round_trip:?}, {}, {pace:?}", system.name());
        match cluster.measure(round_trip, load) {
            Ok((figures, snapshots)) => {
                eprintln!("{title}: {figures:.1?}, {snapshots} snapshots");
                self.clusters.insert(system, cluster);
                Ok((figures, snapshots.into()))
            }
            Err(error) => {
                eprintln!("{title}: {error}");
                self.failures.push(format!("{title}: {error}"));
                Ok((Figures::MISSING, f64::NAN))
            }
        }
    }

    /// Publishes the results, and fails if a run has failed.
    fn publish(self) -> Result<(), Failure> {
        for table in [
            &self.rates,
            &self.latencies,
            &self.snapshots,
            &self.headline,
        ] {
            table.publish()?;
        }
        let systems = [System::Quorate].into_iter().chain(PEERS);
        self.rates.publish_plot(
            "Sustained synced writes per second, by round trip: median and range",
            &systems.map(System::name).collect::<Vec<_>>(),
        )?;
        if self.failures.is_empty() {
            Ok(())
        } else {
            Err(self.failures.join("; ").into())
        }
    }
}
