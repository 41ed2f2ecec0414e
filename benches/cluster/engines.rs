//! Compares the write throughput of Raft and Multi-Paxos in otherwise equal clusters.

use std::time::Duration;

use quorate::{MultiPaxos, NodeConfig, Raft};

use benches::Failure;
use benches::clusters::{Cluster, PAYLOAD_BYTES};
use benches::median::median;

const CLIENTS: [usize; 4] = [1, 64, 256, 1024];

/// Prints the write throughput of both engines, in memory and over TCP with files.
pub(crate) async fn print_table(rounds: usize, time: Duration) -> Result<(), Failure> {
    let table = async |place: &str, clusters| {
        println!(
            "\n| writes, {place}: clients | Raft per second | Multi-Paxos per second | ratio |"
        );
        println!("|---|---|---|---|");
        compare(clusters, &CLIENTS, rounds, time, |rates| {
            rates[1] / rates[0]
        })
        .await
    };
    let in_memory = vec![
        Cluster::in_memory_with::<Raft>(3, NodeConfig::default()).await?,
        Cluster::in_memory_with::<MultiPaxos>(3, NodeConfig::default()).await?,
    ];
    table("in memory", in_memory).await?;
    let durable = vec![
        Cluster::durable_with::<Raft>(3, NodeConfig::default()).await?,
        Cluster::durable_with::<MultiPaxos>(3, NodeConfig::default()).await?,
    ];
    table("TCP and files", durable).await
}

/// Prints a row for each number of clients, with each cluster's median writes per second and the
/// median of `ratio` over the rounds. Every round measures each cluster once, in rotating order.
/// Stops the clusters at the end.
async fn compare(
    clusters: Vec<Cluster>,
    clients: &[usize],
    rounds: usize,
    time: Duration,
    ratio: impl Fn(&[f64]) -> f64,
) -> Result<(), Failure> {
    for &clients in clients {
        let mut rates = vec![vec![0.0; clusters.len()]; rounds];
        for (round, rates) in rates.iter_mut().enumerate() {
            for at in (0..clusters.len()).map(|offset| (round + offset) % clusters.len()) {
                rates[at] = clusters[at]
                    .writes(clients, 1, PAYLOAD_BYTES, time)
                    .await?
                    .per_second;
            }
        }
        let median_by = |figure: &dyn Fn(&[f64]) -> f64| {
            median(&rates.iter().map(|it| figure(it)).collect::<Vec<_>>())
        };
        let cells: Vec<_> = (0..clusters.len())
            .map(|at| format!("{:.0}", median_by(&|it| it[at])))
            .collect();
        println!(
            "| {clients} | {} | {:.2} |",
            cells.join(" | "),
            median_by(&ratio)
        );
    }
    for cluster in clusters {
        cluster.stop().await;
    }
    Ok(())
}
