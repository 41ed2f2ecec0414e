//! [`AdminRequest`]: a parsed ADMIN command.

/// An operator's request. The reply is sent when the operation has completed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum AdminRequest {
    /// Show the members.
    Members,
    /// Show the status of this node, and its view of the other members.
    Status,
    /// Add a learner, which the other members reach at `address`.
    Add { id: u64, address: String },
    /// Promote a learner to voter, once it has caught up.
    Promote { id: u64 },
    /// Remove a member. With `force`, even if no majority of the remaining voters responds.
    Remove { id: u64, force: bool },
    /// Change the address of a member, before or after its node moves.
    Address { id: u64, address: String },
    /// Take a snapshot on the contacted node. The snapshot contains every acknowledged write.
    Snapshot,
    /// Transfer leadership. Without an `id`, the leader chooses its successor.
    Transfer { id: Option<u64> },
}
