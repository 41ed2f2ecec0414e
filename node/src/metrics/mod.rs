//! `Metrics`: the counters and gauges of a node. With the feature `metrics`, they go to the `metrics` crate, and so to the process's
//! exporter. Without the feature, nothing is recorded. `docs/monitoring.md` lists the metrics.

#[cfg(not(feature = "metrics"))]
mod disabled;
#[cfg(feature = "metrics")]
mod recording;

#[cfg(not(feature = "metrics"))]
pub(crate) use disabled::Metrics;
#[cfg(feature = "metrics")]
pub(crate) use recording::Metrics;

use consensus_api::{EngineStatus, Index};

/// The values of a node's gauges.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(not(feature = "metrics"), allow(dead_code, reason = "read by the feature only"))]
pub(crate) struct Gauges {
    pub(crate) engine_status: EngineStatus,
    pub(crate) applied: Index,
    pub(crate) snapshot: Index,
    pub(crate) cached_bytes: usize,
}
