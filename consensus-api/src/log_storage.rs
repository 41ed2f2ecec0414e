//! [`LogStorage`]: keeps the log.

use std::ops::Range;
use std::task::{Context, Poll};

use async_trait::async_trait;

use crate::{
    Batch, Entry, Identity, Index, LogSummary, NoSnapshots, SnapshotStorage, StorageError, StoreId, WriteSeq,
};

/// What a storage found when it was attached.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Recovered {
    /// The store's id, drawn when it was created.
    pub store: StoreId,
    /// The shape of the log.
    pub outline: LogSummary,
    /// This store replaced a damaged one of the same node. A cluster is never bootstrapped on it, and the node asks its cluster to
    /// readmit it.
    #[doc(alias("quarantine", "replaced"))]
    pub is_substitute: bool,
    /// What recovery repaired, for the operator; such as a torn tail that was cut.
    pub notes: Vec<String>,
}

/// How much free space a log has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(alias("free space", "disk full", "quota"))]
pub enum DiskSpace {
    /// Enough for everything.
    Ample,
    /// Enough for entries under way, but not for more: the node proposes nothing new.
    Scarce,
    /// Enough only for hard state and compactions, for which every log must reserve room. The node also stops accepting entries of other
    /// members: its votes, and the compactions that free space, would have to wait behind them.
    Spent,
}

impl DiskSpace {
    /// What an operator should know of a change.
    #[doc(hidden)]
    pub fn note_of_change(self, before: Self) -> Option<&'static str> {
        match self {
            room if room == before => None,
            Self::Ample => Some("the disk has room again: requests are accepted"),
            Self::Spent => {
                Some("the disk is full, the reserve included: entries from other members are refused, too")
            }
            // Entries from other members are accepted again.
            Self::Scarce if before == Self::Spent => None,
            Self::Scarce => Some("the disk is full: requests are refused until there is room again"),
        }
    }
}

/// A durable log: an ordered stream of [batches](Batch), and the entries that result from it.
///
/// This is the form that a node drives: [`submit`](Self::submit) never waits. To write one plain async function instead, implement
/// [`SimpleLog`](crate::SimpleLog) and wrap it in [`Simple`](crate::Simple).
///
/// What a storage promises:
/// 1. **Atomic.** After a crash a batch is there completely or not at all. If it is there, so is every batch before it.
/// 2. **Durable.** A batch that was reported durable survives any crash.
/// 3. **Poisoned.** After a failed write or sync nothing more is reported durable and nothing is retried: every later call fails.
/// 4. **Torn is not damaged.** A torn tail that was never acknowledged is cut and reported in [`Recovered::notes`], and the node starts.
///    Damage to acknowledged data is refused, never truncated; the error names file, offset and indices.
/// 5. **Attached.** A log of another cluster, node or engine is refused. Nothing is read or written before [`attach`](Self::attach),
///    which is called once.
/// 6. **Ordered.** Batches take effect in the order of [`submit`](Self::submit), and are reported durable in that order.
/// 7. **Holes.** An entry is put at its index, whether or not its neighbours exist. Only a truncation or a compaction removes entries.
/// 8. **Compacted stays compacted.** A removed prefix never comes back.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a log storage",
    note = "give the builder one with `.storage(...)`: `FileLog`, `MemoryLog`, or `Simple` around a `SimpleLog` of your own"
)]
pub trait LogStorage: Send + 'static {
    /// Reads what this storage holds.
    type Reader: LogReader;

    /// The name of the engine that wrote this log, if it is known before the log is opened. A node without a configured engine uses that
    /// one. Called before [`attach`](Self::attach), if at all.
    ///
    /// # Errors
    /// [`StorageError`] when the storage cannot be read.
    fn engine(&self) -> Result<Option<String>, StorageError> {
        Ok(None)
    }

    /// Opens and recovers the log of this identity, or creates a new log for it. May block. Called once, before anything else except
    /// [`engine`](Self::engine).
    ///
    /// # Errors
    /// [`StorageError`] when the log belongs to another identity, is damaged, or cannot be read or created.
    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError>;

    /// Queues a batch for writing, without waiting. `seq` is the batch's number and grows from call to call. A batch that holds only
    /// hints ([`Batch::is_lazy`]) may be delayed, and be reported durable together with a later one.
    ///
    /// # Errors
    /// [`StorageError::Poisoned`] after an earlier failure.
    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError>;

    /// The highest number up to which all submitted batches are durable. Ready when it has grown since the last call.
    ///
    /// # Errors
    /// The failure of a write or a sync. It is final.
    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>>;

    /// The free space for more entries. A batch submitted without room keeps its place in the order. It is written and reported durable
    /// as soon as there is room. A change of the answer wakes the task that polls [`poll_durable`](Self::poll_durable).
    ///
    /// A full disk that is reported in this way is no failure: promise 3 is about writes that have begun.
    ///
    /// The default is right for a storage in memory, and for one that fails when its disk is full.
    fn room(&self) -> DiskSpace {
        DiskSpace::Ample
    }

    /// A reader. Cheap to make, and independent of the writer. Called after [`attach`](Self::attach).
    fn reader(&self) -> Self::Reader;

    #[doc(hidden)]
    #[deprecated(note = "has no effect; it is never called")]
    fn prefetch_parts(&self) {}

    /// The snapshots beside this log. Without snapshots the log is never compacted and grows for ever.
    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        Box::new(NoSnapshots)
    }
}

/// Reads entries while others are being written.
///
/// 1. A reader sees whole batches, and every batch that was reported durable before the call.
/// 2. A reader does not wait for a write or a sync under way.
#[async_trait]
pub trait LogReader: Clone + Send + Sync + 'static {
    /// The entries in `range`, in ascending order. Stops once their records reach `bytes_max`, but returns at least one entry if there is
    /// any.
    ///
    /// # Errors
    /// [`StorageError`] when the disk fails or its data is damaged.
    async fn read(&self, range: Range<Index>, bytes_max: usize) -> Result<Vec<Entry>, StorageError>;
}
