//! [`FileLog`]: the [`LogStorage`] of a single group.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{
    Batch, DiskSpace, Identity, LogStorage, Note, Op, Recovered, Repair, SnapshotStorage,
    StopRecord, StorageError, WriteSeq, record,
};

use crate::config::FileLogConfig;
use crate::disk::{Folder, Lock, RealFolder};
use crate::format::identity;
use crate::format::operation::LogId;
use crate::format::stop_file::StopFile;
use crate::io_thread::{IoThread, catch_panic};
use crate::reader::FileReader;
use crate::restore_mark;
use crate::scrub::{Scrub, Target};
use crate::snapshots::{FileSnapshots, SnapshotDirectory};
use crate::startup;
use crate::write::queue::Queue;
use crate::write::recycled::Recycled;
use crate::write::writer::Resources;
use crate::write::writer_thread::WriterThread;

/// Maximum total size of the entries in one batch, in bytes.
const BATCH_BYTES_MAX: usize = 1 << 30;

/// A durable write-ahead log in a directory. The [crate documentation](crate) describes its
/// guarantees.
///
/// Dropping the log writes the queued batches and an end marker, and unlocks the directory. The
/// drop may block for a sync.
pub struct FileLog {
    pub(crate) resources: Resources,
    config: FileLogConfig,
    pub(crate) queue: Arc<Queue>,
    /// The thread that reads entries for all readers of the log.
    reads: IoThread,
    /// `None` until the log is attached.
    pub(crate) writer_thread: Option<WriterThread>,
    /// `None` until the log is attached, in inline mode, and on a simulated disk.
    scrub: Option<Scrub>,
    /// Counter that gives temporary snapshot files unique names.
    temporary_snapshot_files: Arc<AtomicU64>,
    /// Declared last, so that the directory is unlocked after all I/O has ended.
    _lock: Box<dyn Lock>,
}

