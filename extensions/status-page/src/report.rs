//! [`Report`]: the content of `/status.json`, which the page displays. The fields are stable, and
//! documented in the crate's README.

use std::time::Duration;

use quorate_consensus_api::ClusterId;
use quorate_node::{Health, PlacementStatus, Status};
use serde::Serialize;

use crate::config::StatusPageConfig;
use crate::latency::Latency;
use crate::members::Member;
use crate::problems::{Problem, health_in};

/// The content of `/status.json`, for programs that serialize it elsewhere.
#[derive(Clone, PartialEq, Serialize, Debug)]
pub struct Report {
    state: State,
    cluster: String,
    cluster_id: Option<String>,
    /// The node's ID. IDs are strings, because they may exceed the integers that JavaScript
    /// represents exactly.
    node: String,
    engine: &'static str,
    role: &'static str,
    leader: Option<String>,
    /// The node's state of leader placement, as text.
    leader_placement: Option<String>,
    term: u64,
    ready: bool,
    read_latency_seconds: Option<f64>,
    /// The node's histograms, which only its own page has.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    latencies: Vec<Latency>,
    last_index: u64,
    commit_index: u64,
    applied_index: u64,
    snapshot_index: u64,
    failures_tolerated: Option<usize>,
    members: Vec<Member>,
    problems: Vec<Problem>,
    warnings: Vec<String>,
    /// The Unix time of each of `warnings`, if it is known.
    warning_times_ms: Vec<Option<u64>>,
    checked_at_ms: u64,
    /// The interval at which the page polls this report.
    refresh_seconds: f64,
    /// Whether the page also serves `/partitions.json`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_partitions: bool,
}

/// The summary of a node's health.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "lowercase")]
enum State {
    /// The node is ready, and there is no problem.
    Healthy,
    /// The node is ready, but there is a problem.
    Degraded,
    /// The node runs, but is not ready.
    Unavailable,
    Stopped,
}

impl Report {
    /// Creates the report from a node's `status` alone. Prefer [`from_health`](Self::from_health),
    /// which knows all problems.
    pub fn new(
        cluster: String,
        status: &Status,
        readiness: Result<Duration, String>,
        config: &StatusPageConfig,
    ) -> Self {
        Self {
            cluster,
            ..Self::from_health(&health_in(status), status, readiness, config)
        }
    }

    /// Creates the report from a node's health check and its status. `readiness` is the latency of
    /// a linearizable read on the node, or the reason why the node is not ready.
    pub fn from_health(
        health: &Health,
        status: &Status,
        readiness: Result<Duration, String>,
        config: &StatusPageConfig,
    ) -> Self {
        let problems = Problem::all(health, &readiness, config.admin_command.as_deref());
        Self::with_problems(health, status, readiness, config, problems)
    }

    /// Creates the report like [`from_health`](Self::from_health), with the remedies of
    /// [`Problem::all_of_partitions`].
    pub fn from_health_of_partitions(
        health: &Health,
        status: &Status,
        readiness: Result<Duration, String>,
        config: &StatusPageConfig,
    ) -> Self {
        let problems = Problem::all_of_partitions(health, &readiness);
        Self::with_problems(health, status, readiness, config, problems)
    }

    fn with_problems(
        health: &Health,
        status: &Status,
        readiness: Result<Duration, String>,
        config: &StatusPageConfig,
        problems: Vec<Problem>,
    ) -> Self {
        let state = match &readiness {
            _ if status.stopped.is_some() => State::Stopped,
            Err(_) => State::Unavailable,
            Ok(_) if problems.is_empty() => State::Healthy,
            Ok(_) => State::Degraded,
        };
        let member = |id| Member {
            page: config.pages.get(&id).cloned(),
            ..Member::with_health(id, status, health)
        };
        Self {
            state,
            cluster: health.cluster.clone(),
            cluster_id: health.cluster_id.map(|id| id.to_string()),
            node: status.node.to_string(),
            engine: status.engine.0,
            role: status.role.as_str(),
            leader: status
                .leader
                .filter(|_| !status.is_leaderless())
                .map(|leader| leader.to_string()),
            leader_placement: None,
            term: status.generation.round,
            ready: readiness.is_ok(),
            read_latency_seconds: readiness.ok().map(|latency| latency.as_secs_f64()),
            latencies: Vec::new(),
            last_index: status.last.0,
            commit_index: status.commit.0,
            applied_index: status.applied.0,
            snapshot_index: status.snapshot.0,
            failures_tolerated: health.failures_tolerated(),
            members: status.membership.members().map(member).collect(),
            problems,
            warnings: health
                .warnings
                .iter()
                .map(|(_, text)| text.clone())
                .collect(),
            warning_times_ms: health
                .warnings
                .iter()
                .map(|(at, _)| Some(at.0).filter(|at| *at > 0))
                .collect(),
            checked_at_ms: health.checked_at.0,
            refresh_seconds: config.refresh_every.as_secs_f64(),
            has_partitions: false,
        }
    }

    /// Tells the page that `/partitions.json` exists. `ready` is the host's result of `/ready`.
    pub(crate) fn with_partitions(self, ready: bool) -> Self {
        Self {
            has_partitions: true,
            ready,
            ..self
        }
    }

    /// Adds the node's histograms.
    pub(crate) fn with_latencies(self, latencies: Vec<Latency>) -> Self {
        Self { latencies, ..self }
    }

    /// Adds the ID of the node's cluster.
    #[must_use]
    pub fn with_cluster_id(self, id: Option<ClusterId>) -> Self {
        Self {
            cluster_id: id.map(|id| id.to_string()),
            ..self
        }
    }

    /// Adds the node's state of leader placement.
    #[must_use]
    pub fn with_leader_placement(self, placement: Option<PlacementStatus>) -> Self {
        Self {
            leader_placement: placement.map(|placement| placement.to_string()),
            ..self
        }
    }
}
