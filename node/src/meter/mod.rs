//! `Meter`: what a node counts. With the feature `metrics` it goes to the facade of that name, and so to any exporter of the process;
//! without it nothing is counted. `docs/monitoring.md` has the list.

#[cfg(feature = "metrics")]
mod recording;
#[cfg(not(feature = "metrics"))]
mod silent;

#[cfg(feature = "metrics")]
pub(crate) use recording::Meter;
#[cfg(not(feature = "metrics"))]
pub(crate) use silent::Meter;

use consensus_api::{EngineStatus, Index};

/// The state of a node, as gauges show it.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "metrics"), allow(dead_code, reason = "read by the feature only"))]
pub(crate) struct Reading {
    pub(crate) standing: EngineStatus,
    pub(crate) applied: Index,
    pub(crate) snapshot: Index,
    pub(crate) cached_bytes: usize,
}
