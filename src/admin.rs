//! Operating a cluster: membership changes, a change of engine, and recovery from a lost quorum.

#[cfg(feature = "client")]
#[doc(inline)]
pub use quorate_client::{AdminClient, GroupStatus, ReplicaDigest};
#[doc(inline)]
pub use quorate_consensus_api::{Membership, MembershipError};
#[doc(inline)]
pub use quorate_node::{AdminRequest, EngineKind, NewCluster, UnsafeRecovery, change_engine};
