//! [`Metrics`] without the feature `metrics`.

use consensus_api::{Error, GroupId, Identity, Lane, Time, WriteSeq};
use replica::Health;

use crate::metrics::Gauges;

/// Records nothing.
pub(crate) struct Metrics;

#[allow(clippy::unused_self, reason = "the same signatures as with the feature")]
impl Metrics {
    pub(crate) const fn new(_: &Identity, _: Option<GroupId>) -> Self {
        Self
    }

    pub(crate) const fn touch(&mut self, _now: Time) {}

    pub(crate) const fn proposed(&self, _commands: u32, _bytes: usize) {}

    pub(crate) const fn read(&self) {}

    pub(crate) const fn failed(&self, _: &Error) {}

    pub(crate) const fn write_began(&mut self, _: WriteSeq, _now: Time) {}

    pub(crate) const fn writes_ended(&mut self, _: WriteSeq, _now: Time) {}

    pub(crate) const fn sent(&self, _: Lane, _bytes: usize) {}

    pub(crate) const fn dropped(&self) {}

    pub(crate) const fn batch_delayed(&self) {}

    pub(crate) const fn received(&self, _bytes: usize) {}

    pub(crate) const fn snapshot_taken(&self) {}

    pub(crate) const fn snapshot_received(&self) {}

    pub(crate) const fn set_health(&self, _: &Health) {}

    pub(crate) const fn set_gauges(&mut self, _: &Gauges) {}
}
