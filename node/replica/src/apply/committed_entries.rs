//! Dispatches committed entries to the state machine, and compacts the log after a snapshot.

use std::ops::Range;

use quorate_consensus_api::{Engine, Entry, Error, Event, Index, Membership, SnapshotMark, Time};
use quorate_mutation::mutated;

use crate::apply::Apply;
use crate::apply::apply_queue::SECOND_ENTRY;
use crate::apply::retention::NO_INDEX;
use crate::apply::schedule::Rank;
use crate::apply::snapshot_stall::Moment;
use crate::context::Context;
use crate::log::LogState;
use crate::log_time::LogClock;
use crate::read_level::ReadLevel;
use crate::requests::freshness::Freshness;

/// The place of the applied entries from a given index on.
#[derive(Debug)]
pub enum AppliedEntries {
    /// The log is compacted up to this index, which is at least the given index.
    Compacted(Index),
    /// The first entries, from the cache. Empty if the given index is not applied yet.
    Cached(Vec<Entry>),
    /// The entries have to be read from the log.
    InLog(Range<Index>),
}

/// The next committed entry for the state machine.
#[derive(Debug)]
pub(crate) enum NextEntry {
    Ready(Entry),
    /// The entry is being read from the log.
    Loading,
    /// No entry may be dispatched now.
    Unavailable,
}

impl Apply {
    /// Returns the next entry to dispatch, within the byte budgets. The entry must be at most
    /// `durable`, unless `apply_ahead_bytes_max` allows running ahead.
    #[inline]
    pub(crate) fn next_entry<M>(
        &mut self,
        durable: Index,
        log: &LogState<M>,
        cx: &mut Context,
    ) -> NextEntry {
        let next = self.queue.next();
        if next > log.commit() || !self.queue.has_capacity() {
            return NextEntry::Unavailable;
        }
        let is_ahead = next > durable;
        if is_ahead && !self.queue.may_run_ahead() {
            return NextEntry::Unavailable;
        }
        match self
            .queue
            .take_loaded()
            .or_else(|| log.cache.get(next).cloned())
        {
            Some(entry) => NextEntry::Ready(entry),
            None if is_ahead => NextEntry::Unavailable,
            None => {
                self.queue.read_upto(durable, log.blocks.epoch(), cx);
                NextEntry::Loading
            }
        }
    }

    /// Records that the result of [`next_entry`](Self::next_entry) is dispatched.
    #[inline]
    pub(crate) fn dispatch(
        &mut self,
        entry: &Entry,
        durable: Index,
        effective: &Membership,
        cx: &Context,
    ) {
        let next = self.queue.next();
        // A replay has no turns, because a persistent state may be ahead of its entries.
        let rank =
            Rank::among(effective.voters(), cx.identity.node).filter(|_| next > self.recovered);
        self.queue.dispatch(entry.record_len(), durable, rank);
        self.history.times.record(next, entry.time);
    }

    /// Returns whether the state machine has to take a snapshot now, and records its start.
    #[inline]
    pub(crate) fn begin_snapshot_if_due<M>(
        &mut self,
        durable: Index,
        engine: &impl Engine,
        log: &LogState<M>,
        cx: &Context,
    ) -> bool {
        // A node that waits to be added does not know the membership that a snapshot has to record.
        let is_due = self.queue.is_snapshot_due() && !engine.membership().voters().is_empty();
        // A damaged snapshot is never replaced at its own index.
        let is_due = is_due && !self.repairs.is_damaged(self.queue.next().prev());
        let is_early = is_due && self.queue.schedule().is_due_early();
        // A snapshot must not contain entries that are not durable in this node's log.
        if is_due && self.queue.next() <= durable.next() && self.queue.begin_snapshot_if_due() {
            self.snapshot_times.snapshot_start = Some(Moment::of(log, cx));
            self.is_snapshot_early = is_early;
            return true;
        }
        false
    }

