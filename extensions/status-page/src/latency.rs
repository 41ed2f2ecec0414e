//! [`Latency`]: a histogram of the node, as `/status.json` has it.

use node::internal::{MetricFamily, MetricSample};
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
            Some(Self::new(name, &family.samples))
        };
        HISTOGRAMS.into_iter().filter_map(find).collect()
    }

    /// Creates the latency `name` from the samples of a histogram.
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the values of buckets are counts"
    )]
    pub(crate) fn new(name: &'static str, samples: &[MetricSample]) -> Self {
        let mut count = 0;
        let mut buckets = Vec::new();
        for sample in samples {
            if let [("le", bound)] = sample.labels[..] {
                count = sample.value as u64;
                // JSON has no number for the last bound, which is infinite.
                let bound = bound.parse().ok().filter(|bound: &f64| bound.is_finite());
                buckets.extend(bound.map(|bound| (bound, count)));
            }
        }
        Self {
            name,
            count,
            buckets,
        }
    }
}
