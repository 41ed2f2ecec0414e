//! The options of all parts. Each type has a default, a setter for each option, and a `check` that
//! names a value outside of its range.

#[cfg(feature = "client")]
#[doc(inline)]
pub use quorate_client::{ArchiverConfig, ClientConfig, ClientListenerConfig};
#[doc(inline)]
pub use quorate_consensus_api::{OptionError, Timing};
#[doc(inline)]
pub use quorate_node::{ApplyOn, HostConfig, LeaderPlacement, NodeConfig, SnapshotSource};
#[cfg(feature = "multi-paxos")]
#[doc(inline)]
pub use quorate_paxos::MultiPaxosConfig;
#[cfg(feature = "paxos")]
#[doc(inline)]
pub use quorate_paxos::PaxosConfig;
#[cfg(feature = "raft")]
#[doc(inline)]
pub use quorate_raft::RaftConfig;
#[cfg(feature = "paxos")]
#[doc(inline)]
pub use quorate_registers::RegistersConfig;
#[cfg(feature = "file")]
#[doc(inline)]
pub use quorate_storage_file::{CopyId, FileLogConfig, RecoveryMode};
#[cfg(feature = "tcp")]
#[doc(inline)]
pub use quorate_transport_tcp::TcpConfig;
