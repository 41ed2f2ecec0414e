//! [`Presence`]: whether a machine's node is a member, has left, or may have to rejoin.

/// The membership state of a machine's node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Presence {
    Member,
    /// The node was removed while it was running, so the removal was intended. The machine stays
    /// out until it is restarted.
    Left,
    /// The node was absent and has found no leader since. Members reject a node that they removed
    /// meanwhile, so the machine asks to be added as a learner. The request has no effect if the
    /// node is still a member.
    Returning,
}
