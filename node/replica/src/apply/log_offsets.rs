//! [`LogOffsets`]: finds the entry at a given byte distance in the log, from sampled offsets.

use std::collections::VecDeque;

use quorate_consensus_api::Index;

/// Bounds on the distance in bytes between two sampled log offsets.
const SAMPLE_DISTANCE_BYTES_MAX: u64 = 256 << 10;
pub(super) const SAMPLE_DISTANCE_BYTES_MIN: u64 = 512;

/// Sampled byte offsets of log entries, at least `distance_bytes` apart.
#[derive(Debug)]
pub(crate) struct LogOffsets {
    distance_bytes: u64,
    /// Maximum lookback in bytes. Older samples are dropped.
    lookback_bytes: u64,
    /// The log size in bytes at which the next sample is due.
    due_bytes: u64,
    /// The samples in log order.
    samples: VecDeque<Sample>,
}

/// The log has `bytes` bytes up to the end of entry `index`.
#[derive(Debug)]
struct Sample {
    index: Index,
    bytes: u64,
}

impl LogOffsets {
    pub(crate) const fn new(distance_bytes: u64, lookback_bytes: u64) -> Self {
        Self {
            distance_bytes,
            lookback_bytes,
            due_bytes: 0,
            samples: VecDeque::new(),
        }
    }

    /// Returns offsets that locate `keep_bytes` with an accuracy of 1/16.
    pub(crate) fn for_keep_bytes(keep_bytes: u64, lookback_bytes: u64) -> Self {
        let distance_bytes =
            (keep_bytes / 16).clamp(SAMPLE_DISTANCE_BYTES_MIN, SAMPLE_DISTANCE_BYTES_MAX);
        Self::new(distance_bytes, lookback_bytes)
    }

    /// Records that the log has `bytes` bytes up to entry `index`.
    #[inline]
    pub(crate) fn record(&mut self, index: Index, bytes: u64) {
        if bytes >= self.due_bytes
            && self
                .samples
                .back()
                .is_none_or(|last| bytes - last.bytes >= self.distance_bytes)
        {
            self.due_bytes = bytes.saturating_add(self.distance_bytes);
            self.samples.push_back(Sample { index, bytes });
            while self
                .samples
                .front()
                .is_some_and(|first| bytes - first.bytes > self.lookback_bytes)
            {
                self.samples.pop_front();
            }
        }
    }

    /// Drops the samples before `index`.
    pub(crate) fn forget_before(&mut self, index: Index) {
        self.due_bytes = 0;
        while self
            .samples
            .front()
            .is_some_and(|first| first.index < index)
        {
            self.samples.pop_front();
        }
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.samples.len()
    }

    /// Returns the first index of the last `bytes` bytes of log up to `index`.
    pub(crate) fn back_from(&self, index: Index, bytes: u64) -> Index {
        let count = self.samples.partition_point(|sample| sample.index <= index);
        if count == 0 {
            return index.next();
        }
        let end = self.samples[count - 1].bytes;
        let first = self
            .samples
            .range(..count)
            .find(|sample| end - sample.bytes <= bytes);
        match first {
            Some(sample) => sample.index,
            None => index.next(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_from_sampled_offsets_is_accurate_to_sample_distance() {
        let mut offsets = LogOffsets::new(50, 1000);
        (1..=500).for_each(|entry| offsets.record(Index(entry), entry * 10));
        assert_eq!(offsets.samples.len(), 21);
        assert_eq!(offsets.back_from(Index(496), 100), Index(486));
        assert_eq!(
            offsets.back_from(Index(494), 100),
            Index(481),
            "the preceding sample counts"
        );
        assert_eq!(offsets.back_from(Index(496), 0), Index(496));
        assert_eq!(
            offsets.back_from(Index(3), 100),
            Index(4),
            "the samples for that index were dropped"
        );
    }
}
