//! The [`LogStorage`] and [`LogReader`] traits, which write and read a node's durable log.

use std::ops::Range;
use std::task::{Context, Poll};

use async_trait::async_trait;
use bytes::Bytes;

use crate::health::Findings;
use crate::{
    Batch, Entry, Identity, Index, LogSummary, NoSnapshots, Note, Repair, SnapshotStorage,
    StopRecord, StorageError, StoreId, WriteSeq,
};

/// The result of [`LogStorage::attach`]: the state of the log after recovery.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Recovered {
    /// The ID of the store, drawn at random when the log was created.
    pub store: StoreId,
    /// The summary of the recovered log.
    pub outline: LogSummary,
    /// Whether this store replaced a corrupt store of the same node. If so, the node never
    /// bootstraps a cluster on the store, and requests readmission from its cluster.
    #[doc(alias("quarantine", "replaced"))]
    pub is_substitute: bool,
    /// Warnings for the operator about what recovery repaired, such as a truncated torn tail.
    pub warnings: Vec<String>,
}

/// The level of free disk space that a log reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(alias("free space", "disk full", "quota"))]
pub enum DiskSpace {
    /// Enough space for all writes.
    Enough,
    /// Enough space only for the entries in flight. The node stops proposing.
    Low,
    /// Enough space only for hard state and compactions, for which every log must reserve space.
    /// The node also stops accepting entries from other members, because its votes and the
    /// compactions that free space would queue behind those entries.
    Exhausted,
}

impl DiskSpace {
    /// Returns the operator's warning for the change from `before` to this level, if any.
    pub fn warning_of_change(self, before: Self) -> Option<&'static str> {
        match self {
            level if level == before => None,
            Self::Enough => Some("the disk has room again: requests are accepted"),
            Self::Exhausted => Some(
                "the disk is full, the reserve included: entries from other members are refused, too",
            ),
            // Entries from other members are accepted again.
            Self::Low if before == Self::Exhausted => None,
            Self::Low => Some("the disk is full: requests are refused until there is room again"),
        }
    }
}

