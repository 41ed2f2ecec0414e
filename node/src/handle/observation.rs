//! What a node shows of itself: its status, its leader, and how far an upgrade is.

use consensus_api::{ClusterId, Error, NodeId, StateMachine};
use tokio::sync::watch;

use crate::handle::Node;
use replica::Status;
use replica::Upgrade;

impl<S: StateMachine, D> Node<S, D> {
    /// How far the members are with an upgrade: the version that all of them run, and which of them run less than this one.
    pub fn upgrade(&self) -> Upgrade {
        self.shared.status.upgrade(Upgrade::clone)
    }

    /// The node's status a moment ago: role and leader are shown at once, positions within 5 ms.
    pub fn status(&self) -> Status {
        self.shared.status.read(Status::clone)
    }

    /// The random ID of this node's cluster, or of its group on a host. `None` until the node has bootstrapped or joined a cluster, and
    /// while a member runs a version before 0.1.2.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.shared.origin.get().map(|origin| origin.id)
    }

    /// The leader, as far as this node knows. Costs less than the whole [`status`](Self::status).
    pub fn known_leader(&self) -> Option<NodeId> {
        self.shared.status.read(|status| status.leader)
    }

    /// The status as it changes.
    pub fn watch(&self) -> watch::Receiver<Status> {
        self.shared.status.watch()
    }

    /// Waits until this node knows a leader, itself or another.
    ///
    /// # Errors
    /// [`Error::Stopped`] when the node has stopped.
    pub async fn wait_for_leader(&self) -> Result<NodeId, Error> {
        if let Some(leader) = self.known_leader() {
            return Ok(leader);
        }
        let mut status = self.watch();
        let settled = status.wait_for(|status| status.leader.is_some() || status.stopped.is_some()).await;
        settled.ok().and_then(|status| status.leader).ok_or_else(|| self.shared.stopped())
    }

    /// The former name of [`wait_for_leader`](Self::wait_for_leader).
    ///
    /// # Errors
    /// As there.
    #[deprecated(note = "it is called `wait_for_leader`; `status().leader` does not wait")]
    pub async fn leader(&self) -> Result<NodeId, Error> {
        self.wait_for_leader().await
    }
}
