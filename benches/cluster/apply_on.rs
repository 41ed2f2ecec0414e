//! The place of the state machine: the default beside those that an option sets, in turns.

use std::time::Duration;

use quorate::NodeConfig;
use quorate::config::ApplyOn;

use crate::report::compare;
use benches::Failure;
use benches::clusters::{Cluster, MeasuredEngine};

const PLACES: [Option<ApplyOn>; 3] = [None, Some(ApplyOn::Inline), Some(ApplyOn::Thread)];
const CLIENTS: [usize; 3] = [1, 64, 1024];

/// Writes in memory.
pub(crate) async fn in_turns(rounds: usize, time: Duration) -> Result<(), Failure> {
    let mut clusters = Vec::new();
    for place in PLACES {
        let config = NodeConfig::default().apply_on(place);
        clusters.push(Cluster::in_memory_with::<MeasuredEngine>(3, config).await?);
    }
    println!(
        "\n| writes, in memory: clients | default per second | inline | on a thread | default / the better one |"
    );
    println!("|---|---|---|---|---|");
    compare(clusters, &CLIENTS, (rounds, time), |rates| rates[0] / rates[1].max(rates[2])).await
}
