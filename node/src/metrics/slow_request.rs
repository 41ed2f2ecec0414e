//! [`SlowRequest`]: the log line that explains a slow request, and its rate limit.

use std::mem;
use std::sync::Mutex;
use std::time::Duration;

use quorate_consensus_api::{ClusterName, GroupId, Index, NodeId, Time};
use quorate_lock::lock;
use quorate_replica::internal::{Stage, log_field};
use tracing::Span;

use crate::metrics::timeline::Timeline;

/// Minimum interval between two lines about the same kind of request.
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// The kind of a timed request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum RequestKind {
    Proposal,
    Read,
}

/// The rate limit of the lines about slow requests. The groups of a host share a limit, because a
/// slow disk delays all of them. Each kind of request has its own limit, so that the reads of
/// probes do not hide a slow write.
#[derive(Default)]
pub(crate) struct SlowLineLimit(Mutex<[Interval; 2]>);

/// The interval after a line.
#[derive(Default)]
struct Interval {
    end: Time,
    /// Number of slow requests since the line.
    withheld: u64,
}

impl SlowLineLimit {
    /// Returns `Some` if a line may be logged, with the number of lines withheld since the last.
    pub(super) fn may_log(&self, kind: RequestKind, now: Time) -> Option<u64> {
        let interval = &mut lock(&self.0)[kind as usize];
        if now < interval.end {
            interval.withheld += 1;
            return None;
        }
        interval.end = now + LINE_INTERVAL;
        Some(mem::take(&mut interval.withheld))
    }
}

/// The names of a node in its log lines.
#[derive(Clone, Debug)]
pub(super) struct NodeName {
    pub(super) id: NodeId,
    pub(super) cluster: ClusterName,
    pub(super) group: Option<GroupId>,
}

/// The log line of a slow request. It is sent to the caller with the result, so that it appears in
/// the caller's span. It is logged when it is dropped, so a caller that has stopped waiting does not
/// lose it.
#[derive(Debug)]
pub(crate) struct SlowRequest {
    pub(super) node: NodeName,
    pub(super) kind: RequestKind,
    pub(super) timeline: Timeline,
    /// The index of the proposal's entry, once it is passed to the state machine.
    pub(super) index: Option<Index>,
    pub(super) error: Option<String>,
    pub(super) withheld: u64,
    /// Whether the caller has received the result.
    pub(super) is_received: bool,
}

impl SlowRequest {
    /// Records that the caller has the line, so the current span at the drop is the caller's span.
    pub(crate) const fn mark_received(&mut self) {
        self.is_received = true;
    }
}

impl Drop for SlowRequest {
    fn drop(&mut self) {
        let NodeName { id, cluster, group } = &self.node;
        let caller = Span::current().id().filter(|_| self.is_received);
        let group = group.map(|group| group.0);
        let span =
            tracing::info_span!(parent: caller, "node", id = log_field(*id), %cluster, group);
        let _span = span.entered();
        let kind = match self.kind {
            RequestKind::Proposal => "proposal",
            RequestKind::Read => "read",
        };
        let cause = match self.timeline.longest() {
            Stage::Queue => "in this node's queue",
            Stage::Forward => "for the leader",
            Stage::Sync => "for this node's disk",
            Stage::Quorum => "for other members",
            Stage::Apply => "for the state machine",
        };
        let spent = |stage| millis(self.timeline.spent(stage));
        tracing::warn!(
            node = log_field(*id),
            total_ms = millis(self.timeline.total()),
            queue_ms = spent(Stage::Queue),
            forward_ms = spent(Stage::Forward),
            sync_ms = spent(Stage::Sync),
            quorum_ms = spent(Stage::Quorum),
            apply_ms = spent(Stage::Apply),
            index = self.index.map(|index| index.0),
            error = self.error.as_deref(),
            abandoned = (!self.is_received).then_some(true),
            withheld = Some(self.withheld).filter(|withheld| *withheld > 0),
            "slow {kind}: it waited longest {cause}"
        );
    }
}

/// Returns `duration` in milliseconds, with at most three decimals.
#[allow(clippy::cast_precision_loss, reason = "a timeline has 32 bits")]
fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1000.0
}
