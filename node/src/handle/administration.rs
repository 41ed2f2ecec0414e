//! The admin methods of [`Node`]: membership changes, leadership transfers and snapshots on
//! request.
//!
//! Each call waits until the change has completed or failed. A follower forwards the request to the
//! leader. A request that certainly had no effect, for example because there was no leader, is
//! retried until its deadline. No other request is retried.

use quorate_consensus_api::{
    Error, GroupId, Index, Membership, MembershipError, NodeId, StateMachine,
};
use quorate_replica::internal::NODE_STOPPED;
use quorate_replica::{AdminRequest, ReadLevel};
use tokio::sync::oneshot;

use crate::handle::Node;
use crate::handle::request::Request;

impl<S: StateMachine, D> Node<S, D> {
    /// Returns this node's group. It is [`GroupId::ZERO`] unless a [`Host`](crate::Host) started
    /// the node in another group.
    pub fn group(&self) -> GroupId {
        self.shared().group
    }

    /// Returns the membership after a linearizable read. It includes every change that completed
    /// before this call. Like all admin methods, it does not wait for the request budget.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub async fn members(&self) -> Result<Membership, Error> {
        self.internal_read_barrier().await?;
        self.shared().call(Request::Members).await
    }

    /// Adds a learner, which receives the log but does not vote. `address` is the learner's
    /// address, if the transport needs addresses.
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason, such as another change in progress.
    /// [`Error::OutcomeUnknown`] after a timeout: check [`members`](Self::members).
    pub async fn add_learner(
        &self,
        node: impl Into<NodeId>,
        address: impl Into<String>,
    ) -> Result<(), Error> {
        self.administer(AdminRequest::AddLearner {
            node: node.into(),
            address: address.into(),
        })
        .await
    }

    /// Promotes a learner to a voter once its log and its state machine have caught up. Until then,
    /// quorums do not include it.
    ///
    /// # Errors
    /// As for [`add_learner`](Self::add_learner). Also [`Error::Refused`] if the learner does not
    /// catch up. The membership is then unchanged.
    pub async fn promote(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        self.administer(AdminRequest::Promote { node: node.into() })
            .await
    }

    /// Removes a voter or a learner. A removed leader transfers leadership first. The removed node
    /// keeps running, so shut it down afterwards.
    ///
    /// # Errors
    /// As for [`add_learner`](Self::add_learner). Also [`Error::WouldLoseQuorum`], with the
    /// unreachable voters, if no majority of the remaining voters responds.
    pub async fn remove(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        self.administer(AdminRequest::Remove { node: node.into() })
            .await
    }

    /// Changes the membership to `membership`, in as many steps as needed. New voters catch up
    /// first, and the cluster stays available throughout. Members without an address in
    /// `membership` keep their addresses.
    ///
    /// # Errors
    /// As for [`promote`](Self::promote).
    pub async fn change_membership(&self, membership: Membership) -> Result<(), Error> {
        self.administer(AdminRequest::Replace { membership }).await
    }

    /// Removes a member even if no majority of the remaining voters responds.
    /// [`remove`](Self::remove) rejects such a change, because nothing can be committed until
    /// enough voters return. Use this only if you know that they will.
    ///
    /// # Errors
    /// As for [`add_learner`](Self::add_learner).
    pub async fn force_remove(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        let node = node.into();
        let members = self.members().await?;
        if !members.contains(node) {
            return self.remove(node).await; // `remove` returns the error
        }
        let others = |nodes: &[NodeId]| {
            nodes
                .iter()
                .copied()
                .filter(|other| *other != node)
                .collect::<Vec<_>>()
        };
        let remaining = Membership::new(others(members.voters()), [], others(members.learners()));
        self.force_membership(remaining.map_err(refused)?).await
    }

    /// Changes the membership like [`change_membership`](Self::change_membership), even if no
    /// majority of the new voters responds. See [`force_remove`](Self::force_remove) for the risk.
    ///
    /// # Errors
    /// As for [`change_membership`](Self::change_membership).
    pub async fn force_membership(&self, membership: Membership) -> Result<(), Error> {
        self.submit_admin_request(AdminRequest::Replace { membership }, true)
            .await
    }

    /// Changes the address at which all nodes reach a member.
    ///
    /// # Errors
    /// As for [`add_learner`](Self::add_learner).
    pub async fn set_address(
        &self,
        node: impl Into<NodeId>,
        address: impl Into<String>,
    ) -> Result<(), Error> {
        self.administer(AdminRequest::SetAddress {
            node: node.into(),
            address: address.into(),
        })
        .await
    }

    /// Gives this node another address at which to try a member. This needs no leader. A wrong
    /// address is harmless, because the leader records an address only after the member has
    /// responded there.
    pub fn suggest_address(&self, node: impl Into<NodeId>, address: impl Into<String>) {
        // A stopped node needs no address.
        let _ = self
            .shared()
            .send(Request::SuggestAddress(node.into(), address.into()));
    }

    /// Transfers leadership to `to`, or to a member that the leader chooses. Writes wait meanwhile,
    /// for at most one election timeout.
    ///
    /// A completed transfer suspends [leader placement](Self::leader_placement) for 300 times
    /// `election_timeout_min`, or until the leader changes again. It does not suspend Raft's own
    /// `priority`.
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason why the leader stays. [`Error::OutcomeUnknown`] after a
    /// timeout.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<(), Error> {
        self.administer(AdminRequest::Transfer { to }).await
    }

    /// Takes a snapshot of this node's state in the background, regardless of the
    /// [`NodeConfig`](crate::NodeConfig). Returns the snapshot's last index once it is durable. The
    /// snapshot includes at least the entries that this node had applied at the time of the call.
    /// If the newest snapshot already does, no new snapshot is taken. To include all writes that
    /// completed on any node, call [`read`](Self::read) first.
    ///
    /// For an [`OnDisk`](crate::OnDisk), the snapshot is a checkpoint: the node flushes the
    /// database, and copies nothing.
    ///
    /// This needs no other node, so it also works without a leader. Only a node that knows a
    /// leader and has applied nothing yet first tries to catch up, for at most `request_timeout`.
    /// The snapshot takes as long as writing the state to disk, after any snapshot in progress.
    /// Dropping the future does not cancel a snapshot that has begun.
    ///
    /// ```no_run
    /// # use quorate_consensus_api::{Error, StateMachine};
    /// # use quorate_node::Node;
    /// # async fn all_of_it<S: StateMachine>(node: Node<S>) -> Result<(), Error> {
    /// node.read(|_| ()).await?;
    /// let upto = node.take_snapshot().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Refused`] with the error of the storage or the state machine, or if this node has
    /// applied nothing yet. [`Error::Stopped`] if the node stops first.
    pub async fn take_snapshot(&self) -> Result<Index, Error> {
        // A follower learns of the first commit after the leader's clients do.
        let status = self.status();
        if status.applied == Index::ZERO && status.leader.is_some() && !status.is_leaderless() {
            // If the read fails, the request below reports that nothing is applied.
            let _ = self.read_barrier(ReadLevel::Linearizable).await;
        }
        self.shared().call(Request::Snapshot).await?
    }

    /// Sends an admin request to the driver, and waits for its outcome.
    async fn administer(&self, admin_request: AdminRequest) -> Result<(), Error> {
        self.submit_admin_request(admin_request, false).await
    }

    async fn submit_admin_request(
        &self,
        admin_request: AdminRequest,
        is_forced: bool,
    ) -> Result<(), Error> {
        let (response, receiver) = oneshot::channel();
        self.shared().send(Request::Administer {
            admin_request: Box::new(admin_request),
            is_forced,
            response,
        })?;
        receiver
            .await
            .unwrap_or(Err(Error::outcome_unknown(NODE_STOPPED)))
    }
}

