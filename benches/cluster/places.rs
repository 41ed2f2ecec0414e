//! The place of the state machine: the default beside those that an option sets, in turns.

use std::time::Duration;

use quorate::{ApplyOn, NodeConfig};

use benches::Failure;
use benches::clusters::{Cluster, MeasuredEngine, PAYLOAD_BYTES};
use benches::median::median;

const PLACES: [Option<ApplyOn>; 3] = [None, Some(ApplyOn::Inline), Some(ApplyOn::Thread)];
const CLIENTS: [usize; 3] = [1, 64, 1024];

/// Writes in memory. In every round each place is measured once, another one first each time.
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
    for clients in CLIENTS {
        let (mut rates, mut ratios) = ([const { Vec::new() }; PLACES.len()], Vec::new());
        for round in 0..rounds {
            for turn in 0..PLACES.len() {
                let at = (round + turn) % PLACES.len();
                rates[at].push(clusters[at].writes(clients, 1, PAYLOAD_BYTES, time).await?.per_second);
            }
            ratios.push(rates[0][round] / rates[1][round].max(rates[2][round]));
        }
        let [default, inline, thread] = rates.map(|rates| median(&rates));
        println!("| {clients} | {default:.0} | {inline:.0} | {thread:.0} | {:.2} |", median(&ratios));
    }
    for cluster in clusters {
        cluster.stop().await;
    }
    Ok(())
}
