//! Compares the default of `NodeConfig::apply_on` with each explicit value.

use std::time::Duration;

use quorate::NodeConfig;
use quorate::config::ApplyOn;

use crate::report::compare;
use benches::Failure;
use benches::clusters::{Cluster, MeasuredEngine};

const SETTINGS: [Option<ApplyOn>; 3] = [None, Some(ApplyOn::Inline), Some(ApplyOn::Thread)];
const CLIENTS: [usize; 3] = [1, 64, 1024];

/// Prints the in-memory write throughput for each value of `apply_on`.
pub(crate) async fn print_table(rounds: usize, time: Duration) -> Result<(), Failure> {
    let mut clusters = Vec::new();
    for apply_on in SETTINGS {
        let config = NodeConfig::default().apply_on(apply_on);
        clusters.push(Cluster::in_memory_with::<MeasuredEngine>(3, config).await?);
    }
    println!(
        "\n| writes, in memory: clients | default per second | inline | on a thread | default / the better one |"
    );
    println!("|---|---|---|---|---|");
    compare(clusters, &CLIENTS, rounds, time, |rates| rates[0] / rates[1].max(rates[2])).await
}
