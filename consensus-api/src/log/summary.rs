//! [`LogSummary`]: the metadata of a log, without payloads. A storage reports a summary at startup;
//! engines and nodes keep it up to date.

use std::ops::Range;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::{Entry, EntryKind, Generation, Index, LostTail, Op, SnapshotMark};

/// Consecutive entries with the same generation: `first ..= last`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Run {
    /// The index of the first entry.
    pub first: Index,
    /// The index of the last entry.
    pub last: Index,
    /// The generation of all entries in the run.
    pub generation: Generation,
}

/// The metadata of a log: its bounds, the generation of each entry (as [`Run`]s), its memberships,
/// hard state and snapshot mark.
///
/// To build a summary, pass every operation of the log to [`replay`](Self::replay) in order. A
/// summary takes a few dozen bytes per leader change, regardless of the length of the log.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct LogSummary {
    /// The newest hard state.
    pub hard_state: Option<Bytes>,
    /// The newest snapshot's mark.
    pub snapshot: Option<SnapshotMark>,
    /// The index of the last compacted entry.
    pub compacted: Index,
    /// The generation of the entry at `compacted`.
    pub compacted_generation: Generation,
    /// The commit index that was last persisted. Only a hint: the actual commit index may be
    /// higher.
    pub watermark: Index,
    /// The entries that the storage has cut off, although the node may have acknowledged them. A
    /// storage reports them at each start, until it gets
    /// [`Note::TailRecovered`](crate::Note::TailRecovered). No operation changes this field.
    pub lost_tail: Option<LostTail>,
    /// Whether an operator has accepted the loss of `lost_tail`. The node's votes then count fully,
    /// and its peers still do not take the loss for a rollback of the disk.
    pub is_tail_accepted: bool,
    /// The entries, in ascending order; a gap between runs is a hole in the log.
    runs: SmallVec<[Run; 1]>,
    /// The membership entries, in ascending order.
    memberships: Vec<Entry>,
}

impl LogSummary {
    /// Applies a log operation to the summary.
    pub fn replay(&mut self, op: &Op) {
        match op {
            Op::HardState(bytes) => self.hard_state = Some(bytes.clone()),
            Op::TruncateFrom(from) => self.truncate_from(*from),
            Op::Put(entry) => self.put(entry),
            Op::Compact { upto, generation } => self.compact(*upto, *generation),
            Op::SnapshotMark(mark) => self.snapshot = Some(mark.clone()),
            Op::Watermark(index) => self.watermark = self.watermark.max(*index),
        }
    }

    /// Returns the runs of entries, in ascending order.
    pub fn runs(&self) -> &[Run] {
        &self.runs
    }

    /// Returns the membership entries, in ascending order.
    pub fn memberships(&self) -> &[Entry] {
        &self.memberships
    }

    /// Returns the index of the last entry, or of the last compacted entry if the log is empty.
    #[inline]
    pub fn last(&self) -> Index {
        self.runs.last().map_or(self.compacted, |run| run.last)
    }

    /// Returns the last index that the newest snapshot covers, or 0 without a snapshot.
    pub fn snapshot_index(&self) -> Index {
        self.snapshot
            .as_ref()
            .map_or(Index::ZERO, |mark| mark.index)
    }

    /// Returns the generation of the entry at [`last`](Self::last).
    pub fn last_generation(&self) -> Generation {
        self.runs
            .last()
            .map_or(self.compacted_generation, |run| run.generation)
    }

    /// Returns the generation of the entry at `index`, if the log holds it or was compacted exactly
    /// up to it.
    #[inline]
    pub fn generation_at(&self, index: Index) -> Option<Generation> {
        // Most queries concern the newest entries.
        if let Some(run) = self.runs.last().filter(|run| run.first <= index) {
            return (index <= run.last).then_some(run.generation);
        }
        if index == self.compacted {
            return Some(self.compacted_generation);
        }
        let run = &self.runs[self.runs.partition_point(|run| run.last < index)..];
        run.first()
            .filter(|run| run.first <= index)
            .map(|run| run.generation)
    }

    /// Returns the first index at or above `from` that has no entry.
    pub fn first_hole(&self, from: Index) -> Index {
        let mut hole = from;
        for run in &self.runs[self.runs.partition_point(|run| run.last < from)..] {
            if run.first > hole {
                break;
            }
            hole = run.last.next();
        }
        hole
    }

    /// Puts an entry at its index and replaces any entry there.
    pub fn put(&mut self, entry: &Entry) {
        let index = entry.index;
        let generation = entry.generation;
        if index > self.compacted {
            let is_last = self.last() < index;
            self.insert_range(Run {
                first: index,
                last: index,
                generation,
            });
            if is_last && entry.kind != EntryKind::Membership {
                return; // the common case
            }
            let at = self.memberships.partition_point(|old| old.index < index);
            if self
                .memberships
                .get(at)
                .is_some_and(|old| old.index == index)
            {
                self.memberships.remove(at);
            }
            if entry.kind == EntryKind::Membership {
                self.memberships.insert(at, entry.clone());
            }
        }
    }

    /// Records a run of entries, none of which is a membership entry. Equivalent to calling
    /// [`put`](Self::put) for each entry.
    pub fn put_run(&mut self, run: Run) {
        let first = run.first.max(self.compacted.next());
        if first <= run.last {
            if first <= self.last() {
                self.memberships
                    .retain(|old| old.index < first || old.index > run.last);
            }
            self.insert_range(Run { first, ..run });
        }
    }

    /// Inserts `run` in place of the entries at its indices, and merges it with its neighbours.
    fn insert_range(&mut self, run: Run) {
        // The common case: the run continues the last one.
        if let Some(last) = self.runs.last_mut()
            && last.last.next() == run.first
            && last.last < run.first
            && last.generation == run.generation
        {
            last.last = run.last;
            return;
        }
        self.remove_range(run.first..run.last.next());
        let at = self.runs.partition_point(|other| other.last < run.first);
        self.runs.insert(at, run);
        self.join(at + 1);
        self.join(at);
    }

    /// Merges the run at position `at` into the previous run, if the runs are adjacent and have the
    /// same generation.
    fn join(&mut self, at: usize) {
        if at == 0 || at >= self.runs.len() {
            return;
        }
        let before = self.runs[at - 1];
        let run = self.runs[at];
        if before.last.next() == run.first && before.generation == run.generation {
            self.runs[at - 1].last = run.last;
            self.runs.remove(at);
        }
    }

    /// Removes the entries in `range`. The runs at both ends keep their parts outside the range.
    fn remove_range(&mut self, range: Range<Index>) {
        let start = self.runs.partition_point(|run| run.last < range.start);
        let end = self.runs.partition_point(|run| run.first < range.end);
        if start >= end {
            return;
        }
        let low = self.runs[start];
        let high = self.runs[end - 1];
        let below = (low.first < range.start).then(|| Run {
            last: range.start.prev(),
            ..low
        });
        let above = (high.last >= range.end).then_some(Run {
            first: range.end,
            ..high
        });
        self.runs.drain(start..end);
        self.runs.insert_many(start, below.into_iter().chain(above));
    }

    fn truncate_from(&mut self, from: Index) {
        self.remove_range(from..Index(u64::MAX));
        self.memberships.retain(|entry| entry.index < from);
    }

    fn compact(&mut self, upto: Index, generation: Generation) {
        if upto > self.compacted {
            self.remove_range(Index::ZERO..upto.next());
            self.memberships.retain(|entry| entry.index > upto);
            self.runs.shrink_to_fit();
            self.compacted = upto;
            self.compacted_generation = generation;
        }
    }
}
