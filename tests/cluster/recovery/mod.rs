//! Backups, unsafe recovery, snapshot transfer, and the identity and initial state of a cluster.

pub(crate) mod backups;
#[cfg(target_os = "linux")]
mod database_copy;
#[cfg(all(feature = "raft", feature = "multi-paxos"))]
mod engine_change;
pub(crate) mod identity;
pub(crate) mod initial_states;
pub(crate) mod scrub;
pub(crate) mod snapshot_transfer;
pub(crate) mod unsafe_recovery;
