//! [`Assignment`]: the node ID and peers that discovery assigns to a machine.

use quorate_consensus_api::NodeId;

/// The parameters with which a machine starts its node, at the first start and at every restart.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Assignment {
    /// The ID of the machine's node.
    pub node: NodeId,
    /// The initial members, to pass to [`Node::builder`](quorate_node::Node::builder).
    pub members: Vec<NodeId>,
    /// Whether the node was added to an existing cluster, and must start with
    /// [`join`](quorate_node::Builder::join).
    pub joins: bool,
    /// The members and their addresses, to pass to the transport.
    pub peers: Vec<(NodeId, String)>,
}
