//! A cluster in virtual time whose members are far apart.

use std::time::Duration;

use quorate::engine::Engine;
use quorate_tests::TestCluster;
use quorate_tests::links::Links;
use quorate_tests::virtual_clock::{VirtualClock, inline_config};
use tokio::time::sleep;

use super::ledger::{Ledger, ledgers, number};

/// Starts a cluster, and waits until the nodes have committed the entries of their start. The
/// runtime's time must be paused.
pub(crate) async fn distant_cluster<E: Engine>(
    members: u64,
    round_trip: Duration,
    options: E::Options,
) -> (TestCluster<Ledger>, Links) {
    let network = Links::with_round_trip(members, round_trip);
    let config = inline_config().request_timeout(Duration::from_secs(30));
    let shared = network.clone();
    let setup = ledgers::<E>(1..=members)
        .config(config)
        .transports(move |id| shared.transport(id));
    let clock = VirtualClock::begin();
    let cluster = setup
        .start_with(move |setup, id| {
            setup
                .builder(id, Ledger::default())
                .engine_options(options.clone())
                .clock(clock.clone())
        })
        .unwrap();
    cluster.node(1).propose(number(0)).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    (cluster, network)
}
