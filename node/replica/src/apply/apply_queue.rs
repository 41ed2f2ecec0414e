//! [`ApplyQueue`]: flow control for committed entries on their way to the state machine, and the
//! reasons for a snapshot.

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_consensus_api::health::DiskUsage;
use quorate_consensus_api::{Entry, Index};

use crate::apply::log_offsets::{LogOffsets, SAMPLE_DISTANCE_BYTES_MIN};
use crate::apply::schedule::{Rank, SnapshotSchedule};
use crate::config::NodeConfig;
use crate::context::Context;
use crate::context::outputs::{Action, Load, LoadPurpose};

/// Tracks which entries were dispatched to the state machine and which are applied.
///
/// An entry is *dispatched* once it is passed to the state machine.
#[derive(Debug)]
pub(crate) struct ApplyQueue {
    config: Arc<NodeConfig>,
    /// Maximum bytes of entries that are dispatched but not applied.
    bytes_max: usize,
    /// Index of the next entry to dispatch.
    next: Index,
    applied: Index,
    /// Index and size of each entry that is dispatched but not applied.
    in_flight: VecDeque<(Index, usize)>,
    bytes_in_flight: usize,
    /// The last index of the snapshot that is being restored.
    restoring: Option<Index>,
    /// Maximum bytes of entries that may be dispatched before they are durable on this node.
    ahead_bytes_max: usize,
    /// Index and size of each dispatched entry that is not yet durable on this node.
    ahead: VecDeque<(Index, usize)>,
    bytes_ahead: usize,
    /// Entries that were read from disk, starting at `next`.
    loaded: VecDeque<Entry>,
    /// Whether a read from disk is in flight.
    loading: bool,
    schedule: SnapshotSchedule,
    /// Whether a snapshot is being taken.
    snapshotting: bool,
    /// Whether a request waits for a snapshot.
    is_snapshot_requested: bool,
    compaction: Compaction,
    first_snapshot: FirstSnapshot,
    /// Log offsets that locate the usual retention limit, `keep_bytes`.
    usual_offsets: LogOffsets,
    /// Log offsets that locate the retention limit for lagging members, `keep_bytes_max`.
    lagging_offsets: LogOffsets,
    /// Bytes of all entries dispatched since startup, which is the log offset of entry `next`.
    bytes_total: u64,
}

/// The state of the snapshot that replaces entry 1. A cluster that was bootstrapped before version
/// 0.1.2 may have an initial state that no entry contains. A new member that received only the log
/// would lack that state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FirstSnapshot {
    /// A snapshot has replaced entry 1, or the cluster has no initial state.
    Unneeded,
    /// No new member has needed the snapshot yet. It can be taken once this entry is dispatched.
    Deferred(Index),
    /// The snapshot is due as soon as this entry is dispatched.
    DueAfter(Index),
    /// The snapshot is being taken. If it fails, the next snapshot follows the usual schedule.
    Begun,
}

/// The lowest index that the log retains behind the first snapshot. A member with an empty log then
/// gets the snapshot.
pub(super) const SECOND_ENTRY: Index = Index(2);

/// The state of a compaction that a host requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Compaction {
    /// No compaction is requested, so the options decide.
    ByPolicy,
    /// The shared log needs the space of this group's entries, so a snapshot is due.
    Wanted,
    /// The requested snapshot is being taken. `keep_bytes` does not apply to it.
    Begun,
}

impl ApplyQueue {
    pub(crate) fn new(config: &Arc<NodeConfig>, applied: Index) -> Self {
        let NodeConfig {
            snapshot_every_bytes,
            keep_bytes,
            keep_bytes_max,
            ..
        } = **config;
        let lagging_sample_distance = (keep_bytes_max / 1024).max(SAMPLE_DISTANCE_BYTES_MIN);
        Self {
            config: config.clone(),
            bytes_max: config.apply_bytes_max,
            ahead_bytes_max: config.apply_ahead_bytes_max,
            ahead: VecDeque::new(),
            bytes_ahead: 0,
            next: applied.next(),
            applied,
            in_flight: VecDeque::new(),
            bytes_in_flight: 0,
            restoring: None,
            loaded: VecDeque::new(),
            loading: false,
            schedule: SnapshotSchedule::new(config, applied),
            snapshotting: false,
            is_snapshot_requested: false,
            compaction: Compaction::ByPolicy,
            first_snapshot: FirstSnapshot::Unneeded,
            usual_offsets: LogOffsets::for_keep_bytes(
                keep_bytes,
                keep_bytes.saturating_add(snapshot_every_bytes),
            ),
            lagging_offsets: LogOffsets::new(
                lagging_sample_distance,
                keep_bytes_max.saturating_add(snapshot_every_bytes),
            ),
            bytes_total: 0,
        }
    }

    /// Returns whether the state machine has no work, and no snapshot is due.
    pub(crate) fn is_idle(&self) -> bool {
        self.applied.next() == self.next
            && !self.loading
            && !self.snapshotting
            && !self.is_restoring()
            && !self.is_snapshot_due()
    }

