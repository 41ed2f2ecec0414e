//! [`SharedLog`]: the [`FileLog`] that all groups write to, and the waiter of each batch in flight.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;

use futures::channel::oneshot;
use futures::task::AtomicWaker;
use quorate_consensus_api::{Batch, DiskSpace, StorageError, StoreId, WriteSeq};
use quorate_lock::lock;
use quorate_mutation::mutated;

use super::snapshots::{self, SnapshotDirectories};
use crate::format::operation::{LogId, LogOp};
use crate::log::{FileLog, NOT_ATTACHED};

/// State shared by a [`SharedFileLog`](crate::SharedFileLog) and its
/// [`GroupLog`](crate::GroupLog)s.
pub(super) struct SharedLog {
    pub(super) log: FileLog,
    pub(super) store: StoreId,
    /// True if the store replaced a damaged store.
    pub(super) is_substitute: bool,
    /// True if this process created the store.
    pub(super) is_new: bool,
    pub(super) snapshot_directories: Arc<SnapshotDirectories>,
    in_flight: Mutex<InFlight>,
    /// The last [`DiskSpace`] level, as its discriminant.
    disk_space: AtomicU8,
    failure: OnceLock<StorageError>,
}

/// Batches that are submitted but not yet reported durable.
#[derive(Default)]
struct InFlight {
    /// Sequence number of the last submitted batch.
    last: WriteSeq,
    /// One waiter per batch in flight, oldest first. The last waiter belongs to `last`.
    waiters: VecDeque<Waiter>,
    /// True if a batch was queued since the writer thread was last woken.
    needs_wakeup: bool,
    /// Waker of the task that calls `poll_work`, which wakes the writer thread.
    waker: Option<Waker>,
}

/// Party to notify when a batch is durable.
pub(super) enum Waiter {
    None,
    /// A group, with the group's own sequence number for the batch.
    Group(Arc<Progress>, WriteSeq),
    /// The caller of `remove`, with the removed log if the group had a log.
    Removal(Option<LogId>, oneshot::Sender<()>),
}

/// Durability progress of one group's batches.
pub(super) struct Progress {
    /// Sequence number of the last durable batch plus 1, or 0 if no batch is durable yet.
    durable: AtomicU64,
    is_open: AtomicBool,
    pub(super) waker: AtomicWaker,
}

