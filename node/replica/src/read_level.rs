//! [`ReadLevel`]: the consistency level of a read.

use std::time::Duration;

use quorate_consensus_api::Index;

/// The consistency level of a read. Weaker levels wait less for other nodes.
///
/// At every level, a read sees the state after some committed entry. It never sees part of an
/// entry, or a state that other replicas do not pass through. See *Patterns of Distributed
/// Systems*, "Follower Reads".
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
#[non_exhaustive]
pub enum ReadLevel {
    /// The read sees every write that completed, on any node, before the read began. Each batch of
    /// reads costs one round trip to a quorum (read index). This is the default.
    #[default]
    Linearizable,
    /// A linearizable read that the leader may serve from its lease, without a round trip. It is
    /// correct only within the bound on clock drift that the engine was configured with. Without a
    /// lease, the engine falls back to [`Linearizable`](Self::Linearizable).
    ///
    /// Some machines pause without their clocks advancing: a running virtual machine that is
    /// suspended, migrated or restored from a snapshot, and FreeBSD or NetBSD in sleep. A leader on
    /// such a machine would use an expired lease and return stale data. Do not enable leases on a
    /// member that may run there. A stopped process (`SIGSTOP`, a debugger, a frozen container) is
    /// safe. So is sleep on Linux, macOS and Windows.
    Lease,
    /// The read sees the entry at this index and all earlier entries. Clients use it to read their
    /// own writes on any node, even a node that is cut off from the leader. `Node::propose_indexed`
    /// returns the index of a write. The read waits for that entry, and sends no message. It is
    /// refused if a restore has discarded the entry.
    AtLeast(Index),
    /// The read sees every write that completed more than `max_lag` ago (bounded staleness). While
    /// the node knows that its state is recent enough, it responds at once, and refreshes that
    /// knowledge from the leader in the background. Otherwise it first requests a read index, like
    /// a linearizable read. The read fails if there is no leader within `election_timeout_max`.
    ///
    /// The node measures the lag on its own monotonic clock, from the time at which it requested
    /// the read index that its state has reached. So the bound holds even if clocks differ, the
    /// node is connected but far behind, or the leader was deposed without noticing.
    Stale {
        /// Maximum staleness of the result.
        max_lag: Duration,
    },
}
