//! [`MetricFamily`] and [`MetricSample`]: the values of a metric, in the data model of Prometheus.

use crate::metrics::catalog::{Description, Label};

/// A metric with its current samples.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct MetricFamily {
    /// The metric's name.
    pub name: &'static str,
    /// The metric's description.
    pub help: &'static str,
    /// The current values, which are all of the same kind.
    pub samples: Vec<MetricSample>,
}

impl MetricFamily {
    /// Creates a metric with a single sample.
    pub(super) fn new(
        description: Description,
        labels: &'static [Label],
        value: MetricValue,
    ) -> Self {
        Self {
            name: description.name,
            help: description.help,
            samples: vec![MetricSample { labels, value }],
        }
    }
}

/// The current value of a series.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct MetricSample {
    /// The labels in addition to `cluster` and `node`.
    pub labels: &'static [(&'static str, &'static str)],
    /// The value.
    pub value: MetricValue,
}

/// The value of a series, with its kind.
#[derive(Clone, PartialEq, Debug)]
pub enum MetricValue {
    /// A number that only grows.
    Counter(f64),
    /// A number that rises and falls.
    Gauge(f64),
    /// A distribution of durations.
    Histogram {
        /// The upper bound of each bucket in seconds, and the number of durations up to that bound.
        buckets: Vec<(f64, u64)>,
        /// The number of all durations.
        count: u64,
        /// The sum of all durations, in seconds.
        sum: f64,
    },
}

#[allow(clippy::cast_precision_loss, reason = "Prometheus stores floats")]
impl MetricValue {
    /// Creates a counter from a whole number.
    pub const fn counter(count: u64) -> Self {
        Self::Counter(count as f64)
    }

    /// Creates a gauge from a whole number or a `bool`.
    pub fn gauge(number: impl Into<i128>) -> Self {
        Self::Gauge(number.into() as f64)
    }

    /// Returns the value of a counter or a gauge, or the sum of a histogram.
    pub const fn number(&self) -> f64 {
        match *self {
            Self::Counter(number) | Self::Gauge(number) | Self::Histogram { sum: number, .. } => {
                number
            }
        }
    }
}
