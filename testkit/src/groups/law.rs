//! [`Law`]: what must hold in every group.

use std::fmt;

/// A property that a run checks. "Timeout" means the longest election timeout.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Law {
    /// All replicas apply the same commands in the same order, each once, and a snapshot holds a state that they went through.
    Agreement,
    /// No command, snapshot or entry of one group shows in another.
    Isolation,
    /// A write that was answered is in the final state, where it was said to be; one that was refused is not.
    Answers,
    /// Writes, linearizable reads and lease reads are linearizable.
    Linearizability,
    /// Every request is answered by its deadline.
    Deadlines,
    /// A log that is opened again holds what it reported durable, and then a beginning of the other batches. A removed log stays removed,
    /// and the next one has another id.
    Disks,
    /// A replica applies only what its log has reported durable.
    Durability,
    /// No host and no replica stops or fails to start, unless its disk has failed.
    Survival,
    /// A generation has at most one leader.
    Leaders,
    /// Within two timeouts a quorum replaces a silent leader, whether the group rests or not; within six if its votes are split. Whoever reaches the leader follows it.
    Failover,
    /// Without faults and operators, a group keeps its leader, and no member ceases to follow it.
    Stability,
    /// A replica rests only while its leader does, at the same generation and commit index, and can be heard.
    RestAgreement,
    /// An idle group comes to rest, also beside a dead member.
    Rest,
    /// In the calm every member takes writes and reaches the same state, and the hosts count their replicas right.
    Convergence,
}

impl Law {
    /// All of them.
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

impl fmt::Display for Law {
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
            Self::RestAgreement => "whoever rests agrees on whom it follows",
            Self::Rest => "idle groups come to rest",
            Self::Convergence => "replicas converge in the calm",
        })
    }
}
