//! [`Report`]: the content of `/status.json`, which the page displays. The fields are stable, and documented in the crate's README.

use std::time::Duration;

use consensus_api::{ClusterId, ConnectionState, NodeId, PeerConnection, Role};
use node::{PlacementStatus, Status};
use serde::Serialize;

use crate::config::StatusPageConfig;
use crate::members::Member;
use crate::problems::{Problem, problems};

/// The content of `/status.json`, for programs that serialize it elsewhere.
#[derive(Clone, PartialEq, Serialize, Debug)]
pub struct Report {
    state: State,
    cluster: String,
    cluster_id: Option<String>,
    /// The node's ID. IDs are strings, because they may exceed the integers that JavaScript represents exactly.
    node: String,
    engine: &'static str,
    role: &'static str,
    leader: Option<String>,
    leader_placement: Option<String>,
    term: u64,
    ready: bool,
    read_latency_seconds: Option<f64>,
    last_index: u64,
    commit_index: u64,
    applied_index: u64,
    snapshot_index: u64,
    failures_tolerated: Option<usize>,
    members: Vec<Member>,
    problems: Vec<Problem>,
    warnings: Vec<String>,
    refresh_seconds: f64,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "lowercase")]
enum State {
    Healthy,
    Degraded,
    Unavailable,
    Stopped,
}

impl Report {
    /// Creates the report for a node's `status`. `readiness` is the latency of a linearizable read on the node, or the reason why it failed.
    pub fn new(
        cluster: String,
        status: &Status,
        readiness: Result<Duration, String>,
        config: &StatusPageConfig,
    ) -> Self {
        let problems = problems(status, &readiness, config.admin_command.as_deref());
        let state = match &readiness {
            _ if status.stopped.is_some() => State::Stopped,
            Err(_) => State::Unavailable,
            Ok(_) if problems.is_empty() => State::Healthy,
            Ok(_) => State::Degraded,
        };
        let member = |id| Member { page: config.pages.get(&id).cloned(), ..Member::new(id, status) };
        Self {
            state,
            cluster,
            cluster_id: None,
            node: status.node.to_string(),
            engine: status.engine.0,
            role: status.role.as_str(),
            leader: status.leader.filter(|_| status.role != Role::Peer).map(|leader| leader.to_string()),
            leader_placement: None,
            term: status.generation.round,
            ready: readiness.is_ok(),
            read_latency_seconds: readiness.ok().map(|latency| latency.as_secs_f64()),
            last_index: status.last.0,
            commit_index: status.commit.0,
            applied_index: status.applied.0,
            snapshot_index: status.snapshot.0,
            failures_tolerated: failures_tolerated(status),
            members: status.membership.members().map(member).collect(),
            problems,
            warnings: status.notes.clone(),
            refresh_seconds: config.refresh_every.as_secs_f64(),
        }
    }

    /// Adds the ID of the node's cluster.
    #[must_use]
    pub fn with_cluster_id(self, id: Option<ClusterId>) -> Self {
        Self { cluster_id: id.map(|id| id.to_string()), ..self }
    }

    /// Adds the node's state of leader placement.
    #[must_use]
    pub fn with_leader_placement(self, placement: Option<PlacementStatus>) -> Self {
        Self { leader_placement: placement.map(|placement| placement.to_string()), ..self }
    }
}

/// Returns how many more voters may fail without losing the majority, judging by this node's connections. Returns `None` if the transport
/// reports no connections, or if the majority is already lost.
fn failures_tolerated(status: &Status) -> Option<usize> {
    let is_open = |id: &&NodeId| {
        let open = |connection: &PeerConnection| {
            connection.peer == **id && connection.reach == ConnectionState::Open
        };
        **id == status.node || status.connections.iter().any(open)
    };
    let members = &status.membership;
    let has_connection_states =
        status.stopped.is_none() && (!status.connections.is_empty() || members.voters().len() == 1);
    // In a joint configuration, the old and the new voters each need a majority.
    let groups = [members.voters(), members.outgoing()].into_iter().filter(|group| !group.is_empty());
    let surplus_voters =
        groups.map(|group| group.iter().filter(is_open).count().checked_sub(group.len() / 2 + 1));
    if has_connection_states { surplus_voters.min().flatten() } else { None }
}
