//! [`LateEntries`]: the entries whose timestamp is below the highest timestamp before them.
//!
//! A change stream that begins within the log needs this list, because it does not read the earlier
//! entries.

use bytes::{Buf, BufMut, Bytes};
use quorate_consensus_api::{Index, LogTime};

/// Maximum number of ranges. It bounds the size of a database's progress record.
const RANGES_MAX: usize = 64;

/// Consecutive entries, of which any may be late.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LateRange {
    /// The index of the first entry.
    pub first: Index,
    /// The index of the last entry.
    pub last: Index,
    /// The log time before the first entry.
    pub time_before: LogTime,
    /// The log time after the last entry.
    pub time_after: LogTime,
}

/// Disjoint ranges in log order. Each entry outside of them was applied at its own timestamp.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct LateEntries(Vec<LateRange>);

impl LateEntries {
    /// Returns the range that has the entry `index`.
    pub(super) fn range_of(&self, index: Index) -> Option<LateRange> {
        let has_entry = |range: &&LateRange| (range.first..=range.last).contains(&index);
        self.0.iter().find(has_entry).copied()
    }

    /// Adds the entry `index`, which is applied at `time`. At the limit, joins the two neighbours
    /// that give the shortest range.
    #[cold]
    pub(super) fn push(&mut self, index: Index, time: LogTime) {
        match self.0.last_mut() {
            // No entry has advanced the log time since the range began.
            Some(range) if range.time_before == time => range.last = index,
            _ => self.0.push(LateRange {
                first: index,
                last: index,
                time_before: time,
                time_after: time,
            }),
        }
        let joined_length = |at: &usize| self.0[*at].last.0.saturating_sub(self.0[at - 1].first.0);
        if self.0.len() > RANGES_MAX
            && let Some(at) = (1..self.0.len()).min_by_key(joined_length)
        {
            let second = self.0.remove(at);
            self.0[at - 1].last = second.last;
            self.0[at - 1].time_after = second.time_after;
        }
    }

    /// Splits a range after the entry `index`, whose log time is `time`.
    pub(super) fn split_after(&mut self, index: Index, time: LogTime) {
        let continues = |range: &LateRange| (range.first..range.last).contains(&index);
        if let Some(at) = self.0.iter().position(continues) {
            let second = LateRange {
                first: index.next(),
                time_before: time,
                ..self.0[at]
            };
            self.0[at].last = index;
            self.0[at].time_after = time;
            self.0.insert(at + 1, second);
        }
    }

    /// Drops the ranges that end with the entry `index` or earlier.
    pub(super) fn forget_upto(&mut self, index: Index) {
        self.0.retain(|range| range.last > index);
    }

    /// Appends a `u32` count, and the four `u64` fields of each range.
    pub(super) fn encode(&self, out: &mut impl BufMut) {
        out.put_u32_le(self.0.len() as u32);
        for range in &self.0 {
            out.put_u64_le(range.first.0);
            out.put_u64_le(range.last.0);
            out.put_u64_le(range.time_before.0);
            out.put_u64_le(range.time_after.0);
        }
    }

    /// Decodes the list of the state at entry `applied` and log time `time`. Earlier releases have
    /// not stored the list, so any of their entries may be late.
    pub(crate) fn decode(from: &mut Bytes, applied: Index, time: LogTime) -> Self {
        let mut stored = || {
            let count = from.try_get_u32_le().ok()?;
            let range = |_| {
                Some(LateRange {
                    first: Index(from.try_get_u64_le().ok()?),
                    last: Index(from.try_get_u64_le().ok()?),
                    time_before: LogTime(from.try_get_u64_le().ok()?),
                    time_after: LogTime(from.try_get_u64_le().ok()?),
                })
            };
            (0..count).map(range).collect::<Option<Vec<_>>>()
        };
        let all = LateRange {
            first: Index(1),
            last: applied,
            time_before: LogTime::ZERO,
            time_after: time,
        };
        Self(stored().unwrap_or_else(|| vec![all]))
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Prng;

    use super::*;

    #[test]
    fn late_entries_of_random_logs_give_each_log_time() {
        for seed in 0..20 {
            let mut random = Prng(seed);
            let stamps: Vec<_> = (0..600).map(|at| LogTime(at + random.below(5))).collect();
            let mut times = vec![LogTime::ZERO];
            let mut late = LateEntries::default();
            for index in 1..stamps.len() {
                let time = times[index - 1].max(stamps[index]);
                times.push(time);
                if stamps[index] < time {
                    late.push(Index(index as u64), time);
                }
            }
            assert_eq!(late.0.len(), RANGES_MAX, "seed {seed}");
            let mut bytes = Vec::new();
            late.encode(&mut bytes);
            // Every second list is cut off, like the missing list of an earlier release.
            bytes.truncate(bytes.len() - (seed % 2) as usize);
            let mut late = LateEntries::decode(&mut bytes.into(), Index(599), times[599]);
            let split = random.below(600);
            late.split_after(Index(split), times[split as usize]);
            for index in 1..stamps.len() {
                let time = late
                    .range_of(Index(index as u64))
                    .map_or(stamps[index], |range| {
                        let read = &stamps[range.first.0 as usize..=index];
                        assert_eq!(range.time_after, times[range.last.0 as usize]);
                        read.iter().copied().fold(range.time_before, LogTime::max)
                    });
                assert_eq!(time, times[index], "seed {seed}, entry {index}");
            }
        }
    }
}
