//! Builders of nodes on a [`LocalNetwork`]. By default a node runs the selected engine and keeps its log in memory.

use quorate::engine::AutoEngine;
use quorate::local::{LocalNetwork, LocalTransport, MemoryLog};
use quorate::{Builder, Node, StateMachine};

use crate::selected::Selected;

/// A node builder whose engine, log, clock and configuration a test can still change.
pub type LocalNode<S> = Builder<S, AutoEngine, Selected, MemoryLog, LocalTransport>;

/// Returns a builder for node `id` of a cluster with the initial `members`. A node outside `members` waits to be added.
pub fn local_node<S: StateMachine>(
    network: &LocalNetwork,
    cluster: &str,
    id: u64,
    members: &[u64],
    machine: S,
) -> LocalNode<S> {
    let node = Node::builder(cluster, id, members.to_vec(), machine).engine().storage(MemoryLog::new());
    if members.contains(&id) { node } else { node.join() }.transport(network.transport(id))
}

/// Returns a builder for the node of a single-node cluster.
pub fn lone_node<S: StateMachine>(cluster: &str, machine: S) -> LocalNode<S> {
    local_node(&LocalNetwork::new(), cluster, 1, &[1], machine)
}

/// Starts a cluster of 3 nodes on the selected engine.
pub fn three_nodes<S: StateMachine>(machine: impl Fn() -> S) -> [Node<S>; 3] {
    let network = LocalNetwork::new();
    [1, 2, 3]
        .map(|id| local_node(&network, "local", id, &[1, 2, 3], machine()).start().expect("the node starts"))
}
