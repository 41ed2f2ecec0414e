//! [`Member`]: the state of each member of a cluster, as far as one of them knows.

use consensus_api::{ConnectionState, NodeId, Role};
use node::Status;
use serde::Serialize;

/// The state of a member, as far as the reporting node knows. Its fields are documented in the crate's README, and stay.
#[derive(Clone, PartialEq, Eq, Serialize, Debug)]
#[non_exhaustive]
pub struct Member {
    /// Its ID, as text, because it may be larger than the numbers that JavaScript knows exactly.
    pub node: String,
    /// Where the other members reach it.
    pub address: Option<String>,
    /// Its role, by the name that [`Role`] has for it.
    pub role: &'static str,
    /// Whether the node reaches it.
    pub connection: Connection,
    /// It holds the leader's log up to here. `None` unless the node leads, or is this member.
    pub matched_index: Option<u64>,
    /// Entries that it lacks. `None` unless the node leads.
    pub lag_entries: Option<u64>,
    /// Bytes of entries that were sent to it, and that it has not acknowledged.
    pub unacknowledged_bytes: Option<usize>,
    /// Whether it receives a snapshot, because the log no longer holds what it lacks.
    pub needs_snapshot: bool,
    /// Its own status page, if the options name it.
    pub page: Option<String>,
}

/// Whether a node reaches a member.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Debug)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Connection {
    /// The member is the node itself.
    Own,
    /// It does.
    Open,
    /// It does not.
    Closed,
    /// It has not tried yet.
    Untried,
    /// The transport does not say.
    Unknown,
}

impl Member {
    /// All members, as the node of this status knows them.
    pub fn all(status: &Status) -> impl Iterator<Item = Self> {
        status.membership.members().map(|id| Self::new(id, status))
    }

    pub(crate) fn new(id: NodeId, status: &Status) -> Self {
        let connection = status.connections.iter().find(|connection| connection.peer == id);
        let progress = status.peers.iter().find(|progress| progress.peer == id);
        let is_own = id == status.node;
        let matched = match progress {
            Some(progress) => Some(progress.matched.0),
            None => is_own.then_some(status.last.0),
        };
        // Only the leader knows how long the log is.
        let leads = status.role == Role::Leader;
        let dialled = || connection.map(|connection| connection.address.as_ref());
        let address = status.membership.address(id).or_else(dialled).filter(|address| !address.is_empty());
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
            lag_entries: matched.filter(|_| leads).map(|matched| status.last.0.saturating_sub(matched)),
            unacknowledged_bytes: progress.map(|progress| progress.inflight_bytes),
            needs_snapshot: progress.is_some_and(|progress| progress.needs_snapshot),
            page: None,
        }
    }
}

fn role(id: NodeId, status: &Status) -> Role {
    if id == status.node {
        status.role
    } else if !status.membership.is_voter(id) {
        Role::Learner
    } else if status.role == Role::Peer {
        Role::Peer
    } else if status.leader == Some(id) {
        Role::Leader
    } else {
        Role::Follower
    }
}
