//! [`Histogram`]: a distribution of durations, in Prometheus' data model.

use std::time::Duration;

use crate::metrics::exposition::Exposition;

/// A histogram of durations with fixed buckets.
#[derive(Clone, Debug)]
pub(crate) struct Histogram {
    /// The inclusive upper bounds of the buckets, in seconds, without the last bucket `+Inf`.
    bounds: &'static [f64],
    /// The number of durations in each bucket, without those of the buckets below.
    counts: Vec<u64>,
    sum: Duration,
}

impl Histogram {
    pub(crate) fn new(bounds: &'static [f64]) -> Self {
        Self { bounds, counts: vec![0; bounds.len() + 1], sum: Duration::ZERO }
    }

    pub(crate) fn record(&mut self, duration: Duration) {
        let seconds = duration.as_secs_f64();
        self.counts[self.bounds.partition_point(|bound| *bound < seconds)] += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    /// Appends the samples of the metric `name` with these `labels`.
    pub(crate) fn render(&self, page: &mut Exposition, name: &str, labels: &str) {
        let (bucket, comma, mut total) =
            (format!("{name}_bucket"), if labels.is_empty() { "" } else { "," }, 0);
        let bounds = self.bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
        for (bound, count) in bounds.zip(&self.counts) {
            total += count;
            page.sample(&bucket, &format!(r#"{labels}{comma}le="{bound}""#), total);
        }
        page.sample(&format!("{name}_sum"), labels, self.sum.as_secs_f64());
        page.sample(&format!("{name}_count"), labels, total);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_cumulative_and_inclusive() {
        let (mut histogram, mut page) = (Histogram::new(&[0.5, 1.0]), Exposition::default());
        [500, 750, 2000].into_iter().for_each(|millis| histogram.record(Duration::from_millis(millis)));
        histogram.render(&mut page, "h", "");
        let expected =
            "h_bucket{le=\"0.5\"} 1\nh_bucket{le=\"1\"} 2\nh_bucket{le=\"+Inf\"} 3\nh_sum 3.25\nh_count 3\n";
        assert_eq!(page.into_text(), expected);
    }
}
