//! Measures latency against the rate of writes, for quorate and for openraft.
//!
//! Each system runs as three processes on an emulated network, with synced logs on one disk and the
//! same [state machine](table). The load generator runs in the leader's process. The steps of the 2
//! ladders alternate. Every member takes a snapshot in the middle of every step. After a step, all
//! members of the system must reach the same state.

pub mod member;
mod openraft;
mod ours;
mod table;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use quorate_load::{Ladder, Latency, Report, Series, Step};
use quorate_network::{Link, Network};
use serde::{Deserialize, Serialize};

use crate::Failure;
use crate::process::Process;
use crate::sync_latency::sync_latency;
use member::{Request, Setup};
use table::COMMAND_BYTES;

const MEMBERS: usize = 3;
/// Timeout for an election, and for the members to reach the same state.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The options of the comparison.
#[derive(Args)]
pub struct Options {
    /// Round trips between the members, in milliseconds.
    #[arg(long, value_delimiter = ',', default_values_t = [0.2, 2.0, 60.0])]
    round_trips: Vec<f64>,
    /// Writes per second of the steps. A ladder ends at its knee.
    #[arg(long, value_delimiter = ',', default_values_t = [1_000, 8_000, 32_000, 64_000, 128_000, 256_000, 512_000, 1_024_000])]
    rates: Vec<u32>,
    /// Number of final steps that search for the highest rate within the latency bound.
    #[arg(long, default_value_t = 2)]
    bisections: usize,
    /// Measured seconds of each step.
    #[arg(long, default_value_t = 2.5)]
    seconds: f64,
    /// The bound on the p99 latency is the round trip plus this number of milliseconds.
    #[arg(long, default_value_t = 50)]
    bound_margin: u64,
    /// Number of runtime threads in each member.
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// Skips the writes after which quorate's log reuses its files. The figures then include the
    /// filling of new files.
    #[arg(long)]
    cold: bool,
    /// Sets openraft's `broadcast_submitted_on_append`, which trades batching for latency.
    #[arg(long)]
    openraft_early_broadcast: bool,
    /// The systems to measure.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [System::Quorate, System::Openraft])]
    only: Vec<System>,
    /// The directory for the logs, which must be on a real disk.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
    /// Writes the plot to this SVG file.
    #[arg(long)]
    plot: Option<PathBuf>,
    /// Writes all results to this JSON file.
    #[arg(long)]
    json: Option<PathBuf>,
}

/// A library under test.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
enum System {
    Quorate,
    Openraft,
}

impl System {
    const fn name(self) -> &'static str {
        match self {
            Self::Quorate => "quorate",
            Self::Openraft => "openraft 0.10.2",
        }
    }
}

/// Prints a Markdown section for each round trip, and writes the plot.
pub fn compare(options: &Options) -> Result<(), Failure> {
    println!(
        "Synced writes of {COMMAND_BYTES} bytes at the leader; {MEMBERS} processes on one disk; steps of {} s.",
        options.seconds
    );
    let mut reports = Vec::new();
    for &round_trip_ms in &options.round_trips {
        reports.push(measure(round_trip_ms, options)?);
        if let Some(file) = &options.plot {
            std::fs::write(file, quorate_load::plot(&reports)?)?;
        }
        if let Some(file) = &options.json {
            std::fs::write(file, serde_json::to_string_pretty(&reports)?)?;
        }
    }
    Ok(())
}

/// Runs the ladders at one round trip, on new clusters.
fn measure(round_trip_ms: f64, options: &Options) -> Result<Report, Failure> {
    let round_trip = Duration::try_from_secs_f64(round_trip_ms / 1e3)?;
    let duration = Duration::try_from_secs_f64(options.seconds)?;
    // TCP needs several round trips to open its congestion window after a pause.
    let warm_up = (duration / 5).max(round_trip * 20);
    let bound = round_trip + Duration::from_millis(options.bound_margin);
    let network = Network::new(MEMBERS)?;
    let directory = tempfile::tempdir_in(&options.dir)?;
    network.set_all(Link::with_round_trip(round_trip));
    let title = format!("Round trip of {round_trip_ms} ms");
    println!("\n### {title}\n");
    print_baselines(&network, directory.path(), duration / 2)?;

    let start = |system: &System| Cluster::start(*system, &network, directory.path(), options);
    let mut clusters = options
        .only
        .iter()
        .map(start)
        .collect::<Result<Vec<_>, _>>()?;
    let series = options
        .only
        .iter()
        .map(|system| Series::new(system.name()))
        .collect();
    let mut report = Report::new(title, bound, series);
    let ladder = Ladder::of(options.rates.iter().copied(), bound).bisections(options.bisections);
    while report
        .series
        .iter()
        .any(|series| ladder.next_rate(series).is_some())
    {
        for (cluster, series) in clusters.iter_mut().zip(&mut report.series) {
            if let Some(rate) = ladder.next_rate(series) {
                let step = cluster.step(rate, warm_up, duration);
                series
                    .steps
                    .push(step.map_err(|error| format!("{} at {rate}/s: {error}", series.name))?);
            }
        }
    }
    println!("{report}");
    Ok(report)
}

