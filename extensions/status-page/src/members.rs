//! [`Member`]: the state of each cluster member, as seen by the reporting node.

use quorate_consensus_api::{ConnectionState, NodeId, Role};
use quorate_node::{Health, Status};
use serde::Serialize;

/// The state of a member, as seen by the reporting node. The fields are stable, and documented in
/// the crate's README.
#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
#[non_exhaustive]
pub struct Member {
    /// The member's ID. It is a string, because it may exceed the integers that JavaScript
    /// represents exactly.
    pub node: String,
    /// The member's address for other members.
    pub address: Option<String>,
    /// The member's role, as [`Role::as_str`] names it, or `permanent learner`.
    pub role: &'static str,
    /// The state of the reporting node's connection to the member.
    pub connection: Connection,
    /// The index up to which the member's log is known to match the leader's.
    pub matched_index: Option<u64>,
    /// The number of entries that the member lacks. `None` if neither the member nor the leader has
    /// reported it, or if the member's disk is refused.
    pub lag_entries: Option<u64>,
    /// The bytes of entries that were sent to the member and are not yet acknowledged.
    pub unacknowledged_bytes: Option<usize>,
    /// Whether the member needs a snapshot, because the entries that it lacks are compacted.
    pub needs_snapshot: bool,
    /// The URL of the member's status page, from
    /// [`StatusPageConfig::pages`](crate::StatusPageConfig::pages).
    pub page: Option<String>,
    /// Whether the member has responded to the health check.
    pub responds: bool,
    /// The version of quorate that the member runs.
    pub version: Option<String>,
    /// The version of the member's state machine.
    pub machine_version: Option<u32>,
    /// The member's label `zone`.
    pub zone: Option<String>,
    /// The time since the member started, in seconds.
    pub uptime_seconds: Option<u64>,
    /// The size of the member's log and snapshots, in bytes.
    pub data_bytes: Option<u64>,
    /// The free space on the member's disk, in bytes.
    pub free_bytes: Option<u64>,
}

/// The state of the reporting node's connection to a member.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Connection {
    /// The member is the reporting node.
    Own,
    /// The member is reachable.
    Open,
    /// The member is unreachable.
    Closed,
    /// The node has not tried to connect yet.
    Untried,
    /// The transport does not report connection states.
    Unknown,
}

impl Member {
    /// Returns all members, as seen by the node that reported `status`.
    pub fn all(status: &Status) -> impl Iterator<Item = Self> {
        status.membership.members().map(|id| Self::new(id, status))
    }

    /// Returns the member `id`, as seen by the node that reported `status`, with the member's own
    /// report from `health`.
    pub fn with_health(id: NodeId, status: &Status, health: &Health) -> Self {
        let mut member = Self::new(id, status);
        let Some(checked) = health.member(id) else {
            return member;
        };
        // The status may lack the node's own address.
        member.address = member.address.or_else(|| checked.address.clone());
        member.zone.clone_from(&checked.zone);
        if let Some(report) = checked.report() {
            member.responds = true;
            member.role = match report.role {
                Role::Learner if report.is_permanent_learner => "permanent learner",
                role => role.as_str(),
            };
            member.matched_index = member.matched_index.or(Some(report.commit.0));
            member.lag_entries = member.lag_entries.or(Some(checked.lag_entries));
            member.version.clone_from(&report.version);
            member.machine_version = report.version.as_ref().map(|_| report.machine_version);
            member.uptime_seconds = report.version.as_ref().map(|_| report.uptime_seconds);
            member.data_bytes = report.disk.map(|disk| disk.data_bytes);
            member.free_bytes = report.disk.map(|disk| disk.free_bytes);
        }
        member
    }

    fn new(id: NodeId, status: &Status) -> Self {
        let connection = status
            .connections
            .iter()
            .find(|connection| connection.peer == id);
        let progress = status.peers.iter().find(|progress| progress.peer == id);
        let is_own = id == status.node;
        let matched = match progress {
            Some(progress) => Some(progress.matched.0),
            None => is_own.then_some(status.last.0),
        };
        // Only the leader knows the last index of the log.
        let lag_entries = match matched {
            Some(matched) if status.role == Role::Leader => {
                Some(status.last.0.saturating_sub(matched))
            }
            _ => None,
        };
        let dialled = || connection.map(|connection| connection.address.as_ref());
        let address = status
            .membership
            .address(id)
            .or_else(dialled)
            .filter(|address| !address.is_empty());
        Self {
            node: id.to_string(),
            address: address.map(str::to_owned),
            role: role(id, status).as_str(),
            connection: match connection.map(|connection| connection.reach) {
                _ if is_own => Connection::Own,
                Some(ConnectionState::Open) => Connection::Open,
                Some(ConnectionState::Closed) => Connection::Closed,
                Some(ConnectionState::Untried) => Connection::Untried,
                None => Connection::Unknown,
            },
            matched_index: matched,
            lag_entries,
            unacknowledged_bytes: progress.map(|progress| progress.inflight_bytes),
            needs_snapshot: progress.is_some_and(|progress| progress.needs_snapshot),
            page: None,
            version: None,
            machine_version: None,
            zone: None,
            uptime_seconds: None,
            data_bytes: None,
            free_bytes: None,
            responds: is_own,
        }
    }
}

fn role(id: NodeId, status: &Status) -> Role {
    if id == status.node {
        status.role
    } else if !status.membership.is_voter(id) {
        Role::Learner
    } else if status.is_leaderless() {
        Role::Peer
    } else if status.leader == Some(id) {
        Role::Leader
    } else {
        Role::Follower
    }
}
