//! The state shared by the writer, the readers and the log's owner: the index, and what is durable.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use consensus_api::{DiskSpace, GroupId, StorageError, WriteSeq};

use crate::logs::Logs;
use crate::operation::Seed;

/// Locks a mutex and ignores poisoning: no section that holds a lock can panic halfway.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The state shared by all parts of an open log. No lock is held during a file operation.
#[derive(Default)]
pub(crate) struct Shared {
    logs: Mutex<Logs>,
    progress: Mutex<Progress>,
    seed: AtomicU32,
}

#[derive(Default)]
struct Progress {
    durable: Option<WriteSeq>,
    reported: Option<WriteSeq>,
    failure: Failure,
    /// Whether there is no space for the next segment.
    is_full: bool,
    /// Whether the current segment nears its end.
    is_ending: bool,
    /// The groups that keep old segments from being freed, until the owner takes them.
    overdue: Vec<GroupId>,
    waker: Option<Waker>,
}

impl Progress {
    const fn room(&self) -> DiskSpace {
        match (self.is_full, self.is_ending) {
            (false, _) => DiskSpace::Ample,
            (true, false) => DiskSpace::Scarce,
            (true, true) => DiskSpace::Spent,
        }
    }

    /// Returns the failure the first time, and then [`StorageError::Poisoned`].
    fn take_failure(&mut self) -> Result<(), StorageError> {
        match std::mem::replace(&mut self.failure, Failure::Told) {
            Failure::None => {
                self.failure = Failure::None;
                Ok(())
            }
            Failure::Untold(error) => Err(error),
            Failure::Told => Err(StorageError::Poisoned),
        }
    }
}

#[derive(Default)]
enum Failure {
    #[default]
    None,
    Untold(StorageError),
    Told,
}

impl Shared {
    pub(crate) fn logs(&self) -> MutexGuard<'_, Logs> {
        lock(&self.logs)
    }

    /// The seed of the current segment. The writer may have moved on by the time it is used.
    pub(crate) fn seed(&self) -> Seed {
        Seed(self.seed.load(Ordering::Relaxed))
    }

    pub(crate) fn set_seed(&self, seed: Seed) {
        self.seed.store(seed.0, Ordering::Relaxed);
    }

    /// Reports everything up to `seq` as durable.
    pub(crate) fn publish(&self, seq: WriteSeq) {
        self.change(|progress| {
            progress.durable = Some(seq);
            true
        });
    }

    /// Records a failure, after which nothing more becomes durable. Only the first one counts.
    pub(crate) fn fail(&self, error: StorageError) {
        self.change(|progress| {
            if matches!(progress.failure, Failure::None) {
                progress.failure = Failure::Untold(error);
            }
            true
        });
    }

    pub(crate) fn set_overdue(&self, groups: Vec<GroupId>) {
        self.change(|progress| {
            progress.overdue = groups;
            !progress.overdue.is_empty()
        });
    }

    pub(crate) fn take_overdue(&self, groups: &mut Vec<GroupId>) {
        groups.append(&mut lock(&self.progress).overdue);
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.change_room(|progress| progress.is_full = is_full);
    }

    pub(crate) fn set_ending(&self, is_ending: bool) {
        self.change_room(|progress| progress.is_ending = is_ending);
    }

    /// Wakes the owner if the change affects [`room`](Self::room).
    fn change_room(&self, change: impl FnOnce(&mut Progress)) {
        self.change(|progress| {
            let before = progress.room();
            change(progress);
            progress.room() != before
        });
    }

    /// Wakes the owner if `change` returns `true`.
    fn change(&self, change: impl FnOnce(&mut Progress) -> bool) {
        let mut progress = lock(&self.progress);
        let waker = if change(&mut progress) { progress.waker.take() } else { None };
        drop(progress);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(crate) fn room(&self) -> DiskSpace {
        lock(&self.progress).room()
    }

    pub(crate) fn is_failed(&self) -> bool {
        !matches!(lock(&self.progress).failure, Failure::None)
    }

    /// Wakes the task that polls the log, so that it does the work itself.
    pub(crate) fn wake(&self) {
        self.change(|_| true);
    }

    /// Whether everything up to `seq` is durable. Fails like [`take_failure`](Progress::take_failure).
    pub(crate) fn is_durable(&self, seq: WriteSeq) -> Result<bool, StorageError> {
        let mut progress = lock(&self.progress);
        progress.take_failure()?;
        Ok(progress.durable >= Some(seq))
    }

    /// Like [`is_durable`](Self::is_durable), for a caller who is not the owner: the failure is kept for that one.
    pub(crate) fn has_written(&self, seq: WriteSeq) -> Result<bool, StorageError> {
        let progress = lock(&self.progress);
        match &progress.failure {
            Failure::None => Ok(progress.durable >= Some(seq)),
            Failure::Untold(error) => Err(error.clone()),
            Failure::Told => Err(StorageError::Poisoned),
        }
    }

    /// Ready when more has become durable since the last call. Fails like [`take_failure`](Progress::take_failure).
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        let mut progress = lock(&self.progress);
        progress.take_failure()?;
        let Some(durable) = progress.durable.filter(|durable| Some(*durable) != progress.reported) else {
            progress.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        progress.reported = Some(durable);
        Poll::Ready(Ok(durable))
    }
}
