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
//! The documented items are stable. Hidden items that are not deprecated serve `quorate-node`, and
//! may change in any release.

mod applier;
mod cluster_version;
mod compat;
mod config;
mod control_entry;
#[cfg(test)]
mod fixtures;
mod health;
#[doc(hidden)]
pub mod internal;
mod legacy;
mod log_field;
mod message;
mod origin;
mod panics;
mod placement_status;
mod read_level;
mod replica;
mod reply;
mod snapshot_header;
mod status;

// The stable interface, which `quorate-node` exports.
pub use applier::{Applier, PointInTime};
pub use cluster_version::{ClusterVersion, Upgrade};
pub use config::{ApplyOn, LeaderPlacement, NodeConfig, SnapshotSource};
pub use health::{Contact, Health, HealthGauge, Link, MemberHealth, MemberReport, Problem};
pub use message::admin_request::AdminRequest;
pub use message::description::describe;
pub use placement_status::{LeaderMove, MoveReason, PlacementReason, PlacementStatus};
pub use read_level::ReadLevel;
pub use replica::{
    Action, ApplyWork, Chunk, ChunkRead, ChunkWrite, Load, LoadPurpose, OutgoingFrame, Outputs,
    Replica, ReplicaSetup, Tickets,
};
pub use reply::{Reply, SessionAnswer};
pub use status::{Removal, Status, StoreRefusal};

// Deprecated names of earlier releases.
#[allow(deprecated, reason = "released names")]
pub use compat::{CompactionPolicy, Options, Start};

// Internals for `quorate-node`.
#[doc(hidden)]
pub use {
    applier::AnyApplier,
    applier::catch_panic,
    applier::comparison::{Marker, OnView},
    applier::disk::REPLACE_NODE,
    applier::initial_snapshot::{initial_version, write_initial_snapshot},
    applier::skipped::Skipped,
    config::FRAME_OVERHEAD_BYTES,
    control_entry::{Announcement, PendingTimer},
    health::text::{approximate, byte_size, sentence},
    legacy::reserved_sessions::{NOOP_SESSION, TIMER_SESSION},
    legacy::texts::{NEEDS_DISK_STATE, RUNTIME_GONE, SHUT_DOWN},
    legacy::unique_session::UNIQUE_SESSION,
    message::admin_request::without_stores,
    origin::SharedOrigin,
    origin::initial_state::Digesting,
    panics::{caught, message as panic_message},
    replica::NODE_STOPPED,
    replica::apply::committed_entries::AppliedEntries,
    replica::log::write_pipeline::WritePipeline,
    replica::quiescence::Activity,
    replica::requests::proposals::APPLY_BEHIND,
    replica::stored_origin::{StoredOrigin, outline_of_engine},
    replica::warnings::Warnings,
    reply::{AnyReply, AnyResponse, ReplySink},
    snapshot_header::SnapshotHeader,
};

// These traits repeat method names of `StateMachine` and `Database`, so a glob import of the root
// must not bring them into scope.
#[doc(hidden)]
pub mod erased {
    pub use crate::applier::machine::{AnyDatabase, AnyMachine};
}
