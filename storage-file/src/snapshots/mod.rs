//! [`FileSnapshots`]: snapshots in the directory `snapshots/`, one file each.
//!
//! ```text
//! 00000000000003e8.snap                         finished, durable, up to entry 1000
//! 00000000000007d0.2.new                        being written
//! 0000000000000bb8.<store ID>.<length>.part     being received, with the sender's store ID
//! ```
//!
//! A snapshot is written under a temporary name, synced and renamed, so it appears atomically. All file I/O runs on the background
//! thread, so a chunk never blocks a single-threaded runtime. A partly received snapshot survives a crash. The transfer resumes after the
//! last complete block, and each block is verified.
//!
//! On a full disk, recycled segment files are deleted to make space for a snapshot, because the log can only be compacted after a
//! snapshot.

mod block_guard;
mod directory;
mod file;

use std::fmt;
use std::io;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use consensus_api::mutation::mutated;
use consensus_api::{
    Identity, IncomingSnapshot, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotMark, SnapshotReader, SnapshotStorage,
    SnapshotWriter, StorageError, StoreId,
};

use crate::disk::Folder;
use crate::format::identity;
use crate::format::segment::UNFINISHED;
use crate::io_thread::IoThread;
use crate::mutex::lock;
use crate::snapshots::block_guard::BlockGuard;
use crate::snapshots::directory::folder;
pub(crate) use crate::snapshots::directory::{DIRECTORY, SnapshotDirectory};
use crate::snapshots::file::{FinishedFile, UnfinishedFile};
use crate::write::recycled::Recycled;

/// File name suffix of a snapshot that is being received from another node.
const PARTIAL: &str = ".part";

/// The [`SnapshotStorage`] of a [`FileLog`](crate::FileLog).
pub struct FileSnapshots {
    pub(crate) directory: SnapshotDirectory,
    pub(crate) io_thread: IoThread,
    pub(crate) recycled: Arc<Recycled>,
    /// Counter that gives temporary files unique names. Shared by all handles of a log.
    pub(crate) begun: Arc<AtomicU64>,
}

impl FileSnapshots {
    /// Runs `make` on the I/O thread to create or resume a file, and returns a writer for that file.
    async fn write(
        &self,
        make: impl FnOnce(Arc<dyn Folder>) -> Result<UnfinishedSnapshot, StorageError> + Send + 'static,
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let directory = self.directory.clone();
        let unfinished = self.io_thread.run(move || make(directory.open()?)).await?;
        let len = unfinished.file.as_ref().map_or(0, UnfinishedFile::len);
        let unfinished = DropOnIoThread::new(Mutex::new(unfinished), &self.io_thread);
        Ok(Box::new(FileSnapshotWriter { unfinished, len }))
    }
}

impl fmt::Debug for FileSnapshots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileSnapshots")
            .field("path", &self.directory.root.path().join(DIRECTORY))
            .finish_non_exhaustive()
    }
}

fn name(index: u64) -> String {
    format!("{index:016x}.snap")
}

fn index_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(".snap")?, 16).ok()
}

/// Returns the log indices of the finished snapshots, in ascending order.
fn finished(folder: &dyn Folder) -> io::Result<Vec<u64>> {
    let mut indices: Vec<u64> = folder.list()?.iter().filter_map(|name| index_of(name)).collect();
    indices.sort_unstable();
    Ok(indices)
}

fn partial_name(incoming: &IncomingSnapshot) -> String {
    let IncomingSnapshot { mark, store, len } = incoming;
    format!("{:016x}.{:032x}.{len:016x}{PARTIAL}", mark.index.0, store.0)
}

/// Removes the partly received snapshots for which `is_kept` returns `false`.
fn remove_partial(folder: &dyn Folder, is_kept: impl Fn(&str) -> bool) -> io::Result<()> {
    let names = folder.list()?.into_iter().filter(|name| name.ends_with(PARTIAL));
    names.filter(|name| !is_kept(name)).try_for_each(|name| folder.remove(&name))
}

/// Removes all finished snapshots but the newest, and partly received snapshots that are not newer. Open readers and writers are not
/// affected.
fn remove_obsolete(folder: &dyn Folder) -> io::Result<()> {
    let mut indices = finished(folder)?;
    let Some(newest) = indices.pop().map(name) else { return Ok(()) };
    for older in indices.into_iter().map(name) {
        // Without the guard the kernel frees the whole file at once, which only delays the log.
        let _guard = BlockGuard::acquire(&folder.path().join(&older));
        folder.remove(&older)?;
    }
    remove_partial(folder, |name| *name > *newest)
}

/// Removes the temporary files that a crash left in the snapshot directory of group 0, and makes the finished snapshots durable.
pub(crate) fn remove_leftovers(parent: &dyn Folder) -> Result<(), StorageError> {
    remove_leftovers_in(&*folder(parent)?)
}

