//! The options of all parts. Each type has a default, a setter for each option, and a `check` that
//! names a value outside of its range.

#[cfg(feature = "client")]
#[doc(inline)]
pub use client::{ArchiverConfig, ClientConfig, ClientListenerConfig};
#[doc(inline)]
pub use consensus_api::{OptionError, Timing};
#[doc(inline)]
pub use node::{ApplyOn, HostConfig, LeaderPlacement, NodeConfig, SnapshotSource};
#[cfg(feature = "multi-paxos")]
#[doc(inline)]
pub use paxos::MultiPaxosConfig;
#[cfg(feature = "paxos")]
#[doc(inline)]
pub use paxos::PaxosConfig;
#[cfg(feature = "raft")]
#[doc(inline)]
pub use raft::RaftConfig;
#[cfg(feature = "paxos")]
#[doc(inline)]
pub use registers::RegistersConfig;
#[cfg(feature = "file")]
#[doc(inline)]
pub use storage_file::{FileLogConfig, RecoveryMode};
#[cfg(feature = "tcp")]
#[doc(inline)]
pub use transport_tcp::TcpConfig;
