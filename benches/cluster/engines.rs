//! Compares the write throughput of Raft and Multi-Paxos in otherwise equal clusters.

use std::time::Duration;

use quorate::{MultiPaxos, NodeConfig, Raft};

use crate::report::compare;
use benches::Failure;
use benches::clusters::Cluster;

const CLIENTS: [usize; 4] = [1, 64, 256, 1024];

/// Prints the write throughput of both engines, in memory and over TCP with files.
pub(crate) async fn print_table(rounds: usize, time: Duration) -> Result<(), Failure> {
    let table = async |place: &str, clusters| {
        println!("\n| writes, {place}: clients | Raft per second | Multi-Paxos per second | ratio |");
        println!("|---|---|---|---|");
        compare(clusters, &CLIENTS, rounds, time, |rates| rates[1] / rates[0]).await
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
