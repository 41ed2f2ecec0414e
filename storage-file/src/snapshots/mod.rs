//! [`FileSnapshots`]: snapshots in the directory `snapshots/`, one file each.
//!
//! ```text
//! BEGINNING                                     the mark of the log before its first snapshot
//! 00000000000003e8.snap                         finished, durable, up to entry 1000
//! 00000000000007d0.2.new                        being written
//! 0000000000000bb8.<store ID>.<length>.part     being received, with the sender's store ID
//! ```
//!
//! A snapshot is written under a temporary name, synced and renamed, so it appears atomically. All
//! file I/O runs on the background thread, so a chunk never blocks a single-threaded runtime. A
//! partly received snapshot survives a crash. The transfer resumes after the last complete block,
//! and each block is verified.
//!
//! A snapshot that does not fit is refused or abandoned before it fills the disk, unless the log is
//! full already. Recycled segment files are deleted to make space for a snapshot, because the log
//! can only be compacted after a snapshot.

pub(crate) mod bases;
mod block_guard;
pub(crate) mod directory;
mod file;
mod room;

use std::ops::Deref;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_consensus_api::{
    Identity, IncomingSnapshot, Index, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotMark, SnapshotReader,
    SnapshotStorage, SnapshotWriter, StorageError, StoreId,
};
use quorate_lock::lock;
use quorate_mutation::mutated;

use crate::damage::{Fault, Subject};
use crate::disk::Folder;
use crate::format::identity;
use crate::format::operation::LogId;
use crate::format::segment::UNFINISHED;
use crate::io_thread::IoThread;
use crate::shared::Shared;
use crate::snapshots::block_guard::BlockGuard;
use crate::snapshots::directory::open_group_0_directory;
pub(crate) use crate::snapshots::directory::{DIRECTORY, SnapshotDirectory, directory_name};
pub(crate) use crate::snapshots::file::FinishedFile;
use crate::snapshots::file::UnfinishedFile;
use crate::snapshots::room::Room;
use crate::write::recycled::Recycled;

/// File name suffix of a snapshot that is being received from another node.
pub(crate) const PARTIAL: &str = ".part";

/// The [`SnapshotStorage`] of a [`FileLog`](crate::FileLog).
pub struct FileSnapshots {
    pub(crate) directory: SnapshotDirectory,
    /// The log that the snapshots belong to.
    pub(crate) log: LogId,
    pub(crate) shared: Arc<Shared>,
    pub(crate) io_thread: IoThread,
    pub(crate) recycled: Arc<Recycled>,
    /// Counter that gives temporary files unique names. Shared by all handles of a log.
    pub(crate) temporary_files_created: Arc<AtomicU64>,
}

impl FileSnapshots {
    /// Runs `make` on the I/O thread to create or resume a file, and returns a writer for that
    /// file. `total` is the length of the snapshot, or 0 if it is unknown.
    async fn write(
        &self,
        total: u64,
        make: impl FnOnce(Arc<dyn Folder>) -> Result<UnfinishedSnapshot, StorageError> + Send + 'static,
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let directory = self.directory.clone();
        let room = Room::new(self.shared.clone(), self.recycled.clone());
        let begin = move || make(directory.open()?)?.with_room(room, total);
        let unfinished = self.io_thread.run(begin).await?;
        let len = unfinished.file.as_ref().map_or(0, UnfinishedFile::len);
        let unfinished = DropOnIoThread::new(Mutex::new(unfinished), &self.io_thread);
        Ok(Box::new(FileSnapshotWriter {
            unfinished,
            len,
            log: self.log,
            shared: self.shared.clone(),
        }))
    }

    /// Runs `open` on the I/O thread, and returns a reader of the file that it has opened.
    async fn read(
        &self,
        open: impl FnOnce(SnapshotOwner) -> Result<Option<GuardedFile>, StorageError> + Send + 'static,
    ) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        let directory = self.directory.clone();
        let log = self.log;
        let shared = self.shared.clone();
        let opened = self.io_thread.run(move || {
            open(SnapshotOwner {
                directory: directory.open()?,
                log,
                shared,
            })
        });
        let opened = opened.await?;
        Ok(opened.map(|file| {
            Box::new(FileSnapshotReader {
                file: DropOnIoThread::new(file, &self.io_thread),
            }) as Box<_>
        }))
    }

    /// Keeps the bases of `log` from `first` on. The log may be any log of the data directory.
    pub(crate) fn keep_bases_of(&self, log: LogId, first: Option<Index>) {
        if let Some(unwanted) = self.shared.bases.want_from(log, first) {
            self.io_thread.post(move || bases::remove(unwanted));
        }
    }
}

