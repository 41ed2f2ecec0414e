//! [`Latency`]: a histogram of the node, as `/status.json` has it.

use quorate_node::internal::{MetricFamily, MetricValue};
use serde::Serialize;

/// The name of each histogram in the report, and its metric.
const HISTOGRAMS: [(&str, &str); 5] = [
    ("proposal", "quorate_proposal_seconds"),
    ("read", "quorate_read_seconds"),
    ("queue", "quorate_queue_seconds"),
    ("write", "quorate_write_seconds"),
    ("apply", "quorate_apply_seconds"),
];

/// A histogram of latencies since the node started.
#[derive(Clone, PartialEq, Serialize, Debug)]
pub(crate) struct Latency {
    name: &'static str,
    count: u64,
    /// The upper bound of each bucket in seconds, and the number of latencies up to that bound.
    buckets: Vec<(f64, u64)>,
}

impl Latency {
    /// Returns the histograms among a node's metrics.
    pub(crate) fn all(families: &[MetricFamily]) -> Vec<Self> {
        let find = |(name, metric)| {
            let family = families.iter().find(|family| family.name == metric)?;
            Self::new(name, family.samples.first()?.value.clone())
        };
        HISTOGRAMS.into_iter().filter_map(find).collect()
    }

    /// Creates the latency `name`, if `value` is a histogram.
    pub(crate) fn new(name: &'static str, value: MetricValue) -> Option<Self> {
        let MetricValue::Histogram { buckets, count, .. } = value else {
            return None;
        };
        Some(Self {
            name,
            count,
            buckets,
        })
    }
}