/// Prints the latency of the disk and of the network without a cluster.
fn print_baselines(network: &Network, directory: &Path, time: Duration) -> Result<(), Failure> {
    let mut round_trips = Latency::default();
    let begin = Instant::now();
    while round_trips.count() == 0 || begin.elapsed() < time {
        round_trips.record(network.round_trip(0, 1)?);
    }
    let syncs = sync_latency(directory, MEMBERS, time)?;
    for (name, latency) in [
        ("Bare round trip", round_trips),
        ("Bare sync, 3 files at once", syncs),
    ] {
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|quantile| latency.ms_at(quantile));
        println!(
            "* {name}: p50 {p50:.2} ms, p99 {p99:.2} ms, p99.9 {p999:.2} ms; {} samples",
            latency.count()
        );
    }
    println!();
    Ok(())
}

/// The processes of one system.
struct Cluster(Vec<Process>);

impl Cluster {
    fn start(
        system: System,
        network: &Network,
        directory: &Path,
        options: &Options,
    ) -> Result<Self, Failure> {
        let address = |host| SocketAddr::from((network.address(host), 7000 + system as u16));
        let start = |host: usize| {
            let setup = Setup {
                system,
                id: host as u64 + 1,
                addresses: (1..).zip((0..MEMBERS).map(address)).collect(),
                directory: directory.join(format!("{}-{host}", system as u8)),
                threads: options.threads,
                openraft_early_broadcast: options.openraft_early_broadcast,
            };
            let argument = serde_json::to_string(&setup)?;
            network.run_on(host, || Process::start([argument]))?
        };
        let mut cluster = Self((0..MEMBERS).map(start).collect::<Result<_, _>>()?);
        if system == System::Quorate && !options.cold {
            cluster.leader()?.ask(Request::Preload)?;
        }
        cluster.settle()?;
        Ok(cluster)
    }

    /// Waits for a leader that has committed a write.
    fn leader(&mut self) -> Result<&mut Process, Failure> {
        let begin = Instant::now();
        while begin.elapsed() < SETTLE_TIMEOUT {
            if let Some(leader) = self
                .ask_all(&Request::WriteIfLeader)?
                .iter()
                .position(|it| it == "true")
            {
                return Ok(&mut self.0[leader]);
            }
            sleep(POLL_INTERVAL);
        }
        Err("no leader commits a write".into())
    }

    /// Waits until all writes and snapshots have ended, and all members have the same state.
    fn settle(&mut self) -> Result<(), Failure> {
        self.leader()?;
        let begin = Instant::now();
        loop {
            let digests = self.ask_all(&Request::Digest)?;
            if digests.iter().all(|digest| *digest == digests[0]) {
                return Ok(());
            }
            if begin.elapsed() > SETTLE_TIMEOUT {
                return Err(format!("the states of the members differ: {digests:?}").into());
            }
            sleep(POLL_INTERVAL);
        }
    }

    fn step(&mut self, rate: u32, warm_up: Duration, duration: Duration) -> Result<Step, Failure> {
        self.ask_all(&Request::SnapshotAfter(warm_up + duration / 2))?;
        let step = serde_json::from_str(&self.leader()?.ask(Request::Step {
            rate,
            warm_up,
            duration,
        })?)?;
        self.settle()?;
        Ok(step)
    }

    fn ask_all(&mut self, request: &Request) -> Result<Vec<String>, Failure> {
        self.0
            .iter_mut()
            .map(|member| member.ask(request))
            .collect()
    }
}
