//! The methods of [`Replica`] that dispatch committed entries to the state machine, and compact the
//! log after a snapshot.
//!
//! An entry is *dispatched* once it is passed to the state machine. A snapshot's *mark* names its
//! last entry, and the membership as of that entry. The *agreed version* is the version that all
//! members support, as the log records it. *Log time* is the timestamp of entries, which is equal
//! on all nodes.

use std::ops::Range;

use quorate_consensus_api::{
    Engine, Entry, EntryKind, Error, Event, Index, LogTime, Membership, SnapshotMark, StorageError,
    Time,
};

use crate::apply::Apply;
use crate::apply::apply_queue::SECOND_ENTRY;
use crate::apply::retention::NO_INDEX;
use crate::apply::schedule::Rank;
use crate::cluster_version::ClusterVersion;
use crate::context::outputs::{ApplyWork, Load, LoadPurpose};
use crate::format::agreement::Agreement;
use crate::replica::Replica;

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

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Dispatches committed entries to the state machine, within the byte budgets. An entry must be
    /// durable on this node, unless `apply_ahead_bytes_max` allows running ahead.
    pub(crate) fn apply_committed(&mut self) {
        if self.apply.repairs.has_work() {
            self.advance_repairs();
        }
        if self.transfers.fetch.is_some() {
            return self.request_state();
        }
        let durable = self.log.durable_commit();
        self.apply.queue.mark_durable_upto(durable);
        while self.apply.queue.next() <= self.log.commit && self.apply.queue.has_capacity() {
            let next = self.apply.queue.next();
            let is_ahead = next > durable;
            if is_ahead && !self.apply.queue.may_run_ahead() {
                break;
            }
            let entry = self
                .apply
                .queue
                .take_loaded()
                .or_else(|| self.log.cache.get(next).cloned());
            let Some(entry) = entry else {
                if is_ahead {
                    break;
                }
                return self
                    .apply
                    .queue
                    .read_upto(durable, self.log.blocks.epoch(), &mut self.cx);
            };
            if next == Index(1)
                && let Err(cause) = self.members.before_log.check(&self.cx)
            {
                return self.stop(cause);
            }
            // A replay has no turns, because a persistent state may be ahead of its entries.
            let rank = Rank::among(self.engine.membership().voters(), self.cx.identity.node)
                .filter(|_| next > self.apply.recovered);
            self.apply.queue.dispatch(entry.record_len(), durable, rank);
            self.apply.history.times.record(next, entry.time);
            if let Some(members) = membership_in(&entry) {
                self.members
                    .record_membership(self.cx.now, entry.index, members);
            }
            if !self.members.is_steady() {
                self.members.removal.record_committed(self.cx.now, next);
            }
            self.log_clock.observe_entry(self.cx.now, &entry);
            if let Some(Agreement {
                version,
                cluster_id,
            }) = Agreement::in_entry(&entry)
            {
                if let Some(id) = cluster_id {
                    self.cluster_id_committed(id);
                }
                self.version_agreed(version);
            }
            let tickets = self.requests.proposals.take(self.cx.now, entry.proposal);
            self.out.apply.push(ApplyWork::Entry { entry, tickets });
        }
        self.requests
            .mark_dispatched_before(self.apply.queue.next());
        // A node that waits to be added does not know the membership that a snapshot has to record.
        let is_due =
            self.apply.queue.is_snapshot_due() && !self.engine.membership().voters().is_empty();
        // A damaged snapshot is never replaced at its own index.
        let is_due = is_due
            && !self
                .apply
                .repairs
                .is_damaged(self.apply.queue.next().prev());
        let is_early = is_due && self.apply.queue.schedule().is_due_early();
        // A snapshot must not contain entries that are not durable in this node's log.
        if is_due
            && self.apply.queue.next() <= durable.next()
            && self.apply.queue.begin_snapshot_if_due()
        {
            self.apply.snapshot_times.snapshot_start = Some(self.moment());
            self.apply.is_snapshot_early = is_early;
            self.out.apply.push(ApplyWork::Snapshot);
        }
    }

    /// Returns the applied entries from `first` on, for a change stream. Cached entries are
    /// returned up to about `bytes_max` bytes.
    pub fn applied_entries(&self, first: Index, bytes_max: usize) -> AppliedEntries {
        if first <= self.log.compacted {
            return AppliedEntries::Compacted(self.log.compacted);
        }
        let last = self.apply.queue.applied().min(self.log.commit);
        let mut cached = Vec::new();
        let mut bytes = 0;
        let mut next = first;
        while next <= last
            && bytes < bytes_max
            && let Some(entry) = self.log.cache.get(next)
        {
            cached.push(entry.clone());
            bytes += entry.record_len();
            next = next.next();
        }
        let durable = last.min(self.log.durable_commit());
        if cached.is_empty() && first <= durable {
            return AppliedEntries::InLog(first..durable.next());
        }
        AppliedEntries::Cached(cached)
    }

    /// Returns the last compacted index.
    pub const fn compacted_index(&self) -> Index {
        self.log.compacted
    }

    /// Returns whether the stagger made the last snapshot begin before the end of its interval.
    pub const fn is_snapshot_early(&self) -> bool {
        self.apply.is_snapshot_early
    }

    /// Reports the size in bytes of the newest snapshot, which
    /// [`NodeConfig::snapshot_interval_grows`](crate::NodeConfig) depends on.
    pub fn set_snapshot_bytes(&mut self, bytes: u64) {
        self.apply.queue.set_snapshot_bytes(bytes);
    }

    /// Reports the result of an [`Action::Load`](crate::Action::Load).
    pub fn loaded(&mut self, now: Time, load: &Load, entries: Result<Vec<Entry>, StorageError>) {
        self.cx.now = now;
        if self.apply.history.is_measuring(load) {
            return self.measure(entries);
        }
        let entries = match entries {
            Ok(entries) => entries,
            Err(error) => return self.load_failed(load, &error),
        };
        match load.purpose {
            LoadPurpose::Peer(to) => {
                self.log.blocks.store_loaded(to, load.epoch, entries);
                self.step(Event::Loaded { to });
            }
            LoadPurpose::Apply => {
                let first = load.range.start;
                if first == self.apply.queue.next()
                    && entries.first().is_none_or(|entry| entry.index != first)
                {
                    return self.stop(format!("the log lacks entry {first}, which is committed"));
                }
                self.apply.queue.store_loaded(first, entries);
            }
        }
    }

    /// Reports that the state machine has applied all entries up to `index`.
    pub fn applied(&mut self, index: Index) {
        self.apply.queue.mark_applied_upto(index);
    }

    /// Reports the agreed version in the snapshot that the state machine was restored from.
    /// Agreement entries need no report.
    pub fn version_agreed(&mut self, version: ClusterVersion) {
        self.members.versions.agree(version);
        self.store_origin();
    }

    /// Reports that an entry or a snapshot has the log time `time`.
    pub fn log_time_passes(&mut self, now: Time, time: LogTime) {
        self.log_clock.observe(now, time);
    }

    /// Requests a snapshot of all entries dispatched so far. An existing snapshot is enough if it
    /// covers them. `ticket` is returned in
    /// [`Action::AnswerSnapshot`](crate::Action::AnswerSnapshot).
    pub fn take_snapshot(&mut self, ticket: u64) {
        let is_member =
            self.members.bootstrap.is_none() && !self.engine.membership().voters().is_empty();
        self.apply.take_snapshot(ticket, is_member, &mut self.cx);
    }

    /// Reports that the snapshot requested by [`ApplyWork::Snapshot`] is durable, or has failed.
    pub fn snapshot_taken(&mut self, now: Time, mark: Result<SnapshotMark, String>) {
        self.cx.now = now;
        self.apply.queue.end_snapshot();
        self.apply
            .snapshot_times
            .end_snapshot(now, mark.is_ok(), &self.cx.config);
        self.apply.repairs.end_snapshot(now, mark.is_err());
        self.cx.warnings.clear_snapshot_failure();
        if self.is_saving_initial_state() {
            return self.initial_state_saved(mark.map(|mark| mark.index));
        }
        match mark {
            Ok(mark) => {
                self.apply.snapshot = self.apply.snapshot.max(mark.index);
                if mark.index <= self.cx.engine_status.commit {
                    self.trim_log(Some(mark));
                }
            }
            Err(cause) => {
                self.cx.warnings.now = now;
                self.cx
                    .warnings
                    .warn_of_snapshot_failure(self.cx.identity.node, &cause);
                let error = Error::Refused {
                    reason: format!("a snapshot could not be taken: {cause}"),
                };
                self.apply.fail_snapshot_waiters(&error, &mut self.cx);
            }
        }
    }

    /// Requests a snapshot and a compaction, because a host's shared log needs the space.
    /// `keep_bytes` does not apply to that compaction.
    pub fn request_compaction(&mut self) {
        let apply = &mut self.apply;
        let is_retained =
            apply.retention.retained_behind.is_some() || apply.history.held_behind.is_some();
        if is_retained && apply.queue.is_compaction_current(apply.snapshot) {
            // Another snapshot of the same state would free nothing.
            self.compact_again();
        } else {
            apply.queue.want_compaction();
        }
    }

    /// Compacts the log behind the snapshot `new`, but retains the entries that other members need.
    /// With `None`, compacts behind the previous snapshot once no member needs its entries.
    #[cold]
    pub(crate) fn trim_log(&mut self, new: Option<SnapshotMark>) {
        let retention = &mut self.apply.retention;
        // On a full disk, freeing space has priority.
        let needed = if self.log.disk_space.is_full() {
            NO_INDEX
        } else {
            retention
                .lowest_needed(self.cx.now)
                .min(self.transfers.needed())
        };
        let is_free = |mark: &mut SnapshotMark| needed > mark.index;
        let Some(mark) = new.or_else(|| retention.retained_behind.take_if(is_free)) else {
            return;
        };
        let mut history_from = self.history_from();
        let Apply {
            queue,
            retention,
            repairs,
            history,
            ..
        } = &mut self.apply;
        if queue.lacks_first_snapshot() {
            history_from = history_from.max(SECOND_ENTRY);
        }
        let usual = queue.keep_from(mark.index, needed);
        let keep_from = usual.min(history_from).max(repairs.keep_from_min());
        history.held_behind = (history_from < usual).then(|| mark.clone());
        retention.retained_behind = (needed <= mark.index).then(|| mark.clone());
        self.step(Event::SnapshotTaken { mark, keep_from });
    }
}

/// Returns the membership that `entry` holds, or `None` for another kind of entry.
fn membership_in(entry: &Entry) -> Option<Membership> {
    if entry.kind != EntryKind::Membership {
        return None;
    }
    Membership::decode(&entry.body).ok()
}
