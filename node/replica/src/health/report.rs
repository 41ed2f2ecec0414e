//! [`MemberReport`]: what a member reports about itself in a health check.

use quorate_consensus_api::health::{CertificateValidity, Condition, DiskUsage, ProblemKind};
use quorate_consensus_api::{
    ClusterId, ConnectionState, Index, LogTime, MessageError, NodeId, PeerConnection,
    PeerRefusalKind, Role,
};
use serde::{Deserialize, Serialize};

use crate::health::Problem;
use crate::status::Status;

/// The state of a member, as the member reports it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberReport {
    /// The member's ID.
    pub node: NodeId,
    /// The ID of the member's cluster.
    pub cluster_id: Option<ClusterId>,
    /// The version of quorate that the member runs. `None` for a release that does not report its
    /// version.
    pub version: Option<String>,
    /// The version of the member's state machine.
    pub machine_version: u32,
    /// The time since the node started, in seconds.
    pub uptime_seconds: u64,
    /// The member's wall-clock time.
    pub wall: LogTime,
    /// The member's role.
    pub role: Role,
    /// The member's term, or the round of its ballot.
    pub term: u64,
    /// The member's leader.
    pub leader: Option<NodeId>,
    /// The result of [`Status::why_no_leader`].
    pub why_no_leader: Option<String>,
    /// The index of the last entry in the member's log.
    pub last: Index,
    /// The member's commit index.
    pub commit: Index,
    /// The member's applied index.
    pub applied: Index,
    /// The member's label `zone`.
    pub zone: Option<String>,
    /// The address at which the member expects other members to reach it.
    pub address: Option<String>,
    /// The address of the member's client listener.
    pub client_address: Option<String>,
    /// The usage of the log's disk, if the storage reports it.
    pub disk: Option<DiskUsage>,
    /// The certificates that the member uses.
    pub certificates: Vec<CertificateValidity>,
    /// The member's connections to the other members. Empty if the transport does not report
    /// connections.
    pub links: Vec<Link>,
    /// The problems that the member finds without asking other members.
    pub problems: Vec<Problem>,
    /// The agreed version of the state machine, as far as the member has applied its log. `None`
    /// in a report that is derived from a status.
    #[serde(skip)]
    pub agreed_version: Option<u32>,
    /// The member's option [`manual_finalize`](crate::NodeConfig#structfield.manual_finalize).
    #[serde(skip)]
    pub manual_finalize: bool,
    /// Whether discovery never gives the member a vote.
    #[serde(skip)]
    pub is_permanent_learner: bool,
    /// The milliseconds by which log time is ahead of the wall clocks, for the member's own
    /// metrics.
    #[serde(skip)]
    pub(crate) log_time_ahead_ms: i64,
}

/// The connections between the reporting member and a peer.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Link {
    /// The peer's ID.
    pub peer: NodeId,
    /// Whether the member's connection to the peer is open. `None` until the first attempt has
    /// finished.
    pub is_outbound_open: Option<bool>,
    /// Whether the peer's connection to the member is open.
    pub is_inbound_open: bool,
    /// The kind of problem and the transport's message, if the transport knows why the connection
    /// fails.
    pub failure: Option<(ProblemKind, String)>,
}

impl Link {
    fn new(connection: &PeerConnection) -> Self {
        let kind = |refusal| match refusal {
            PeerRefusalKind::Unreachable => ProblemKind::MemberUnreachable,
            PeerRefusalKind::Cluster => ProblemKind::ClusterMismatch,
            _ => ProblemKind::HandshakeRefused,
        };
        let reach = connection.reach;
        Self {
            peer: connection.peer,
            is_outbound_open: (reach != ConnectionState::Untried)
                .then_some(reach == ConnectionState::Open),
            is_inbound_open: connection.calls,
            failure: connection
                .refusal
                .as_ref()
                .map(|refusal| (kind(refusal.kind), refusal.reason.to_string())),
        }
    }

    /// Returns whether a connection in either direction is open, which shows that the peer runs.
    pub(crate) fn shows_running_peer(&self) -> bool {
        self.is_outbound_open == Some(true) || self.is_inbound_open
    }
}

impl MemberReport {
    /// Returns the part of a report that follows from the member's status.
    pub(crate) fn from_status(status: &Status, wall: LogTime) -> Self {
        let to_members = status
            .connections
            .iter()
            .filter(|connection| status.membership.contains(connection.peer));
        Self {
            node: status.node,
            cluster_id: None,
            version: None,
            machine_version: 0,
            uptime_seconds: 0,
            wall,
            role: status.role,
            term: status.generation.round,
            leader: status.leader,
            why_no_leader: status.why_no_leader(),
            last: status.last,
            commit: status.commit,
            applied: status.applied,
            zone: None,
            address: None,
            client_address: None,
            disk: None,
            certificates: Vec::new(),
            links: to_members.map(Link::new).collect(),
            problems: problems_in(status, wall),
            agreed_version: None,
            manual_finalize: false,
            is_permanent_learner: false,
            log_time_ahead_ms: 0,
        }
    }

    /// Returns whether the member runs and has a leader. With a leaderless engine, returns whether
    /// it reaches a majority.
    pub fn has_leader(&self) -> bool {
        self.why_no_leader.is_none() && self.problem(ProblemKind::Stopped).is_none()
    }

    /// Returns the member's own problem of this kind, if it has one.
    pub fn problem(&self, kind: ProblemKind) -> Option<&Problem> {
        self.problems
            .iter()
            .find(|problem| problem.kind == kind && problem.node == Some(self.node))
    }

    pub(crate) fn link(&self, peer: NodeId) -> Option<&Link> {
        self.links.iter().find(|link| link.peer == peer)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        self.append_upgrade(postcard::to_stdvec(self).unwrap_or_default())
    }

    /// Decodes a report. Also returns the further bytes.
    pub(crate) fn decode(bytes: &[u8]) -> Result<(Self, &[u8]), MessageError> {
        let (report, rest) = postcard::take_from_bytes::<Self>(bytes)
            .map_err(|_| MessageError("an invalid health report"))?;
        Ok(report.with_upgrade(rest))
    }
}

/// Returns the problems that a status shows.
fn problems_in(status: &Status, now: LogTime) -> Vec<Problem> {
    let node = status.node;
    let own = |condition| Problem::new(Some(node), condition, now);
    if let Some(cause) = &status.stopped {
        let cause = format!("node {node} has stopped: {cause}");
        let remedy = "once that is fixed, restart the process";
        return vec![own(Condition::error(ProblemKind::Stopped, cause, remedy))];
    }
    let removed = status.removed.map(|removal| {
        own(Condition::error(
            ProblemKind::Removed,
            format!("node {node}: {removal}"),
            "",
        ))
    });
    let refused = status.refused_stores.iter().map(|refusal| {
        let new = if refusal.node == node {
            Condition::error
        } else {
            Condition::warning
        };
        Problem::new(
            Some(refusal.node),
            new(ProblemKind::StoreRefused, refusal.to_string(), ""),
            now,
        )
    });
    let snapshot = status.snapshot_failure.as_ref().map(|cause| {
        let cause =
            format!("node {node} cannot take a snapshot, so its log keeps growing: {cause}");
        own(Condition::warning(
            ProblemKind::SnapshotFailed,
            cause,
            "remove the cause; the node retries automatically",
        ))
    });
    removed.into_iter().chain(refused).chain(snapshot).collect()
}
