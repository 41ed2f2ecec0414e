//! [`SharedLog`]: the log in files that all groups write to, and who waits for each batch in it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Waker;

use consensus_api::mutation::mutated;
use consensus_api::{Batch, DiskSpace, StorageError, StoreId, WriteSeq};
use futures::channel::oneshot;
use futures::task::AtomicWaker;

use super::snapshots::{self, SnapshotFolders};
use crate::log::{FileLog, NOT_ATTACHED};
use crate::operation::{LogId, LogOp};
use crate::shared::lock;

pub(super) struct SharedLog {
    pub(super) log: FileLog,
    pub(super) store: StoreId,
    /// Whether the store has replaced a damaged one.
    pub(super) is_substitute: bool,
    /// Whether this process has created the store.
    pub(super) is_new: bool,
    pub(super) snapshot_folders: Arc<SnapshotFolders>,
    tickets: Mutex<Tickets>,
    room: AtomicU8,
    failure: OnceLock<StorageError>,
}

#[derive(Default)]
struct Tickets {
    /// The last one given out.
    last: WriteSeq,
    /// One for each of the last tickets.
    waiters: VecDeque<Waiter>,
    /// Whether the writer has yet to be told of a batch.
    has_news: bool,
    /// The task that tells it.
    waker: Option<Waker>,
}

/// Who waits for a batch.
pub(super) enum Waiter {
    None,
    /// A group, which knows the batch by this number.
    Group(Arc<Progress>, WriteSeq),
    /// The caller who removes this log, if there was one.
    Removal(Option<LogId>, oneshot::Sender<()>),
}

/// How far one group's batches are durable.
pub(super) struct Progress {
    /// One more than the number of the last durable batch; 0 before the first.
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

    /// Queues a batch. The writer is not woken yet: the batches of other groups may follow in the same turn of the runtime.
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

    /// Has the queued batches written. The next one wakes `task`.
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

    /// Writes the queued batches in this thread, unless those of this group are written.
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

    /// Tells the waiters of all tickets up to this one.
    pub(super) fn report(&self, durable: WriteSeq) {
        let mut tickets = lock(&self.tickets);
        let mut later = (tickets.last.0 - durable.0) as usize;
        if mutated("file/all-groups-told-durable") {
            later = 0;
        }
        let count = tickets.waiters.len().saturating_sub(later);
        let served: Vec<Waiter> = tickets.waiters.drain(..count).collect();
        drop(tickets);
        // First all stores: unlike wake-ups, they do not wait for each other's cache misses.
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

    /// From now on every call fails.
    pub(super) fn fail(&self, error: StorageError) {
        self.failure.get_or_init(|| error);
        lock(&self.tickets).waiters.clear();
    }

    /// The failure, if there was one. Every group gets its words.
    pub(super) fn check(&self) -> Result<(), StorageError> {
        self.failure.get().map_or(Ok(()), |failure| Err(failure.clone()))
    }

    pub(super) fn room(&self) -> DiskSpace {
        ROOMS[usize::from(self.room.load(Ordering::Relaxed))]
    }

    /// Returns whether that is a change.
    pub(super) fn set_room(&self, room: DiskSpace) -> bool {
        self.room.swap(room as u8, Ordering::Relaxed) != room as u8
    }
}
