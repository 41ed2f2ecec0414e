//! Measures the throughput and latency of a cluster, and the baselines of the machine in the same run.
//!
//! `cargo bench --bench cluster` prints all tables. `-- --only durable --seconds 5` prints one table, with longer measurements.
//! `-- --plots benches/plots` also draws the plots.

mod apply_on;
#[cfg(all(feature = "raft", feature = "multi-paxos"))]
mod engines;
mod faults;
mod limits;
mod plots;
mod report;
mod scaling;
mod starts;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};

use benches::Failure;
use benches::ceiling::Ceiling;
use benches::clusters::{Cluster, PAYLOAD_BYTES};
use benches::load::closed_loop;
use benches::median::median;
use plots::{Plot, Plots};
use report::{header, median_of, row};

/// Measures clusters in this process. Commands have 256 bytes unless a table states otherwise, and clients use the leader. By default, nodes
/// and clients share one current-thread runtime. Each log also has its own threads.
#[derive(Parser)]
struct Options {
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Number of rounds. The tables show medians. The durable cluster and its ceiling (the same I/O without a protocol) alternate.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// The tables to print. All by default.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Table>,
    /// Numbers of clients in the tables of writes. Pass one number to profile one row.
    #[arg(long, value_delimiter = ',', default_values_t = CLIENTS)]
    clients: Vec<usize>,
    /// Number of threads of the runtime that nodes and clients share.
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// Final number of log entries in the table `log-length`.
    #[arg(long, default_value_t = 10_000_000)]
    entries: u64,
    /// Directory for SVG plots by number of clients, number of nodes, payload size and log length.
    #[arg(long)]
    plots: Option<PathBuf>,
    /// Ignored. `cargo bench` passes this flag to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

/// A table that `--only` can select.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Table {
    /// The latency of the disk and of loopback TCP, without a cluster.
    Limits,
    /// Writes in memory.
    Memory,
    /// The default of `apply_on`, compared with each explicit value.
    Places,
    /// Writes over TCP with files.
    Durable,
    /// Open-loop writes.
    Open,
    /// Linearizable reads.
    Reads,
    /// Writes with a slow or stalled disk.
    Faults,
    /// Startup times.
    Starts,
    /// Writes by number of nodes.
    Nodes,
    /// Writes by payload size.
    Payload,
    /// Writes by log length.
    LogLength,
    /// Raft compared with Multi-Paxos. Needs the feature `multi-paxos`.
    #[cfg(all(feature = "raft", feature = "multi-paxos"))]
    Engines,
}

const CLIENTS: [usize; 7] = [1, 4, 16, 64, 256, 1024, 4096];
/// Number of commands per call in the rows that measure batches.
const BATCH: usize = 64;

fn main() -> Result<(), Failure> {
    let options = Options::parse();
    let (rounds, time) = (options.rounds, Duration::try_from_secs_f64(options.seconds)?);
    let wanted = |table: &Table| options.only.is_empty() || options.only.contains(table);
    let mut runtime = match options.threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = runtime.worker_threads(options.threads).enable_all().build()?;
    let mut plots = Plots::default();
    let threads = options.threads;
    println!(
        "each measurement takes {time:?}; payload {PAYLOAD_BYTES} bytes; threads of the runtime: {threads}"
    );
    for table in Table::value_variants().iter().filter(|table| wanted(table)) {
        runtime.block_on(async {
            match table {
                Table::Limits => limits(time),
                Table::Memory => memory(&options.clients, rounds, time, &mut plots).await,
                Table::Places => apply_on::print_table(rounds, time).await,
                Table::Durable => durable(&options.clients, rounds, time, &mut plots).await,
                Table::Open => open(time).await,
                Table::Reads => reads(rounds, time).await,
                Table::Faults => {
                    faults::slow_leader(time).await?;
                    faults::stalls(time).await
                }
                Table::Starts => starts::starts(rounds).await,
                Table::Nodes => scaling::nodes(rounds, time, &mut plots).await,
                Table::Payload => scaling::payload(rounds, time, &mut plots).await,
                Table::LogLength => scaling::log_length(options.entries, time, &mut plots).await,
                #[cfg(all(feature = "raft", feature = "multi-paxos"))]
                Table::Engines => engines::print_table(rounds, time).await,
            }
        })?;
    }
    options.plots.map_or(Ok(()), |dir| plots.draw(&dir))
}

/// Prints the latency of the disk and of loopback TCP, without a cluster.
fn limits(time: Duration) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    println!("\n| limit of the machine | p50 ms | p99 ms | p99.9 ms |\n|---|---|---|---|");
    for (name, latency) in [
        ("write + fdatasync, 512 bytes, zero-filled file", limits::sync_latency(dir.path(), 1, time)?),
        ("the same, three files at once", limits::sync_latency(tempfile::tempdir()?.path(), 3, time)?),
        ("loopback round trip, 64 bytes", limits::loopback_round_trip(time)?),
    ] {
        println!(
            "| {name} | {:.3} | {:.3} | {:.3} |",
            latency.ms_at(0.5),
            latency.ms_at(0.99),
            latency.ms_at(0.999)
        );
    }
    Ok(())
}