    /// Returns whether this node has a leader, and committed entries wait because the state machine
    /// has a backlog.
    pub(crate) fn is_behind(&self, commit: Index, cx: &Context) -> bool {
        let queue = &self.queue;
        cx.engine_status.leader.is_some() && queue.next() <= commit && !queue.has_capacity()
    }

    /// Returns whether all committed entries are applied, and no snapshot is due or in progress.
    pub(crate) fn has_applied_all(&self, commit: Index) -> bool {
        self.queue.is_idle()
            && self.queue.applied() == commit
            && self.waiters.is_empty()
            && !self.repairs.is_pending()
    }

    /// Returns whether a node that waits for a snapshot accepts a read at `level`.
    #[cold]
    pub(crate) fn admits_while_lagging(
        &self,
        now: Time,
        level: ReadLevel,
        freshness: &Freshness,
    ) -> bool {
        match level {
            // The caller of such a read wants this node's state, and would not ask another member.
            ReadLevel::AtLeast(Index::ZERO) => true,
            _ if self.queue.is_restoring() => false,
            // The old state remains readable during a transfer.
            ReadLevel::AtLeast(index) => index <= self.queue.applied(),
            ReadLevel::Stale { max_lag } => {
                let age = freshness.age(now);
                age.is_some_and(|age| age <= max_lag)
            }
            ReadLevel::Linearizable | ReadLevel::Lease => false,
        }
    }

    /// Returns the applied entries from `first` on, for a change stream. Cached entries are
    /// returned up to about `bytes_max` bytes.
    pub(crate) fn applied_entries<M>(
        &self,
        first: Index,
        bytes_max: usize,
        log: &LogState<M>,
    ) -> AppliedEntries {
        if first <= log.compacted() {
            return AppliedEntries::Compacted(log.compacted());
        }
        let last = self.queue.applied().min(log.commit());
        let mut cached = Vec::new();
        let mut bytes = 0;
        let mut next = first;
        while next <= last
            && bytes < bytes_max
            && let Some(entry) = log.cache.get(next)
        {
            cached.push(entry.clone());
            bytes += entry.record_len();
            next = next.next();
        }
        let durable = last.min(log.durable_commit());
        if cached.is_empty() && first <= durable {
            return AppliedEntries::InLog(first..durable.next());
        }
        AppliedEntries::Cached(cached)
    }

    /// Returns whether the stagger made the last snapshot begin before the end of its interval.
    pub(crate) const fn is_snapshot_early(&self) -> bool {
        self.is_snapshot_early
    }

    /// Stores the entries that were read from `first` on. Fails with the cause of a stop if the log
    /// lacks the next entry.
    pub(crate) fn store_loaded(&mut self, first: Index, entries: Vec<Entry>) -> Result<(), String> {
        if first == self.queue.next() && entries.first().is_none_or(|entry| entry.index != first) {
            return Err(format!("the log lacks entry {first}, which is committed"));
        }
        self.queue.store_loaded(first, entries);
        Ok(())
    }

    /// Withholds entry 1 from new members if the cluster was bootstrapped without an origin, and so
    /// may have an initial state. A snapshot is possible once the entries up to `applied` are
    /// dispatched.
    pub(crate) fn guard_first_entry<M>(
        &mut self,
        applied: Index,
        effective: &Membership,
        log: &LogState<M>,
        cx: &Context,
    ) {
        let has_initial_digest = cx
            .origin
            .get()
            .is_some_and(|origin| origin.initial.is_some());
        let has_joined =
            effective.members().next().is_some() || cx.engine_status.last > Index::ZERO;
        if !has_initial_digest && has_joined && log.compacted() == Index::ZERO {
            self.queue.guard_first_entry(applied);
        }
    }

    /// Records that the snapshot of the initial state is durable, and ends at `index`.
    pub(crate) fn begin_after(&mut self, index: Index) {
        self.queue.mark_applied_upto(index);
        self.queue.skip_to(index);
        self.snapshot = index;
    }

