//! Nodes that join over TCP with the address of only a single member.

use futures::future::try_join_all;
use quorate::engine::Engine;
use quorate::local::MemoryLog;
use quorate::transport::{ConnectionState, TcpListener};
use quorate::{Node, Status, Tcp};

use crate::harness::ledger::{Ledger, number};

/// A node refuses unknown peers, and a new node has no log yet that contains the addresses of the other members.
pub(crate) async fn new_node_with_one_address_discovers_other_members<E: Engine>() {
    let mut listeners = try_join_all((1..=4).map(|_| Tcp::listen("127.0.0.1:0"))).await.unwrap();
    let address = |listener: &TcpListener| listener.local_addr().to_string();
    let peers: Vec<(u64, String)> = (1..).zip(listeners.iter().map(address)).collect();
    let start = |(id, listener): (u64, TcpListener), known_peers: Vec<(u64, String)>| {
        let builder = Node::builder("ledger", id, [1, 2, 3], Ledger::default())
            .storage(MemoryLog::new())
            .transport(listener.with_peers(id, known_peers))
            .engine::<E>();
        let builder = if id == 4 { builder.join() } else { builder };
        builder.start().unwrap()
    };
    let new_node = (4, listeners.pop().unwrap());
    let initial_members =
        (1..).zip(listeners).map(|initial_member| start(initial_member, peers[..3].to_vec()));
    let initial_members: Vec<Node<Ledger>> = initial_members.collect();
    let leader = initial_members[0].wait_for_leader().await.unwrap().0;
    let follower = peers[leader as usize % 3].clone();
    let new_node = start(new_node, vec![follower]);
    initial_members[0].add_learner(4, peers[3].1.clone()).await.unwrap();
    initial_members[0].promote(4).await.unwrap();
    let is_connected = |status: &Status| {
        let open = status.connections.iter().filter(|peer| peer.reach == ConnectionState::Open && peer.calls);
        open.count() == 3
    };
    new_node.watch().wait_for(is_connected).await.unwrap();
    new_node.propose(number(1)).await.unwrap();
}