impl FileLog {
    /// Opens and locks the log in the directory `path`, with the default configuration. Creates the
    /// directory if it is missing.
    ///
    /// # Errors
    /// [`StorageError::Locked`] if another process has the log open; [`StorageError::Io`] if the
    /// directory cannot be created, or if a restore into it is incomplete.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_with_config(path, FileLogConfig::default())
    }

    /// Opens and locks the log in the directory `path`, with `config`. Creates the directory if it
    /// is missing.
    ///
    /// # Errors
    /// The errors of [`open`](Self::open); [`StorageError::Io`] if an option is out of range.
    pub fn open_with_config(
        path: impl AsRef<Path>,
        config: FileLogConfig,
    ) -> Result<Self, StorageError> {
        let path = path.as_ref();
        let directory = RealFolder::open_with(path, config.owner_only)
            .map_err(StorageError::io("cannot create the directory", path))?;
        restore_mark::check_all(path)?;
        Self::open_in_with_config(Arc::new(directory), config)
    }

    /// Opens and locks the log in any [`Folder`] implementation, such as a simulated disk, with
    /// `config`.
    ///
    /// # Errors
    /// See [`open_with_config`](Self::open_with_config).
    pub fn open_in_with_config(
        directory: Arc<dyn Folder>,
        config: FileLogConfig,
    ) -> Result<Self, StorageError> {
        let path = directory.path().to_owned();
        let checked = config
            .check()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error));
        checked.map_err(StorageError::io("cannot open", &path))?;
        let maybe_lock = directory
            .lock(LOCK)
            .map_err(StorageError::io("cannot lock", path.join(LOCK)))?;
        let lock = maybe_lock.ok_or_else(|| StorageError::Locked { path: path.clone() })?;
        let shared = Arc::default();
        let io_thread = |name| {
            if config.inline {
                Ok(IoThread::inline(&path, &shared))
            } else {
                IoThread::spawn(name, &path, &shared)
            }
        };
        Ok(Self {
            config,
            queue: Arc::default(),
            reads: io_thread("quorate-reads")?,
            resources: Resources {
                background: io_thread("quorate-files")?,
                spares: io_thread("quorate-spares")?,
                recycled: Arc::new(Recycled::new(directory.clone(), config.segment_bytes)),
                segment_bytes: config.segment_bytes,
                shared_segments_max: config.shared_segments_max,
                directory,
                shared,
            },
            writer_thread: None,
            scrub: None,
            temporary_snapshot_files: Arc::default(),
            _lock: lock,
        })
    }

    /// Submits a batch and blocks until the batch and all earlier batches are durable. Do not call
    /// this method in an async task.
    ///
    /// The calling thread writes and syncs, which saves two wake-ups per batch. While the disk is
    /// full the call waits; check [`room`](LogStorage::room) beforehand to avoid that.
    ///
    /// # Errors
    /// The errors of [`submit`](LogStorage::submit) and [`poll_durable`](LogStorage::poll_durable).
    pub fn submit_and_wait(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        let writer_thread = self.writer_thread_for(&batch)?;
        self.queue
            .push(seq, None, &batch, self.resources.shared.seed());
        // Drop the entries before the sync, while they are still in the CPU cache.
        drop(batch);
        loop {
            writer_thread.write_on_caller();
            if self.resources.shared.is_durable(seq)? {
                return Ok(());
            }
            WriterThread::wait_for_space();
        }
    }

    /// Recovers the log and starts the writer. A directory with several groups is rejected unless
    /// `allows_groups` is set.
    pub(crate) fn attach_logs(
        &mut self,
        identity: &Identity,
        allows_groups: bool,
    ) -> Result<Recovered, StorageError> {
        if self.writer_thread.is_some() {
            return Err(StorageError::Unsupported {
                what: "a log can be attached only once",
            });
        }
        let resources = self.resources.clone();
        let (writer, recovered) = catch_panic(self.resources.directory.path(), || {
            startup::attach(resources, self.config, identity, allows_groups)
        })?;
        if !self.config.inline && self.resources.directory.is_real() {
            let Resources {
                directory, shared, ..
            } = self.resources.clone();
            let store = recovered.store;
            let segments = writer.segments();
            let queue = self.queue.clone();
            self.scrub = Some(Scrub::spawn(
                &Target {
                    directory,
                    store,
                    shared,
                    segments,
                    queue,
                },
                &self.config,
            )?);
        }
        self.writer_thread = Some(if self.config.inline {
            WriterThread::inline(writer, &self.queue, &self.resources.shared)
        } else {
            WriterThread::spawn(writer, &self.queue, &self.resources.shared)?
        });
        Ok(recovered)
    }

    /// Returns the snapshot storage of group 0.
    pub(crate) fn file_snapshots(&self) -> FileSnapshots {
        FileSnapshots {
            directory: SnapshotDirectory::new(self.resources.directory.clone(), None),
            log: LogId::FIRST,
            shared: self.resources.shared.clone(),
            io_thread: self.resources.background.clone(),
            recycled: self.resources.recycled.clone(),
            temporary_files_created: self.temporary_snapshot_files.clone(),
        }
    }

    /// Keeps a note of the log `id`. In inline mode it is written at once.
    pub(crate) fn keep_note_of(&self, id: LogId, note: Note) {
        let Resources {
            shared, directory, ..
        } = &self.resources;
        let Some(writer_thread) = self.writer_thread.as_ref().filter(|_| !shared.is_failed())
        else {
            return;
        };
        let was_current = shared.notes.keep(id, note);
        if writer_thread.is_inline() {
            shared.notes.schedule_write();
            shared.notes.write_or_defer(&**directory);
        } else if was_current {
            self.queue.wake_for_deadline();
        }
    }

    /// Returns the file for the stop record of a single node. A simulated disk has none.
    fn stop_file(&self) -> Option<StopFile<'_>> {
        let directory = &*self.resources.directory;
        if !directory.is_real() {
            return None;
        }
        Some(StopFile {
            directory: directory.path(),
            group: None,
            store: identity::store_of(directory).ok()??,
        })
    }

    /// Returns the writer thread if the log accepts `batch`. An invalid batch poisons the log.
    fn writer_thread_for(&self, batch: &Batch) -> Result<&WriterThread, StorageError> {
        let writer_thread = self.writer_thread.as_ref().ok_or(NOT_ATTACHED)?;
        if self.resources.shared.is_failed() {
            return Err(StorageError::Poisoned);
        }
        let Some(reason) = rejection_reason(batch) else {
            return Ok(writer_thread);
        };
        self.resources
            .shared
            .fail(StorageError::Unsupported { what: reason });
        Err(StorageError::Poisoned)
    }
}

