//! Nodes on a local network, ready to start. Their logs are in memory unless the test gives them another.

use quorate::{AutoEngine, Builder, LocalNetwork, LocalTransport, MemoryLog, Node, StateMachine};

/// A node that a test may still give an engine, a log, a clock or options.
pub type LocalNode<S> = Builder<S, AutoEngine, AutoEngine, MemoryLog, LocalTransport>;

/// A node of a cluster with these initial members. If it is none of them, it waits to be added.
pub fn local_node<S: StateMachine>(
    network: &LocalNetwork,
    cluster: &str,
    id: u64,
    members: &[u64],
    machine: S,
) -> LocalNode<S> {
    let node = Node::builder(cluster, id, members.to_vec(), machine).storage(MemoryLog::new());
    if members.contains(&id) { node } else { node.join() }.transport(network.transport(id))
}

/// A node that is a cluster by itself.
pub fn lone_node<S: StateMachine>(cluster: &str, machine: S) -> LocalNode<S> {
    local_node(&LocalNetwork::new(), cluster, 1, &[1], machine)
}
