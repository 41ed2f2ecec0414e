//! [`Histogram`]: a distribution of durations, in the data model of Prometheus.

use std::sync::OnceLock;
use std::time::Duration;

use crate::metrics::family::MetricSample;

/// The `N` buckets that all histograms of a metric share, without the last bucket `+Inf`.
#[derive(Debug)]
pub struct Buckets<const N: usize> {
    /// The inclusive upper bound of each bucket in seconds, in ascending order.
    bounds: [f64; N],
    /// The bounds as values of the label `le`. They are kept, because a [`MetricSample`] owns no
    /// text.
    labels: OnceLock<[String; N]>,
}

impl<const N: usize> Buckets<N> {
    /// Creates buckets from their inclusive upper bounds in seconds, in ascending order.
    pub const fn new(bounds: [f64; N]) -> Self {
        Self {
            bounds,
            labels: OnceLock::new(),
        }
    }

    fn labels(&self) -> &[String; N] {
        self.labels
            .get_or_init(|| self.bounds.map(|bound| bound.to_string()))
    }
}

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
        let bucket = self
            .buckets
            .bounds
            .partition_point(|bound| *bound < seconds);
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += 1;
        }
        self.total += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    /// Returns the cumulative count of each bucket, the sum in seconds, and the total count.
    pub fn samples(&self) -> Vec<MetricSample> {
        let mut samples = Vec::new();
        let mut cumulative = 0;
        for (label, count) in self.buckets.labels().iter().zip(self.counts) {
            cumulative += count;
            samples.push(MetricSample::of_count(
                "_bucket",
                &[("le", label.as_str())],
                cumulative,
            ));
        }
        samples.push(MetricSample::of_count(
            "_bucket",
            &[("le", "+Inf")],
            self.total,
        ));
        samples.push(MetricSample {
            suffix: "_sum",
            labels: Vec::new(),
            value: self.sum.as_secs_f64(),
        });
        samples.push(MetricSample::of_count("_count", &[], self.total));
        samples
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::exposition::Exposition;

    #[test]
    fn buckets_are_cumulative_and_inclusive() {
        static BUCKETS: Buckets<2> = Buckets::new([0.5, 1.0]);
        let mut histogram = Histogram::new(&BUCKETS);
        for millis in [500, 750, 2000] {
            histogram.record(Duration::from_millis(millis));
        }
        let mut page = Exposition::default();
        page.family("h", "histogram", "Help.")
            .samples(&[("To", "a")], &histogram.samples());
        let expected = [
            r#"h_bucket{To="a",le="0.5"} 1"#,
            r#"h_bucket{To="a",le="1"} 2"#,
            r#"h_bucket{To="a",le="+Inf"} 3"#,
            r#"h_sum{To="a"} 3.25"#,
            r#"h_count{To="a"} 3"#,
        ];
        assert_eq!(
            page.into_text().lines().skip(2).collect::<Vec<_>>(),
            expected
        );
    }
}
