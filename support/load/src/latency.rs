//! [`Latency`]: a histogram of latencies.

use std::time::Duration;

use hdrhistogram::Histogram;

const NANOSECONDS_MAX: u64 = 3_600_000_000_000;

/// A histogram of latencies of up to 1 hour, with three significant digits.
#[derive(Clone, Debug)]
pub struct Latency(Histogram<u64>);

impl Default for Latency {
    fn default() -> Self {
        Self(
            Histogram::new_with_bounds(1, NANOSECONDS_MAX, 3)
                .expect("the bounds and the precision are valid"),
        )
    }
}

impl Latency {
    /// Records one latency.
    pub fn record(&mut self, time: Duration) {
        self.0
            .saturating_record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }

    /// Merges `other` into this histogram.
    pub fn add(&mut self, other: &Self) {
        self.0
            .add(&other.0)
            .expect("all histograms have the same bounds");
    }

    /// Returns the number of recorded latencies.
    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns the latency at `quantile` (0 to 1) in milliseconds, or 0 if the histogram is empty.
    pub fn ms_at(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1e6
    }
}
