//! [`SnapshotStorage`]: keeps snapshots. They are written and read in chunks, never held in memory as a whole.

use async_trait::async_trait;
use bytes::Bytes;

use crate::{SnapshotMark, StorageError, StoreId};

/// The largest chunk that is written to or read from a snapshot at once, in bytes.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 1 << 20;

/// Identifies a snapshot that another node sends. Two equal deliveries bring the same bytes, because a disk holds one snapshot of each
/// mark. The snapshots of two disks may differ in their bytes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[doc(alias("install snapshot", "transfer"))]
pub struct IncomingSnapshot {
    /// The log prefix that the snapshot covers.
    pub mark: SnapshotMark,
    /// The sender's disk.
    pub store: StoreId,
    /// The length in bytes.
    pub len: u64,
}

/// Keeps snapshots: the newest finished one, and at most one unfinished per writer.
///
/// 1. **All or nothing.** A snapshot exists, whole and durable, once [`finish`](SnapshotWriter::finish) has returned. A crash at any
///    point before leaves the previous one.
/// 2. **Newest wins.** [`latest`](Self::latest) is the finished snapshot with the highest index.
/// 3. **Checked.** Damage is an error when it is read, never wrong bytes.
/// 4. **Stable readers.** A newer snapshot does not invalidate a reader of the old one.
/// 5. **Resumed unchanged.** What [`receive`](Self::receive) resumes is a prefix, possibly empty, of what was appended before to an equal
///    delivery.
#[async_trait]
pub trait SnapshotStorage: Send + Sync + 'static {
    /// Whether snapshots can be kept at all.
    fn is_available(&self) -> bool {
        true
    }

    /// Begins a snapshot. Dropping the writer abandons it.
    ///
    /// # Errors
    /// [`StorageError`] when it cannot be created.
    async fn begin(&self, mark: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError>;

    /// Begins a snapshot that another node sends. Resumes it if an earlier writer of an equal delivery was dropped or ended with its
    /// process; [`len`](SnapshotWriter::len) says how much of it exists. From one disk at most one snapshot is received at a time.
    ///
    /// The default always starts from the beginning.
    ///
    /// # Errors
    /// [`StorageError`] when it cannot be created.
    async fn receive(&self, delivery: &IncomingSnapshot) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        self.begin(&delivery.mark).await
    }

    /// Opens the newest finished snapshot, if there is one.
    ///
    /// # Errors
    /// [`StorageError`] when it cannot be read.
    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError>;
}

/// An unfinished snapshot.
#[async_trait]
pub trait SnapshotWriter: Send {
    /// Bytes written so far, including those from before a resumption.
    fn len(&self) -> u64;

    /// Whether nothing has been written yet.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a chunk of at most [`SNAPSHOT_CHUNK_BYTES_MAX`].
    ///
    /// # Errors
    /// [`StorageError`] when it cannot be written; the snapshot is then lost.
    async fn append(&mut self, chunk: Bytes) -> Result<(), StorageError>;

    /// Makes the snapshot durable and the newest one.
    ///
    /// # Errors
    /// [`StorageError`] when that fails; the previous snapshot remains.
    async fn finish(self: Box<Self>) -> Result<(), StorageError>;
}

/// A finished snapshot, open for reading.
#[async_trait]
pub trait SnapshotReader: Send + Sync {
    /// The log prefix that it covers.
    fn mark(&self) -> &SnapshotMark;

    /// Its length in bytes.
    fn len(&self) -> u64;

    /// Whether it holds no bytes.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes from `offset` on: at most `bytes_max`, and at least one unless `offset` is the end.
    ///
    /// # Errors
    /// [`StorageError`] when the disk fails or its data is damaged.
    async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError>;
}

/// The snapshot storage of a log that has none.
#[derive(Clone, Copy, Debug)]
pub struct NoSnapshots;

#[async_trait]
impl SnapshotStorage for NoSnapshots {
    fn is_available(&self) -> bool {
        false
    }

    async fn begin(&self, _: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        Err(StorageError::Unsupported { what: "this log storage keeps no snapshots" })
    }

    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        Ok(None)
    }
}