/// Prints the write throughput and latency of an in-memory cluster.
#[allow(clippy::cast_precision_loss)] // an approximate value suffices
async fn memory(clients: &[usize], rounds: usize, time: Duration, plots: &mut Plots) -> Result<(), Failure> {
    let cluster = Cluster::in_memory(3).await?;
    let writes = async |clients, batch| {
        median_of(rounds, async || cluster.writes(clients, batch, PAYLOAD_BYTES, time).await).await
    };
    header("writes, in memory");
    let mut points = Vec::new();
    for &clients in clients {
        let figures = writes(clients, 1).await?;
        points.push((clients as f64, figures.per_second));
        row("one at a time", clients, figures);
    }
    for clients in [1, 64] {
        row("64 at once", clients, writes(clients, BATCH).await?);
    }
    cluster.stop().await;
    plots.series(Plot::Clients, "in memory", points);
    Ok(())
}

/// Prints the write throughput and latency over TCP with files. Each round also measures a single sync and the [`Ceiling`].
#[allow(clippy::cast_precision_loss)] // an approximate value suffices
async fn durable(clients: &[usize], rounds: usize, time: Duration, plots: &mut Plots) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let cluster = Cluster::durable(3).await?;
    let ceiling = std::sync::Arc::new(Ceiling::start(dir.path()).await?);
    println!(
        "\n| writes, TCP and files: clients | per second | p50 | p99 | p99.9 ms | p50 / sync | ceiling per second | share of it | its p50 / sync | its p99 / p50 |"
    );
    println!("|---|---|---|---|---|---|---|---|---|---|");
    let wanted = clients.iter().map(|clients| (*clients, 1)).chain([(64, BATCH)]);
    let (mut cluster_points, mut ceiling_points) = (Vec::new(), Vec::new());
    for (clients, batch) in wanted {
        let mut figures: [Vec<f64>; 9] = Default::default();
        for _ in 0..rounds {
            let sync = limits::sync_latency(tempfile::tempdir()?.path(), 1, time / 4)?;
            let measured = cluster.writes(clients, batch, PAYLOAD_BYTES, time).await?;
            let bound = {
                let ceiling = ceiling.clone();
                closed_loop(clients * batch, time, 1, move |_| ceiling.write(vec![7; PAYLOAD_BYTES])).await?
            };
            let at = |quantile| measured.latency.ms_at(quantile);
            let round = [
                measured.per_second,
                at(0.5),
                at(0.99),
                at(0.999),
                at(0.5) / sync.ms_at(0.5),
                bound.per_second,
                measured.per_second / bound.per_second,
                bound.latency.ms_at(0.5) / sync.ms_at(0.5),
                bound.latency.ms_at(0.99) / bound.latency.ms_at(0.5),
            ];
            figures.iter_mut().zip(round).for_each(|(figures, figure)| figures.push(figure));
        }
        let [rate, p50, p99, p999, syncs, bound, share, bound_syncs, bound_tail] =
            figures.map(|figures| median(&figures));
        if batch == 1 {
            cluster_points.push((clients as f64, rate));
            ceiling_points.push((clients as f64, bound));
        }
        let name = if batch == 1 { clients.to_string() } else { format!("{clients}, {batch} at once") };
        println!(
            "| {name} | {rate:.0} | {p50:.3} | {p99:.3} | {p999:.3} | {syncs:.1} | {bound:.0} | {:.0} % | {bound_syncs:.1} | {bound_tail:.1} |",
            100.0 * share
        );
    }
    cluster.stop().await;
    if let Some(ceiling) = std::sync::Arc::into_inner(ceiling) {
        ceiling.stop();
    }
    plots.series(Plot::Clients, "TCP and files", cluster_points);
    plots.series(Plot::Clients, "ceiling (TCP, files)", ceiling_points);
    Ok(())
}

/// Prints the latency of open-loop writes at 10, 50 and 80 % of the closed-loop throughput.
async fn open(time: Duration) -> Result<(), Failure> {
    let cluster = Cluster::durable(3).await?;
    // In a very short measurement, a slow disk may complete no write.
    let peak_rate = cluster.writes(256, 1, PAYLOAD_BYTES, time).await?.per_second.max(1.0);
    header("writes, TCP and files, at a share of the rate of 256 closed-loop clients");
    for share in [0.1, 0.5, 0.8] {
        row(&format!("{:.0} %", 100.0 * share), 0, &cluster.writes_at(peak_rate * share, time).await?);
    }
    cluster.stop().await;
    Ok(())
}

/// Prints the throughput and latency of linearizable reads, with and without concurrent writes.
async fn reads(rounds: usize, time: Duration) -> Result<(), Failure> {
    let cluster = Cluster::durable(3).await?;
    header("linearizable reads, TCP and files");
    for clients in [1, 64, 1024] {
        row("idle", clients, median_of(rounds, async || cluster.reads(clients, time).await).await?);
    }
    for clients in [1, 64] {
        let (reads, writes) =
            tokio::join!(cluster.reads(clients, time), cluster.writes(64, 1, PAYLOAD_BYTES, time));
        row("while 64 clients write, one run", clients, &reads?);
        row("these writes", 64, &writes?);
    }
    cluster.stop().await;
    Ok(())
}
