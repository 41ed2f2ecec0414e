//! [`Exporter`] with the feature `metrics`.

#[cfg(test)]
mod tests;

use std::array;
use std::time::Duration;

use metrics::{
    Counter, Gauge, Histogram, Label, Unit, counter, describe_counter, describe_gauge,
    describe_histogram, gauge, histogram,
};
use quorate_consensus_api::{GroupId, Identity, Role, Time};
use quorate_replica::Health;

use crate::metrics::Gauges;
use crate::metrics::catalog::{
    self, CACHED_BYTES, COUNTERS, LATENCIES, Latency, Series, WRITE_SECONDS,
};
use crate::metrics::service::SERVICE_GAUGES;

/// A node's handles of the `metrics` crate. Every handle is registered once, so that counting is an
/// atomic addition.
pub(super) struct Exporter {
    counters: [Counter; COUNTERS.len()],
    write_seconds: Histogram,
    gauges: [Gauge; GAUGES.len()],
    service_gauges: [Gauge; SERVICE_GAUGES.len()],
    last_gauges: Option<Gauges>,
    touch_at: Time,
    /// The labels of all metrics of this node.
    labels: Vec<Label>,
}

/// Interval at which every metric is touched. An exporter may drop an idle metric, and its handle
/// would then stay disconnected.
const TOUCH_INTERVAL: Duration = Duration::from_secs(10);

/// A function that selects the value of a gauge.
type GaugeValue = fn(&Gauges) -> u64;

/// The name, the description and the value of each gauge.
const GAUGES: [(&str, &str, GaugeValue); 8] = [
    (
        "quorate_is_leader",
        "1 while this node leads, else 0.",
        |gauges| u64::from(gauges.engine_status.role == Role::Leader),
    ),
    (
        "quorate_term",
        "Highest term known; the round of the ballot with Paxos.",
        |gauges| gauges.engine_status.generation.round,
    ),
    (
        "quorate_round",
        "The same as quorate_term, under its former name.",
        |gauges| gauges.engine_status.generation.round,
    ),
    (
        "quorate_last_index",
        "Last entry of this node's log.",
        |gauges| gauges.engine_status.last.0,
    ),
    (
        "quorate_commit_index",
        "Everything up to this entry is committed.",
        |gauges| gauges.engine_status.commit.0,
    ),
    (
        "quorate_applied_index",
        "Everything up to this entry is applied.",
        |gauges| gauges.applied.0,
    ),
    (
        "quorate_snapshot_index",
        "Last entry covered by the newest snapshot.",
        |gauges| gauges.snapshot.0,
    ),
    (CACHED_BYTES.name, CACHED_BYTES.help, |gauges| {
        gauges.cached_bytes as u64
    }),
];

impl Exporter {
    /// Registers the metrics of a node, labelled with its cluster and its ID. On a host they are
    /// also labelled with the group.
    pub(super) fn new(identity: &Identity, group: Option<GroupId>) -> Self {
        let mut labels = vec![
            Label::new("cluster", identity.cluster.to_string()),
            Label::new("node", identity.node.0.to_string()),
        ];
        labels.extend(group.map(|group| Label::new("group", group.to_string())));
        describe_histogram!(WRITE_SECONDS.name, Unit::Seconds, WRITE_SECONDS.help);
        for latency in LATENCIES {
            describe_histogram!(latency.name, Unit::Seconds, latency.help);
        }
        Self {
            counters: array::from_fn(|position| {
                let (description, further) = COUNTERS[position];
                describe_counter!(
                    description.name,
                    unit_of(description.name),
                    description.help
                );
                counter!(description.name, extended(&labels, further))
            }),
            write_seconds: histogram!(WRITE_SECONDS.name, labels.clone()),
            gauges: GAUGES.map(|(name, help, _)| {
                describe_gauge!(name, unit_of(name), help);
                gauge!(name, labels.clone())
            }),
            service_gauges: SERVICE_GAUGES.map(|catalog::Description { name, help }| {
                describe_gauge!(name, unit_of(name), help);
                gauge!(name, labels.clone())
            }),
            last_gauges: None,
            touch_at: Time::ZERO,
            labels,
        }
    }

    /// Registers the histograms of the latencies, or registers them again.
    pub(super) fn register_latencies(&self) -> LatencyExporter {
        LatencyExporter(LATENCIES.map(|latency| histogram!(latency.name, self.labels.clone())))
    }

    /// Touches every metric without changing it, once per [`TOUCH_INTERVAL`]. Returns whether it
    /// did.
    pub(super) fn touch(&mut self, now: Time) -> bool {
        if now < self.touch_at {
            return false;
        }
        self.touch_at = now + TOUCH_INTERVAL;
        for counter in &self.counters {
            counter.increment(0);
        }
        if let Some(last_gauges) = self.last_gauges {
            self.set_gauges(&last_gauges);
        }
        // A histogram cannot be touched without recording a value, so register it again.
        self.write_seconds = histogram!(WRITE_SECONDS.name, self.labels.clone());
        true
    }

    #[inline]
    pub(super) fn add(&self, series: Series, amount: u64) {
        self.counters[series as usize].increment(amount);
    }

    pub(super) fn record_write(&self, latency: Duration) {
        self.write_seconds.record(latency.as_secs_f64());
    }

    #[allow(clippy::cast_precision_loss, reason = "gauges are floats")]
    pub(super) fn set_health(&self, health: &Health) {
        for family in health.gauges() {
            describe_gauge!(family.name, unit_of(family.name), family.help);
            for (further, value) in family.samples {
                gauge!(family.name, extended(&self.labels, &further)).set(value as f64);
            }
        }
    }

    #[allow(
        clippy::cast_precision_loss,
        reason = "gauges are floats; a log never holds 2^52 entries"
    )]
    pub(super) fn set_gauges(&mut self, gauges: &Gauges) {
        self.last_gauges = Some(*gauges);
        for (gauge, (.., value)) in self.gauges.iter().zip(GAUGES) {
            gauge.set(value(gauges) as f64);
        }
        for (gauge, value) in self.service_gauges.iter().zip(gauges.service.values()) {
            gauge.set(value);
        }
    }
}

impl Drop for Exporter {
    /// Resets the gauges that alerts use, because a stopped node does not lead, deliver or apply.
    fn drop(&mut self) {
        let [is_leader, ..] = &self.gauges;
        is_leader.set(0.0);
        for gauge in &self.service_gauges {
            gauge.set(0.0);
        }
    }
}

/// A node's handles of the histograms in [`LATENCIES`].
pub(super) struct LatencyExporter([Histogram; LATENCIES.len()]);

impl Default for LatencyExporter {
    fn default() -> Self {
        Self(LATENCIES.map(|_| Histogram::noop()))
    }
}

impl LatencyExporter {
    #[inline]
    pub(super) fn record(&self, latency: Latency, duration: Duration) {
        self.0[latency as usize].record(duration.as_secs_f64());
    }
}

/// Returns `labels`, followed by `further`.
fn extended(labels: &[Label], further: &[catalog::Label]) -> Vec<Label> {
    labels
        .iter()
        .cloned()
        .chain(
            further
                .iter()
                .map(|(name, value)| Label::new(*name, *value)),
        )
        .collect()
}

/// Returns the unit that a metric's name states.
fn unit_of(name: &str) -> Unit {
    match name {
        _ if name.contains("_bytes") => Unit::Bytes,
        _ if name.ends_with("_seconds") => Unit::Seconds,
        _ => Unit::Count,
    }
}