impl fmt::Debug for FileSnapshots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileSnapshots")
            .field("path", &self.directory.root.path().join(DIRECTORY))
            .finish_non_exhaustive()
    }
}

pub(crate) fn file_name(index: u64) -> String {
    format!("{index:016x}.snap")
}

/// Parses the name of a finished snapshot into its log index.
pub(crate) fn index_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_suffix(".snap")?, 16).ok()
}

/// Returns the log indices of the finished snapshots, in ascending order.
fn finished_indices(directory: &dyn Folder) -> io::Result<Vec<u64>> {
    let mut indices: Vec<u64> = directory
        .list()?
        .iter()
        .filter_map(|name| index_of(name))
        .collect();
    indices.sort_unstable();
    Ok(indices)
}

/// Returns the file name under which `incoming` is received and resumed.
fn partial_name(incoming: &IncomingSnapshot) -> String {
    let IncomingSnapshot { mark, store, len } = incoming;
    format!("{:016x}.{:032x}.{len:016x}{PARTIAL}", mark.index.0, store.0)
}

/// Removes the partly received snapshots for which `is_kept` returns `false`.
fn remove_partial(directory: &dyn Folder, is_kept: impl Fn(&str) -> bool) -> io::Result<()> {
    let names = directory
        .list()?
        .into_iter()
        .filter(|name| name.ends_with(PARTIAL));
    names
        .filter(|name| !is_kept(name))
        .try_for_each(|name| directory.remove(&name))
}

/// Removes all finished snapshots but the newest and the bases of `log` from `first` on, and partly
/// received snapshots that are not newer. Open readers and writers are not affected.
fn remove_obsolete(
    directory: &Arc<dyn Folder>,
    log: LogId,
    first: Option<Index>,
    shared: &Shared,
) -> io::Result<()> {
    for name in bases::choose(directory, log, first, shared)? {
        bases::remove_file(&**directory, &name)?;
    }
    match finished_indices(&**directory)?.pop().map(file_name) {
        Some(newest) => remove_partial(&**directory, |name| *name > *newest),
        None => Ok(()),
    }
}

/// Removes the temporary files that a crash left in the snapshot directory of group 0, and makes
/// the finished snapshots durable. The bases from `first_base` on stay.
pub(crate) fn remove_leftovers(
    parent: &dyn Folder,
    first_base: Option<Index>,
    shared: &Shared,
) -> Result<(), StorageError> {
    let directory = open_group_0_directory(parent)?;
    remove_leftovers_in(&directory, LogId::FIRST, first_base, shared)
}

/// Removes temporary and obsolete files from the snapshot directory of `log`, and makes the
/// finished snapshots durable. The bases from `first_base` on stay.
pub(crate) fn remove_leftovers_in(
    directory: &Arc<dyn Folder>,
    log: LogId,
    first_base: Option<Index>,
    shared: &Shared,
) -> Result<(), StorageError> {
    let remove = || {
        for name in directory
            .list()?
            .into_iter()
            .filter(|name| name.ends_with(UNFINISHED))
        {
            directory.remove(&name)?;
        }
        // The newest snapshot must be durable before older snapshots are removed.
        directory.sync()?;
        remove_obsolete(directory, log, first_base, shared)?;
        // Keep only the newest partly received snapshot.
        let newest_partial = directory
            .list()?
            .into_iter()
            .filter(|name| name.ends_with(PARTIAL))
            .max();
        remove_partial(&**directory, |name| newest_partial.as_deref() == Some(name))
    };
    remove().map_err(StorageError::io("cannot clean up", directory.path()))
}

/// Writes a copy of `IDENTITY` into the snapshot directory, so that a deleted log is detected.
pub(crate) fn copy_identity(
    parent: &dyn Folder,
    identity: &Identity,
    store: StoreId,
    is_substitute: bool,
) -> Result<(), StorageError> {
    let directory = open_group_0_directory(parent)?;
    if identity::store_of(&*directory)? == Some(store) {
        return Ok(());
    }
    identity::create(&*directory, identity, store, is_substitute)
}

/// Returns the mark of the newest snapshot of group 0.
pub(crate) fn newest(parent: &dyn Folder) -> Result<Option<SnapshotMark>, StorageError> {
    Ok(newest_file(&*open_group_0_directory(parent)?)?.map(|file| file.mark().clone()))
}

fn newest_file(directory: &dyn Folder) -> Result<Option<FinishedFile>, StorageError> {
    let indices =
        finished_indices(directory).map_err(StorageError::io("cannot list", directory.path()))?;
    indices
        .last()
        .map(|index| FinishedFile::open(directory, &file_name(*index)))
        .transpose()
}

