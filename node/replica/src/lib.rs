//! The synchronous core of a quorate node. It has no clock, no I/O and no async runtime, so the
//! simulator runs the same code as a service.
//!
//! * [`Replica`] owns the engine, the recent log and the pending requests. Its inputs are method
//!   calls, and its results are [`Outputs`].
//! * [`Applier`] owns the state machine and the client sessions. It applies committed entries, and
//!   takes and restores snapshots.
//! * [`NodeConfig`] holds the options, and [`Status`] is what a node reports.
//!
//! # One round of a driver
//!
//! 1. Pass events to the replica: frames, proposals, reads, and writes that have become durable.
//! 2. Call [`Replica::advance`] with the current time.
//! 3. Execute the [`Outputs`]: submit the write to the log, send the frames, and give committed
//!    entries to the [`Applier`].
//! 4. Report the results, and set a timer for [`Replica::deadline`].
//!
//! Nothing is written or sent before step 2, so the events of one round share a write and a frame.
//!
//! `quorate-node` drives both on tokio. Services use that crate through `quorate`.
//!
//! # Stability
//!
//! This crate is internal: all of its items serve `quorate-node` and the simulator, and may change
//! in any release. Only the types that `quorate` re-exports are stable.

mod applier;
mod apply;
mod cluster_version;
mod commit_check;
mod comparison;
mod config;
mod context;
mod control_entry;
#[cfg(test)]
mod fixtures;
mod format;
mod frame_limit;
mod health;
mod health_checks;
#[doc(hidden)]
pub mod internal;
mod large_frames;
mod leadership;
mod log;
mod log_field;
mod log_time;
mod lost_tail;
mod members;
mod message;
mod origin;
mod panics;
mod placement_status;
mod read_level;
mod replica;
mod reply;
mod requests;
mod rollback;
mod scheduled;
mod service_schema;
mod status;
mod transfer;

// The items that `quorate-node` exports.
pub use applier::{Applier, PointInTime};
pub use cluster_version::{ClusterVersion, Upgrade};
pub use config::{ApplyOn, LeaderPlacement, NodeConfig, SnapshotSource};
pub use context::outputs::{
    Action, ApplyWork, Chunk, ChunkRead, ChunkWrite, Load, LoadPurpose, OutgoingFrame, Outputs,
    Tickets,
};
pub use health::{Contact, Health, HealthGauge, Link, MemberHealth, MemberReport, Problem};
pub use message::admin_request::AdminRequest;
pub use message::description::describe;
pub use placement_status::{LeaderMove, MoveReason, PlacementReason, PlacementStatus};
pub use read_level::ReadLevel;
pub use replica::{Replica, ReplicaSetup};
pub use reply::{Reply, SessionAnswer};
pub use status::{Removal, Status, StoreRefusal};
