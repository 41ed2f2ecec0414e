//! Nodes that join over TCP with the address of only a single member.

use quorate::Status;
use quorate::engine::Engine;
use quorate::transport::{ConnectionState, Peers};
use tests::TcpNetwork;

use crate::harness::ledger::{Ledger, ledgers, number};

/// A node refuses unknown peers, and a new node has no log yet that contains the addresses of the
/// other members.
pub(crate) async fn new_node_with_one_address_discovers_other_members<E: Engine>() {
    let network = TcpNetwork::new(1..=4);
    let setup = ledgers::<E>(1..=3);
    let start = |id, known: &[u64]| {
        let peers: Peers = known
            .iter()
            .map(|peer| (*peer, network.address(*peer)))
            .collect();
        let transport = network.listen(id).with_peers(id, peers);
        setup
            .builder(id, Ledger::default())
            .transport(transport)
            .start()
            .unwrap()
    };
    let initial_members = [1, 2, 3].map(|id| start(id, &[1, 2, 3]));
    let follower = initial_members[0].wait_for_leader().await.unwrap().0 % 3 + 1;
    let new_node = start(4, &[follower]);
    initial_members[0]
        .add_learner(4, network.address(4).to_string())
        .await
        .unwrap();
    initial_members[0].promote(4).await.unwrap();
    let is_connected = |status: &Status| {
        let open = status
            .connections
            .iter()
            .filter(|peer| peer.reach == ConnectionState::Open && peer.calls);
        open.count() == 3
    };
    new_node.watch().wait_for(is_connected).await.unwrap();
    new_node.propose(number(1)).await.unwrap();
}
