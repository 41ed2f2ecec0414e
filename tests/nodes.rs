//! Nodes on a local network, ready to start. By default they run the selected engine, and their logs are in memory.

use quorate::engine::AutoEngine;
use quorate::local::{LocalNetwork, LocalTransport, MemoryLog};
use quorate::{Builder, Node, StateMachine};

use crate::selected::Selected;

/// A node that a test may still give an engine, a log, a clock or options.
pub type LocalNode<S> = Builder<S, AutoEngine, Selected, MemoryLog, LocalTransport>;

/// A node of a cluster with these initial members. If it is none of them, it waits to be added.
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

/// A node that is a cluster by itself.
pub fn lone_node<S: StateMachine>(cluster: &str, machine: S) -> LocalNode<S> {
    local_node(&LocalNetwork::new(), cluster, 1, &[1], machine)
}

/// Starts a cluster of 3 nodes on the selected engine.
pub fn three_nodes<S: StateMachine>(machine: impl Fn() -> S) -> [Node<S>; 3] {
    let network = LocalNetwork::new();
    [1, 2, 3]
        .map(|id| local_node(&network, "local", id, &[1, 2, 3], machine()).start().expect("the node starts"))
}
