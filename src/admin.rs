//! Operating a cluster: membership changes, a change of engine, and recovery from a lost quorum.

#[cfg(feature = "client")]
#[doc(inline)]
pub use client::{AdminClient, GroupStatus, ReplicaDigest};
#[doc(inline)]
pub use consensus_api::{Membership, MembershipError};
#[doc(inline)]
pub use node::{AdminRequest, EngineKind, NewCluster, UnsafeRecovery, change_engine};
