//! Nodes that join over TCP with the correct address of only a single member.

use quorate::Status;
use quorate::engine::Engine;
use quorate::transport::{ConnectionState, Peers};
use quorate_tests::TcpNetwork;

use crate::harness::ledger::{Ledger, ledgers, number};

/// A node refuses unknown peers, and a new node has no log yet that contains the addresses of the
/// other members.
pub(crate) async fn new_node_with_one_address_discovers_other_members<E: Engine>() {
    join_through_follower::<E>(&[]).await;
}

/// The leader's messages arrive, but it sends no entries until the new node has responded.
pub(crate) async fn new_node_with_outdated_addresses_discovers_current_ones<E: Engine>() {
    join_through_follower::<E>(&[1, 2, 3]).await;
}

/// Adds node 4, which has the correct address of a follower, and wrong addresses for the other
/// members in `outdated`.
async fn join_through_follower<E: Engine>(outdated: &[u64]) {
    let network = TcpNetwork::new(1..=4);
    let former = TcpNetwork::new(1..=3);
    let setup = ledgers::<E>(1..=3);
    let start = |id, peers: Peers| {
        let transport = network.listen(id).with_peers(id, peers);
        setup
            .builder(id, Ledger::default())
            .transport(transport)
            .start()
            .unwrap()
    };
    let current = |id| (id, network.address(id));
    let initial_members = [1, 2, 3].map(|id| start(id, (1..=3).map(current).collect()));
    let follower = initial_members[0].wait_for_leader().await.unwrap().0 % 3 + 1;
    let wrong = outdated
        .iter()
        .filter(|id| **id != follower)
        .map(|id| (*id, former.address(*id)));
    let new_node = start(4, wrong.chain([current(follower)]).collect());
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
