//! [`StatusSource`]: the node behind a page, with its state machine and engine types erased.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::StateMachine;
use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_node::internal::{MetricFamily, NodeInternals};
use quorate_node::{Health, HealthCheckGuard, Node, PlacementStatus, Status};

use crate::latency::Latency;

pub(crate) type ReadFuture<'a> = Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>>;

pub(crate) type HealthFuture<'a> = Pin<Box<dyn Future<Output = Health> + Send + 'a>>;

pub(crate) type MetricsFuture<'a> = Pin<Box<dyn Future<Output = Vec<MetricFamily>> + Send + 'a>>;

pub(crate) type LatenciesFuture<'a> = Pin<Box<dyn Future<Output = Vec<Latency>> + Send + 'a>>;

/// The task that accepts a page's connections.
pub(crate) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(crate) type PartitionsFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Arc<PartitionsState>, String>> + Send + 'a>>;

/// The partitions of a host, with their state machine's type erased.
pub(crate) trait PartitionsSource: Send + Sync + 'static {
    /// Returns the current state of the partitions, or the reason why it cannot be collected.
    fn state(&self) -> PartitionsFuture<'_>;

    /// Fails with the reason why the host is not ready.
    fn check_ready(&self) -> ReadFuture<'_>;
}

/// The responses about partitions.
#[cfg_attr(
    not(feature = "partitions"),
    allow(dead_code, reason = "only that feature has a source")
)]
pub(crate) struct PartitionsState {
    /// The content of `/partitions.json`.
    pub(crate) json: Bytes,
    pub(crate) gauges: Vec<Gauge>,
}

/// A metric of partitions.
#[cfg_attr(
    not(feature = "partitions"),
    allow(dead_code, reason = "only that feature has a source")
)]
pub(crate) struct Gauge {
    pub(crate) name: &'static str,
    pub(crate) help: &'static str,
    /// Each value, with the labels that it has in addition to `cluster` and `node`.
    pub(crate) samples: Vec<(Vec<(&'static str, &'static str)>, u64)>,
}

/// The parts of a node that a status page uses. Tests implement it with a fake node.
pub(crate) trait StatusSource: Send + Sync + 'static {
    /// Returns the cluster's name.
    fn cluster(&self) -> String;

    fn health(&self) -> HealthFuture<'_>;

    fn leader_placement(&self) -> Option<PlacementStatus> {
        None
    }

    /// Returns the node's counters, or nothing if the node has stopped.
    fn metric_families(&self) -> MetricsFuture<'_> {
        Box::pin(async { Vec::new() })
    }

    /// Returns the node's histograms, or nothing if the node has stopped.
    fn latencies(&self) -> LatenciesFuture<'_> {
        Box::pin(async { Latency::all(&self.metric_families().await) })
    }

    fn status(&self) -> Status;

    /// Adds `condition` to the node's health checks, until the result is dropped.
    fn report(&self, _condition: Condition) -> Option<HealthCheckGuard> {
        None
    }

    /// Performs an empty linearizable read, which needs the leader, a majority, and this node's
    /// state machine. Also fails while the node's disk is full, because the node then refuses
    /// writes.
    fn read(&self) -> ReadFuture<'_>;

    /// Wraps `task` so that its panic stops the node. Otherwise probes would report the node as
    /// dead while it still votes.
    fn supervise(&self, task: Task) -> Task;
}

impl<S: StateMachine, D: 'static> StatusSource for Node<S, D> {
    fn cluster(&self) -> String {
        Self::cluster(self).to_string()
    }

    fn health(&self) -> HealthFuture<'_> {
        Box::pin(Self::health(self))
    }

    fn leader_placement(&self) -> Option<PlacementStatus> {
        Self::leader_placement(self)
    }

    fn metric_families(&self) -> MetricsFuture<'_> {
        Box::pin(async {
            NodeInternals::metric_families(self)
                .await
                .unwrap_or_default()
        })
    }

    fn status(&self) -> Status {
        Self::status(self)
    }

    fn report(&self, condition: Condition) -> Option<HealthCheckGuard> {
        Some(self.add_health_check(move |findings| findings.conditions.push(condition.clone())))
    }

    fn read(&self) -> ReadFuture<'_> {
        Box::pin(async {
            let report = self
                .health_report()
                .await
                .map_err(|error| error.to_string())?;
            match report.problem(ProblemKind::DiskFull) {
                Some(problem) => Err(problem.to_string()),
                None => Self::read(self, |_| ())
                    .await
                    .map_err(|error| error.to_string()),
            }
        })
    }

    fn supervise(&self, task: Task) -> Task {
        Box::pin(Self::supervise(self, "its status page", task))
    }
}
