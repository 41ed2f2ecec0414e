//! Measures how writes scale with the number of nodes, the payload size and the log length.

use std::time::Duration;

use quorate::NodeConfig;

use crate::report::{header, median_of, row};
use benches::Failure;
use benches::clusters::{InProcessCluster, MeasuredEngine, PAYLOAD_BYTES};
use benches::median::median;
use benches::process::memory;

const MEDIA: [&str; 2] = ["in memory", "TCP and files"];

async fn start(medium: &str, count: u64) -> Result<InProcessCluster, Failure> {
    if medium == MEDIA[0] {
        InProcessCluster::in_memory(count).await
    } else {
        InProcessCluster::durable(count).await
    }
}

/// Prints the throughput and latency of 64 clients for one, three, five and seven nodes.
pub(crate) async fn nodes(rounds: usize, time: Duration) -> Result<(), Failure> {
    header("writes, by number of nodes");
    for medium in MEDIA {
        for count in [1, 3, 5, 7] {
            let cluster = start(medium, count).await?;
            let figures = median_of(rounds, async || {
                cluster.writes(64, 1, PAYLOAD_BYTES, time).await
            })
            .await?;
            row(&format!("{count} nodes, {medium}"), 64, figures);
            cluster.stop().await;
        }
    }
    Ok(())
}

/// Prints the throughput and latency by payload size. Large payloads get fewer clients, to keep the
/// bytes in flight within the node's budget.
#[allow(clippy::cast_precision_loss)] // an approximate value suffices
pub(crate) async fn payload(rounds: usize, time: Duration) -> Result<(), Failure> {
    header("writes, by payload");
    let sizes = [
        (16, 256),
        (256, 256),
        (1 << 10, 256),
        (4 << 10, 256),
        (16 << 10, 64),
        (64 << 10, 16),
    ];
    let sizes = sizes.into_iter().chain([(256 << 10, 8), (1 << 20, 4)]);
    for medium in MEDIA {
        let cluster = start(medium, 3).await?;
        for (bytes, clients) in sizes.clone() {
            let figures = median_of(rounds, async || {
                cluster.writes(clients, 1, bytes, time).await
            })
            .await?;
            let megabytes = figures.per_second * bytes as f64 / 1e6;
            row(
                &format!("{bytes} bytes, {medium}: {megabytes:.1} MB/s"),
                clients,
                figures,
            );
        }
        cluster.stop().await;
    }
    Ok(())
}

/// Number of clients that fill the log.
const FILL_CLIENTS: usize = 1024;
const SHORT_BYTES: usize = 16;

/// Prints the time per entry while a log without compaction grows to `entries` entries, each with
/// one short command. A row shows the median of the measurements since the previous row.
pub(crate) async fn log_length(entries: u64, time: Duration) -> Result<(), Failure> {
    let config = NodeConfig::default()
        .entry_bytes_max(1)
        .snapshot_every_bytes(0)
        .snapshot_every_entries(u64::MAX);
    let cluster = InProcessCluster::durable_with::<MeasuredEngine>(3, config).await?;
    println!(
        "\n| entries of {SHORT_BYTES} bytes in the log, TCP and files, {FILL_CLIENTS} clients | us per entry | all three nodes' memory, MiB |"
    );
    println!("|---|---|---|");
    let decades = (4..).map(|exponent| 10_u64.pow(exponent));
    let lengths = decades
        .flat_map(|decade| [decade, 3 * decade])
        .take_while(|length| *length < entries);
    for length in lengths.chain([entries]) {
        let mut costs = Vec::new();
        while cluster.leader().status().last.0 < length {
            let outcome = cluster
                .writes(FILL_CLIENTS, 1, SHORT_BYTES, time / 20)
                .await?;
            if outcome.per_second > 0.0 {
                costs.push(1e6 / outcome.per_second);
            }
        }
        if !costs.is_empty() {
            let cost = median(&costs);
            let resident = memory(std::process::id(), "VmRSS:")
                .map_or("-".into(), |bytes| (bytes >> 20).to_string());
            println!("| {length} | {cost:.2} | {resident} |");
        }
    }
    cluster.stop().await;
    Ok(())
}
