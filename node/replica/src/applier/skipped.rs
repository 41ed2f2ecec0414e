//! [`Skipped`]: the commands in the log that were not applied, such as the retries of a session. A
//! change stream omits them.

use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};

use bytes::{Buf, BufMut, Bytes, TryGetError};
use quorate_consensus_api::{ChangePosition, Index};

/// Maximum number of runs. Beyond it the oldest runs are dropped, and change streams can no longer
/// read their entries.
const RUNS_MAX: usize = 16_384;

/// The positions of the commands that are in the log but were not applied.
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
    }

    /// Adds the commands at `offsets` of entry `index`, which follow all commands in the list.
    pub(crate) fn push(&mut self, index: Index, offsets: Range<u32>) {
        match self.runs.back_mut() {
            Some((last, run)) if *last == index && run.end == offsets.start => {
                run.end = offsets.end;
            }
            _ => self.runs.push_back((index, offsets)),
        }
        if self.runs.len() > RUNS_MAX
            && let Some((oldest, _)) = self.runs.front()
        {
            self.forget_upto(*oldest);
        }
    }

    /// Appends the encoding: `u64` index, `u32` count, and for each run a `u64` index and two `u32`
    /// offsets.
    pub(crate) fn encode(&self, out: &mut impl BufMut) {
        out.put_u64_le(self.known_after.0);
        out.put_u32_le(self.runs.len() as u32);
        for (index, offsets) in &self.runs {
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
    fn skipped_beyond_limit_raises_known_index() {
        let mut skipped = Skipped::default();
        (1..=RUNS_MAX as u64 + 5).for_each(|index| skipped.push(Index(index), 0..1));
        assert_eq!(
            (skipped.runs.len(), skipped.known_after()),
            (RUNS_MAX, Index(5))
        );
    }
}
