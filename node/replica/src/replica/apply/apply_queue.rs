//! [`ApplyQueue`]: committed entries on their way to the state machine, and when a snapshot is due.

use std::collections::VecDeque;
use std::sync::Arc;

use consensus_api::{Entry, Index};

use crate::options::NodeConfig;
use crate::replica::apply::log_offsets::LogOffsets;
use crate::replica::context::Context;
use crate::replica::outputs::{Action, Load, LoadPurpose};

/// What the state machine was given, and what it has applied.
#[derive(Debug)]
pub(crate) struct ApplyQueue {
    config: Arc<NodeConfig>,
    bytes_max: usize,
    /// The next entry to hand over.
    next: Index,
    applied: Index,
    /// Entries handed over and not applied yet, with their bytes.
    under_way: VecDeque<(Index, usize)>,
    bytes_under_way: usize,
    /// The last entry of the snapshot that is being restored.
    restoring: Option<Index>,
    /// So many bytes may be handed over before they are durable here.
    ahead_bytes_max: usize,
    /// Entries handed over that are not durable here yet, with their bytes.
    ahead: VecDeque<(Index, usize)>,
    bytes_ahead: usize,
    /// Entries read from disk, from `next` on.
    loaded: VecDeque<Entry>,
    loading: bool,
    /// Log handed over since the newest snapshot.
    bytes_since: u64,
    entries_since: u64,
    snapshotting: bool,
    /// A request waits for a snapshot.
    wanted: bool,
    /// The room of its entries is needed.
    compaction: Compaction,
    first_snapshot: FirstSnapshot,
    /// How far back the log is kept behind a snapshot: usually, and for members that lag.
    near: LogOffsets,
    far: LogOffsets,
    bytes_total: u64,
}

/// A cluster that began with a version before 0.1.2 may have a state that is in no entry. A member that got only the log would lack it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum FirstSnapshot {
    /// It has replaced the first entry, or the cluster began without a state.
    Unneeded,
    /// No new member has needed it yet. The state machine can take it once it has got this entry.
    Deferred(Index),
    /// It is taken as soon as the state machine has got this entry.
    DueAfter(Index),
    /// It is being taken. If that fails, the next snapshot follows the policy.
    Begun,
}

/// Behind the first snapshot the log keeps nothing before this. A member without a log is then sent the snapshot.
const SECOND_ENTRY: Index = Index(2);

/// When the log is compacted, and how far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Compaction {
    ByPolicy,
    /// The log is shared, and the room of these entries is needed: a snapshot is due.
    Wanted,
    /// Behind the snapshot under way only what lagging members need is kept.
    Begun,
}

/// The largest and smallest distance between two points of the log whose offset is remembered.
const POINT_BYTES_MAX: u64 = 256 << 10;
const POINT_BYTES_MIN: u64 = 512;

impl ApplyQueue {
    pub(crate) fn new(options: &Arc<NodeConfig>, applied: Index) -> Self {
        let NodeConfig { snapshot_every_bytes, keep_bytes, keep_bytes_max, .. } = **options;
        let apart = (keep_bytes / 16).clamp(POINT_BYTES_MIN, POINT_BYTES_MAX);
        let far_apart = (keep_bytes_max / 1024).max(POINT_BYTES_MIN);
        Self {
            config: options.clone(),
            bytes_max: options.apply_bytes_max,
            ahead_bytes_max: options.apply_ahead_bytes_max,
            ahead: VecDeque::new(),
            bytes_ahead: 0,
            next: applied.next(),
            applied,
            under_way: VecDeque::new(),
            bytes_under_way: 0,
            restoring: None,
            loaded: VecDeque::new(),
            loading: false,
            bytes_since: 0,
            entries_since: 0,
            snapshotting: false,
            wanted: false,
            compaction: Compaction::ByPolicy,
            first_snapshot: FirstSnapshot::Unneeded,
            near: LogOffsets::new(apart, keep_bytes.saturating_add(snapshot_every_bytes)),
            far: LogOffsets::new(far_apart, keep_bytes_max.saturating_add(snapshot_every_bytes)),
            bytes_total: 0,
        }
    }