/// Name of the lock file that excludes other processes.
pub(crate) const LOCK: &str = "LOCK";

impl LogStorage for FileLog {
    type Reader = FileReader;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        identity::engine_of(&*self.resources.directory)
    }

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.attach_logs(identity, false)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        let writer_thread = self.writer_thread_for(&batch)?;
        self.queue
            .push(seq, None, &batch, self.resources.shared.seed());
        if writer_thread.is_inline() {
            self.resources.shared.wake();
        } else {
            self.queue.wake_for_batches();
        }
        Ok(())
    }

    fn poll_durable(&mut self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        match &self.writer_thread {
            None => return Poll::Ready(Err(NOT_ATTACHED)),
            Some(writer_thread) if writer_thread.is_inline() => writer_thread.write(),
            Some(_) => {}
        }
        self.resources.shared.poll(cx)
    }

    fn room(&self) -> DiskSpace {
        let space = self.resources.shared.disk_space();
        if space != DiskSpace::Enough {
            // The writer thread may have gone to sleep before the disk was found full, and no batch
            // wakes it while the node rejects requests.
            self.queue.wake_for_deadline();
        }
        space
    }

    fn check_health(&self, findings: &mut Findings) {
        self.resources.shared.check_health(LogId::FIRST, findings);
    }

    fn needed_repair(&self) -> Repair {
        self.resources.shared.damage.needed_repair(LogId::FIRST)
    }

    fn stop_record(&self) -> Option<StopRecord> {
        self.stop_file()?.read()
    }

    fn set_stop_record(&mut self, record: Option<&StopRecord>) -> Option<String> {
        self.stop_file()?.set(record)
    }

    fn keep_note(&mut self, note: Note) {
        self.keep_note_of(LogId::FIRST, note);
    }

    fn peer_states(&self) -> Bytes {
        self.resources.shared.notes.peer_states(LogId::FIRST)
    }

    fn reader(&self) -> FileReader {
        FileReader {
            directory: self.resources.directory.clone(),
            shared: self.resources.shared.clone(),
            io_thread: self.reads.clone(),
            log: LogId::FIRST,
        }
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        Box::new(self.file_snapshots())
    }
}

pub(crate) const NOT_ATTACHED: StorageError = StorageError::Unsupported {
    what: "a log must be attached before it is used",
};

/// Returns the reason why `batch` must be rejected, if recovery could not read it back.
pub(crate) fn rejection_reason(batch: &Batch) -> Option<&'static str> {
    let mut bytes = 0;
    for op in batch.ops() {
        let Op::Put(entry) = op else { continue };
        if entry.body.len() > record::BODY_BYTES_MAX
            || entry.flags != 0
            || entry.index.0 == u64::MAX
        {
            return Some("an entry that could not be read back cannot be written");
        }
        bytes += entry.record_len();
    }
    if bytes > BATCH_BYTES_MAX {
        return Some("a batch of more than 1 GiB cannot be written");
    }
    None
}

impl Drop for FileLog {
    fn drop(&mut self) {
        self.scrub = None;
        self.writer_thread = None;
        self.resources.spares.drain();
        self.resources.background.drain();
    }
}

impl fmt::Debug for FileLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileLog")
            .field("path", &self.resources.directory.path())
            .finish_non_exhaustive()
    }
}
