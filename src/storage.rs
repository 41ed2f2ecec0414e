//! For authors of a storage: the traits for logs and snapshots, and the encoding of entries.

#[doc(inline)]
pub use quorate_consensus_api::{
    Batch, Commands, CorruptionRemedy, DiskSpace, Entry, GroupStorage, HARD_STATE_BYTES_MAX,
    Identity, IncomingSnapshot, LogReader, LogRemoval, LogStorage, LogSummary, LostTail,
    NoSnapshots, Note, Op, RecordError, Recovered, RecoveredGroups, Repair, Run,
    SNAPSHOT_CHUNK_BYTES_MAX, SessionOp, Simple, SimpleLog, SimpleReader, SnapshotMark,
    SnapshotReader, SnapshotStorage, SnapshotWriter, StopRecord, StorageError, WriteSeq, record,
};
#[cfg(feature = "file")]
#[doc(inline)]
pub use quorate_storage_file::{FileSnapshots, StoppedLog, log_owner};
