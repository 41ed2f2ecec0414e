//! [`Timeline`]: the outcomes of a client's writes, and the figures that follow from them.

use std::ops::Range;
use std::time::{Duration, Instant};
use std::{iter, mem};

use crate::comparison::Figures;
use crate::milliseconds;

/// The share of the healthy throughput at which a client has recovered.
const RECOVERED_SHARE: f64 = 0.9;
/// The time over which the throughput must reach `RECOVERED_SHARE`. It spans many round trips.
const WINDOW: Duration = Duration::from_secs(1);
/// The resolution of the time until the recovery.
const STEP: Duration = Duration::from_millis(100);

/// The outcomes of a client's writes, in the order of their times.
#[derive(Default)]
pub struct Timeline {
    /// The time and the key of each acknowledged write.
    pub successes: Vec<(Instant, u64)>,
    pub failures: Vec<Instant>,
}

/// Returns the time after the start of a fault from which the throughput counts: 5 s of 8 s.
fn settling_time(fault_time: Duration) -> Duration {
    fault_time * 5 / 8
}

impl Timeline {
    /// The names of the [`figures`](Self::figures).
    pub const FIGURES: [&str; 4] = [
        "throughput, %",
        "s until 90%",
        "longest gap, ms",
        "failed writes",
    ];

    /// Returns the percentage of the healthy rate after the settling time, the seconds until the
    /// recovery, the longest gap in ms, and the number of failed writes.
    pub fn figures(&self, healthy: &Range<Instant>, faulty: &Range<Instant>) -> Figures {
        let healthy_rate = self.rate(healthy);
        let settled = faulty.start + settling_time(faulty.end - faulty.start);
        let recovery = self.recovery_time(faulty, RECOVERED_SHARE * healthy_rate);
        let failures = self.failures.iter().filter(|time| faulty.contains(*time));
        vec![
            100.0 * self.rate(&(settled..faulty.end)) / healthy_rate,
            recovery.map_or(f64::INFINITY, |time| time.as_secs_f64()),
            milliseconds(self.longest_gap(&(healthy.end..faulty.end))),
            failures.count() as f64,
        ]
    }

    fn times_in(&self, span: &Range<Instant>) -> impl Iterator<Item = Instant> {
        let times = self.successes.iter().map(|(time, _)| *time);
        times.filter(|time| span.contains(time))
    }

    fn rate(&self, span: &Range<Instant>) -> f64 {
        self.times_in(span).count() as f64 / (span.end - span.start).as_secs_f64()
    }

    /// Returns the first time from which both the next `WINDOW` and the rest of `span` have at
    /// least `rate_min`. The last windows are cut off, to no less than half.
    fn recovery_time(&self, span: &Range<Instant>, rate_min: f64) -> Option<Duration> {
        iter::successors(Some(span.start), |start| Some(*start + STEP))
            .take_while(|start| *start + WINDOW / 2 <= span.end)
            .find(|&start| {
                let ends = [span.end.min(start + WINDOW), span.end];
                ends.iter().all(|&end| self.rate(&(start..end)) >= rate_min)
            })
            .map(|start| start - span.start)
    }

    /// Returns the longest time in `span` without an acknowledged write.
    fn longest_gap(&self, span: &Range<Instant>) -> Duration {
        let mut previous = span.start;
        let gap = |time| time - mem::replace(&mut previous, time);
        let times = self.times_in(span).chain([span.end]);
        times.map(gap).max().unwrap_or_default()
    }
}