    /// Records that the state machine begins to restore a peer's snapshot, which ends at `index`.
    pub(crate) fn begin_restore<M>(&mut self, index: Index, log: &LogState<M>, cx: &Context) {
        self.snapshot = self.snapshot.max(index);
        self.queue.skip_to(index);
        self.snapshot_times.restore_start = Some(Moment::of(log, cx));
    }

    /// Records that the snapshot in progress has succeeded or failed.
    pub(crate) fn end_snapshot(&mut self, has_succeeded: bool, cx: &mut Context) {
        self.queue.end_snapshot();
        self.snapshot_times
            .end_snapshot(cx.now, has_succeeded, &cx.config);
        self.repairs.end_snapshot(cx.now, !has_succeeded);
        cx.warnings.clear_snapshot_failure();
    }

    /// Records a durable snapshot that ends at `index`.
    pub(crate) fn record_snapshot(&mut self, index: Index) {
        self.snapshot = self.snapshot.max(index);
    }

    /// Returns the last index of the newest snapshot.
    pub(crate) const fn snapshot(&self) -> Index {
        self.snapshot
    }

    /// Warns of a failed snapshot, and fails the requests that wait for it.
    pub(crate) fn snapshot_failed(&mut self, cause: &str, cx: &mut Context) {
        cx.warnings.now = cx.now;
        cx.warnings
            .warn_of_snapshot_failure(cx.identity.node, cause);
        let error = Error::Refused {
            reason: format!("a snapshot could not be taken: {cause}"),
        };
        self.fail_snapshot_waiters(&error, cx);
    }

    /// Schedules a compaction that ignores `keep_bytes`, after a snapshot if that frees more.
    pub(crate) fn request_compaction(&mut self) {
        let is_retained =
            self.retention.retained_behind.is_some() || self.history.held_behind.is_some();
        if is_retained && self.queue.is_compaction_current(self.snapshot) {
            // Another snapshot of the same state would free nothing.
            self.compact_again();
        } else {
            self.queue.want_compaction();
        }
    }

    /// Returns the event that compacts the log behind the snapshot `new`, but retains the entries
    /// that other members and archivers need. With `None`, compacts behind the previous snapshot once no member
    /// needs its entries.
    #[cold]
    pub(crate) fn trim_log<M>(
        &mut self,
        new: Option<SnapshotMark>,
        needed_by_members: Index,
        log: &LogState<M>,
        log_clock: &LogClock,
        cx: &mut Context,
    ) -> Option<Event<'static, M>> {
        let retention = &mut self.retention;
        // Freeing space has priority, before the log has to use the disk's reserve.
        let mut lacks_space = self.history.lacks_space(log);
        if mutated("node/log-retained-on-low-disk") {
            lacks_space = log.disk_space.is_full();
        }
        let needed = if lacks_space {
            NO_INDEX
        } else {
            needed_by_members.min(retention.lowest_archiving(cx.now))
        };
        let is_free = |mark: &mut SnapshotMark| needed > mark.index;
        let mark = new.or_else(|| retention.retained_behind.take_if(is_free))?;
        let mut history_from = self.history_from(log, log_clock, cx);
        let mut keep_from_min = self.repairs.keep_from_min();
        if self.queue.lacks_first_snapshot() {
            keep_from_min = keep_from_min.max(SECOND_ENTRY);
            history_from = history_from.max(SECOND_ENTRY);
        }
        let replay_from =
            self.replay_from(mark.index, history_from, keep_from_min, log, &cx.config);
        let history_from = replay_from.unwrap_or(history_from);
        let Self {
            queue,
            retention,
            history,
            ..
        } = self;
        let usual = queue.keep_from(mark.index, needed);
        let keep_from = usual.min(history_from).max(keep_from_min);
        history.held_behind = (history_from < usual).then(|| mark.clone());
        retention.retained_behind = (needed <= mark.index).then(|| mark.clone());
        Some(Event::SnapshotTaken { mark, keep_from })
    }

    /// Returns whether the log retains entries behind the snapshot that it may free later.
    pub(crate) const fn is_trim_pending(&self) -> bool {
        self.retention.retained_behind.is_some()
    }
}
