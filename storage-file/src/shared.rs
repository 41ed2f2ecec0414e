//! State shared by the writer, the readers and the task that polls the log: the index, and the
//! durability progress.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use quorate_consensus_api::health::Findings;
use quorate_consensus_api::internal::DirectoryUsage;
use quorate_consensus_api::{DiskSpace, GroupId, StorageError, WriteSeq};
use quorate_lock::lock;

use crate::damage::Damage;
use crate::format::operation::{LogId, Seed};
use crate::format::segment::SegmentPosition;
use crate::index::logs::Logs;
use crate::kept_bases::KeptBases;
use crate::notes::Notes;

/// State shared by all threads of an open log. No lock is held during file I/O.
#[derive(Default)]
pub(crate) struct Shared {
    logs: Mutex<Logs>,
    progress: Mutex<Progress>,
    /// Checksum seed of the current segment.
    seed: AtomicU32,
    pub(crate) damage: Damage,
    pub(crate) bases: KeptBases,
    pub(crate) notes: Notes,
    disk_usage: Mutex<Option<DirectoryUsage>>,
    /// Segment number and offset up to which the log is durable.
    synced_position: Mutex<SegmentPosition>,
    /// Number of the oldest segment that is not being removed.
    oldest_needed_segment: AtomicU64,
}

/// Results of the writer for the task that polls the log.
#[derive(Default)]
struct Progress {
    /// Sequence number of the last durable batch.
    durable: Option<WriteSeq>,
    /// Last sequence number that `poll` returned.
    reported: Option<WriteSeq>,
    failure: Failure,
    /// True if there is no disk space for the next segment.
    is_full: bool,
    /// True if the current segment is nearly full.
    is_nearly_full: bool,
    /// Groups that keep old segments from being freed and should take a snapshot. Drained by
    /// `take_overdue`.
    overdue: Vec<GroupId>,
    waker: Option<Waker>,
}

impl Progress {
    const fn disk_space(&self) -> DiskSpace {
        match (self.is_full, self.is_nearly_full) {
            (false, _) => DiskSpace::Enough,
            (true, false) => DiskSpace::Low,
            (true, true) => DiskSpace::Exhausted,
        }
    }

    /// Returns the recorded failure on the first call, and [`StorageError::Poisoned`] on later
    /// calls.
    fn take_failure(&mut self) -> Result<(), StorageError> {
        match std::mem::replace(&mut self.failure, Failure::Reported) {
            Failure::None => {
                self.failure = Failure::None;
                Ok(())
            }
            Failure::Unreported(error) => Err(error),
            Failure::Reported => Err(StorageError::Poisoned),
        }
    }
}

/// First failure of the log, and whether the polling task has received it.
#[derive(Default)]
enum Failure {
    #[default]
    None,
    Unreported(StorageError),
    Reported,
}

