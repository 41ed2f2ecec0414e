//! [`FileLog`]: the public interface of the log.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::{Context, Poll};

use consensus_api::{
    Batch, DiskSpace, Identity, LogStorage, Op, Recovered, SnapshotStorage, StorageError, WriteSeq, record,
};

use crate::attach;
use crate::config::FileLogConfig;
use crate::disk::{Folder, Lock, RealFolder};
use crate::identity;
use crate::io_thread::{IoThread, guard};
use crate::operation::LogId;
use crate::queue::Queue;
use crate::reader::FileReader;
use crate::recycled::Recycled;
use crate::snapshots::{FileSnapshots, SnapshotFolder};
use crate::validation::RecoveryMode;
use crate::writer::Resources;
use crate::writer_thread::WriterThread;

/// The largest batch.
const BATCH_BYTES_MAX: usize = 1 << 30;

/// Options of a [`FileLog`], for programs that set every field. That is why no field can be added here: [`FileLogConfig`] has all
/// options.
#[derive(Clone, Copy, Debug)]
pub struct FileLogOptions {
    /// The length of a segment: 64 MiB by default, at least 8 KiB. Large segments are begun less often; small ones free their space
    /// sooner after a compaction. A batch that is larger extends its segment.
    pub segment_bytes: u64,
    /// Do all file work in the polling thread: for a simulator, which needs the same operations in the same order in each run. Off by
    /// default.
    pub inline: bool,
    /// What the operator confirms after a log was refused. Nothing by default.
    pub confirmed: RecoveryMode,
}

impl Default for FileLogOptions {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, inline: false, confirmed: RecoveryMode::Strict }
    }
}

/// A durable log in a folder. See the [crate's page](crate).
///
/// Dropping it writes the queued batches, marks the end of the log and unlocks the folder; it may block for a sync.
pub struct FileLog {
    pub(crate) resources: Resources,
    config: FileLogConfig,
    pub(crate) queue: Arc<Queue>,
    reads: IoThread,
    /// Writes the log; `None` until it is attached.
    pub(crate) writer_thread: Option<WriterThread>,
    snapshots_begun: Arc<AtomicU64>,
    /// The last field, so that the folder is unlocked after all work has ended.
    _lock: Box<dyn Lock>,
}