    /// Whether the state machine has nothing to do, and no snapshot is due.
    pub(crate) fn is_idle(&self) -> bool {
        self.applied.next() == self.next
            && !self.loading
            && !self.snapshotting
            && !self.is_restoring()
            && !self.is_snapshot_due()
    }

    pub(crate) const fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    pub(crate) fn want_compaction(&mut self) {
        if self.takes_snapshots() && !self.snapshotting && self.applied.0 > 0 {
            self.compaction = Compaction::Wanted;
        }
    }

    pub(crate) const fn next(&self) -> Index {
        self.next
    }

    pub(crate) const fn applied(&self) -> Index {
        self.applied
    }

    /// Has the next entries read from disk, up to this one. `epoch` is that of the log.
    pub(crate) fn read_upto(&mut self, upto: Index, epoch: u64, cx: &mut Context) {
        if !std::mem::replace(&mut self.loading, true) {
            let (range, bytes_max) = (self.next..upto.next(), cx.options.inflight_frame_bytes_max);
            cx.actions.push(Action::Load(Load { purpose: LoadPurpose::Apply, range, bytes_max, epoch }));
        }
    }

    /// The driver has read entries from disk, from `first` on.
    pub(crate) fn loaded(&mut self, first: Index, entries: Vec<Entry>) {
        self.loading = false;
        if first == self.next {
            self.loaded = entries.into();
        }
    }

    /// Entry `next`, if it was read from disk.
    pub(crate) fn take_loaded(&mut self) -> Option<Entry> {
        self.loaded.pop_front().filter(|entry| entry.index == self.next)
    }

    /// Whether the state machine can be given more. While it restores a snapshot it gets nothing: the entries wait on disk, because the
    /// state alone may take all the memory there is.
    pub(crate) const fn has_room(&self) -> bool {
        self.bytes_under_way < self.bytes_max && !self.is_restoring()
    }

    pub(crate) const fn is_restoring(&self) -> bool {
        self.restoring.is_some()
    }

    /// Whether entry `next` may be handed over before it is durable here. When a snapshot is due, it waits for the disk.
    pub(crate) fn may_run_ahead(&self) -> bool {
        self.bytes_ahead < self.ahead_bytes_max && !self.is_snapshot_due()
    }

    /// Everything up to here is durable on this node.
    pub(crate) fn durable_upto(&mut self, index: Index) {
        while self.ahead.front().is_some_and(|(handed, _)| *handed <= index) {
            self.bytes_ahead -= self.ahead.pop_front().map_or(0, |(_, bytes)| bytes);
        }
    }

    /// Entry `next` is handed over. Everything up to `durable` is durable on this node.
    pub(crate) fn hand_over(&mut self, bytes: usize, durable: Index) {
        if self.next > durable {
            self.ahead.push_back((self.next, bytes));
            self.bytes_ahead += bytes;
        }
        self.under_way.push_back((self.next, bytes));
        self.bytes_under_way += bytes;
        self.bytes_total += bytes as u64;
        self.bytes_since += bytes as u64;
        self.entries_since += 1;
        self.near.pass(self.next, self.bytes_total);
        self.far.pass(self.next, self.bytes_total);
        self.next = self.next.next();
    }

    /// The state machine has applied everything up to here.
    pub(crate) fn applied_upto(&mut self, index: Index) {
        while self.under_way.front().is_some_and(|(handed, _)| *handed <= index) {
            self.bytes_under_way -= self.under_way.pop_front().map_or(0, |(_, bytes)| bytes);
        }
        self.applied = self.applied.max(index);
        self.restoring = self.restoring.filter(|upto| *upto > index);
    }

    /// A snapshot replaces everything up to `index`.
    pub(crate) fn skip_to(&mut self, index: Index) {
        self.first_snapshot = FirstSnapshot::Unneeded;
        self.next = index.next();
        self.restoring = Some(index).filter(|upto| *upto > self.applied);
        self.loaded.clear();
        self.bytes_since = 0;
        self.entries_since = 0;
    }