/// A durable write-ahead log, which receives an ordered stream of [batches](Batch) and stores the
/// resulting entries.
///
/// The trait is poll-based: [`submit`](Self::submit) never waits, and
/// [`poll_durable`](Self::poll_durable) reports progress. To write plain async functions instead,
/// implement [`SimpleLog`](crate::SimpleLog) and wrap it in [`Simple`](crate::Simple).
///
/// # Contract
///
/// 1. **Atomic.** After a crash, a batch is either complete or absent. If a batch is present, every
///    earlier batch is present too.
/// 2. **Durable.** A batch that was reported durable survives any crash.
/// 3. **Poisoned.** After a failed write or sync, nothing more is reported durable and nothing is
///    retried. Every later call fails.
/// 4. **A torn write is not corruption.** A torn tail that was never acknowledged is truncated and
///    reported in [`Recovered::warnings`], and the node starts. Corruption of acknowledged data is
///    never truncated: it is an error that names the file, the offset and the indices. A storage that
///    cannot tell the two apart for its last entries truncates them, and reports them in
///    [`LogSummary::lost_tail`].
/// 5. **Attached.** The log of another cluster, node or engine is rejected. Nothing is read or
///    written before [`attach`](Self::attach), which is called once.
/// 6. **Ordered.** Batches take effect in the order of [`submit`](Self::submit), and are reported
///    durable in that order.
/// 7. **Holes.** An entry is stored at its index even if its neighbours are missing. Only
///    truncation and compaction remove entries.
/// 8. **Compacted stays compacted.** A compacted prefix never reappears.
///
/// A wrapper around a storage must also forward [`check_health`](Self::check_health),
/// [`needed_repair`](Self::needed_repair), [`keep_note`](Self::keep_note),
/// [`peer_states`](Self::peer_states) and the snapshot storage's `reports_damage`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a log storage",
    note = "give the builder one with `.storage(...)`: `FileLog`, `MemoryLog`, or `Simple` around a `SimpleLog` of your own"
)]
pub trait LogStorage: Send + 'static {
    /// The handle that reads entries from this log.
    type Reader: LogReader;

    /// Returns the name of the engine that wrote this log, if the name is available without opening
    /// the log. A node without a configured engine uses the named engine. Called before
    /// [`attach`](Self::attach), if at all.
    ///
    /// # Errors
    /// Returns [`StorageError`] if the storage cannot be read.
    fn engine(&self) -> Result<Option<String>, StorageError> {
        Ok(None)
    }

    /// Opens and recovers the log of this identity, or creates a new log for it. May block. Called
    /// once, before anything else except [`engine`](Self::engine).
    ///
    /// # Errors
    /// Returns [`StorageError`] if the log belongs to another identity, is corrupt, or cannot be
    /// read or created.
    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError>;

    /// Queues a batch for writing, without waiting. The sequence number `seq` increases from call
    /// to call. A batch that holds only hints ([`Batch::is_lazy`]) may be delayed, and reported
    /// durable together with a later batch.
    ///
    /// # Errors
    /// Returns [`StorageError::Poisoned`] after an earlier failure.
    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError>;

    /// Polls for the highest sequence number up to which all batches are durable. Ready when the
    /// number has increased since the last call.
    ///
    /// # Errors
    /// Returns the [`StorageError`] of a failed write or sync. The failure is permanent.
    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>>;

    /// Returns the level of free disk space. A change of the level wakes the task that polls
    /// [`poll_durable`](Self::poll_durable).
    ///
    /// A batch that is submitted while the disk is full keeps its place in the order, and is
    /// written once space is available. A full disk that is reported by this method is not a
    /// failure: promise 3 of the contract applies only to writes that have started.
    ///
    /// The default returns [`DiskSpace::Enough`], which suits an in-memory storage, and a storage
    /// that fails when its disk is full.
    fn room(&self) -> DiskSpace {
        DiskSpace::Enough
    }

    /// Adds the disk usage and the current faults, such as corruption, to a health check. Must not
    /// block. The default adds nothing.
    fn check_health(&self, findings: &mut Findings) {
        let _ = findings;
    }

    /// Returns the work that the node has to do so that this storage can get rid of damaged data.
    /// Must be cheap, because the node calls it whenever it handles events. The default returns no
    /// work.
    fn needed_repair(&self) -> Repair {
        Repair::default()
    }

    /// Returns the record that [`set_stop_record`](Self::set_stop_record) has stored last, also in
    /// an earlier run. Called after [`attach`](Self::attach). The default returns `None`.
    fn stop_record(&self) -> Option<StopRecord> {
        None
    }

    /// Stores the record of a failed command for the operator, or removes the record. The record
    /// may be lost, because the node stores it again when it stops again. So do not wait for a
    /// sync.
    ///
    /// Returns the command line with which the operator begins a recovery to the record's position,
    /// if the storage has such a tool. The default stores nothing.
    fn set_stop_record(&mut self, record: Option<&StopRecord>) -> Option<String> {
        let _ = record;
        None
    }

    /// Keeps a note beside the log. Must not block. The note should be durable within about a
    /// second, and when the log is dropped. The default keeps nothing.
    fn keep_note(&mut self, note: Note) {
        let _ = note;
    }

    /// Returns the last [`Note::PeerStates`], also of an earlier run. Called after
    /// [`attach`](Self::attach). The default returns no bytes.
    fn peer_states(&self) -> Bytes {
        Bytes::new()
    }

    /// Returns a reader that is independent of the writer. Must be cheap. Called after
    /// [`attach`](Self::attach).
    fn reader(&self) -> Self::Reader;

    /// Returns the snapshot storage of this log. With the default, [`NoSnapshots`], the log is
    /// never compacted and grows without bound.
    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        Box::new(NoSnapshots)
    }
}

/// A handle that reads log entries concurrently with writes.
///
/// # Contract
///
/// 1. A reader sees only whole batches, including every batch that was reported durable before the
///    call.
/// 2. A reader does not wait for a write or a sync in progress.
#[async_trait]
pub trait LogReader: Clone + Send + Sync + 'static {
    /// Reads the entries in `range`, in ascending order. Stops once their encoded size reaches
    /// `bytes_max`, but returns at least one entry if the range has any.
    ///
    /// # Errors
    /// Returns [`StorageError`] if the disk fails or its data is corrupt.
    async fn read(&self, range: Range<Index>, bytes_max: usize)
    -> Result<Vec<Entry>, StorageError>;
}