impl Shared {
    pub(crate) fn logs(&self) -> MutexGuard<'_, Logs> {
        lock(&self.logs)
    }

    /// Returns the checksum seed of the current segment. The writer may rotate to another segment
    /// before the seed is used.
    pub(crate) fn seed(&self) -> Seed {
        Seed(self.seed.load(Ordering::Relaxed))
    }

    pub(crate) fn set_seed(&self, seed: Seed) {
        self.seed.store(seed.0, Ordering::Relaxed);
    }

    /// Returns the segment number and the offset up to which the log is durable.
    pub(crate) fn synced_position(&self) -> SegmentPosition {
        *lock(&self.synced_position)
    }

    pub(crate) fn set_synced_position(&self, seq: u64, offset: u64) {
        *lock(&self.synced_position) = SegmentPosition { seq, offset };
    }

    /// Returns the number of the oldest segment that is not being removed. The files of older
    /// segments may be overwritten.
    pub(crate) fn oldest_needed_segment(&self) -> u64 {
        self.oldest_needed_segment.load(Ordering::SeqCst)
    }

    pub(crate) fn set_oldest_needed_segment(&self, segment: u64) {
        self.oldest_needed_segment
            .fetch_max(segment, Ordering::SeqCst);
    }

    pub(crate) fn set_disk_usage(&self, usage: Option<DirectoryUsage>) {
        *lock(&self.disk_usage) = usage;
    }

    /// Updates the index up to which each log must be compacted before the damaged segments can be
    /// removed.
    pub(crate) fn plan_compactions(&self) {
        let Some(damaged) = self.damage.newest_segment() else {
            return;
        };
        // The lock orders concurrent plans. Segments are removed oldest first, so the entries in
        // earlier segments must go too.
        let logs = self.logs();
        let live = logs
            .iter()
            .filter_map(|(id, log)| Some((id, log.extents.highest_before(damaged + 1)?)));
        self.damage.set_compactions(live.collect());
    }

    /// Adds the last measured disk usage, and the damage that concerns `log`.
    pub(crate) fn check_health(&self, log: LogId, findings: &mut Findings) {
        let usage = lock(&self.disk_usage).clone();
        findings.disk = usage.as_ref().map(|usage| usage.disk);
        findings.directories.extend(usage);
        findings.conditions.extend(self.damage.conditions(log));
    }

    /// Reports all batches up to `seq` as durable.
    pub(crate) fn publish_durable(&self, seq: WriteSeq) {
        self.update_progress(|progress| {
            progress.durable = Some(seq);
            true
        });
    }

    /// Records a failure, after which nothing more becomes durable. Only the first failure is kept.
    pub(crate) fn fail(&self, error: StorageError) {
        self.update_progress(|progress| {
            if matches!(progress.failure, Failure::None) {
                progress.failure = Failure::Unreported(error);
            }
            true
        });
    }

    /// Replaces the groups that keep old segments from being freed and should take a snapshot.
    pub(crate) fn set_overdue(&self, groups: Vec<GroupId>) {
        self.update_progress(|progress| {
            progress.overdue = groups;
            !progress.overdue.is_empty()
        });
    }

    /// Appends to `groups` the groups that should take a snapshot, or whose needed repair has
    /// changed.
    pub(crate) fn take_overdue(&self, groups: &mut Vec<GroupId>) {
        groups.append(&mut lock(&self.progress).overdue);
        self.damage.take_groups_to_wake(groups);
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.change_disk_space(|progress| progress.is_full = is_full);
    }

    pub(crate) fn set_nearly_full(&self, is_nearly_full: bool) {
        self.change_disk_space(|progress| progress.is_nearly_full = is_nearly_full);
    }

    /// Applies `change`, and wakes the polling task if [`disk_space`](Self::disk_space) changes.
    fn change_disk_space(&self, change: impl FnOnce(&mut Progress)) {
        self.update_progress(|progress| {
            let before = progress.disk_space();
            change(progress);
            progress.disk_space() != before
        });
    }

    /// Applies `change`, and wakes the polling task if `change` returns `true`.
    fn update_progress(&self, change: impl FnOnce(&mut Progress) -> bool) {
        let mut progress = lock(&self.progress);
        let waker = if change(&mut progress) {
            progress.waker.take()
        } else {
            None
        };
        drop(progress);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub(crate) fn disk_space(&self) -> DiskSpace {
        lock(&self.progress).disk_space()
    }

    pub(crate) fn is_failed(&self) -> bool {
        !matches!(lock(&self.progress).failure, Failure::None)
    }

    /// Wakes the polling task. In inline mode that task does the writing.
    pub(crate) fn wake(&self) {
        self.update_progress(|_| true);
    }

    /// Returns whether all batches up to `seq` are durable. Consumes a failure like
    /// [`take_failure`](Progress::take_failure).
    pub(crate) fn is_durable(&self, seq: WriteSeq) -> Result<bool, StorageError> {
        let mut progress = lock(&self.progress);
        progress.take_failure()?;
        Ok(progress.durable >= Some(seq))
    }

    /// Returns whether all batches up to `seq` are durable. Unlike
    /// [`is_durable`](Self::is_durable), leaves a failure for the polling task.
    pub(crate) fn has_written(&self, seq: WriteSeq) -> Result<bool, StorageError> {
        let progress = lock(&self.progress);
        match &progress.failure {
            Failure::None => Ok(progress.durable >= Some(seq)),
            Failure::Unreported(error) => Err(error.clone()),
            Failure::Reported => Err(StorageError::Poisoned),
        }
    }

    /// Returns the durable sequence number if it has advanced since the last call. Consumes a
    /// failure like [`take_failure`](Progress::take_failure).
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<Result<WriteSeq, StorageError>> {
        let mut progress = lock(&self.progress);
        progress.take_failure()?;
        let durable = match progress.durable {
            Some(durable) if progress.reported != Some(durable) => durable,
            _ => {
                progress.waker = Some(cx.waker().clone());
                return Poll::Pending;
            }
        };
        progress.reported = Some(durable);
        Poll::Ready(Ok(durable))
    }
}