/// Removes temporary and obsolete files from the snapshot directory `folder`, and makes the finished snapshots durable.
pub(crate) fn remove_leftovers_in(folder: &dyn Folder) -> Result<(), StorageError> {
    let remove = || {
        for name in folder.list()?.into_iter().filter(|name| name.ends_with(UNFINISHED)) {
            folder.remove(&name)?;
        }
        // The newest snapshot must be durable before older snapshots are removed.
        folder.sync()?;
        remove_obsolete(folder)?;
        // Keep only the newest partly received snapshot.
        let newest_partial = folder.list()?.into_iter().filter(|name| name.ends_with(PARTIAL)).max();
        remove_partial(folder, |name| newest_partial.as_deref() == Some(name))
    };
    remove().map_err(StorageError::io("cannot clean up", folder.path()))
}

/// Writes a copy of `IDENTITY` into the snapshot directory, so that a deleted log is detected.
pub(crate) fn copy_identity(
    parent: &dyn Folder,
    identity: &Identity,
    store: StoreId,
    is_substitute: bool,
) -> Result<(), StorageError> {
    let folder = folder(parent)?;
    if identity::store_of(&*folder)? == Some(store) {
        return Ok(());
    }
    identity::create(&*folder, identity, store, is_substitute)
}

/// Returns the mark of the newest snapshot of group 0.
pub(crate) fn newest(parent: &dyn Folder) -> Result<Option<SnapshotMark>, StorageError> {
    Ok(newest_file(&*folder(parent)?)?.map(|file| file.mark().clone()))
}

fn newest_file(folder: &dyn Folder) -> Result<Option<FinishedFile>, StorageError> {
    let indices = finished(folder).map_err(StorageError::io("cannot list", folder.path()))?;
    indices.last().map(|index| FinishedFile::open(folder, &name(*index))).transpose()
}

/// Returns the store ID in `snapshots/IDENTITY`, or `None` if that file is missing or damaged.
pub(crate) fn store_of(parent: &dyn Folder) -> Result<Option<StoreId>, StorageError> {
    identity::store_of(&*folder(parent)?)
}

/// Reads and verifies the newest snapshot. Returns its last log index, or 0 if there is no snapshot.
#[cfg(feature = "tool")]
pub(crate) fn verify(directory: &SnapshotDirectory) -> Result<consensus_api::Index, StorageError> {
    let Some(file) = newest_file(&*directory.open()?)? else { return Ok(consensus_api::Index::ZERO) };
    let mut read = 0;
    while read < file.len() {
        read += file.read_at(read, usize::MAX)?.len() as u64;
    }
    Ok(file.mark().index)
}

#[async_trait]
impl SnapshotStorage for FileSnapshots {
    async fn begin(&self, mark: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        let name_new = format!("{:016x}.{number}{UNFINISHED}", mark.index.0);
        let (mark, recycled) = (mark.clone(), self.recycled.clone());
        self.write(move |folder| {
            let file = UnfinishedFile::create(&*folder, &name_new, &mark, &recycled);
            UnfinishedSnapshot::of(file, folder, recycled, name_new, mark)
        })
        .await
    }

    async fn receive(&self, incoming: &IncomingSnapshot) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let name_new = partial_name(incoming);
        let (incoming, recycled) = (incoming.clone(), self.recycled.clone());
        self.write(move |folder| {
            let sender_tag = format!(".{:032x}.", incoming.store.0);
            let (mark, len) = (incoming.mark, incoming.len);
            // If the partial file cannot be resumed or read, start over.
            let resumed =
                UnfinishedFile::resume(&*folder, &name_new, &mark, len, &recycled).unwrap_or_default();
            let is_kept = |name: &str| !name.contains(&sender_tag) || resumed.is_some() && *name == name_new;
            let tidied = remove_partial(&*folder, is_kept);
            let file = tidied.and_then(|()| match resumed {
                Some(file) => Ok(file),
                None => UnfinishedFile::create(&*folder, &name_new, &mark, &recycled),
            });
            let mut unfinished = UnfinishedSnapshot::of(file, folder, recycled, name_new, mark)?;
            unfinished.is_resumable = true;
            Ok(unfinished)
        })
        .await
    }

    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        let directory = self.directory.clone();
        let opened = self.io_thread.run(move || {
            let folder = directory.open()?;
            let Some(file) = newest_file(&*folder)? else { return Ok(None) };
            let path = folder.path().join(name(file.mark().index.0));
            Ok(Some((file, BlockGuard::acquire(&path).map_err(StorageError::io("cannot open", &path))?)))
        });
        let opened = opened.await?;
        Ok(opened.map(|file| {
            Box::new(FileSnapshotReader { file: DropOnIoThread::new(file, &self.io_thread) }) as Box<_>
        }))
    }
}

/// A snapshot that is being written. Dropping it removes the file, unless the transfer can be resumed.
struct UnfinishedSnapshot {
    folder: Arc<dyn Folder>,
    recycled: Arc<Recycled>,
    name_new: String,
    mark: SnapshotMark,
    path: PathBuf,
    /// `None` once the snapshot is finished or has failed.
    file: Option<UnfinishedFile>,
    /// True for a snapshot from another node, whose partial file is kept across restarts.
    is_resumable: bool,
}

