//! [`MergedHistory`]: the logs of all voters of a stopped cluster as one [`History`].
//!
//! The merge selects what a new leader would select if all voters responded. So it needs no quorum
//! sizes, and it keeps every committed entry:
//!
//! * An entry that its log knows to be committed is final.
//! * If logs have no holes, as in Raft, the most up-to-date log has all committed entries (Ongaro
//!   and Ousterhout 2014, section 5.4.1).
//! * Otherwise, as in Paxos, a chosen value has the highest ballot in its slot (Lamport 2001, P2c).
//!   The history ends before the first slot that all logs lack. Entries are applied in order, so no
//!   later entry was acknowledged.

use quorate_consensus_api::{
    Entry, Generation, Index, LogReader, LogSummary, Membership, NodeId, SnapshotMark, StoreId,
};

use crate::recovery::history::{Base, History, HistoryError, HistoryInfo, Until};
use crate::recovery::restore::log_history::READ_BYTES;
use crate::recovery::restore::replay::entry_gone;
use crate::worker::block_on::block_on;

/// Maximum number of entries per read. Each needs a comparison of the logs.
const READ_ENTRIES_MAX: u64 = 1024;

/// The log of a stopped node.
#[derive(Clone)]
pub(super) struct MemberLog<R> {
    pub(super) node: NodeId,
    pub(super) store: StoreId,
    pub(super) summary: LogSummary,
    /// The last entry of the newest snapshot, and the membership as of that entry.
    pub(super) snapshot: SnapshotMark,
    /// The index of the oldest entry that can be read.
    pub(super) first: Index,
    /// The highest index that is known to be committed.
    pub(super) committed: Index,
    /// The index of the last entry before the first gap.
    pub(super) last: Index,
    /// The generation of the entry `last`.
    pub(super) generation: Generation,
    pub(super) has_holes: bool,
    pub(super) reader: R,
}

impl<R> MemberLog<R> {
    /// Returns the generation of the entry `index`, if that entry can be read.
    fn generation_at(&self, index: Index) -> Option<Generation> {
        let is_readable = self.first <= index && (self.has_holes || index <= self.last);
        self.summary.generation_at(index).filter(|_| is_readable)
    }

    /// Returns whether this log has the entries that `other` has compacted, for logs without holes.
    fn leads_up_to(&self, other: &Self) -> bool {
        let boundary = other.first.prev();
        let generation = if boundary == other.snapshot.index {
            other.snapshot.generation
        } else {
            other.summary.compacted_generation
        };
        self.generation_at(boundary) == Some(generation)
    }
}

/// The snapshot of one member, and the merged entries that follow it. All methods block.
pub(super) struct MergedHistory<R> {
    /// The member's log, which supplies the base.
    pub(super) own: MemberLog<R>,
    own_history: Box<dyn History>,
    /// The logs that decide the entries, in the order of their node IDs.
    logs: Vec<MemberLog<R>>,
    info: HistoryInfo,
}

impl<R> MergedHistory<R> {
    pub(super) fn new(
        own: MemberLog<R>,
        own_history: Box<dyn History>,
        logs: Vec<MemberLog<R>>,
    ) -> Self {
        let info = own_history.info().clone();
        let mut merged = Self {
            own,
            own_history,
            logs,
            info,
        };
        merged.retain(|_| true);
        merged
    }

    pub(super) fn logs(&self) -> &[MemberLog<R>] {
        &self.logs
    }

    /// Merges only the logs of the nodes for which `keeps` returns true.
    pub(super) fn retain(&mut self, keeps: impl Fn(NodeId) -> bool) {
        self.logs.retain(|log| keeps(log.node));
        let committed = self.logs.iter().map(|log| log.committed).max();
        self.info.committed = committed.unwrap_or_default();
        self.info.last = self.info.committed;
        while self.newest(self.info.last.next()).is_some() {
            self.info.last = self.info.last.next();
        }
    }

    /// Returns the log whose entry `index` a new leader would select, if that can be known.
    fn newest(&self, index: Index) -> Option<&MemberLog<R>> {
        let logs = self.logs.iter();
        let newest = if self.own.has_holes {
            // A log that has compacted the slot may have been the only log with the chosen value.
            let is_compacted = logs.clone().any(|log| index < log.first);
            logs.max_by_key(|log| log.generation_at(index))
                .filter(|_| !is_compacted)
        } else {
            self.most_up_to_date()
        };
        newest.filter(|log| log.generation_at(index).is_some())
    }

    fn most_up_to_date(&self) -> Option<&MemberLog<R>> {
        self.logs
            .iter()
            .max_by_key(|log| (log.generation, log.last))
    }

    /// Returns a log from which `member` can read the entry `index` of the history.
    fn source<'a>(&'a self, member: &'a MemberLog<R>, index: Index) -> Option<&'a MemberLog<R>> {
        let logs = self.logs.iter().chain([member]);
        let mut holders = logs.filter(|log| log.generation_at(index).is_some());
        let known = holders.clone().find(|log| index <= log.committed);
        known.or_else(|| self.newest(index)).or_else(|| {
            let best = self.most_up_to_date().filter(|best| !best.has_holes)?;
            holders.find(|log| index < best.first && log.leads_up_to(best))
        })
    }

    /// Returns whether all entries after the snapshot of `member` can be read.
    pub(super) fn reaches(&self, member: &MemberLog<R>) -> bool {
        let mut indexes = member.snapshot.index.next().0..=self.info.committed.0;
        indexes.all(|index| self.source(member, Index(index)).is_some())
    }

    /// Returns the newest membership that is known to be committed, and then all later memberships.
    pub(super) fn memberships(&self) -> Result<Vec<Membership>, HistoryError> {
        let Some(log) = self.logs.iter().max_by_key(|log| log.committed) else {
            return Ok(Vec::new());
        };
        let decode = |entry: &Entry| {
            Membership::decode(&entry.body).map_err(|error| HistoryError::Source(error.to_string()))
        };
        let is_committed =
            |entry: &&Entry| log.snapshot.index < entry.index && entry.index <= log.committed;
        let mut memberships = match log.summary.memberships().iter().rfind(is_committed) {
            Some(entry) => vec![decode(entry)?],
            None => vec![log.snapshot.membership.clone()],
        };
        for index in (log.committed.next().0..=self.info.last.0).map(Index) {
            let entries = self.newest(index).map(|log| log.summary.memberships());
            if let Some(entry) = entries.into_iter().flatten().find(|it| it.index == index) {
                memberships.push(decode(entry)?);
            }
        }
        Ok(memberships)
    }
}

impl<R: LogReader> History for MergedHistory<R> {
    fn info(&self) -> &HistoryInfo {
        &self.info
    }

    fn base(&mut self, until: Until) -> Result<Base, HistoryError> {
        self.own_history.base(until)
    }

    fn entries(&mut self, first: Index) -> Result<Vec<Entry>, HistoryError> {
        if first > self.info.last {
            return Ok(Vec::new());
        }
        let source = |index| self.source(&self.own, index);
        let log = source(first).ok_or_else(|| entry_gone(first))?;
        let limit = self.info.last.next().0.min(first.0 + READ_ENTRIES_MAX);
        let has_other_source =
            |index: &u64| source(Index(*index)).is_none_or(|it| it.node != log.node);
        let end = (first.0..limit).find(has_other_source).unwrap_or(limit);
        let entries = block_on(log.reader.read(first..Index(end), READ_BYTES))?;
        if entries.is_empty() {
            return Err(entry_gone(first));
        }
        Ok(entries)
    }
}