/// Returns the store ID in `snapshots/IDENTITY`, or `None` if that file is missing or damaged.
pub(crate) fn store_of(parent: &dyn Folder) -> Result<Option<StoreId>, StorageError> {
    identity::store_of(&*open_group_0_directory(parent)?)
}

/// Reads and verifies the newest snapshot. Returns its last log index, or 0 if there is no
/// snapshot.
#[cfg(feature = "tool")]
pub(crate) fn verify(directory: &SnapshotDirectory) -> Result<Index, StorageError> {
    let Some(file) = newest_file(&*directory.open()?)? else {
        return Ok(Index::ZERO);
    };
    let mut read = 0;
    while read < file.len() {
        read += file.read_at(read, usize::MAX)?.len() as u64;
    }
    Ok(file.mark().index)
}

#[async_trait]
impl SnapshotStorage for FileSnapshots {
    fn reports_damage(&self) -> bool {
        true
    }

    async fn begin(&self, mark: &SnapshotMark) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let number = self.temporary_files_created.fetch_add(1, Ordering::Relaxed);
        let temporary_name = format!("{:016x}.{number}{UNFINISHED}", mark.index.0);
        let mark = mark.clone();
        let recycled = self.recycled.clone();
        self.write(0, move |directory| {
            let file = UnfinishedFile::create(&*directory, &temporary_name, &mark, &recycled);
            UnfinishedSnapshot::new(file, directory, recycled, temporary_name, mark)
        })
        .await
    }

    async fn receive(
        &self,
        incoming: &IncomingSnapshot,
    ) -> Result<Box<dyn SnapshotWriter>, StorageError> {
        let temporary_name = partial_name(incoming);
        let incoming = incoming.clone();
        let recycled = self.recycled.clone();
        self.write(incoming.len, move |directory| {
            let sender_tag = format!(".{:032x}.", incoming.store.0);
            let mark = incoming.mark;
            let len = incoming.len;
            // If the partial file cannot be resumed or read, start over.
            let resumed =
                UnfinishedFile::resume(&*directory, &temporary_name, &mark, len, &recycled)
                    .unwrap_or_default();
            // Remove this sender's other partial files. The partial files of other senders stay.
            let is_kept = |name: &str| {
                !name.contains(&sender_tag) || resumed.is_some() && *name == temporary_name
            };
            let cleaned_up = remove_partial(&*directory, is_kept);
            let file = cleaned_up.and_then(|()| match resumed {
                Some(file) => Ok(file),
                None => UnfinishedFile::create(&*directory, &temporary_name, &mark, &recycled),
            });
            let mut unfinished =
                UnfinishedSnapshot::new(file, directory, recycled, temporary_name, mark)?;
            unfinished.is_resumable = true;
            Ok(unfinished)
        })
        .await
    }

    async fn latest(&self) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        self.read(GuardedFile::open_newest).await
    }

    fn keep_bases(&self, first: Option<Index>) {
        self.keep_bases_of(self.log, first);
    }

    fn bases(&self) -> Vec<Index> {
        self.shared.bases.indexes(self.log)
    }

    async fn open_base(
        &self,
        index: Index,
    ) -> Result<Option<Box<dyn SnapshotReader>>, StorageError> {
        if !self.bases().contains(&index) {
            return Ok(None);
        }
        let open = move |owner| GuardedFile::open(owner, index, &bases::name_of(index)).map(Some);
        self.read(open).await
    }
}

/// A snapshot that is being written. Dropping it removes the file, unless the transfer can be
/// resumed.
struct UnfinishedSnapshot {
    directory: Arc<dyn Folder>,
    recycled: Arc<Recycled>,
    temporary_name: String,
    mark: SnapshotMark,
    path: PathBuf,
    /// `None` once the snapshot is finished or has failed.
    file: Option<UnfinishedFile>,
    /// True for a snapshot from another node, whose partial file is kept across restarts.
    is_resumable: bool,
}

impl UnfinishedSnapshot {
    fn new(
        file: io::Result<UnfinishedFile>,
        directory: Arc<dyn Folder>,
        recycled: Arc<Recycled>,
        temporary_name: String,
        mark: SnapshotMark,
    ) -> Result<Self, StorageError> {
        let path = directory.path().join(&temporary_name);
        let file = Some(file.map_err(StorageError::io("cannot write", &path))?);
        Ok(Self {
            directory,
            recycled,
            temporary_name,
            mark,
            path,
            file,
            is_resumable: false,
        })
    }