    /// Replaces the options with an equal value that other groups share.
    pub(crate) fn share_config(&mut self, config: Arc<NodeConfig>) {
        self.config = config;
    }

    /// Records the size in bytes of the newest snapshot, which may extend the snapshot interval.
    pub(crate) fn set_snapshot_bytes(&mut self, bytes: u64) {
        self.schedule.set_snapshot_bytes(&self.config, bytes);
    }

    /// Records the usage of the log's disk, which limits the snapshot interval. `None` counts as a
    /// disk without room.
    pub(crate) fn set_disk_usage(&mut self, disk: Option<DiskUsage>) {
        self.schedule.set_disk_usage(&self.config, disk);
    }

    pub(crate) const fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// Schedules a snapshot with minimal retention, if automatic snapshots are enabled and no
    /// snapshot is in progress.
    pub(crate) fn want_compaction(&mut self) {
        if self.takes_snapshots() && !self.snapshotting && self.applied.0 > 0 {
            self.compaction = Compaction::Wanted;
        }
    }

    /// Returns whether the newest snapshot, at `snapshot`, was taken for a compaction, and covers
    /// all dispatched entries.
    pub(crate) fn is_compaction_current(&self, snapshot: Index) -> bool {
        self.compaction == Compaction::Begun && snapshot.next() >= self.next
    }

    pub(crate) const fn next(&self) -> Index {
        self.next
    }

    pub(crate) const fn applied(&self) -> Index {
        self.applied
    }

    /// Requests a read of the next entries, up to `upto`, from disk. `epoch` is the log's
    /// truncation count.
    pub(crate) fn read_upto(&mut self, upto: Index, epoch: u64, cx: &mut Context) {
        if !std::mem::replace(&mut self.loading, true) {
            let range = self.next..upto.next();
            let bytes_max = cx.config.inflight_frame_bytes_max;
            cx.actions.push(Action::Load(Load {
                purpose: LoadPurpose::Apply,
                range,
                bytes_max,
                epoch,
            }));
        }
    }

    /// Stores the entries that the driver has read from disk, starting at `first`.
    pub(crate) fn store_loaded(&mut self, first: Index, entries: Vec<Entry>) {
        self.loading = false;
        if first == self.next {
            self.loaded = entries.into();
        }
    }

    /// Takes entry `next`, if it was read from disk.
    pub(crate) fn take_loaded(&mut self) -> Option<Entry> {
        self.loaded
            .pop_front()
            .filter(|entry| entry.index == self.next)
    }

    /// Returns whether more entries can be dispatched. None are dispatched during a restore,
    /// because the state alone may need all available memory. The entries wait on disk.
    pub(crate) const fn has_capacity(&self) -> bool {
        self.bytes_in_flight < self.bytes_max && !self.is_restoring()
    }

    pub(crate) const fn is_restoring(&self) -> bool {
        self.restoring.is_some()
    }

    /// Returns whether entry `next` may be dispatched before it is durable on this node. While a
    /// snapshot is due, entries wait for the disk.
    pub(crate) fn may_run_ahead(&self) -> bool {
        self.bytes_ahead < self.ahead_bytes_max && !self.is_snapshot_due()
    }

    /// Records that all entries up to `index` are durable on this node.
    pub(crate) fn mark_durable_upto(&mut self, index: Index) {
        while let Some(&(dispatched, bytes)) = self.ahead.front()
            && dispatched <= index
        {
            self.ahead.pop_front();
            self.bytes_ahead -= bytes;
        }
    }

    /// Records the dispatch of entry `next`, which has `bytes` bytes. `durable` is this node's
    /// durable commit index, and `rank` determines its turns for snapshots, if it has any.
    pub(crate) fn dispatch(&mut self, bytes: usize, durable: Index, rank: Option<Rank>) {
        if self.next > durable {
            self.ahead.push_back((self.next, bytes));
            self.bytes_ahead += bytes;
        }
        self.in_flight.push_back((self.next, bytes));
        self.bytes_in_flight += bytes;
        self.bytes_total += bytes as u64;
        self.schedule.count(self.next, bytes as u64, rank);
        self.usual_offsets.record(self.next, self.bytes_total);
        self.lagging_offsets.record(self.next, self.bytes_total);
        self.next = self.next.next();
    }

    /// Records that the state machine has applied all entries up to `index`.
    pub(crate) fn mark_applied_upto(&mut self, index: Index) {
        while let Some(&(dispatched, bytes)) = self.in_flight.front()
            && dispatched <= index
        {
            self.in_flight.pop_front();
            self.bytes_in_flight -= bytes;
        }
        self.applied = self.applied.max(index);
        self.restoring = self.restoring.filter(|upto| *upto > index);
    }

    /// Records that the state machine lacks the state of the newest snapshot.
    pub(crate) const fn forget_applied(&mut self) {
        self.applied = Index::ZERO;
    }

    /// Dispatches nothing until a snapshot at `least` or later is restored.
    pub(crate) const fn await_restore(&mut self, least: Index) {
        self.restoring = Some(least);
    }

