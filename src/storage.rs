//! For authors of a storage: logs, snapshots, and the byte form of entries.

#[doc(inline)]
pub use consensus_api::{
    Batch, DiskSpace, Entry, Identity, IncomingSnapshot, LogReader, LogStorage, LogSummary, NoSnapshots, Op,
    Recovered, Run, SNAPSHOT_CHUNK_BYTES_MAX, Simple, SimpleLog, SimpleReader, SnapshotMark, SnapshotReader,
    SnapshotStorage, SnapshotWriter, StorageError, WriteSeq, record,
};
