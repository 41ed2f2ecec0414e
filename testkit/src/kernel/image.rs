//! [`Image`]: the complete contents of a log, as a plain value.

use std::collections::BTreeMap;
use std::ops::Range;

use quorate_consensus_api::{Batch, Entry, Index, LogSummary, LostTail, Op};

use crate::model::Model;

/// The contents of a log, together with the [`LogSummary`] that a storage would report for them.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Image {
    summary: LogSummary,
    model: Model,
}

impl Image {
    /// Builds an image from the summary and the entries that a storage reports.
    pub(crate) fn of(mut summary: LogSummary, entries: Vec<Entry>) -> Self {
        // The lost tail is not a part of the contents.
        (summary.lost_tail, summary.is_tail_accepted) = (None, false);
        let LogSummary {
            compacted,
            compacted_generation,
            watermark,
            ..
        } = summary;
        let hard_state = summary.hard_state.clone();
        let snapshot = summary.snapshot.clone();
        let entries = entries
            .into_iter()
            .map(|entry| (entry.index, entry))
            .collect();
        Self {
            summary,
            model: Model {
                entries,
                hard_state,
                snapshot,
                compacted,
                compacted_generation,
                watermark,
            },
        }
    }

    /// Applies the operations of `batch`.
    pub fn write(&mut self, batch: Batch) {
        for op in batch.ops() {
            self.summary.replay(op);
            self.model.write(op);
        }
    }

    /// Removes the entries from `first` on, as damage to the last write does. Returns bounds on
    /// them, or `None` if there are none.
    pub fn cut(&mut self, first: Index) -> Option<LostTail> {
        let lost = self.entries().range(first..);
        let tail = LostTail {
            first,
            last: self.summary.last(),
            generation: lost.map(|(_, entry)| entry.generation).max()?,
        };
        self.write([Op::TruncateFrom(first)].into_iter().collect());
        Some(tail)
    }

    /// Makes the summary report `tail` as lost.
    pub const fn set_lost_tail(&mut self, tail: Option<LostTail>) {
        self.summary.lost_tail = tail;
    }

    /// Returns the first entries of `range`: at least one entry, and otherwise at most `bytes_max`.
    pub(crate) fn read(&self, range: Range<Index>, bytes_max: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let fits = |(_, entry): &(&Index, &Entry)| {
            let first = bytes == 0;
            bytes += entry.record_len();
            first || bytes <= bytes_max
        };
        self.entries()
            .range(range)
            .take_while(fits)
            .map(|(_, entry)| entry.clone())
            .collect()
    }

    /// Returns whether both images are equal, ignoring the stored hint of the commit index.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        let without_hints = |image: &Self| {
            let mut summary = image.summary.clone();
            summary.watermark = Index::ZERO;
            summary
        };
        self.entries() == other.entries() && without_hints(self) == without_hints(other)
    }

    /// Returns whether the log contains the entry with this index and fingerprint, or a snapshot
    /// covers the index.
    pub(crate) fn covers(&self, index: Index, expected: Fingerprint) -> bool {
        let in_log = self
            .entries()
            .get(&index)
            .is_some_and(|entry| fingerprint(entry) == expected);
        in_log
            || self
                .summary
                .snapshot
                .as_ref()
                .is_some_and(|mark| mark.index >= index)
    }

    /// Returns the log summary.
    pub fn outline(&self) -> &LogSummary {
        &self.summary
    }

    /// Returns the entries by index.
    pub fn entries(&self) -> &BTreeMap<Index, Entry> {
        &self.model.entries
    }
}

/// The values by which an entry is recognized. They are equal on every node once the entry is
/// committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fingerprint {
    checksum: u32,
    proposal_sequence: u64,
}

pub(crate) fn fingerprint(entry: &Entry) -> Fingerprint {
    Fingerprint {
        checksum: entry.checksum,
        proposal_sequence: entry.proposal.sequence,
    }
}