impl Progress {
    pub(super) fn open() -> Self {
        Self {
            durable: AtomicU64::new(0),
            is_open: AtomicBool::new(true),
            waker: AtomicWaker::new(),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    pub(super) fn close(&self) {
        self.is_open.store(false, Ordering::Release);
    }

    pub(super) fn durable(&self) -> Option<WriteSeq> {
        self.durable
            .load(Ordering::Acquire)
            .checked_sub(1)
            .map(WriteSeq)
    }

    pub(super) fn wake(&self) {
        self.waker.wake();
    }
}

/// All values of [`DiskSpace`], indexed by discriminant.
const DISK_SPACE_LEVELS: [DiskSpace; 3] = [DiskSpace::Enough, DiskSpace::Low, DiskSpace::Exhausted];

impl SharedLog {
    pub(super) fn new(log: FileLog) -> Self {
        Self {
            snapshot_directories: Arc::new(SnapshotDirectories::new(log.file_snapshots())),
            log,
            store: StoreId::default(),
            is_substitute: false,
            is_new: false,
            in_flight: Mutex::default(),
            disk_space: AtomicU8::new(DiskSpace::Enough as u8),
            failure: OnceLock::new(),
        }
    }

    /// Queues a batch without waking the writer thread, because other groups may submit batches in
    /// the same scheduler tick.
    pub(super) fn submit(&self, log_op: Option<LogOp>, batch: &Batch, waiter: Waiter) {
        let mut in_flight = lock(&self.in_flight);
        in_flight.last.0 += 1;
        self.log.queue.push(
            in_flight.last,
            log_op,
            batch,
            self.log.resources.shared.seed(),
        );
        in_flight.waiters.push_back(waiter);
        in_flight.needs_wakeup = true;
        let waker = in_flight.waker.take();
        drop(in_flight);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Starts writing the queued batches, and registers `task` to be woken by the next `submit`.
    pub(super) fn begin_writing(&self, task: &Waker) {
        let mut in_flight = lock(&self.in_flight);
        in_flight
            .waker
            .get_or_insert_with(|| task.clone())
            .clone_from(task);
        let needs_wakeup = std::mem::take(&mut in_flight.needs_wakeup);
        drop(in_flight);
        match &self.log.writer_thread {
            Some(writer) if writer.is_inline() => writer.write(),
            Some(_) if needs_wakeup => self.log.queue.wake_for_batches(),
            _ => {}
        }
    }

    /// Writes the queued batches on the calling thread, unless all batches of the group with
    /// `progress` are written already.
    pub(super) fn write_now(&self, progress: &Arc<Progress>) -> Result<(), StorageError> {
        let in_flight = lock(&self.in_flight);
        let is_of_group = |waiter: &Waiter| matches!(waiter, Waiter::Group(waiting, _) if Arc::ptr_eq(waiting, progress));
        let Some(later_batches) = in_flight.waiters.iter().rev().position(is_of_group) else {
            return Ok(());
        };
        let last = WriteSeq(in_flight.last.0 - later_batches as u64);
        drop(in_flight);
        let writer = &self.log.resources.shared;
        if !writer.has_written(last)? {
            self.log
                .writer_thread
                .as_ref()
                .ok_or(NOT_ATTACHED)?
                .write_on_caller();
        }
        if writer.has_written(last)? {
            return Ok(());
        }
        Err(StorageError::Full {
            path: self.log.resources.directory.path().to_owned(),
        })
    }

    /// Notifies the waiters of all batches up to `durable`.
    pub(super) fn notify_durable(&self, durable: WriteSeq) {
        let mut in_flight = lock(&self.in_flight);
        let mut later_batches = (in_flight.last.0 - durable.0) as usize;
        if mutated("file/all-groups-told-durable") {
            later_batches = 0;
        }
        let count = in_flight.waiters.len().saturating_sub(later_batches);
        let durable_waiters: Vec<Waiter> = in_flight.waiters.drain(..count).collect();
        drop(in_flight);
        // Do all stores before the wake-ups: unlike wake-ups, the stores can overlap their cache
        // misses.
        for waiter in &durable_waiters {
            if let Waiter::Group(progress, seq) = waiter {
                progress
                    .durable
                    .store(seq.0.saturating_add(1), Ordering::Release);
            }
        }
        let mut wakers = Vec::with_capacity(durable_waiters.len());
        for waiter in durable_waiters {
            match waiter {
                Waiter::None => {}
                Waiter::Group(progress, _) => wakers.extend(progress.waker.take()),
                Waiter::Removal(id, done) => {
                    if let Some(id) = id {
                        self.log.resources.shared.notes.forget(id);
                    }
                    snapshots::remove(self, id, done);
                }
            }
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Records a failure, which every later call returns.
    pub(super) fn fail(&self, error: StorageError) {
        self.failure.get_or_init(|| error);
        lock(&self.in_flight).waiters.clear();
    }

    /// Returns the recorded failure, if any. Every group gets the original error.
    pub(super) fn check(&self) -> Result<(), StorageError> {
        match self.failure.get() {
            Some(failure) => Err(failure.clone()),
            None => Ok(()),
        }
    }

    pub(super) fn disk_space(&self) -> DiskSpace {
        DISK_SPACE_LEVELS[usize::from(self.disk_space.load(Ordering::Relaxed))]
    }

    /// Stores the disk space level. Returns whether the level changed.
    pub(super) fn set_disk_space(&self, disk_space: DiskSpace) -> bool {
        self.disk_space.swap(disk_space as u8, Ordering::Relaxed) != disk_space as u8
    }
}
