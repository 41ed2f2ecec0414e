//! [`Counts`]: the values that a node keeps without an exporter, and their form for the status page.

use std::time::Duration;

use crate::metrics::catalog::{CACHED_BYTES, COUNTERS, Description, Label, Series, WRITE_SECONDS};

/// The inclusive upper bound of each bucket of the write latency: in nanoseconds, and as the label `le`.
const BUCKETS: [(u64, &str); 14] = [
    (100_000, "0.0001"),
    (250_000, "0.00025"),
    (500_000, "0.0005"),
    (1_000_000, "0.001"),
    (2_000_000, "0.002"),
    (5_000_000, "0.005"),
    (10_000_000, "0.01"),
    (20_000_000, "0.02"),
    (50_000_000, "0.05"),
    (100_000_000, "0.1"),
    (500_000_000, "0.5"),
    (1_000_000_000, "1"),
    (5_000_000_000, "5"),
    (u64::MAX, "+Inf"),
];

/// The counters and the histogram of a node. A host has a value for each group, so the type is small and allocates nothing.
#[derive(Clone, Default, Debug)]
pub(crate) struct Counts {
    counters: [u64; COUNTERS.len()],
    /// The number of writes in each of [`BUCKETS`], without those of the buckets below.
    writes_by_latency: [u64; BUCKETS.len()],
    write_nanos: u64,
    pub(super) cached_bytes: usize,
}

/// A metric with its current samples, in the data model of Prometheus.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct MetricFamily {
    /// The metric's name.
    pub name: &'static str,
    /// The metric's description.
    pub help: &'static str,
    /// `counter`, `gauge` or `histogram`.
    pub kind: &'static str,
    /// The current values.
    pub samples: Vec<MetricSample>,
}

/// The current value of a series.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct MetricSample {
    /// The suffix of the metric's name: `_bucket`, `_sum` or `_count` in a histogram, and empty otherwise.
    pub suffix: &'static str,
    /// The labels in addition to `cluster` and `node`.
    pub labels: Vec<(&'static str, &'static str)>,
    /// The value.
    pub value: f64,
}

impl Counts {
    #[inline]
    pub(super) const fn add(&mut self, series: Series, amount: u64) {
        // Prometheus treats a wrap as a restart.
        self.counters[series as usize] = self.counters[series as usize].wrapping_add(amount);
    }

    pub(super) fn record_write(&mut self, latency: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.writes_by_latency[BUCKETS.partition_point(|(bound, _)| *bound < nanos)] += 1;
        self.write_nanos = self.write_nanos.wrapping_add(nanos);
    }

    /// Returns the counters, the histogram and the size of the entry cache.
    pub(crate) fn families(&self) -> Vec<MetricFamily> {
        let mut families = Vec::<MetricFamily>::new();
        for ((description, labels), count) in COUNTERS.iter().zip(self.counters) {
            let sample = sample("", labels, count);
            match families.last_mut().filter(|last| last.name == description.name) {
                Some(last) => last.samples.push(sample),
                None => families.push(family(*description, "counter", vec![sample])),
            }
        }
        families.push(self.write_latency());
        families.push(family(CACHED_BYTES, "gauge", vec![sample("", &[], self.cached_bytes as u64)]));
        families
    }

    fn write_latency(&self) -> MetricFamily {
        let (mut samples, mut total) = (Vec::new(), 0);
        for ((_, bound), count) in BUCKETS.into_iter().zip(self.writes_by_latency) {
            total += count;
            samples.push(sample("_bucket", &[("le", bound)], total));
        }
        let seconds = Duration::from_nanos(self.write_nanos).as_secs_f64();
        samples.push(MetricSample { suffix: "_sum", labels: Vec::new(), value: seconds });
        samples.push(sample("_count", &[], total));
        family(WRITE_SECONDS, "histogram", samples)
    }
}

const fn family(description: Description, kind: &'static str, samples: Vec<MetricSample>) -> MetricFamily {
    MetricFamily { name: description.name, help: description.help, kind, samples }
}

#[allow(clippy::cast_precision_loss, reason = "Prometheus stores floats")]
fn sample(suffix: &'static str, labels: &[Label], count: u64) -> MetricSample {
    MetricSample { suffix, labels: labels.to_vec(), value: count as f64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn write_latency_buckets_are_cumulative_and_inclusive() {
        let mut counts = Counts::default();
        for micros in [0, 1000, 1001, 60_000_000] {
            counts.record_write(Duration::from_micros(micros));
        }
        let samples = counts.write_latency().samples;
        for (bound, count) in [("0.0001", 1), ("0.001", 2), ("0.002", 3), ("5", 3), ("+Inf", 4)] {
            assert!(samples.contains(&sample("_bucket", &[("le", bound)], count)), "{bound}: {samples:?}");
        }
        let totals =
            samples[BUCKETS.len()..].iter().map(|total| format!("{} {:.6}", total.suffix, total.value));
        assert_eq!(totals.collect::<Vec<_>>(), ["_sum 60.002001", "_count 4.000000"]);
    }

    #[test]
    fn bucket_labels_match_their_bounds() {
        for (nanos, label) in &BUCKETS[..BUCKETS.len() - 1] {
            assert_eq!(Duration::from_nanos(*nanos).as_secs_f64().to_string(), *label);
        }
    }

    #[test]
    fn counts_of_10_000_groups_fit_into_3_mib() {
        assert!(10_000 * size_of::<Counts>() <= 3 << 20, "{} bytes for each group", size_of::<Counts>());
    }
}
