//! [`Histogram`]: a distribution of durations, in the data model of Prometheus.

use std::time::Duration;

use crate::metrics::family::MetricValue;

/// The inclusive upper bounds of `N` buckets in seconds, in ascending order, without `+Inf`.
pub type Buckets<const N: usize> = [f64; N];

/// A histogram of durations. It allocates nothing, because a host has a histogram for each group.
#[derive(Clone, Debug)]
pub struct Histogram<const N: usize> {
    buckets: &'static Buckets<N>,
    /// The number of durations in each bucket, without those of the buckets below.
    counts: [u64; N],
    /// The number of all durations, including those above the last bound.
    total: u64,
    sum: Duration,
}

impl<const N: usize> Histogram<N> {
    /// Creates an empty histogram.
    pub const fn new(buckets: &'static Buckets<N>) -> Self {
        Self {
            buckets,
            counts: [0; N],
            total: 0,
            sum: Duration::ZERO,
        }
    }

    /// Counts a duration.
    pub fn record(&mut self, duration: Duration) {
        let seconds = duration.as_secs_f64();
        let bucket = self.buckets.partition_point(|bound| *bound < seconds);
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += 1;
        }
        self.total += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    /// Returns the current value.
    pub fn value(&self) -> MetricValue {
        let mut buckets = Vec::new();
        let mut cumulative = 0;
        for (bound, count) in self.buckets.iter().zip(self.counts) {
            cumulative += count;
            buckets.push((*bound, cumulative));
        }
        MetricValue::Histogram {
            buckets,
            count: self.total,
            sum: self.sum.as_secs_f64(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_inclusive() {
        static BUCKETS: Buckets<2> = [0.5, 1.0];
        let mut histogram = Histogram::new(&BUCKETS);
        for millis in [500, 750, 2000] {
            histogram.record(Duration::from_millis(millis));
        }
        let expected = MetricValue::Histogram {
            buckets: vec![(0.5, 1), (1.0, 2)],
            count: 3,
            sum: 3.25,
        };
        assert_eq!(histogram.value(), expected);
    }
}
