//! [`Exporter`] without the feature `metrics`.

use std::time::Duration;

use quorate_consensus_api::{GroupId, Identity, Time};
use quorate_replica::Health;

use crate::metrics::Gauges;
use crate::metrics::catalog::{Latency, Series};

/// Exports nothing.
pub(super) struct Exporter;

#[allow(
    clippy::unused_self,
    reason = "the same signatures as with the feature"
)]
impl Exporter {
    pub(super) const fn new(_: &Identity, _: Option<GroupId>) -> Self {
        Self
    }

    pub(super) const fn touch(&mut self, _now: Time) -> bool {
        false
    }

    pub(super) const fn register_latencies(&self) -> LatencyExporter {
        LatencyExporter {}
    }

    pub(super) const fn add(&self, _: Series, _amount: u64) {}

    pub(super) const fn record_write(&self, _latency: Duration) {}

    pub(super) const fn set_health(&self, _: &Health) {}

    pub(super) const fn set_gauges(&mut self, _: &Gauges) {}
}

/// Exports no latencies.
#[derive(Default)]
pub(super) struct LatencyExporter {}

#[allow(
    clippy::unused_self,
    reason = "the same signatures as with the feature"
)]
impl LatencyExporter {
    pub(super) const fn record(&self, _: Latency, _: Duration) {}
}