    pub(crate) fn is_snapshot_due(&self) -> bool {
        let NodeConfig { snapshot_every_bytes, snapshot_every_entries, .. } = *self.config;
        let by_entries = snapshot_every_entries > 0 && self.entries_since >= snapshot_every_entries;
        let says_policy =
            snapshot_every_bytes > 0 && (self.bytes_since >= snapshot_every_bytes || by_entries);
        let is_needed = matches!(self.first_snapshot, FirstSnapshot::DueAfter(index) if self.next > index);
        !self.snapshotting
            && (self.wanted || says_policy || is_needed || self.compaction == Compaction::Wanted)
    }

    /// Sets whether a request waits for a snapshot, whatever the policy says.
    pub(crate) const fn want_snapshot(&mut self, wanted: bool) {
        self.wanted = wanted;
    }

    /// Whether snapshots are taken without a request.
    pub(crate) fn takes_snapshots(&self) -> bool {
        self.config.snapshot_every_bytes > 0
    }

    /// Whether the log still begins with its first entry, though the state holds data that no entry does.
    pub(crate) fn lacks_first_snapshot(&self) -> bool {
        self.first_snapshot != FirstSnapshot::Unneeded
    }

    /// The state may hold data that is in no entry. The state machine can take a snapshot once it has got entry `after`.
    pub(crate) fn guard_first_entry(&mut self, after: Index) {
        self.first_snapshot = FirstSnapshot::Deferred(after.max(Index(1)));
    }

    /// A new member needs that state: a snapshot replaces entry 1, whatever the policy says.
    pub(crate) const fn replace_first_entry(&mut self) {
        if let FirstSnapshot::Deferred(after) = self.first_snapshot {
            self.first_snapshot = FirstSnapshot::DueAfter(after);
        }
    }

    /// Whether a snapshot is due. It then counts as being taken.
    pub(crate) fn snapshot_due(&mut self) -> bool {
        let due = self.is_snapshot_due();
        if due {
            self.snapshotting = true;
            self.compaction =
                if self.compaction == Compaction::Wanted { Compaction::Begun } else { Compaction::ByPolicy };
            if matches!(self.first_snapshot, FirstSnapshot::DueAfter(index) if self.next > index) {
                self.first_snapshot = FirstSnapshot::Begun;
            }
            self.bytes_since = 0;
            self.entries_since = 0;
        }
        due
    }

    /// A snapshot was taken, or failed.
    pub(crate) fn snapshot_ended(&mut self) {
        self.snapshotting = false;
    }

    /// The first entry to keep behind a snapshot that covers the log up to `index`, when other members need the log from
    /// `needed` on. No later snapshot covers less.
    pub(crate) fn keep_from(&mut self, index: Index, needed: Index) -> Index {
        let tail = self.tail_from(index, needed);
        match std::mem::replace(&mut self.first_snapshot, FirstSnapshot::Unneeded) {
            FirstSnapshot::Unneeded => tail,
            FirstSnapshot::Deferred(_) | FirstSnapshot::DueAfter(_) | FirstSnapshot::Begun => {
                tail.max(SECOND_ENTRY)
            }
        }
    }

    fn tail_from(&mut self, index: Index, needed: Index) -> Index {
        let NodeConfig { keep_bytes, keep_bytes_max, .. } = *self.config;
        let usual = if self.compaction == Compaction::Begun {
            index.next()
        } else {
            self.near.back_from(index, keep_bytes)
        };
        let at_most = self.far.back_from(index, keep_bytes_max);
        // If snapshots go by entries alone, nothing else bounds what is remembered.
        self.near.forget_before(usual);
        self.far.forget_before(at_most);
        if needed > index {
            return usual;
        }
        // The entries sent to them last may be lost, and needed again.
        let wanted = self.far.back_from(needed.prev(), keep_bytes);
        usual.min(wanted.max(at_most))
    }
}

#[cfg(test)]
mod tests;
