//! [`LogTimes`]: finds the entries that are older than a given log time, from sampled times.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_consensus_api::{Index, LogTime};

/// Number of samples in the lookback period.
const SAMPLES: u64 = 16;

/// Sampled log times of consecutive entries.
#[derive(Debug)]
pub(crate) struct LogTimes {
    /// Maximum lookback in milliseconds. Older samples are dropped, except for the newest of them.
    lookback_ms: u64,
    /// The log time after which the next sample is due.
    due: LogTime,
    /// The samples in log order.
    samples: VecDeque<Sample>,
    /// The end of the recorded entries.
    end: Sample,
}

/// No recorded entry before `index` has a later log time than `time`.
#[derive(Clone, Copy, Default, Debug)]
struct Sample {
    index: Index,
    /// Zero until an entry has a time. Entries that an engine writes by itself have none.
    time: LogTime,
}

impl LogTimes {
    /// Returns an empty record. With a `lookback` of 0, it takes no samples.
    pub(crate) fn new(lookback: Duration) -> Self {
        Self {
            lookback_ms: lookback.as_millis() as u64,
            due: if lookback.is_zero() {
                LogTime(u64::MAX)
            } else {
                LogTime::ZERO
            },
            samples: VecDeque::new(),
            end: Sample::default(),
        }
    }

    /// Records the log time of the next entry.
    #[inline]
    pub(crate) fn record(&mut self, index: Index, time: LogTime) {
        if time > self.due {
            self.sample_before(time);
        }
        self.end = Sample {
            index: index.next(),
            time: time.max(self.end.time),
        };
    }

    /// Takes a sample before an entry with the log time `time`.
    #[cold]
    fn sample_before(&mut self, time: LogTime) {
        self.due = LogTime(time.0.saturating_add(self.lookback_ms / SAMPLES));
        self.samples.push_back(self.end);
        while self
            .samples
            .get(1)
            .is_some_and(|second| self.is_expired(*second, time))
        {
            self.samples.pop_front();
        }
    }

    fn is_expired(&self, sample: Sample, now: LogTime) -> bool {
        sample.time != LogTime::ZERO && now.millis_since(sample.time) > self.lookback_ms
    }

    /// Returns the highest log time of the recorded entries.
    pub(crate) const fn newest(&self) -> LogTime {
        self.end.time
    }

    /// Returns an index before which all entries are older than the lookback period at `now`.
    /// Returns `None` if the period may begin before the recorded entries.
    pub(crate) fn expired_before(&self, now: LogTime) -> Option<Index> {
        let samples = self.samples.iter().chain([&self.end]);
        let newest = samples.rev().find(|sample| self.is_expired(**sample, now));
        newest.map(|sample| sample.index)
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Prng;

    use super::*;

    const LOOKBACK_MS: u64 = 1600;

    #[test]
    fn expired_before_random_times_keeps_period_and_little_more() {
        for seed in 0..50 {
            let mut random = Prng(seed);
            let mut times = LogTimes::new(Duration::from_millis(LOOKBACK_MS));
            let mut entries = Vec::new();
            let mut now = LogTime(1);
            for index in (1..=300).map(Index) {
                let is_pause = random.below(40) == 0;
                now.0 += random.below(if is_pause { 5000 } else { 40 });
                // Some entries have no time.
                let time = LogTime(now.0 * random.below(5).min(1));
                times.record(index, time);
                entries.push((index, time));
                let first = times.expired_before(now).unwrap_or_default();
                for (index, time) in entries.iter().filter(|(_, time)| time.0 > 0) {
                    let age_ms = now.millis_since(*time);
                    if *index < first {
                        assert!(age_ms > LOOKBACK_MS, "seed {seed}");
                    } else {
                        assert!(age_ms <= LOOKBACK_MS + LOOKBACK_MS / SAMPLES, "seed {seed}");
                    }
                }
                assert!(times.samples.len() as u64 <= SAMPLES + 3, "seed {seed}");
            }
        }
    }
}