    /// Claims the space that the file needs to reach `total` bytes. Removes the file if that fails.
    fn with_room(mut self, mut room: Room, total: u64) -> Result<Self, StorageError> {
        let mut file = self.file.take().ok_or(StorageError::Poisoned)?;
        room.claim(&*self.directory, total.saturating_sub(file.len()))
            .map_err(StorageError::io("cannot write", &self.path))?;
        file.room = Some(room);
        self.file = Some(file);
        Ok(self)
    }

    fn append(&mut self, chunk: &[u8]) -> Result<(), StorageError> {
        let mut file = self.file.take().ok_or(StorageError::Poisoned)?;
        file.append(chunk)
            .map_err(StorageError::io("cannot write", &self.path))?;
        self.file = Some(file);
        Ok(())
    }

    /// Makes the snapshot durable under its final name, and removes the older snapshots of `log`
    /// that are no bases.
    fn finish(&mut self, log: LogId, shared: &Shared) -> Result<(), StorageError> {
        let file = self.file.take().ok_or(StorageError::Poisoned)?;
        if self
            .newest()
            .is_ok_and(|newest| newest > Some(self.mark.index.0))
        {
            return Ok(()); // a newer snapshot exists, and this file may have been removed already
        }
        let directory = &*self.directory;
        if let Err(error) =
            bases::save_beginning(directory, log, &self.mark, shared, &self.recycled)
        {
            tracing::warn!(%error, "cannot save the log's initial members, so the log cannot go back before its first snapshot");
        }
        let name = file_name(self.mark.index.0);
        let finish = || {
            file.finish()?;
            // Keep an existing snapshot with the same mark. The two snapshots may differ in their
            // bytes, and a peer that is receiving the existing snapshot must not get bytes of the
            // new snapshot.
            if !FinishedFile::open(&*self.directory, &name)
                .is_ok_and(|first| *first.mark() == self.mark)
            {
                self.recycled
                    .retry_when_full(|| self.directory.rename(&self.temporary_name, &name))?;
            }
            if mutated("file/snapshot-name-not-synced") {
                return Ok(());
            }
            self.directory.sync()
        };
        finish().map_err(StorageError::io("cannot finish", &self.path))?;
        let first = shared.bases.wanted_from(log);
        if let Err(error) = remove_obsolete(&self.directory, log, first, shared) {
            tracing::warn!(%error, "cannot remove an older snapshot; trying again later");
        }
        if directory.is_real() {
            bases::release_if_short(shared, directory.path(), 0);
        }
        Ok(())
    }

    /// Returns whether the partial file is intact and newer than all finished snapshots.
    fn is_still_needed(&self) -> bool {
        self.file.is_some()
            && self
                .newest()
                .is_ok_and(|newest| newest < Some(self.mark.index.0))
    }

    /// Returns the log index of the newest finished snapshot in the directory.
    fn newest(&self) -> io::Result<Option<u64>> {
        finished_indices(&*self.directory).map(|mut indices| indices.pop())
    }
}

impl Drop for UnfinishedSnapshot {
    fn drop(&mut self) {
        if !self.is_resumable || !self.is_still_needed() {
            // A finished file is already renamed. If the removal fails, the next start retries.
            drop(self.directory.remove(&self.temporary_name));
        }
    }
}

/// A value that is dropped on the I/O thread. Closing an unlinked file of many GB is slow, and
/// would block the runtime.
struct DropOnIoThread<T: Send + Sync + 'static> {
    /// `None` only during `drop`.
    value: Option<Arc<T>>,
    io_thread: IoThread,
}

impl<T: Send + Sync + 'static> DropOnIoThread<T> {
    fn new(value: T, io_thread: &IoThread) -> Self {
        Self {
            value: Some(Arc::new(value)),
            io_thread: io_thread.clone(),
        }
    }
}

impl<T: Send + Sync + 'static> Deref for DropOnIoThread<T> {
    type Target = Arc<T>;

    fn deref(&self) -> &Arc<T> {
        self.value
            .as_ref()
            .expect("the value is only taken in `drop`")
    }
}

impl<T: Send + Sync + 'static> Drop for DropOnIoThread<T> {
    fn drop(&mut self) {
        let value = self.value.take();
        self.io_thread.post(move || drop(value));
    }
}

/// The writer of a new snapshot file.
struct FileSnapshotWriter {
    unfinished: DropOnIoThread<Mutex<UnfinishedSnapshot>>,
    len: u64,
    log: LogId,
    shared: Arc<Shared>,
}

#[async_trait]
impl SnapshotWriter for FileSnapshotWriter {
    fn len(&self) -> u64 {
        self.len
    }

