//! [`Impairment`]: a reason why a voter would be a poor leader, and its encoding.

use std::fmt;

use quorate_consensus_api::wire;

/// A reason why a voter would be a poor leader. Later variants are more severe, and a voter with
/// several reasons has the most severe of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Impairment {
    /// The wall clock differs from the clocks of the other members.
    ClockSkew,
    /// The log write in flight is slow.
    SlowDisk,
    /// The snapshot that another member needs cannot be read or exported.
    SnapshotUnavailable,
    /// Committed entries wait for the state machine.
    ApplyLag,
    /// The state machine is restoring a snapshot, or waits for a snapshot.
    Restoring,
    /// The log lacks committed entries, or its writes do not complete. A transfer may time out.
    LogLag,
    /// The disk is full, so this voter would refuse all writes as the leader.
    DiskFull,
}

impl Impairment {
    /// Returns the number by which an engine orders the voters: 0 for no impairment.
    pub(crate) fn severity(impairment: Option<Self>) -> u8 {
        impairment.map_or(0, |impairment| impairment as u8 + 1)
    }
}

wire!(enum Impairment {
    1 => ClockSkew {},
    2 => SlowDisk {},
    3 => SnapshotUnavailable {},
    4 => ApplyLag {},
    5 => Restoring {},
    6 => LogLag {},
    7 => DiskFull {},
});

impl fmt::Display for Impairment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ClockSkew => "its wall clock is skewed",
            Self::SlowDisk => "its disk is slow",
            Self::SnapshotUnavailable => "it cannot read the snapshot that a member needs",
            Self::ApplyLag => "its state machine is behind its log",
            Self::Restoring => "its state machine is restoring a snapshot",
            Self::LogLag => "its log is behind",
            Self::DiskFull => "its disk is full",
        })
    }
}
