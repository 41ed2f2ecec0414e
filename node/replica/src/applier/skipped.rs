//! [`Skipped`]: the commands in the log that were not applied, such as the retries of a session. A
//! change stream omits them.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use bytes::{Buf, BufMut, Bytes, TryGetError};
use quorate_consensus_api::{ChangePosition, Index};

/// Maximum number of runs that are encoded. They take 512 MiB, which still fits into the header of
/// a snapshot and into a record of a database.
const ENCODED_RUNS_MAX: usize = 1 << 25;

/// The positions of the commands that are in the log but were not applied.
///
/// The list is compacted with the log. A run takes 16 bytes, which is less than any command of it
/// takes in the log.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Skipped {
    /// The skipped commands are known only for the entries after this index.
    known_after: Index,
    /// Runs of consecutive offsets, in log order.
    runs: VecDeque<(Index, Range<u32>)>,
}

impl Skipped {
    /// Returns an empty list that is complete for the entries after `known_after`.
    pub(crate) const fn after(known_after: Index) -> Self {
        Self {
            known_after,
            runs: VecDeque::new(),
        }
    }

    /// Returns the index after which the list is complete.
    pub const fn known_after(&self) -> Index {
        self.known_after
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns whether the command at `position` was skipped.
    pub fn contains(&self, position: ChangePosition) -> bool {
        let ChangePosition { index, offset } = position;
        let at = self
            .runs
            .partition_point(|(run, offsets)| (*run, offsets.end) <= (index, offset));
        self.runs
            .get(at)
            .is_some_and(|(run, offsets)| *run == index && offsets.contains(&offset))
    }

    /// Returns the part of the list for these entries.
    #[must_use]
    pub fn within(&self, entries: RangeInclusive<Index>) -> Self {
        let first = self
            .runs
            .partition_point(|(index, _)| index < entries.start());
        let runs = self
            .runs
            .range(first..)
            .take_while(|(index, _)| index <= entries.end());
        Self {
            known_after: self.known_after,
            runs: runs.cloned().collect(),
        }
    }

    /// Drops the runs of the entries up to `index`.
    pub(crate) fn forget_upto(&mut self, index: Index) {
        self.known_after = self.known_after.max(index);
        self.runs
            .drain(..self.runs.partition_point(|(run, _)| *run <= index));
        if self.runs.len() < self.runs.capacity() / 4 {
            self.runs.shrink_to_fit();
        }
    }

    /// Adds the commands at `offsets` of entry `index`, which follow all commands in the list.
    pub(crate) fn push(&mut self, index: Index, offsets: Range<u32>) {
        match self.runs.back_mut() {
            Some((last, run)) if *last == index && run.end == offsets.start => {
                run.end = offsets.end;
            }
            _ => self.runs.push_back((index, offsets)),
        }
    }

    /// Appends the encoding: `u64` index, `u32` count, and for each run a `u64` index and two `u32`
    /// offsets.
    pub(crate) fn encode(&self, out: &mut impl BufMut) {
        self.encode_newest(ENCODED_RUNS_MAX, out);
    }

    /// Encodes the newest `runs_max` runs, as a list that is complete only after the other runs.
    fn encode_newest(&self, runs_max: usize, out: &mut impl BufMut) {
        let omitted = self.runs.len().saturating_sub(runs_max);
        let last_omitted = self.runs.range(..omitted).next_back();
        let known_after = last_omitted.map_or(self.known_after, |(index, _)| *index);
        out.put_u64_le(known_after.0);
        out.put_u32_le((self.runs.len() - omitted) as u32);
        for (index, offsets) in self.runs.range(omitted..) {
            out.put_u64_le(index.0);
            out.put_u32_le(offsets.start);
            out.put_u32_le(offsets.end);
        }
    }

    /// Decodes a list, and appends it to this list.
    pub(crate) fn extend_from(&mut self, from: &mut Bytes) -> Result<(), TryGetError> {
        self.forget_upto(Index(from.try_get_u64_le()?));
        for _ in 0..from.try_get_u32_le()? {
            self.push(
                Index(from.try_get_u64_le()?),
                from.try_get_u32_le()?..from.try_get_u32_le()?,
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_after_encoding_contains_only_pushed_commands() {
        let pushed = [(3, 0), (3, 1), (3, 4), (7, 2)];
        let mut skipped = Skipped::default();
        let mut decoded = Skipped::default();
        let mut bytes = Vec::new();
        pushed
            .iter()
            .for_each(|&(index, offset)| skipped.push(Index(index), offset..offset + 1));
        skipped.encode(&mut bytes);
        decoded.extend_from(&mut bytes.into()).unwrap();
        for (index, offset) in (0..9).flat_map(|index| (0..6).map(move |offset| (index, offset))) {
            let position = ChangePosition {
                index: Index(index),
                offset,
            };
            assert_eq!(
                decoded.contains(position),
                pushed.contains(&(index, offset)),
                "{position}"
            );
        }
    }

    #[test]
    fn skipped_after_compaction_frees_its_memory() {
        let mut skipped = Skipped::default();
        (1..=20_000).for_each(|index| skipped.push(Index(index), 0..1));
        assert_eq!(skipped.known_after(), Index::ZERO);
        skipped.forget_upto(Index(19_990));
        assert_eq!(skipped.runs.len(), 10);
        assert!(skipped.runs.capacity() < 100);
    }

    #[test]
    fn encoding_beyond_limit_raises_known_index() {
        let mut skipped = Skipped::default();
        (1..=8).for_each(|index| skipped.push(Index(index), 0..1));
        let mut bytes = Vec::new();
        skipped.encode_newest(3, &mut bytes);
        let mut decoded = Skipped::default();
        decoded.extend_from(&mut bytes.into()).unwrap();
        skipped.forget_upto(Index(5));
        assert_eq!(decoded, skipped);
    }
}
