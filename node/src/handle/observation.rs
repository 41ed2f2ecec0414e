//! The methods of [`Node`] that report its status, its leader and the progress of an upgrade.

use std::sync::Arc;

use quorate_consensus_api::{ClusterId, Error, NodeId, StateMachine};
use quorate_replica::{PlacementStatus, Status, Upgrade};
use tokio::sync::watch;

use crate::handle::Node;

impl<S: StateMachine, D> Node<S, D> {
    /// Returns the progress of a rolling upgrade: the agreed version, and the members that run an
    /// older version than this node.
    pub fn upgrade(&self) -> Upgrade {
        self.shared.status.upgrade(Upgrade::clone)
    }

    /// Returns why the leader is where it is, and how leadership last moved. [`watch`](Self::watch)
    /// signals each change.
    ///
    /// Returns `None` if this node sets none of
    /// [`leader_priority`](crate::NodeConfig#structfield.leader_priority), `preferred_zone` and
    /// `leader_placement`, unless it leads a member that does. Returns `None` with an engine that
    /// has no leader.
    pub fn leader_placement(&self) -> Option<PlacementStatus> {
        self.shared.status.placement()
    }

    /// Returns this member's [priority in its engine](quorate_consensus_api::Engine::priority), such as
    /// Raft's `priority`. Returns 0 until the node's task has run for the first time.
    pub fn engine_priority(&self) -> u8 {
        self.shared.status.engine_priority()
    }

    /// Returns the node's status. The role and the leader are current, and the indexes lag by at
    /// most 5 ms.
    pub fn status(&self) -> Status {
        self.shared.status.read(Status::clone)
    }

    /// Returns the random ID of this node's cluster, or of its group on a host. Returns `None`
    /// until the node has bootstrapped or joined a cluster. A cluster that was bootstrapped without
    /// an ID gets one once all members have run.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.shared.origin.get().map(|origin| origin.id)
    }

    /// Returns the last error of the database of an [`OnDisk`](crate::OnDisk), with its type and
    /// its sources. [`Status::stopped`] has only the text of the error.
    pub fn database_error(&self) -> Option<Arc<dyn std::error::Error + Send + Sync>> {
        self.shared
            .database_error
            .as_ref()
            .and_then(|last_error| last_error())
    }

    /// Returns the leader, if this node knows it. This is cheaper than [`status`](Self::status).
    pub fn known_leader(&self) -> Option<NodeId> {
        self.shared.status.read(|status| status.leader)
    }

    /// Returns the member that should do the work that one member does for the group: the leader
    /// or, with a leaderless engine, the first voter that this node hears and that can write. Two
    /// members may each be the coordinator at the same time. Returns `None` without a leader or a
    /// quorum.
    pub(crate) fn coordinator(&self) -> Option<NodeId> {
        let status = &self.shared.status;
        let (leader, is_leaderless) = status.read(|it| (it.leader, it.is_leaderless()));
        if is_leaderless && leader.is_some() {
            status.coordinator()
        } else {
            leader
        }
    }

    /// Returns a receiver of status changes.
    pub fn watch(&self) -> watch::Receiver<Status> {
        self.shared.status.watch()
    }

    /// Waits until this node knows a leader, which may be this node, and returns the leader.
    ///
    /// # Errors
    /// [`Error::Stopped`] if the node has stopped.
    pub async fn wait_for_leader(&self) -> Result<NodeId, Error> {
        if let Some(leader) = self.known_leader() {
            return Ok(leader);
        }
        let mut status = self.watch();
        let settled = status
            .wait_for(|status| status.leader.is_some() || status.stopped.is_some())
            .await;
        settled
            .ok()
            .and_then(|status| status.leader)
            .ok_or_else(|| self.shared.stopped())
    }
}