fn refused(error: MembershipError) -> Error {
    Error::Refused {
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::sync::{Arc, Weak};

    use futures::FutureExt;
    use quorate_consensus_api::NoSnapshots;
    use quorate_replica::{NodeConfig, Upgrade};

    use super::*;
    use crate::driver::status_publisher::StatusPublisher;
    use crate::fixtures::{Idle, follower, identity};
    use crate::handle::budget::Budget;
    use crate::handle::completion::Completion;
    use crate::handle::shared::{NodeShared, RequestSender, Resources, ServiceType};
    use crate::handle::ticket::ReadFn;
    use crate::metrics::Latencies;

    /// Returns the error of a call whose request the node drops after a panic, before it publishes
    /// the cause.
    fn error_of<A, F: Future<Output = Result<A, Error>>>(
        ask: impl FnOnce(Node<Idle>) -> F,
    ) -> Error {
        let config = NodeConfig::default();
        let (budget, requests, mut receiver) = Budget::channel(config.request_bytes_max, None);
        let (publisher, status) = StatusPublisher::new(follower(), Upgrade::default());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let clock = Arc::new(crate::SystemClock::new());
        let latencies = Latencies::new(&identity(), None, &config, clock.clone(), Arc::default());
        let resources = Resources {
            snapshots: Weak::<NoSnapshots>::new(),
            clock,
            latencies: Arc::new(latencies),
            pool: crate::pool::Pool::new("test", 0, runtime.handle().clone()),
            service: ServiceType::of::<Idle>(),
            database_error: None,
            database_work: None,
        };
        let shared = NodeShared::new(
            &identity(),
            GroupId::ZERO,
            Arc::default(),
            RequestSender { requests, budget },
            status,
            &config,
            resources,
        );
        let mut response = pin!(ask(Node::new(shared)));
        loop {
            assert!(
                response.as_mut().now_or_never().is_none(),
                "the node has not ended yet"
            );
            match receiver.try_recv().ok() {
                Some(Request::Read {
                    read: ReadFn::Barrier(sender),
                    ..
                }) => {
                    drop(sender.send(Completion::default().with(Ok(Index::ZERO))));
                }
                Some(request) => drop(request),
                None => break,
            }
        }
        publisher.end(&"the disk panicked".into());
        response
            .now_or_never()
            .expect("the node has ended")
            .err()
            .expect("the request fails")
    }

    #[test]
    fn request_to_stopping_node_fails_with_cause() {
        let ended = Error::Stopped {
            cause: "the disk panicked".into(),
        };
        assert_eq!(error_of(async |node| node.members().await), ended);
        assert_eq!(error_of(async |node| node.take_snapshot().await), ended);
    }
}
