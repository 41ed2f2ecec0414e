//! Compares the three engines, and publishes the tables of `docs/engines.md`. Needs Linux and root.
//!
//! Each round measures every engine on new clusters, and begins with another engine than the
//! previous round. The logs are in `TMPDIR`, which must be on a real disk.

mod cluster;

use std::io::ErrorKind;
use std::time::Duration;

use clap::Parser;
use quorate::engine::Engine;
use quorate::{MultiPaxos, Paxos, Raft};

use benches::clients::Load;
use benches::load::{Latency, Table, rounds};
use benches::sync_latency::sync_latency;
use benches::{Failure, member, process};
use cluster::{EmulatedCluster, Fault, MEMBERS, Writers};

/// Compares Raft, Multi-Paxos and leaderless Paxos on an emulated network.
#[derive(Parser)]
struct Options {
    /// Number of rounds. The table shows medians and ranges.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Only shows that the benchmark runs, in one brief round. Succeeds without root.
    #[arg(long, conflicts_with_all = ["rounds", "seconds"])]
    short: bool,
    /// Ignored. `cargo bench` passes this flag to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

/// An engine's column of the table.
struct Column {
    title: &'static str,
    /// The name in the arguments of a member.
    engine: &'static str,
    start_cluster: fn() -> Result<EmulatedCluster, Failure>,
    run_member: fn(&[String]) -> Result<(), Failure>,
}

impl Column {
    const fn of<E: Engine>(title: &'static str) -> Self {
        Self {
            title,
            engine: E::NAME.0,
            start_cluster: EmulatedCluster::start::<E>,
            run_member: member::run::<E>,
        }
    }
}

const COLUMNS: [Column; 3] = [
    Column::of::<Raft>("`Raft`"),
    Column::of::<MultiPaxos>("`MultiPaxos`"),
    Column::of::<Paxos>("`Paxos`"),
];
/// Total number of clients in the rows of throughput.
const CLIENTS: usize = 192;
/// Total writes per second in the rows of latency, which every engine must sustain.
const RATE: u32 = 1500;

/// The labels of the rows, each with its value in one round.
type Round = Vec<(String, f64)>;

fn main() -> Result<(), Failure> {
    if let Some(arguments) = process::arguments() {
        let is_named = |it: &&Column| arguments.first().is_some_and(|name| name == it.engine);
        let column = COLUMNS.iter().find(is_named).ok_or("unknown engine")?;
        return (column.run_member)(&arguments);
    }
    let mut options = Options::parse();
    if options.short {
        options.rounds = 1;
        options.seconds = 0.5;
    }
    let time = Duration::try_from_secs_f64(options.seconds)?;
    match cluster::network() {
        Ok(network) if network.is_real_time() => {}
        Ok(_) => eprintln!("The network has no real-time priority, so load adds to its delays."),
        Err(error) if options.short && error.kind() == ErrorKind::Unsupported => {
            eprintln!("The benchmark is skipped: {error}");
            return Ok(());
        }
        Err(error) => return Err(error.to_string().into()),
    }
    let mut engines = Table::new("engines", &["measurement"]);
    let mut baselines = Table::new("engines-baseline", &["without a cluster"]);
    for (round, column) in rounds(options.rounds.into(), &COLUMNS) {
        eprintln!("round {}: {}", round + 1, column.engine);
        for (label, value) in baseline(time)? {
            baselines.record(&[&label], "in the same run", value);
        }
        let figures = measure(column, time).map_err(|error| format!("{}: {error}", column.engine));
        for (label, value) in figures? {
            engines.record(&[&label], column.title, value);
        }
    }
    engines.publish()?;
    Ok(baselines.publish()?)
}

/// Measures every row once for an engine.
fn measure(column: &Column, time: Duration) -> Result<Round, Failure> {
    let mut round = Round::new();
    let mut cluster = (column.start_cluster)()?;
    let sequential = cluster.measure(Writers::One, Load::Clients(1), time)?;
    let label = "one writer, 1 client: p50, ms";
    round.push((label.to_owned(), sequential.p50_ms));
    for (name, writers) in [("one writer", Writers::One), ("all members", Writers::All)] {
        let paced = cluster.measure(writers, Load::Rate(RATE), time)?;
        let label = format!("{name}, {RATE} writes/s");
        round.push((format!("{label}: p50, ms"), paced.p50_ms));
        round.push((format!("{label}: p99, ms"), paced.p99_ms));
        let busy = cluster.measure(writers, Load::Clients(CLIENTS), time)?;
        let label = format!("{name}, {CLIENTS} clients: writes/s");
        round.push((label, busy.per_second));
    }
    let killed = cluster.gap(Fault::Kill, time)?;
    let cut_off = (column.start_cluster)()?.gap(Fault::Isolation, time)?;
    for (name, gap) in [("killed", killed), ("cut off", cut_off)] {
        let label = format!("a member is {name}: gap, ms");
        round.push((label, gap.as_secs_f64() * 1e3));
    }
    Ok(round)
}

/// Measures the network and the disk without a cluster.
fn baseline(time: Duration) -> Result<Round, Failure> {
    let network = cluster::network()?;
    let mut round_trips = Latency::default();
    for _ in 0..50 {
        round_trips.record(network.round_trip(0, 1)?);
    }
    let syncs = sync_latency(tempfile::tempdir()?.path(), MEMBERS, time / 4)?;
    let sync = format!("sync of {MEMBERS} files at once");
    Ok(vec![
        ("round trip: p50, ms".to_owned(), round_trips.ms_at(0.5)),
        (format!("{sync}: p50, ms"), syncs.ms_at(0.5)),
        (format!("{sync}: p99, ms"), syncs.ms_at(0.99)),
    ])
}