impl FileLog {
    /// Opens the log in the folder `path`, which is created if missing, and locks it.
    ///
    /// # Errors
    /// [`StorageError::Locked`] if another process has it open; [`StorageError::Io`] if it cannot be created.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, StorageError> {
        Self::open_with(path, FileLogOptions::default())
    }

    /// Like [`open`](Self::open), with options.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn open_with(path: impl AsRef<Path>, options: FileLogOptions) -> Result<Self, StorageError> {
        Self::open_with_config(path, options.into())
    }

    /// Like [`open`](Self::open), with all options.
    ///
    /// # Errors
    /// As [`open`](Self::open); [`StorageError::Io`] if an option is out of its range.
    pub fn open_with_config(path: impl AsRef<Path>, config: FileLogConfig) -> Result<Self, StorageError> {
        let path = path.as_ref();
        let folder = RealFolder::open_with(path, config.owner_only)
            .map_err(StorageError::io("cannot create the folder", path))?;
        Self::open_in_with_config(Arc::new(folder), config)
    }

    /// As [`open_with`](Self::open_with), on any file layer: such as that of tests, which loses what was not synced.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn open_in(folder: Arc<dyn Folder>, options: FileLogOptions) -> Result<Self, StorageError> {
        Self::open_in_with_config(folder, options.into())
    }

    /// Like [`open_with_config`](Self::open_with_config), on any file layer.
    ///
    /// # Errors
    /// As [`open_with_config`](Self::open_with_config).
    pub fn open_in_with_config(folder: Arc<dyn Folder>, config: FileLogConfig) -> Result<Self, StorageError> {
        let path = folder.path().to_owned();
        let checked = config.check().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error));
        checked.map_err(StorageError::io("cannot open", &path))?;
        let held = folder.lock(LOCK).map_err(StorageError::io("cannot lock", path.join(LOCK)))?;
        let lock = held.ok_or_else(|| StorageError::Locked { path: path.clone() })?;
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
                recycled: Arc::new(Recycled::new(folder.clone(), config.segment_bytes)),
                segment_bytes: config.segment_bytes,
                shared_segments_max: config.shared_segments_max,
                folder,
                shared,
            },
            writer_thread: None,
            snapshots_begun: Arc::default(),
            _lock: lock,
        })
    }

    /// Submits a batch, and returns once it and all earlier ones are durable. For a program that has nothing else to do until then: this
    /// thread writes and syncs, which saves two wake-ups per batch. It blocks, so do not call it in an async task. While the disk is full
    /// it waits; [`room`](LogStorage::room) tells beforehand.
    ///
    /// # Errors
    /// As [`submit`](LogStorage::submit) and [`poll_durable`](LogStorage::poll_durable).
    pub fn submit_and_wait(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        let writer_thread = self.writer_thread_for(&batch)?;
        self.queue.push(seq, None, &batch, self.resources.shared.seed());
        // Dropped before the sync: afterwards the entries would no longer be in the processor's cache.
        drop(batch);
        loop {
            writer_thread.write_beside_thread();
            if self.resources.shared.is_durable(seq)? {
                return Ok(());
            }
            WriterThread::wait_for_room();
        }
    }

    /// Attaches the folder. One with the logs of several groups is refused unless the caller `takes_groups`.
    pub(crate) fn attach_logs(
        &mut self,
        identity: &Identity,
        takes_groups: bool,
    ) -> Result<Recovered, StorageError> {
        if self.writer_thread.is_some() {
            return Err(StorageError::Unsupported { what: "a log can be attached only once" });
        }
        let resources = self.resources.clone();
        let (writer, recovered) = guard(self.resources.folder.path(), || {
            attach::attach(resources, self.config, (identity, takes_groups))
        })?;
        self.writer_thread = Some(if self.config.inline {
            WriterThread::inline(writer, &self.queue, &self.resources.shared)
        } else {
            WriterThread::spawn(writer, &self.queue, &self.resources.shared)?
        });
        Ok(recovered)
    }

    pub(crate) fn file_snapshots(&self) -> FileSnapshots {
        FileSnapshots {
            home: SnapshotFolder::new(self.resources.folder.clone(), None),
            io_thread: self.resources.background.clone(),
            recycled: self.resources.recycled.clone(),
            begun: self.snapshots_begun.clone(),
        }
    }

    /// The writer thread for this batch, unless it must be refused.
    fn writer_thread_for(&self, batch: &Batch) -> Result<&WriterThread, StorageError> {
        let writer_thread = self.writer_thread.as_ref().ok_or(NOT_ATTACHED)?;
        if self.resources.shared.is_failed() {
            return Err(StorageError::Poisoned);
        }
        let Some(refused) = refusal(batch) else { return Ok(writer_thread) };
        self.resources.shared.fail(StorageError::Unsupported { what: refused });
        Err(StorageError::Poisoned)
    }
}

pub(crate) const LOCK: &str = "LOCK";

impl LogStorage for FileLog {
    type Reader = FileReader;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        identity::engine_of(&*self.resources.folder)
    }

    fn attach(&mut self, identity: &Identity) -> Result<Recovered, StorageError> {
        self.attach_logs(identity, false)
    }

    fn submit(&mut self, seq: WriteSeq, batch: Batch) -> Result<(), StorageError> {
        let writer_thread = self.writer_thread_for(&batch)?;
        self.queue.push(seq, None, &batch, self.resources.shared.seed());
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
        let room = self.resources.shared.room();
        if room != DiskSpace::Ample {
            // The writer may have fallen asleep before the disk was found full, and no batch comes while requests are refused.
            self.queue.wake_for_deadline();
        }
        room
    }

    fn reader(&self) -> FileReader {
        FileReader {
            folder: self.resources.folder.clone(),
            shared: self.resources.shared.clone(),
            io_thread: self.reads.clone(),
            log: LogId::FIRST,
        }
    }

    fn snapshots(&self) -> Box<dyn SnapshotStorage> {
        Box::new(self.file_snapshots())
    }
}

pub(crate) const NOT_ATTACHED: StorageError =
    StorageError::Unsupported { what: "a log must be attached before it is used" };

/// Why a start would misread the batch, if it would.
pub(crate) fn refusal(batch: &Batch) -> Option<&'static str> {
    let mut bytes = 0;
    for op in batch.ops() {
        let Op::Put(entry) = op else { continue };
        if entry.body.len() > record::BODY_BYTES_MAX || entry.flags != 0 || entry.index.0 == u64::MAX {
            return Some("an entry that could not be read back cannot be written");
        }
        bytes += entry.record_len();
    }
    (bytes > BATCH_BYTES_MAX).then_some("a batch of more than 1 GiB cannot be written")
}

impl Drop for FileLog {
    fn drop(&mut self) {
        self.writer_thread = None;
        self.resources.spares.drain();
        self.resources.background.drain();
    }
}

impl fmt::Debug for FileLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileLog").field("path", &self.resources.folder.path()).finish_non_exhaustive()
    }
}
