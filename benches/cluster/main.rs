//! Measures the throughput and latency of a cluster in one process, with closed-loop clients.
//!
//! `cargo bench --bench cluster` prints all tables. `-- --only durable --seconds 5` prints one
//! table, with longer measurements.

mod faults;
mod report;
mod scaling;
mod starts;

use std::time::Duration;

use clap::{Parser, ValueEnum};

use benches::Failure;
use benches::clusters::{InProcessCluster, PAYLOAD_BYTES};
use benches::sync_latency::sync_latency;
use report::{header, median_of, row};

/// Measures clusters in this process. Commands have 256 bytes unless a table states otherwise, and
/// clients use the leader. By default, nodes and clients share one current-thread runtime. Each log
/// also has its own threads.
#[derive(Parser)]
struct Options {
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Number of rounds. The tables show medians.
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
    /// Ignored. `cargo bench` passes this flag to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

/// A table that `--only` can select.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Table {
    /// The latency of a sync, without a cluster.
    Sync,
    /// Writes in memory.
    Memory,
    /// Writes over TCP with files.
    Durable,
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
}

const CLIENTS: [usize; 7] = [1, 4, 16, 64, 256, 1024, 4096];
/// Number of commands per call in the rows that measure batches.
const BATCH: usize = 64;

fn main() -> Result<(), Failure> {
    let options = Options::parse();
    let rounds = options.rounds;
    let time = Duration::try_from_secs_f64(options.seconds)?;
    let wanted = |table: &Table| options.only.is_empty() || options.only.contains(table);
    let mut runtime = match options.threads {
        1 => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = runtime
        .worker_threads(options.threads)
        .enable_all()
        .build()?;
    let threads = options.threads;
    println!(
        "each measurement takes {time:?}; payload {PAYLOAD_BYTES} bytes; threads of the runtime: {threads}"
    );
    for table in Table::value_variants().iter().filter(|table| wanted(table)) {
        runtime.block_on(async {
            match table {
                Table::Sync => bare_sync(time),
                Table::Memory => {
                    writes(
                        "writes, in memory",
                        InProcessCluster::in_memory(3).await?,
                        &options,
                        time,
                    )
                    .await
                }
                Table::Durable => {
                    writes(
                        "writes, TCP and files",
                        InProcessCluster::durable(3).await?,
                        &options,
                        time,
                    )
                    .await
                }
                Table::Reads => reads(rounds, time).await,
                Table::Faults => {
                    faults::slow_leader(time).await?;
                    faults::stalls(time).await
                }
                Table::Starts => starts::starts(rounds).await,
                Table::Nodes => scaling::nodes(rounds, time).await,
                Table::Payload => scaling::payload(rounds, time).await,
                Table::LogLength => scaling::log_length(options.entries, time).await,
            }
        })?;
    }
    Ok(())
}

/// Prints the latency of a sync, without a cluster.
fn bare_sync(time: Duration) -> Result<(), Failure> {
    println!(
        "\n| write and fdatasync of 512 bytes | p50 ms | p99 ms | p99.9 ms |\n|---|---|---|---|"
    );
    for (name, files) in [("1 file", 1), ("3 files at once", 3)] {
        let latency = sync_latency(tempfile::tempdir()?.path(), files, time)?;
        let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|quantile| latency.ms_at(quantile));
        println!("| {name} | {p50:.3} | {p99:.3} | {p999:.3} |");
    }
    Ok(())
}

/// Prints the write throughput and latency of `cluster`, and stops the cluster.
async fn writes(
    title: &str,
    cluster: InProcessCluster,
    options: &Options,
    time: Duration,
) -> Result<(), Failure> {
    let measure = async |clients, batch| {
        median_of(options.rounds, async || {
            cluster.writes(clients, batch, PAYLOAD_BYTES, time).await
        })
        .await
    };
    header(title);
    for &clients in &options.clients {
        row("one at a time", clients, measure(clients, 1).await?);
    }
    for clients in [1, 64] {
        row("64 at once", clients, measure(clients, BATCH).await?);
    }
    cluster.stop().await;
    Ok(())
}

/// Prints the throughput and latency of linearizable reads, with and without concurrent writes.
async fn reads(rounds: usize, time: Duration) -> Result<(), Failure> {
    let cluster = InProcessCluster::durable(3).await?;
    header("linearizable reads, TCP and files");
    for clients in [1, 64, 1024] {
        row(
            "idle",
            clients,
            median_of(rounds, async || cluster.reads(clients, time).await).await?,
        );
    }
    for clients in [1, 64] {
        let (reads, writes) = tokio::join!(
            cluster.reads(clients, time),
            cluster.writes(64, 1, PAYLOAD_BYTES, time)
        );
        row("while 64 clients write, one run", clients, &reads?);
        row("these writes", 64, &writes?);
    }
    cluster.stop().await;
    Ok(())
}