impl UnfinishedSnapshot {
    fn of(
        file: io::Result<UnfinishedFile>,
        folder: Arc<dyn Folder>,
        recycled: Arc<Recycled>,
        name_new: String,
        mark: SnapshotMark,
    ) -> Result<Self, StorageError> {
        let path = folder.path().join(&name_new);
        let file = Some(file.map_err(StorageError::io("cannot write", &path))?);
        Ok(Self { folder, recycled, name_new, mark, path, file, is_resumable: false })
    }

    fn append(&mut self, chunk: &[u8]) -> Result<(), StorageError> {
        let mut file = self.file.take().ok_or(StorageError::Poisoned)?;
        file.append(chunk).map_err(StorageError::io("cannot write", &self.path))?;
        self.file = Some(file);
        Ok(())
    }

    fn finish(&mut self) -> Result<(), StorageError> {
        let file = self.file.take().ok_or(StorageError::Poisoned)?;
        if self.newest().is_ok_and(|newest| newest > Some(self.mark.index.0)) {
            return Ok(()); // a newer snapshot exists, and this file may have been removed already
        }
        let name = name(self.mark.index.0);
        let finish = || {
            file.finish()?;
            // Keep an existing snapshot with the same mark. The 2 snapshots may differ in their bytes, and a peer that is receiving the
            // existing snapshot must not get bytes of the new snapshot.
            if !FinishedFile::open(&*self.folder, &name).is_ok_and(|first| *first.mark() == self.mark) {
                self.recycled.retry_when_full(|| self.folder.rename(&self.name_new, &name))?;
            }
            if mutated("file/snapshot-name-not-synced") {
                return Ok(());
            }
            self.folder.sync()
        };
        finish().map_err(StorageError::io("cannot finish", &self.path))?;
        if let Err(error) = remove_obsolete(&*self.folder) {
            tracing::warn!(%error, "cannot remove an older snapshot; trying again later");
        }
        Ok(())
    }

    /// Returns whether the partial file is intact and newer than all finished snapshots.
    fn is_still_needed(&self) -> bool {
        self.file.is_some() && self.newest().is_ok_and(|newest| newest < Some(self.mark.index.0))
    }

    fn newest(&self) -> io::Result<Option<u64>> {
        finished(&*self.folder).map(|mut indices| indices.pop())
    }
}

impl Drop for UnfinishedSnapshot {
    fn drop(&mut self) {
        if !self.is_resumable || !self.is_still_needed() {
            // A finished file is already renamed. If the removal fails, the next start retries.
            drop(self.folder.remove(&self.name_new));
        }
    }
}

/// A value that is dropped on the I/O thread. Closing an unlinked file of many GB is slow, and would block the runtime.
struct DropOnIoThread<T: Send + Sync + 'static> {
    /// `None` only during `drop`.
    value: Option<Arc<T>>,
    io_thread: IoThread,
}

impl<T: Send + Sync + 'static> DropOnIoThread<T> {
    fn new(value: T, io_thread: &IoThread) -> Self {
        Self { value: Some(Arc::new(value)), io_thread: io_thread.clone() }
    }
}

impl<T: Send + Sync + 'static> Deref for DropOnIoThread<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        self.value.as_ref().expect("the value is only taken in `drop`")
    }
}

impl<T: Send + Sync + 'static> Drop for DropOnIoThread<T> {
    fn drop(&mut self) {
        let value = self.value.take();
        self.io_thread.post(move || drop(value));
    }
}

struct FileSnapshotWriter {
    unfinished: DropOnIoThread<Mutex<UnfinishedSnapshot>>,
    len: u64,
}

#[async_trait]
impl SnapshotWriter for FileSnapshotWriter {
    fn len(&self) -> u64 {
        self.len
    }

    async fn append(&mut self, chunk: Bytes) -> Result<(), StorageError> {
        if chunk.len() > SNAPSHOT_CHUNK_BYTES_MAX {
            return Err(StorageError::Unsupported { what: "a chunk of a snapshot is at most 1 MiB" });
        }
        let (unfinished, bytes) = (Arc::clone(&self.unfinished), chunk.len() as u64);
        self.unfinished.io_thread.run(move || lock(&unfinished).append(&chunk)).await?;
        self.len += bytes;
        Ok(())
    }

    async fn finish(self: Box<Self>) -> Result<(), StorageError> {
        let unfinished = Arc::clone(&self.unfinished);
        self.unfinished.io_thread.run(move || lock(&unfinished).finish()).await
    }
}

struct FileSnapshotReader {
    /// The file, and the guard that keeps it from being truncated after a newer snapshot replaces it.
    file: DropOnIoThread<(FinishedFile, Option<BlockGuard>)>,
}

#[async_trait]
impl SnapshotReader for FileSnapshotReader {
    fn mark(&self) -> &SnapshotMark {
        self.file.0.mark()
    }

    fn len(&self) -> u64 {
        self.file.0.len()
    }

    async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        let file = Arc::clone(&self.file);
        self.file.io_thread.run(move || file.0.read_at(offset, bytes_max)).await
    }
}
