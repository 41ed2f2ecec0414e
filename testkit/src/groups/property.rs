//! [`Property`]: the safety and liveness properties of every group.

use std::fmt;

/// A property that a run checks. "Timeout" means the longest election timeout.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Property {
    /// All replicas apply the same commands in the same order, each command once. A snapshot
    /// contains a state from that sequence.
    Agreement,
    /// No command, snapshot or entry of one group appears in another group.
    Isolation,
    /// An acknowledged write is in the final state, at the position in its response. A rejected
    /// write is not in the final state.
    Answers,
    /// Writes, linearizable reads and lease reads are linearizable.
    Linearizability,
    /// Every request gets a response within its timeout. In a [degraded run](super::run_degraded),
    /// writes on healthy hosts also succeed in time.
    Deadlines,
    /// A reopened log contains all batches that it reported durable, followed by a prefix of the
    /// other batches. A removed log stays removed, and its successor has another id.
    Disks,
    /// If `apply_ahead_bytes_max` is 0, a replica applies only what its log has reported durable.
    Durability,
    /// No host and no replica stops or fails to start, unless its disk has failed.
    Survival,
    /// A generation has at most one leader.
    Leaders,
    /// A quorum replaces an unresponsive leader within two timeouts, or within six after a split
    /// vote, whether or not the group is quiescent. Every member that reaches the leader follows
    /// it.
    Failover,
    /// Without faults and admin requests, a group keeps its leader, and no member stops following
    /// that leader.
    Stability,
    /// A replica is quiescent only while its leader is reachable and quiescent, at the same
    /// generation and commit index.
    RestAgreement,
    /// An idle group quiesces, even if a member is down.
    Rest,
    /// In the recovery phase, every member accepts writes and reaches the same state, and each
    /// host's status counts its replicas correctly.
    Convergence,
}

impl Property {
    /// All properties.
    pub const ALL: [Self; 14] = [
        Self::Agreement,
        Self::Isolation,
        Self::Answers,
        Self::Linearizability,
        Self::Deadlines,
        Self::Disks,
        Self::Durability,
        Self::Survival,
        Self::Leaders,
        Self::Failover,
        Self::Stability,
        Self::RestAgreement,
        Self::Rest,
        Self::Convergence,
    ];
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Agreement => "all replicas apply the same commands",
            Self::Isolation => "no group sees another's commands",
            Self::Answers => "nothing acknowledged is lost, nothing refused has happened",
            Self::Linearizability => "linearizable",
            Self::Deadlines => "every request is answered",
            Self::Disks => "a disk holds what was acknowledged",
            Self::Durability => "applied only once durable",
            Self::Survival => "nothing stops without a cause",
            Self::Leaders => "at most one leader per generation",
            Self::Failover => "a silent leader is replaced within two timeouts",
            Self::Stability => "a healthy group keeps its leader",
            Self::RestAgreement => "quiescent replicas agree with their leader",
            Self::Rest => "idle groups quiesce",
            Self::Convergence => "replicas converge after faults stop",
        })
    }
}
