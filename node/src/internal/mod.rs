//! Items that only quorate's own crates use. They may change in any release.

mod methods;

pub use quorate_replica::internal::{
    Activity, AdminRefusal, ArchiveProgress, ArchiveReport, ClockRecord, ClusterContinuation,
    ClusterVersionInternals, CommandCheck, HealthInternals, KeyEntry, KeyHeader, KeyQueues,
    KeyedReply, Keys, NodeConfigInternals, SNAPSHOT_FAILED, SnapshotPrefix, StoredKeys,
    UNIQUE_SESSION, UpgradeInternals, WritePipeline, approximate, byte_size, caught, named_nodes,
    origins_of, outline_of_engine, sentence,
};

pub use self::methods::{
    AnyNodeInternals, BackupInfoInternals, BuilderInternals, GroupBuilderInternals,
    HostBuilderInternals, HostInternals, NodeInternals, OnDiskInternals, OpenBackupInternals,
    OpenRecoveryInternals, RecoveryInternals,
};
pub use crate::disk::store::commit;
pub use crate::disk::usage::{StateFiles, UsageMonitor};
pub use crate::handle::archive::{ArchiveSource, ArchiveTail, Continuation};
pub use crate::handle::decoding::{DecodedPermit, decode_request};
pub use crate::handle::erased::{AnyNode, Erased};
pub use crate::handle::idempotency::{KeyHashes, key_hashes, keyed_response};
pub use crate::handle::log_position::LogPosition;
pub use crate::handle::shared::{INTERNAL_COMMAND, is_internal_command};
pub use crate::host::bundle::{groups_in_bundle, is_bundle};
#[cfg(feature = "prometheus")]
pub use crate::metrics::exposition::Exposition;
pub use crate::metrics::histogram::{Buckets, Histogram};
pub use crate::metrics::{MetricFamily, MetricSample, MetricValue};
pub use crate::outbox::{OutboxSource, PendingEvents, deliver_from, one_by_one};
pub use crate::recovery::archive::entry_file::EntryFile;
pub use crate::recovery::archive::head::ArchiveHead;
pub use crate::recovery::archive::writer::{ArchiveEnd, ArchiveWriter, StagedBase};
pub use crate::recovery::archive::{Archive, ArchiveRange, ArchiveSurvey};
pub use crate::recovery::backup::Utc;
pub use crate::recovery::backup::format::{
    CheckedReader, MAGIC as GROUP_BACKUP_MAGIC, PARTITIONS_BACKUP_MAGIC,
};
pub use crate::recovery::backup::signature::ServiceSignature;
pub use crate::recovery::history::{
    BackupHistory, Base, CommandFinder, EntriesUntil, History, HistoryError, HistoryInfo,
    LoggedCommand, Loss, ParseUntilError, Until, WallTimes, entries_until, read_backup_state,
};
pub use crate::recovery::replay::{
    Difference, FailedCommand, Rehearsal, RehearsalReport, Replay, ReplayError, ReplayStart, Step,
    wait_for_history,
};
pub use crate::recovery::restore::conversion::{Conversion, unused_conversion};
pub use crate::recovery::restore::new_log::NewLog;
pub use crate::recovery::restore::restore_history::Restore;
pub use crate::start::launch::CompiledEngine;
pub use crate::worker::block_on::{block_on, run_on_thread};
