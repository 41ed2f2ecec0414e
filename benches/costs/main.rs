//! Counts the allocations and system calls of a write. This is a separate benchmark, because
//! counting distorts timing.
//!
//! `cargo bench --bench costs` prints both tables. System calls are counted only if `perf` is
//! installed and permitted.

use std::alloc::System;
use std::process;
use std::time::Duration;

use clap::Parser;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use tokio::process::Command;
use tokio::time::sleep;

use benches::Failure;
use benches::clusters::{InProcessCluster, PAYLOAD_BYTES, command};

#[global_allocator]
static COUNTING: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Counts allocations and system calls of clusters in this process, including those of the clients,
/// which write to the leader.
#[derive(Parser)]
struct Options {
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// Ignored. `cargo bench` passes this flag to every benchmark.
    #[arg(long, hide = true)]
    bench: bool,
}

const BATCH: usize = 64;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let time = Duration::try_from_secs_f64(Options::parse().seconds)?;
    allocations(time).await?;
    system_calls(time).await
}

/// The two ways to submit 64 commands at once: the row's name, the number of clients, and the
/// commands per call.
const WORKLOADS: [(&str, usize, usize); 2] = [
    ("64 clients, a command each", BATCH, 1),
    ("a client, propose_batch of 64", 1, BATCH),
];

/// Prints the allocations for each batch of 64 commands.
#[allow(clippy::cast_precision_loss)] // an approximate value suffices
async fn allocations(time: Duration) -> Result<(), Failure> {
    println!(
        "| allocations per 64 commands of {PAYLOAD_BYTES} bytes | one node, in memory | three nodes, in memory | three nodes, TCP and files |"
    );
    println!("|---|---|---|---|");
    let clusters = [
        InProcessCluster::in_memory(1).await?,
        InProcessCluster::in_memory(3).await?,
        InProcessCluster::durable(3).await?,
    ];
    for (name, clients, batch) in WORKLOADS {
        let mut cells = Vec::new();
        for cluster in &clusters {
            let commands = || cluster.leader().read(|sink| sink.0);
            // Warm up, so that buffers reach their final capacity.
            cluster.writes(clients, batch, PAYLOAD_BYTES, time).await?;
            let before = commands().await?;
            let region = Region::new(COUNTING);
            cluster.writes(clients, batch, PAYLOAD_BYTES, time).await?;
            let change = region.change();
            let batches = (commands().await? - before) as f64 / BATCH as f64;
            cells.push(format!(
                "{:.1}",
                (change.allocations + change.reallocations) as f64 / batches
            ));
        }
        println!("| {name} | {} |", cells.join(" | "));
    }
    let mut cells = Vec::new();
    for cluster in &clusters {
        cells.push(call_allocations(cluster).await?.to_string());
    }
    println!("| of these, the call's own | {} |", cells.join(" | "));
    for cluster in clusters {
        cluster.stop().await;
    }
    Ok(())
}

/// Returns the allocations of a call of `propose_batch` itself, before any node receives the
/// request.
async fn call_allocations(cluster: &InProcessCluster) -> Result<usize, Failure> {
    let mut fewest = usize::MAX;
    for _ in 0..BATCH {
        let commands = std::iter::repeat_n(command(PAYLOAD_BYTES)?, BATCH);
        let region = Region::new(COUNTING);
        let written = cluster.leader().propose_batch(commands);
        let change = region.change();
        // Take the minimum, because a call may also grow a queue.
        fewest = fewest.min(change.allocations + change.reallocations);
        written.await?;
    }
    Ok(fewest)
}

/// The `perf` events: all system calls, and then the most frequent system calls.
const CALLS: [&str; 8] = [
    "raw_syscalls:sys_enter",
    "syscalls:sys_enter_fdatasync",
    "syscalls:sys_enter_pwrite64",
    "syscalls:sys_enter_writev",
    "syscalls:sys_enter_sendto",
    "syscalls:sys_enter_recvfrom",
    "syscalls:sys_enter_epoll_wait",
    "syscalls:sys_enter_futex",
];
/// Time that `perf` is given to attach to this process.
const ATTACH_DELAY: Duration = Duration::from_millis(500);

/// Prints the system calls per write.
#[allow(clippy::cast_precision_loss)] // an approximate value suffices
async fn system_calls(time: Duration) -> Result<(), Failure> {
    let names = CALLS.map(|event| event.rsplit("sys_enter_").next().unwrap_or(event));
    println!(
        "\n| system calls per write, three nodes, TCP and files, and clients | clients | all | {} |",
        names[1..].join(" | ")
    );
    println!("|---|---|{}", "---|".repeat(CALLS.len()));
    let cluster = InProcessCluster::durable(3).await?;
    // Warm up, so that one-time costs are not counted.
    cluster.writes(64, 1, PAYLOAD_BYTES, time).await?;
    for (name, clients, batch) in [
        ("one at a time", 1, 1),
        ("one at a time", 16, 1),
        ("one at a time", 64, 1),
        ("one at a time", 1024, 1),
        ("64 at once", 64, 64),
    ] {
        let commands = || cluster.leader().read(|sink| sink.0);
        let before = commands().await?;
        let mut perf = Command::new("perf");
        perf.args([
            "stat",
            "-x",
            ",",
            "-e",
            &CALLS.join(","),
            "-p",
            &process::id().to_string(),
        ]);
        perf.args([
            "sleep",
            &(2 * ATTACH_DELAY + 2 * time).as_secs_f64().to_string(),
        ]);
        let (perf_output, written) = tokio::join!(perf.output(), async {
            sleep(ATTACH_DELAY).await;
            cluster.writes(clients, batch, PAYLOAD_BYTES, time).await
        });
        written?;
        let writes = commands().await? - before;
        // If `perf` is unavailable, the cells show "-".
        let perf_output = perf_output
            .map_or_default(|output| String::from_utf8_lossy(&output.stderr).into_owned());
        let cells = CALLS.map(|event| {
            let calls = event_count(&perf_output, event);
            calls.map_or("-".to_owned(), |calls| {
                format!("{:.3}", calls as f64 / writes as f64)
            })
        });
        println!("| {name} | {clients} | {} |", cells.join(" | "));
    }
    cluster.stop().await;
    Ok(())
}

/// Returns the count of `event` in the output of `perf stat -x ,`.
fn event_count(perf_output: &str, event: &str) -> Option<u64> {
    let line = perf_output
        .lines()
        .find(|line| line.split(',').any(|field| field == event))?;
    line.split(',').next()?.parse().ok()
}
