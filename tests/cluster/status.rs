//! Timely publication of a node's [`Status`].

use std::time::Duration;

use quorate::engine::Engine;
use quorate::{NodeConfig, Status};
use quorate_tests::lone_node;
use tokio::time::timeout;

use crate::harness::ledger::{Ledger, in_memory, leader, number};

/// A timeout that suffices even on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The status shows the last change even if no heartbeat or other distant timer fires afterwards.
pub(crate) async fn status_shows_last_change_without_timer<E: Engine>() {
    // No heartbeat is due before the test times out.
    let config = NodeConfig::default()
        .heartbeat(TIMEOUT * 3)
        .request_timeout(TIMEOUT * 6);
    let config = config
        .election_timeout_min(TIMEOUT * 6)
        .election_timeout_max(TIMEOUT * 6);
    let node = lone_node("ledger", Ledger::default())
        .config(config)
        .engine::<E>()
        .start()
        .unwrap();
    for _ in 0..50 {
        let (last, _) = node.propose_indexed(number(1)).await.unwrap();
        let mut status = node.watch();
        let shown = timeout(TIMEOUT, status.wait_for(|status| status.applied >= last)).await;
        assert!(
            shown.is_ok(),
            "{}, though entry {last} is applied",
            node.status()
        );
    }
}

/// The leader's status includes acknowledgements that arrive after the entry is committed.
pub(crate) async fn idle_leader_status_shows_all_peers_matched<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    let leader = leader(&nodes).await;
    let all_peers_match = |status: &Status| {
        status.peers.len() >= 2 && status.peers.iter().all(|peer| peer.matched == status.last)
    };
    for _ in 0..10 {
        leader.propose(number(1)).await.unwrap();
        let mut status = leader.watch();
        let shown = timeout(TIMEOUT, status.wait_for(all_peers_match)).await;
        assert!(
            shown.is_ok(),
            "{:?} of {}",
            leader.status().peers,
            leader.status().last
        );
    }
}
