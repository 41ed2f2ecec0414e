//! [`Image`]: what a log holds, entries and all, as a plain value.

use std::collections::BTreeMap;
use std::ops::Range;

use consensus_api::{Batch, Entry, Index, LogSummary};

use crate::model::Model;

/// What a log holds, with the summary that a storage would report of it.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Image {
    outline: LogSummary,
    model: Model,
}

impl Image {
    /// What a storage reports.
    pub(crate) fn of(outline: LogSummary, entries: Vec<Entry>) -> Self {
        let LogSummary { compacted, compacted_generation, watermark, .. } = outline;
        let (hard_state, snapshot) = (outline.hard_state.clone(), outline.snapshot.clone());
        let entries = entries.into_iter().map(|entry| (entry.index, entry)).collect();
        Self {
            outline,
            model: Model { entries, hard_state, snapshot, compacted, compacted_generation, watermark },
        }
    }

    /// Takes a batch into account.
    pub fn write(&mut self, batch: Batch) {
        for op in batch.ops() {
            self.outline.replay(op);
            self.model.write(op);
        }
    }

    pub(crate) fn read(&self, range: Range<Index>, bytes_max: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let fits = |(_, entry): &(&Index, &Entry)| {
            let first = bytes == 0;
            bytes += entry.record_len();
            first || bytes <= bytes_max
        };
        self.entries().range(range).take_while(fits).map(|(_, entry)| entry.clone()).collect()
    }

    /// Whether both hold the same, save for hints.
    pub(crate) fn agrees_with(&self, other: &Self) -> bool {
        let without_hints = |image: &Self| {
            let mut outline = image.outline.clone();
            outline.watermark = Index::ZERO;
            outline
        };
        self.entries() == other.entries() && without_hints(self) == without_hints(other)
    }

    /// Whether it holds this entry: in the log, or in a snapshot that covers it.
    pub(crate) fn covers(&self, index: Index, expected: (u32, u64)) -> bool {
        let in_log = self.entries().get(&index).is_some_and(|entry| essence(entry) == expected);
        in_log || self.outline.snapshot.as_ref().is_some_and(|mark| mark.index >= index)
    }

    /// Its shape.
    pub fn outline(&self) -> &LogSummary {
        &self.outline
    }

    /// Its entries.
    pub fn entries(&self) -> &BTreeMap<Index, Entry> {
        &self.model.entries
    }
}

/// Returns the checksum and the proposal sequence of an entry. Both are equal on every node once the entry is committed.
pub(crate) fn essence(entry: &Entry) -> (u32, u64) {
    (entry.checksum, entry.proposal.sequence)
}