    /// Skips the entries up to `index`, which a snapshot replaces.
    pub(crate) fn skip_to(&mut self, index: Index) {
        self.first_snapshot = FirstSnapshot::Unneeded;
        self.next = index.next();
        self.restoring = if index > self.applied {
            Some(index)
        } else {
            None
        };
        self.loaded.clear();
        self.schedule.skip_to(index);
    }

    pub(crate) const fn schedule(&self) -> &SnapshotSchedule {
        &self.schedule
    }

    /// Returns whether the options, a request, a new member or a compaction require a snapshot, and
    /// no snapshot is in progress.
    pub(crate) fn is_snapshot_due(&self) -> bool {
        let is_needed =
            matches!(self.first_snapshot, FirstSnapshot::DueAfter(index) if self.next > index);
        !self.snapshotting
            && (self.is_snapshot_requested
                || self.schedule.is_due()
                || is_needed
                || self.compaction == Compaction::Wanted)
    }

    /// Sets whether a request waits for a snapshot. If so, a snapshot is due regardless of the
    /// options.
    pub(crate) const fn want_snapshot(&mut self, wanted: bool) {
        self.is_snapshot_requested = wanted;
    }

    /// Returns whether automatic snapshots are enabled.
    pub(crate) fn takes_snapshots(&self) -> bool {
        self.config.snapshot_every_bytes > 0
    }

    /// Returns whether the log still begins at entry 1 although the state may hold data that no
    /// entry contains.
    pub(crate) fn lacks_first_snapshot(&self) -> bool {
        self.first_snapshot != FirstSnapshot::Unneeded
    }

    /// Records that the state may hold data that no entry contains. A snapshot is possible once
    /// entry `after` is dispatched.
    pub(crate) fn guard_first_entry(&mut self, after: Index) {
        self.first_snapshot = FirstSnapshot::Deferred(after.max(Index(1)));
    }

    /// Schedules the snapshot that replaces entry 1, because a new member needs the initial state.
    pub(crate) const fn replace_first_entry(&mut self) {
        if let FirstSnapshot::Deferred(after) = self.first_snapshot {
            self.first_snapshot = FirstSnapshot::DueAfter(after);
        }
    }

    /// Marks a snapshot as in progress if it is due. Returns whether it was due.
    pub(crate) fn begin_snapshot_if_due(&mut self) -> bool {
        let due = self.is_snapshot_due();
        if due {
            self.snapshotting = true;
            self.compaction = if self.compaction == Compaction::Wanted {
                Compaction::Begun
            } else {
                Compaction::ByPolicy
            };
            if matches!(self.first_snapshot, FirstSnapshot::DueAfter(index) if self.next > index) {
                self.first_snapshot = FirstSnapshot::Begun;
            }
            self.schedule.begin_interval();
        }
        due
    }

    /// Records that a snapshot has succeeded or failed.
    pub(crate) fn end_snapshot(&mut self) {
        self.snapshotting = false;
    }

    /// Returns the part of `keep_bytes` that the entries between the start and the newest snapshot
    /// do not fill.
    pub(crate) fn bytes_to_keep_before_start(&self) -> u64 {
        if self.compaction == Compaction::Begun {
            return 0;
        }
        let behind_snapshot = self.bytes_total - self.schedule.bytes_since_snapshot();
        self.config.keep_bytes.saturating_sub(behind_snapshot)
    }

    /// Returns the first index to retain behind a snapshot at `index`. Other members need the log
    /// from `needed` on. Later calls must not pass a lower `index`.
    pub(crate) fn keep_from(&mut self, index: Index, needed: Index) -> Index {
        let tail = self.tail_from(index, needed);
        match std::mem::replace(&mut self.first_snapshot, FirstSnapshot::Unneeded) {
            FirstSnapshot::Unneeded => tail,
            FirstSnapshot::Deferred(_) | FirstSnapshot::DueAfter(_) | FirstSnapshot::Begun => {
                tail.max(SECOND_ENTRY)
            }
        }
    }

    /// Returns the first index that `keep_bytes` retains behind a snapshot at `index`.
    pub(super) fn keep_bytes_from(&self, index: Index) -> Index {
        if self.compaction == Compaction::Begun {
            index.next()
        } else {
            self.usual_offsets.back_from(index, self.config.keep_bytes)
        }
    }

    /// Returns the first index to retain according to `keep_bytes`, and to `keep_bytes_max` for
    /// members that need the log from `needed` on.
    fn tail_from(&mut self, index: Index, needed: Index) -> Index {
        let NodeConfig {
            keep_bytes,
            keep_bytes_max,
            ..
        } = *self.config;
        let usual = self.keep_bytes_from(index);
        let lowest_allowed = self.lagging_offsets.back_from(index, keep_bytes_max);
        // If only the entry count triggers snapshots, nothing else bounds the sampled offsets.
        self.usual_offsets.forget_before(usual);
        self.lagging_offsets.forget_before(lowest_allowed);
        if needed > index {
            return usual;
        }
        // The entries that were last sent to lagging members may be lost, and needed again.
        let wanted = self.lagging_offsets.back_from(needed.prev(), keep_bytes);
        usual.min(wanted.max(lowest_allowed))
    }
}

#[cfg(test)]
mod tests;
