//! Items that only quorate's own crates use. They may change in any release.

pub use crate::applier::comparison::{Marker, OnView};
pub use crate::applier::disk::REPLACE_NODE;
pub use crate::applier::initial_snapshot::{initial_version, write_initial_snapshot};
pub use crate::applier::keys::{KEY_RETENTION, KEYS_MAX};
pub use crate::applier::late_entries::LateRange;
pub use crate::applier::machine::{AnyDatabase, AnyMachine};
pub use crate::applier::skipped::Skipped;
pub use crate::applier::statistics::{Removals, Statistics};
pub use crate::applier::trace::Trace;
pub use crate::applier::{AnyApplier, catch_panic};
pub use crate::config::FRAME_OVERHEAD_BYTES;
pub use crate::control_entry::{Announcement, PendingTimer};
pub use crate::health::archives::ArchiveReport;
pub use crate::health::outbox::OutboxReport;
pub use crate::health::text::{approximate, byte_size, sentence};
pub use crate::legacy::agreement::is_agreement;
pub use crate::legacy::reserved_sessions::{InternalRequest, NOOP_SESSION, TIMER_SESSION};
pub use crate::legacy::texts::{
    CauseWithRemedy, ForcibleRefusal, Incompatibility, NEEDS_DISK_STATE, RUNTIME_GONE, SHUT_DOWN,
    StopCause,
};
pub use crate::legacy::unique_session::{SessionIdKind, UNIQUE_SESSION};
pub use crate::log_field::log_field;
pub use crate::message::admin_request::without_stores;
pub use crate::origin::SharedOrigin;
pub use crate::origin::continuation::ClusterContinuation;
pub use crate::origin::initial_state::Digesting;
pub use crate::panics::{caught, message as panic_message};
pub use crate::replica::NODE_STOPPED;
pub use crate::replica::apply::committed_entries::AppliedEntries;
pub use crate::replica::log::write_pipeline::WritePipeline;
pub use crate::replica::members::versions::on_demand::KeyAgreement;
pub use crate::replica::quiescence::Activity;
pub use crate::replica::requests::proposals::APPLY_BEHIND;
pub use crate::replica::requests::stage::{Stage, StageObserver};
pub use crate::replica::stored_origin::{StoredOrigin, is_rolled_back, outline_of_engine};
pub use crate::replica::warnings::Warnings;
pub use crate::reply::{AnyReply, AnyResponse, KeyedReply, ReplySink};
pub use crate::request_header::{KeyHeader, RequestHeader};
pub use crate::snapshot_header::SnapshotHeader;
