//! [`Latencies`]: the histograms of a node's requests and of its state machine, and the detection
//! of slow requests.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_consensus_api::{Clock, Error, GroupId, Identity, Index, Time};
use quorate_lock::lock;
use quorate_replica::NodeConfig;
use quorate_replica::internal::{Stage, caught};

use crate::metrics::LatencyExporter;
use crate::metrics::catalog::{LATENCIES, Latency};
use crate::metrics::family::MetricFamily;
use crate::metrics::histogram::{Buckets, Histogram};
use crate::metrics::slow_request::{NodeName, RequestKind, SlowLineLimit, SlowRequest};
use crate::metrics::timeline::Timeline;

/// The buckets of all latencies, in seconds. The last is above the default request timeout.
static BUCKETS: Buckets<16> = [
    0.0001, 0.000_25, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
    5.0, 10.0,
];

/// The latencies of a node. A request ends on the driver's task or on another thread, so all of
/// them share this value, and lock it once for each batch.
pub(crate) struct Latencies {
    clock: Arc<dyn Clock>,
    /// [`NodeConfig::request_latency_max`].
    latency_max: Duration,
    node: NodeName,
    line_limit: Arc<SlowLineLimit>,
    histograms: Mutex<Histograms>,
}

/// The node's own histograms, and those of the process's exporter.
#[derive(Default)]
struct Histograms {
    /// A group of a host allocates these at its first request or scrape, because most groups of a
    /// host may have neither.
    own: Option<Box<[Histogram<16>; LATENCIES.len()]>>,
    exporter: LatencyExporter,
}

impl Histograms {
    /// Returns the node's own histograms, and allocates them if needed.
    fn allocate(&mut self) -> &[Histogram<16>; LATENCIES.len()] {
        self.own
            .get_or_insert_with(|| Box::new(LATENCIES.map(|_| Histogram::new(&BUCKETS))))
    }

    #[inline]
    fn record(&mut self, latency: Latency, duration: Duration) {
        if let Some(own) = &mut self.own {
            own[latency as usize].record(duration);
        }
        self.exporter.record(latency, duration);
    }
}

impl Latencies {
    /// Creates the latencies of a node. `group` is set on a host, whose groups share `line_limit`.
    pub(crate) fn new(
        identity: &Identity,
        group: Option<GroupId>,
        config: &NodeConfig,
        clock: Arc<dyn Clock>,
        line_limit: Arc<SlowLineLimit>,
    ) -> Self {
        let mut histograms = Histograms::default();
        if group.is_none() {
            histograms.allocate();
        }
        Self {
            clock,
            latency_max: config.request_latency_max,
            node: NodeName {
                id: identity.node,
                cluster: identity.cluster.clone(),
                group,
            },
            line_limit,
            histograms: Mutex::new(histograms),
        }
    }

    /// Reads the node's clock. Returns `None` if the clock panics: that stops the node, but must
    /// not reach a caller or prevent a response.
    #[inline]
    pub(crate) fn now(&self) -> Option<Time> {
        caught(|| self.clock.now()).ok()
    }

    pub(super) fn set_exporter(&self, exporter: LatencyExporter) {
        lock(&self.histograms).exporter = exporter;
    }

    /// Records the requests that have ended at `now`.
    pub(crate) fn record_requests(
        &self,
        kind: RequestKind,
        now: Time,
        timelines: impl Iterator<Item = Timeline>,
    ) {
        let total = match kind {
            RequestKind::Proposal => Latency::Proposal,
            RequestKind::Read => Latency::Read,
        };
        let mut histograms = lock(&self.histograms);
        histograms.allocate();
        for timeline in timelines {
            let timeline = timeline.ended(now);
            histograms.record(total, timeline.total());
            histograms.record(Latency::Queue, timeline.spent(Stage::Queue));
        }
    }

    /// Records that the state machine has applied a batch of entries since `started`, if that is set.
    pub(crate) fn record_apply(&self, started: Option<Time>) {
        if let Some(started) = started
            && let Some(now) = self.now()
        {
            lock(&self.histograms).record(Latency::Apply, now.since(started));
        }
    }

    /// Returns whether a request that ends at `now` is slow.
    #[inline]
    pub(crate) fn is_slow(&self, timeline: &Timeline, now: Time) -> bool {
        now > timeline.started() + self.latency_max
    }

    /// Returns the log line of a slow request that ends at `now`, unless the rate limit withholds
    /// the line.
    #[cold]
    pub(crate) fn explain(
        &self,
        kind: RequestKind,
        timeline: Timeline,
        now: Time,
        index: Option<Index>,
        error: Option<&Error>,
    ) -> Option<Box<SlowRequest>> {
        let withheld = self.line_limit.may_log(kind, now)?;
        Some(Box::new(SlowRequest {
            node: self.node.clone(),
            kind,
            timeline: timeline.ended(now),
            index,
            error: error.map(Error::to_string),
            withheld,
            is_received: false,
        }))
    }

    /// Returns the histograms, for the status page.
    pub(crate) fn families(&self) -> Vec<MetricFamily> {
        let histograms = lock(&self.histograms).allocate().clone();
        let mut families = Vec::new();
        for (description, histogram) in LATENCIES.iter().zip(histograms) {
            families.push(MetricFamily::new(*description, &[], histogram.value()));
        }
        families
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SystemClock;
    use crate::fixtures::identity;

    #[test]
    fn group_without_requests_allocates_no_histograms() {
        let clock = Arc::new(SystemClock::new());
        let config = NodeConfig::default();
        let group = Some(GroupId(7));
        let latencies = Latencies::new(&identity(), group, &config, clock, Arc::default());
        latencies.record_apply(Some(Time::ZERO));
        assert!(lock(&latencies.histograms).own.is_none());
        assert!(size_of::<Latencies>() <= 192, "{}", size_of::<Latencies>());
    }
}
