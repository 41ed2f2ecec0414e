//! [`MetricFamily`] and [`MetricSample`]: the values of a metric, in the data model of Prometheus.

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
    /// The suffix of the metric's name: `_bucket`, `_sum` or `_count` in a histogram, and empty
    /// otherwise.
    pub suffix: &'static str,
    /// The labels in addition to `cluster` and `node`.
    pub labels: Vec<(&'static str, &'static str)>,
    /// The value.
    pub value: f64,
}

impl MetricSample {
    /// Creates a sample whose value is a count.
    #[allow(clippy::cast_precision_loss, reason = "Prometheus stores floats")]
    pub(super) fn of_count(
        suffix: &'static str,
        labels: &[(&'static str, &'static str)],
        count: u64,
    ) -> Self {
        Self {
            suffix,
            labels: labels.to_vec(),
            value: count as f64,
        }
    }
}