    async fn append(&mut self, chunk: Bytes) -> Result<(), StorageError> {
        if chunk.len() > SNAPSHOT_CHUNK_BYTES_MAX {
            return Err(StorageError::Unsupported {
                what: "a chunk of a snapshot is at most 1 MiB",
            });
        }
        let unfinished = Arc::clone(&self.unfinished);
        let bytes = chunk.len() as u64;
        self.unfinished
            .io_thread
            .run(move || lock(&unfinished).append(&chunk))
            .await?;
        self.len += bytes;
        Ok(())
    }

    async fn finish(self: Box<Self>) -> Result<(), StorageError> {
        let unfinished = Arc::clone(&self.unfinished);
        let log = self.log;
        let shared = self.shared.clone();
        let finish = move || {
            let mut unfinished = lock(&unfinished);
            unfinished.finish(log, &shared)?;
            let older =
                Subject::Snapshot(log, Index::ZERO)..Subject::Snapshot(log, unfinished.mark.index);
            shared.damage.clear(|subject| older.contains(&subject));
            Ok(())
        };
        self.unfinished.io_thread.run(finish).await
    }
}

/// Returns the index of the snapshot that `log` records, or 0.
pub(crate) fn logged_index(shared: &Shared, log: LogId) -> Index {
    shared
        .logs()
        .get(log)
        .map_or(Index::ZERO, |log| log.summary.snapshot_index())
}

/// The log that an open snapshot belongs to.
struct SnapshotOwner {
    directory: Arc<dyn Folder>,
    log: LogId,
    shared: Arc<Shared>,
}

impl SnapshotOwner {
    /// Records the damage that `error` proves at `offset` of the snapshot at `index`, unless a
    /// newer snapshot has replaced that snapshot.
    fn report(&self, index: Index, error: &StorageError, offset: u64) {
        let Some(fault) = Fault::of(error, offset) else {
            return;
        };
        if finished_indices(&*self.directory).is_ok_and(|indices| indices.last() <= Some(&index.0))
        {
            self.record(index, fault);
        }
    }

    fn record(&self, index: Index, fault: Fault) {
        self.shared
            .damage
            .record(Subject::Snapshot(self.log, index), fault);
        self.shared.wake();
    }
}

/// A finished snapshot that is open for reading.
struct GuardedFile {
    finished: FinishedFile,
    owner: SnapshotOwner,
    /// Keeps the file from being truncated after a newer snapshot replaces it.
    _guard: Option<BlockGuard>,
}

impl GuardedFile {
    /// Opens the newest snapshot. Records damage if its header or footer is invalid, or if the log
    /// records a newer snapshot.
    fn open_newest(owner: SnapshotOwner) -> Result<Option<Self>, StorageError> {
        let directory = &*owner.directory;
        let logged = logged_index(&owner.shared, owner.log);
        let indices = finished_indices(directory)
            .map_err(StorageError::io("cannot list", directory.path()))?;
        let newest = indices.last().copied().map(Index);
        if newest.unwrap_or_default() < logged {
            let file = directory.path().join(file_name(logged.0));
            owner.record(
                logged,
                Fault {
                    file,
                    offset: 0,
                    problem: "the file is missing".to_owned(),
                },
            );
        }
        let Some(index) = newest else { return Ok(None) };
        Self::open(owner, index, &file_name(index.0)).map(Some)
    }

    /// Opens the file `name`, which has the snapshot at `index`.
    fn open(owner: SnapshotOwner, index: Index, name: &str) -> Result<Self, StorageError> {
        let directory = &*owner.directory;
        let finished = FinishedFile::open(directory, name)
            .inspect_err(|error| owner.report(index, error, 0))?;
        let path = directory.path().join(name);
        let guard = BlockGuard::acquire(&path).map_err(StorageError::io("cannot open", &path))?;
        Ok(Self {
            finished,
            owner,
            _guard: guard,
        })
    }

    fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        let Self {
            finished, owner, ..
        } = self;
        let report = |error: &StorageError| {
            owner.report(finished.mark().index, error, finished.block_offset(offset));
        };
        finished.read_at(offset, bytes_max).inspect_err(report)
    }
}

/// The reader of a snapshot file.
struct FileSnapshotReader {
    file: DropOnIoThread<GuardedFile>,
}

#[async_trait]
impl SnapshotReader for FileSnapshotReader {
    fn mark(&self) -> &SnapshotMark {
        self.file.finished.mark()
    }

    fn len(&self) -> u64 {
        self.file.finished.len()
    }

    async fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        let file = Arc::clone(&self.file);
        self.file
            .io_thread
            .run(move || file.read_at(offset, bytes_max))
            .await
    }
}
