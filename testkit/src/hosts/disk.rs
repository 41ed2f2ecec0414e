//! [`Disk`]: the disk of a simulated machine. [`SlowStorage`] adds latency to the storage on that
//! disk.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use quorate_consensus_api::{
    GroupId, GroupStorage, Identity, LogRemoval, RecoveredGroups, StorageError,
};

use super::process::{DiskState, Process};
use super::scheduler::Event;
use crate::Random;
use crate::kernel::disk::{DiskFault, DiskLatency};
use crate::shared::Shared;

/// Interval at which a storage on a faulty or stalled disk is polled again. A storage with its own
/// thread would retry by itself.
const RETRY: Duration = Duration::from_millis(100);

/// A simulated disk with the logs of a host. It is the counterpart of
/// [`Medium`](crate::simulator::Medium) for a [`GroupStorage`].
///
/// The storage must be deterministic and synchronous: it must do all its work in the calling
/// thread, and never wait.
pub trait Disk: 'static {
    /// The storage under test.
    type Storage: GroupStorage;

    /// Opens the storage.
    ///
    /// # Errors
    /// The storage refuses the contents of the disk.
    fn open(&mut self) -> Result<Self::Storage, StorageError>;

    /// Schedules a power loss for the disk operation that follows the next `operations` operations.
    /// The disk then stays off until [`crash`](Self::crash) or [`kill`](Self::kill).
    fn let_power_fail_after(&mut self, operations: u64);

    /// Cuts the power, unless it has failed already, and restores it. Unsynced data may be lost.
    fn crash(&mut self);

    /// Kills the process, which closes its files. No data is lost, and no data becomes durable.
    fn kill(&mut self);

    /// Injects a fault. Returns false if this disk does not support the fault.
    fn inject(&mut self, fault: DiskFault, rng: &mut Random) -> bool;

    /// Limits the free space to `bytes`, until [`cancel_faults`](Self::cancel_faults). Returns
    /// false if this disk has no size, which is the default.
    fn limit_free_space(&mut self, bytes: u64) -> bool {
        let _ = bytes;
        false
    }

    /// Cancels all pending faults.
    fn cancel_faults(&mut self);
}

/// A storage that writes and syncs only after the disk's latency. Meanwhile the batches of several
/// groups accumulate, and a crash loses them. A failed write or sync ends the process.
pub struct SlowStorage<S> {
    storage: S,
    process: Process,
    latency: DiskLatency,
    rng: Random,
    waker: Arc<StorageWaker>,
    /// Completion time of the write in flight.
    due: Option<Duration>,
    /// Time of the next retry on a faulty disk.
    retry: Duration,
}

/// The waker that the inner storage gets. It distinguishes the storage's wake-ups from other
/// wake-ups of the same task.
struct StorageWaker {
    is_woken: AtomicBool,
    task: Shared<Option<Waker>>,
}

impl Wake for StorageWaker {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
        let task = self.task.lock().take();
        task.into_iter().for_each(Waker::wake);
    }
}

impl<S> SlowStorage<S> {
    pub(super) fn new(storage: S, process: Process, latency: DiskLatency) -> Self {
        let waker = Arc::new(StorageWaker {
            is_woken: AtomicBool::new(true),
            task: Shared::default(),
        });
        let rng = process.random("disk");
        Self {
            storage,
            process,
            latency,
            rng,
            waker,
            due: None,
            retry: Duration::ZERO,
        }
    }

    fn wake_at(&self, at: Duration) {
        self.process
            .scheduler
            .lock()
            .queue
            .schedule_at(at, Event::Wake(self.waker.clone().into()));
    }
}

impl<S: GroupStorage> GroupStorage for SlowStorage<S> {
    type Log = S::Log;

    fn engine(&self) -> Result<Option<String>, StorageError> {
        self.storage.engine()
    }

    fn attach(&mut self, identity: &Identity) -> Result<RecoveredGroups, StorageError> {
        self.storage.attach(identity)
    }

    fn groups(&self) -> Vec<GroupId> {
        self.storage.groups()
    }

    fn log(&mut self, group: GroupId) -> Result<S::Log, StorageError> {
        self.storage.log(group)
    }

    fn remove(&mut self, group: GroupId) -> LogRemoval {
        self.storage.remove(group)
    }

    fn poll_work(
        &mut self,
        cx: &mut Context<'_>,
        overdue: &mut Vec<GroupId>,
    ) -> Result<(), StorageError> {
        *self.waker.task.lock() = Some(cx.waker().clone());
        if !self.waker.is_woken.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let now = self.process.now();
        let DiskState {
            stalled_until,
            had_fault,
            ..
        } = *self.process.disk_state.lock();
        let due = self
            .due
            .unwrap_or_else(|| now + self.latency.draw(&mut self.rng));
        // A stall is rechecked at intervals, because the recovery phase may end it early.
        let due = if due <= now {
            due.max(stalled_until.min(now + RETRY))
        } else {
            due
        };
        if now < due {
            if self.due.replace(due) != Some(due) {
                self.wake_at(due);
            }
            return Ok(());
        }
        self.due = None;
        if had_fault && self.retry <= now {
            self.retry = now + RETRY;
            self.wake_at(self.retry);
        }
        let waker = Waker::from(self.waker.clone());
        let worked = self
            .storage
            .poll_work(&mut Context::from_waker(&waker), overdue);
        worked.inspect_err(|error| self.process.exit(error))
    }
}

impl<S> fmt::Debug for SlowStorage<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SlowStorage")
            .field("due", &self.due)
            .finish_non_exhaustive()
    }
}
