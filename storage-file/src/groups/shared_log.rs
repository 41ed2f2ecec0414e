//! [`SharedLog`]: the [`FileLog`] that all groups write to, and the waiter of each batch in flight.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;

use consensus_api::mutation::mutated;
use consensus_api::{Batch, DiskSpace, StorageError, StoreId, WriteSeq};
use futures::channel::oneshot;
use futures::task::AtomicWaker;

use super::snapshots::{self, SnapshotFolders};
use crate::format::operation::{LogId, LogOp};
use crate::log::{FileLog, NOT_ATTACHED};
use crate::mutex::lock;

/// State shared by a [`SharedFileLog`](crate::SharedFileLog) and its [`GroupLog`](crate::GroupLog)s.
pub(super) struct SharedLog {
    pub(super) log: FileLog,
    pub(super) store: StoreId,
    /// True if the store replaced a damaged store.
    pub(super) is_substitute: bool,
    /// True if this process created the store.
    pub(super) is_new: bool,
    pub(super) snapshot_folders: Arc<SnapshotFolders>,
    tickets: Mutex<Tickets>,
    room: AtomicU8,
    failure: OnceLock<StorageError>,
}

/// Batches that are submitted but not yet reported durable.
#[derive(Default)]
struct Tickets {
    /// Sequence number of the last submitted batch.
    last: WriteSeq,
    /// One waiter per batch in flight, oldest first. The last waiter belongs to `last`.
    waiters: VecDeque<Waiter>,
    /// True if a batch was queued since the writer thread was last woken.
    has_news: bool,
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
    pub(super) const fn open() -> Self {
        Self { durable: AtomicU64::new(0), is_open: AtomicBool::new(true), waker: AtomicWaker::new() }
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    pub(super) fn close(&self) {
        self.is_open.store(false, Ordering::Release);
    }

    pub(super) fn durable(&self) -> Option<WriteSeq> {
        self.durable.load(Ordering::Acquire).checked_sub(1).map(WriteSeq)
    }

    pub(super) fn wake(&self) {
        self.waker.wake();
    }
}

/// All values of [`DiskSpace`], indexed by discriminant.
const ROOMS: [DiskSpace; 3] = [DiskSpace::Ample, DiskSpace::Scarce, DiskSpace::Spent];

impl SharedLog {
    pub(super) fn new(log: FileLog) -> Self {
        Self {
            snapshot_folders: Arc::new(SnapshotFolders::new(log.file_snapshots())),
            log,
            store: StoreId::default(),
            is_substitute: false,
            is_new: false,
            tickets: Mutex::default(),
            room: AtomicU8::new(DiskSpace::Ample as u8),
            failure: OnceLock::new(),
        }
    }

    /// Queues a batch without waking the writer thread, because other groups may submit batches in the same scheduler tick.
    pub(super) fn submit(&self, log_op: Option<LogOp>, batch: &Batch, waiter: Waiter) {
        let mut tickets = lock(&self.tickets);
        tickets.last.0 += 1;
        self.log.queue.push(tickets.last, log_op, batch, self.log.resources.shared.seed());
        tickets.waiters.push_back(waiter);
        tickets.has_news = true;
        let waker = tickets.waker.take();
        drop(tickets);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Starts writing the queued batches, and registers `task` to be woken by the next `submit`.
    pub(super) fn begin_writing(&self, task: &Waker) {
        let mut tickets = lock(&self.tickets);
        tickets.waker.get_or_insert_with(|| task.clone()).clone_from(task);
        let has_news = std::mem::take(&mut tickets.has_news);
        drop(tickets);
        match &self.log.writer_thread {
            Some(writer) if writer.is_inline() => writer.write(),
            Some(_) if has_news => self.log.queue.wake_for_batches(),
            _ => {}
        }
    }

    /// Writes the queued batches on the calling thread, unless all batches of the group with `progress` are written already.
    pub(super) fn write_now(&self, progress: &Arc<Progress>) -> Result<(), StorageError> {
        let tickets = lock(&self.tickets);
        let is_its = |waiter: &Waiter| matches!(waiter, Waiter::Group(its, _) if Arc::ptr_eq(its, progress));
        let Some(later) = tickets.waiters.iter().rev().position(is_its) else { return Ok(()) };
        let last = WriteSeq(tickets.last.0 - later as u64);
        drop(tickets);
        let writer = &self.log.resources.shared;
        if !writer.has_written(last)? {
            self.log.writer_thread.as_ref().ok_or(NOT_ATTACHED)?.write_beside_thread();
        }
        if writer.has_written(last)? {
            return Ok(());
        }
        Err(StorageError::Full { path: self.log.resources.folder.path().to_owned() })
    }

    /// Notifies the waiters of all batches up to `durable`.
    pub(super) fn report(&self, durable: WriteSeq) {
        let mut tickets = lock(&self.tickets);
        let mut later = (tickets.last.0 - durable.0) as usize;
        if mutated("file/all-groups-told-durable") {
            later = 0;
        }
        let count = tickets.waiters.len().saturating_sub(later);
        let served: Vec<Waiter> = tickets.waiters.drain(..count).collect();
        drop(tickets);
        // Do all stores before the wake-ups: unlike wake-ups, the stores can overlap their cache misses.
        for waiter in &served {
            if let Waiter::Group(progress, seq) = waiter {
                progress.durable.store(seq.0.saturating_add(1), Ordering::Release);
            }
        }
        let mut wakers = Vec::with_capacity(served.len());
        for waiter in served {
            match waiter {
                Waiter::None => {}
                Waiter::Group(progress, _) => wakers.extend(progress.waker.take()),
                Waiter::Removal(id, done) => snapshots::remove(self, id, done),
            }
        }
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Records a failure, which every later call returns.
    pub(super) fn fail(&self, error: StorageError) {
        self.failure.get_or_init(|| error);
        lock(&self.tickets).waiters.clear();
    }

    /// Returns the recorded failure, if any. Every group gets the original error.
    pub(super) fn check(&self) -> Result<(), StorageError> {
        self.failure.get().map_or(Ok(()), |failure| Err(failure.clone()))
    }

    pub(super) fn room(&self) -> DiskSpace {
        ROOMS[usize::from(self.room.load(Ordering::Relaxed))]
    }

    /// Stores the disk space level. Returns whether the level changed.
    pub(super) fn set_room(&self, room: DiskSpace) -> bool {
        self.room.swap(room as u8, Ordering::Relaxed) != room as u8
    }
}
