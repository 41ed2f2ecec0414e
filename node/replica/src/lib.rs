//! The synchronous core of a quorate node. It has no clock, no I/O and no async runtime, so the simulator runs the same code as a service.
//!
//! * [`Replica`] owns the engine, the recent log and the pending requests. Its inputs are method calls, and its results are [`Outputs`].
//! * [`Applier`] owns the state machine and the client sessions. It applies committed entries, and takes and restores snapshots.
//! * [`NodeConfig`] holds the options, and [`Status`] is what a node reports.
//!
//! `quorate-node` drives both on tokio. Services use that crate through `quorate`.
//!
//! # Stability
//!
//! Items that `quorate-node` exports and documents are stable. All other items serve `quorate-node` alone, and may change in any release.

mod applier;
mod cluster_version;
mod compat;
mod config;
#[cfg(test)]
mod fixtures;
mod message;
mod origin;
mod panics;
mod read_level;
mod replica;
mod reply;
mod snapshot_header;
mod status;

pub use applier::initial_snapshot::{initial_version, write_initial_snapshot};
pub use applier::{Applier, PointInTime, catch_panic};
pub use cluster_version::{ClusterVersion, Upgrade};
#[allow(deprecated, reason = "released names")]
pub use compat::{CompactionPolicy, Options, Start};
pub use config::{ApplyOn, FRAME_OVERHEAD_BYTES, NodeConfig, SnapshotSource};
pub use message::admin_request::{AdminRequest, on_any_disk};
pub use message::description::describe;
pub use origin::SharedOrigin;
pub use origin::hard_state::{StoredOrigin, outline_of_engine};
pub use panics::{caught, message as panic_message};
pub use read_level::ReadLevel;
pub use replica::log::write_pipeline::WritePipeline;
pub use replica::quiescence::Activity;
pub use replica::warnings::Warnings;
pub use replica::{
    Action, ApplyWork, Chunk, ChunkRead, ChunkWrite, Load, LoadPurpose, NODE_STOPPED, OutgoingFrame, Outputs,
    Replica, ReplicaSetup, Tickets,
};
pub use reply::{Reply, SessionAnswer, UNIQUE_SESSION};
pub use snapshot_header::SnapshotHeader;
pub use status::{RUNTIME_GONE, Removal, SHUT_DOWN, Status, StoreRefusal};
