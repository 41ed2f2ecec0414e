//! Items that only quorate's own crates use. They may change in any release.

mod methods;

pub use self::methods::{
    ClusterVersionInternals, HealthInternals, NodeConfigInternals, UpgradeInternals,
};
pub use crate::applier::comparison::{Marker, OnView, ReplyDigester, StateView};
pub use crate::applier::disk::REPLACE_NODE;
pub use crate::applier::initial_snapshot::{initial_version, write_initial_snapshot};
pub use crate::applier::keys::{KEY_RETENTION, KeyEntry, KeyQueues, Keys, StoredKeys};
pub use crate::applier::late_entries::LateRange;
pub use crate::applier::machine::{AnyDatabase, AnyMachine};
pub use crate::applier::restore_point::origins_of;
pub use crate::applier::schema::CommandCheck;
pub use crate::applier::skipped::Skipped;
pub use crate::applier::snapshot_prefix::SnapshotPrefix;
pub use crate::applier::statistics::{Removals, Statistics};
pub use crate::applier::trace::Trace;
pub use crate::applier::verification::Admission;
pub use crate::applier::{AnyApplier, catch_panic};
pub use crate::apply::committed_entries::AppliedEntries;
pub use crate::cluster_version::keys_not_agreed;
pub use crate::comparison::record::Record as ComparisonRecord;
pub use crate::comparison::step::{Answer, StateDigest, Step};
pub use crate::comparison::trail::Outcome;
pub use crate::comparison::{ComparisonBudget, ComparisonStatus, named_nodes};
pub use crate::config::FRAME_OVERHEAD_BYTES;
pub use crate::context::Activity;
pub use crate::context::stored_origin::{
    StoredOrigin, is_incomplete, is_rolled_back, outline_of_engine,
};
pub use crate::context::warnings::SNAPSHOT_FAILED;
pub use crate::context::warnings::Warnings;
pub use crate::control_entry::{Announcement, PendingTimer};
pub use crate::format::agreement::is_agreement;
pub use crate::format::hard_state::INCOMPLETE as INCOMPLETE_HARD_STATE;
pub use crate::format::request_header::{KeyFill, KeyHeader, RequestHeader};
pub use crate::format::reserved_sessions::{InternalRequest, NOOP_SESSION, TIMER_SESSION};
pub use crate::format::snapshot_header::SnapshotHeader;
pub use crate::format::unique_session::{SessionIdKind, UNIQUE_SESSION};
pub use crate::health::archives::{ArchiveProgress, ArchiveReport};
pub use crate::health::outbox::OutboxReport;
pub use crate::health::text::{approximate, byte_size, sentence};
pub use crate::log::write_pipeline::WritePipeline;
pub use crate::log_field::log_field;
pub use crate::log_time::ClockRecord;
pub use crate::message::admin_request::AdminRefusal;
pub use crate::message::admin_request::without_stores;
pub use crate::origin::SharedOrigin;
pub use crate::origin::age::ClusterAge;
pub use crate::origin::continuation::ClusterContinuation;
pub use crate::origin::initial_state::Digesting;
pub use crate::origin::restoration::Restoration;
pub use crate::panics::{caught, message as panic_message};
pub use crate::reply::{AnyReply, AnyResponse, KeyedReply, ReplySink};
pub use crate::requests::proposals::APPLY_BEHIND;
pub use crate::requests::proposals::NODE_STOPPED;
pub use crate::requests::stage::{Stage, StageObserver};
pub use crate::service_schema::ProgramSchema;
pub use crate::transfer::adaptive_window::AdaptiveWindow;
