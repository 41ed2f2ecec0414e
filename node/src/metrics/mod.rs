//! [`Metrics`]: the counters and gauges of a node. `docs/metrics.md` lists them.
//!
//! A node always keeps its own [`Counts`], which the status page exports. With the feature
//! `metrics`, every update also goes to the `metrics` crate, and so to the process's exporter.

mod catalog;
mod counts;
#[cfg(not(feature = "metrics"))]
mod disabled;
#[cfg(feature = "metrics")]
mod exporter;
#[cfg(feature = "prometheus")]
pub(crate) mod exposition;
mod family;
pub(crate) mod histogram;
mod latencies;
mod service;
mod slow_request;
mod timeline;

use std::collections::VecDeque;
use std::sync::Arc;

use quorate_consensus_api::{
    EngineStatus, Error, GroupId, Identity, Index, Lane, NodeId, Role, Time, WriteSeq,
};
use quorate_replica::Health;

use catalog::Series;
pub(crate) use counts::Counts;
#[cfg(not(feature = "metrics"))]
use disabled::{Exporter, LatencyExporter};
#[cfg(feature = "metrics")]
use exporter::{Exporter, LatencyExporter};
pub use family::{MetricFamily, MetricSample, MetricValue};
pub(crate) use latencies::Latencies;
pub(crate) use service::ServiceGauges;
pub(crate) use slow_request::{RequestKind, SlowLineLimit, SlowRequest};
pub(crate) use timeline::Timeline;

/// The values of a node's gauges.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(
    not(feature = "metrics"),
    allow(dead_code, reason = "read by the feature only")
)]
pub(crate) struct Gauges {
    pub(crate) service: ServiceGauges,
    pub(crate) engine_status: EngineStatus,
    pub(crate) applied: Index,
    pub(crate) snapshot: Index,
    pub(crate) cached_bytes: usize,
}

/// The metrics of a node. Only its driver updates them, so counting is a plain addition.
pub(crate) struct Metrics {
    counts: Counts,
    exporter: Exporter,
    pub(crate) latencies: Arc<Latencies>,
    /// The sequence number and the submission time of each write in flight, oldest first.
    in_flight: VecDeque<(WriteSeq, Time)>,
    /// The state at the last update of the gauges, from which elections and leader changes are
    /// derived.
    is_candidate: bool,
    leader: Option<NodeId>,
}

impl Metrics {
    /// Creates the metrics of a node. `group` is set on a host.
    pub(crate) fn new(
        identity: &Identity,
        group: Option<GroupId>,
        latencies: Arc<Latencies>,
    ) -> Self {
        let exporter = Exporter::new(identity, group);
        latencies.set_exporter(exporter.register_latencies());
        Self {
            counts: Counts::default(),
            exporter,
            latencies,
            in_flight: VecDeque::new(),
            is_candidate: false,
            leader: None,
        }
    }

    pub(crate) const fn counts(&self) -> &Counts {
        &self.counts
    }

    #[inline]
    fn add(&mut self, series: Series, amount: u64) {
        self.counts.add(series, amount);
        self.exporter.add(series, amount);
    }

    /// Keeps the exporter from dropping idle metrics.
    #[inline]
    pub(crate) fn touch(&mut self, now: Time) {
        if self.exporter.touch(now) {
            self.latencies
                .set_exporter(self.exporter.register_latencies());
        }
    }

    #[inline]
    pub(crate) fn proposed(&mut self, commands: u32, bytes: usize) {
        self.add(Series::Proposals, u64::from(commands));
        self.add(Series::ProposalBytes, bytes as u64);
    }

    #[inline]
    pub(crate) fn read(&mut self) {
        self.add(Series::Reads, 1);
    }

    /// Counts a command or a read that failed with `error`.
    pub(crate) fn failed(&mut self, error: &Error) {
        let is_unknown = matches!(error, Error::OutcomeUnknown { .. });
        self.add(
            if is_unknown {
                Series::FailedUnknown
            } else {
                Series::FailedRefused
            },
            1,
        );
    }

    #[inline]
    pub(crate) fn write_began(&mut self, seq: WriteSeq, now: Time) {
        self.add(Series::Writes, 1);
        self.in_flight.push_back((seq, now));
    }

    /// Records the latency of all writes up to `upto`, which are now durable.
    pub(crate) fn writes_ended(&mut self, upto: WriteSeq, now: Time) {
        let ended = self.in_flight.partition_point(|(seq, _)| *seq <= upto);
        for (_, begin) in self.in_flight.drain(..ended) {
            let latency = now.since(begin);
            self.counts.record_write(latency);
            self.exporter.record_write(latency);
        }
    }

    /// Counts a frame that the transport accepted.
    #[inline]
    pub(crate) fn sent(&mut self, lane: Lane, bytes: usize) {
        let (frames, frame_bytes) = match lane {
            Lane::Control => (Series::ControlFramesSent, Series::ControlBytesSent),
            Lane::Data => (Series::DataFramesSent, Series::DataBytesSent),
            Lane::Bulk => (Series::BulkFramesSent, Series::BulkBytesSent),
        };
        self.add(frames, 1);
        self.add(frame_bytes, bytes as u64);
    }

    /// Counts a frame that the transport rejected.
    pub(crate) fn dropped(&mut self) {
        self.add(Series::FramesDropped, 1);
    }

    /// Counts a poll in which the batcher left proposals in their channel.
    #[inline]
    pub(crate) fn batch_delayed(&mut self) {
        self.add(Series::BatchDelays, 1);
    }

    #[inline]
    pub(crate) fn received(&mut self, bytes: usize) {
        self.add(Series::FramesReceived, 1);
        self.add(Series::BytesReceived, bytes as u64);
    }

    /// Counts a durable snapshot of this node's own state.
    pub(crate) fn snapshot_taken(&mut self) {
        self.add(Series::SnapshotsTaken, 1);
    }

    /// Counts a durable snapshot from a peer.
    pub(crate) fn snapshot_received(&mut self) {
        self.add(Series::SnapshotsReceived, 1);
    }

    /// Passes the gauges of the health model to the exporter.
    pub(crate) fn set_health(&self, health: &Health) {
        self.exporter.set_health(health);
    }

    /// Sets the gauges, and counts elections and leader changes.
    pub(crate) fn set_gauges(&mut self, gauges: &Gauges) {
        let is_candidate = gauges.engine_status.role == Role::Candidate;
        let leader = gauges.engine_status.leader;
        if is_candidate && !self.is_candidate {
            self.add(Series::Elections, 1);
        }
        if leader.is_some() && leader != self.leader {
            self.add(Series::LeaderChanges, 1);
        }
        self.is_candidate = is_candidate;
        self.leader = leader;
        self.counts.cached_bytes = gauges.cached_bytes;
        self.counts.set_service_gauges(gauges.service);
        self.exporter.set_gauges(gauges);
    }
}
