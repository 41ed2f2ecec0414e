//! [`ReadLevel`]: how much a read must have seen.

use std::time::Duration;

use consensus_api::Index;

/// How much a read must have seen. The weaker the level, the less it waits for others.
///
/// At every level, a read sees the state after some entry of the one log: never half an entry, never a state that another node would not go
/// through. *Patterns of Distributed Systems*, "Follower Reads".
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
#[non_exhaustive]
pub enum ReadLevel {
    /// The default: every write that was answered, on any node, before the read began. Costs one round to a quorum per batch of reads.
    #[default]
    Linearizable,
    /// The same, but the leader may answer from its lease, without a round. That is as good as the bound on the drift of clocks that the
    /// engine was given. An engine that holds no lease answers as for [`Linearizable`](Self::Linearizable).
    ///
    /// A machine may be paused without its clocks noticing: a virtual one that is suspended, migrated or restored from a snapshot while
    /// it runs, and FreeBSD or NetBSD when they sleep. A leader there would use a lease that has expired for the others, and answer with an
    /// outdated state. Give the engine no lease on any member that may run on such a machine. A process that is stopped alone (`SIGSTOP`, a
    /// debugger, a frozen container) does no harm, nor does Linux, macOS or Windows when it sleeps.
    Lease,
    /// The write with that index, and all before it: clients read their own writes on any node, also on one that no leader reaches any
    /// more. [`Node::propose_indexed`](crate::Node::propose_indexed) returns a write's index. Waits for that entry, and asks no other node.
    AtLeast(Index),
    /// Every write that was answered more than `max_lag` ago. While the node knows that its state is so recent, it answers at once, and
    /// asks the leader early enough to keep it so. Otherwise it asks the leader first, as a linearizable read does. Without a leader within
    /// the longest election timeout the read is refused.
    ///
    /// The lag is measured on the node's own monotonic clock, from the moment at which it asked a leader for what its state now holds. So
    /// no answer is older, even if clocks differ, the node is connected but far behind, or the leader was deposed unknowingly.
    Stale {
        /// The oldest that the answer may be.
        max_lag: Duration,
    },
}
