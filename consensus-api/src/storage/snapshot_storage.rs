//! The [`SnapshotStorage`] trait. Snapshots are written and read in chunks, and are never held in
//! memory as a whole.

use async_trait::async_trait;
use bytes::Bytes;

use crate::{Index, SnapshotMark, StorageError, StoreId};

/// The largest chunk that is written to or read from a snapshot at once, in bytes.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 1 << 20;

/// The identity of a snapshot that another node sends.
///
/// Equal values denote the same bytes, because a store holds a single snapshot per mark. Snapshots
/// of the same mark from different stores may differ.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(alias("install snapshot", "transfer"))]
pub struct IncomingSnapshot {
    /// The log prefix that the snapshot covers.
    pub mark: SnapshotMark,
    /// The sender's store.
    pub store: StoreId,
    /// The length in bytes.
    pub len: u64,
}

/// The storage for a log's snapshots: the newest finished snapshot, at most one unfinished snapshot
/// per writer, and optionally a few [bases](Self::keep_bases).
///
/// # Contract
///
/// 1. **All or nothing.** A snapshot is complete and durable once
///    [`finish`](SnapshotWriter::finish) has returned. A crash at any earlier point leaves the
///    previous snapshot in place.
/// 2. **Newest wins.** [`latest`](Self::latest) returns the finished snapshot with the highest
///    index.
/// 3. **Verified.** Reading corrupt data returns an error, never wrong bytes.
/// 4. **Stable readers.** A newer snapshot does not invalidate the readers of an older snapshot.
/// 5. **Resumed unchanged.** [`receive`](Self::receive) resumes with a prefix, possibly empty, of
///    the bytes that were appended earlier for an equal [`IncomingSnapshot`].
#[async_trait]
pub trait SnapshotStorage: Send + Sync + 'static {
    /// Returns whether this storage can store snapshots.
    fn is_available(&self) -> bool {
        true
    }

    /// Returns whether the log reports a snapshot in
    /// [`needed_repair`](crate::LogStorage::needed_repair) once opening or reading the snapshot has
    /// shown damage. If so, a starting node reads the newest snapshot completely before it restores
    /// the snapshot, and gets the state from a peer in case of damage. The default is `false`:
    /// damage then prevents the start.
    fn reports_damage(&self) -> bool {
        false
    }

    /// Starts writing a snapshot. Dropping the writer abandons the snapshot.
    ///
    /// # Errors
    /// Returns a [`StorageError`] if the snapshot cannot be created.
    async fn begin(&self, mark: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError>;

    /// Starts writing a snapshot that another node sends. At most one snapshot per sending store is
    /// received at a time.
    ///
    /// If an earlier writer for an equal [`IncomingSnapshot`] was dropped or its process ended, the
    /// transfer resumes at the writer's [`len`](SnapshotWriter::len).
    ///
    /// The default always starts from the beginning.
    ///
    /// # Errors
    /// Returns a [`StorageError`] if the snapshot cannot be created.
    async fn receive(
        &self,
        incoming: &IncomingSnapshot,
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.begin(&incoming.mark).await
    }

    /// Opens the newest finished snapshot, if there is one.
    ///
    /// # Errors
    /// Returns a [`StorageError`] if the snapshot cannot be read.
    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError>;

    /// Asks the storage to keep *bases* from the index `first` on, or with `None` to keep no base.
    /// Must not block.
    ///
    /// A base is a snapshot that a newer snapshot has replaced, and from which the log of a stopped
    /// node can be replayed. The base at index 0 has no data, and its mark has the log's initial
    /// membership. The node retains the log back to the newest base that precedes its history, and
    /// calls this method at its start and after each compaction.
    ///
    /// The storage chooses the bases, and may remove any base at any time. The oldest two are
    /// enough. The default keeps none, so a replay begins at the newest snapshot.
    fn keep_bases(&self, first: Option<Index>) {
        let _ = first;
    }

    /// Returns the indexes of the [bases](Self::keep_bases), in ascending order. Must not block.
    fn bases(&self) -> Vec<Index> {
        Vec::new()
    }

    /// Opens the [base](Self::keep_bases) at `index`, if the storage has it.
    ///
    /// # Errors
    /// Returns a [`StorageError`] if the base cannot be read.
    async fn open_base(
        &self,
        index: Index,
    ) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        let _ = index;
        Ok(None)
    }
}

/// The writer of an unfinished snapshot.
#[async_trait]
pub trait SnapshotWriter: Send {
    /// Returns the number of bytes written, including the bytes from before a resumption.
    fn len(&self) -> u64;

    /// Returns whether nothing has been written yet.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Appends a chunk of at most [`SNAPSHOT_CHUNK_BYTES_MAX`] bytes.
    ///
    /// # Errors
    /// Returns a [`StorageError`] if the chunk cannot be written. The snapshot is then lost.
    async fn append(&mut self, chunk: Bytes) -> Result<(), StorageError>;

    /// Makes the snapshot durable, and publishes it as the newest snapshot.
    ///
    /// # Errors
    /// Returns a [`StorageError`] if the snapshot cannot be made durable. The previous snapshot
    /// remains.
    async fn finish(self: Box<Self>) -> Result<(), StorageError>;
}

/// The reader of a finished snapshot.
#[async_trait]
pub trait SnapshotReader: Send + Sync {
    /// Returns the log prefix that the snapshot covers.
    fn mark(&self) -> &SnapshotMark;

    /// Returns the length of the snapshot, in bytes.
    fn len(&self) -> u64;

    /// Returns whether the snapshot has 0 bytes.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Reads at most `bytes_max` bytes at `offset`. Returns at least one byte, unless `offset` is
    /// the end of the snapshot.
    ///
    /// # Errors
    /// Returns [`StorageError`] if the disk fails or its data is corrupt.
    async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError>;
}

/// The [`SnapshotStorage`] of a log that does not support snapshots.
#[derive(Clone, Copy, Debug)]
pub struct NoSnapshots;

#[async_trait]
impl SnapshotStorage for NoSnapshots {
    fn is_available(&self) -> bool {
        false
    }

    async fn begin(&self, _: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        Err(StorageError::Unsupported {
            what: "this log storage keeps no snapshots",
        })
    }

    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        Ok(None)
    }
}
