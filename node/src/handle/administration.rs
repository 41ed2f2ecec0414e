//! Administration: changes of the members and of the leader, from any node; and snapshots of the node's own state.
//!
//! Each call waits until the change is done, or returns why it is not. A node that does not lead asks the leader. A request that certainly
//! had no effect (there was no leader, or not for long enough) is retried until its deadline; any other never is.

use consensus_api::{Error, GroupId, Index, Membership, MembershipError, NodeId, StateMachine};
use tokio::sync::oneshot;

use crate::handle::Node;
use crate::handle::request::Request;
use replica::AdminRequest;
use replica::NODE_STOPPED;

impl<S: StateMachine, D> Node<S, D> {
    /// The group whose member this node is: [`GroupId::ZERO`] unless a [`Host`](crate::Host) has started it as another.
    pub fn group(&self) -> GroupId {
        self.shared().group
    }

    /// The members, as the leader knew them after this call began. Every change that was answered before is included.
    ///
    /// # Errors
    /// As for [`read`](Self::read).
    pub async fn members(&self) -> Result<Membership, Error> {
        self.read(|_| ()).await?;
        self.shared().ask(Request::Members).await
    }

    /// Adds a learner: a member that receives the log and has no vote. `address` is where the transport finds it, if it has to know.
    ///
    /// # Errors
    /// [`Error::Refused`] says why it is not possible, such as another change under way. [`Error::OutcomeUnknown`] when the outcome was not
    /// known in time: look at [`members`](Self::members).
    pub async fn add_learner(
        &self,
        node: impl Into<NodeId>,
        address: impl Into<String>,
    ) -> Result<(), Error> {
        self.administer(AdminRequest::AddLearner { node: node.into(), address: address.into() }).await
    }

    /// Gives a member a vote, once it has caught up with the log. Until then the cluster continues without it.
    ///
    /// # Errors
    /// As for [`add_learner`](Self::add_learner); also [`Error::Refused`] when it does not catch up, and then nothing has changed.
    pub async fn promote(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        self.administer(AdminRequest::Promote { node: node.into() }).await
    }

    /// Removes a member, voter or not. A removed leader transfers leadership first. The node keeps running outside the cluster: shut it
    /// down.
    ///
    /// # Errors
    /// As for [`add_learner`](Self::add_learner); also [`Error::Refused`], which names the silent voters, when no majority of those that
    /// remain answers.
    pub async fn remove(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        self.administer(AdminRequest::Remove { node: node.into() }).await
    }

    /// Makes these the members, in as many steps as that takes: new voters catch up first, and old and new ones hand over without a gap.
    /// Addresses that are not given stay as they are.
    ///
    /// # Errors
    /// As for [`promote`](Self::promote).
    pub async fn change_membership(&self, membership: Membership) -> Result<(), Error> {
        self.administer(AdminRequest::Replace { membership }).await
    }

    /// Removes a member even if no majority of the remaining voters answers. [`remove`](Self::remove) refuses that, because nothing can be
    /// decided until enough of them are back: only for operators who know that they will be.
    ///
    /// # Errors
    /// As for [`add_learner`](Self::add_learner).
    pub async fn force_remove(&self, node: impl Into<NodeId>) -> Result<(), Error> {
        let (node, members) = (node.into(), self.members().await?);
        if !members.contains(node) {
            return self.remove(node).await; // it reports that
        }
        let others = |of: &[NodeId]| of.iter().copied().filter(|other| *other != node).collect::<Vec<_>>();
        let left = Membership::new(others(members.voters()), [], others(members.learners()));
        self.force_membership(left.map_err(refused)?).await
    }

    /// As [`change_membership`](Self::change_membership), even if no majority of these voters answers: see
    /// [`force_remove`](Self::force_remove).
    ///
    /// # Errors
    /// As for [`change_membership`](Self::change_membership).
    pub async fn force_membership(&self, membership: Membership) -> Result<(), Error> {
        self.administer(AdminRequest::forced(membership).map_err(refused)?).await
    }

    /// Changes the address at which every node finds this member.
    ///
    /// # Errors
    /// As for [`add_learner`](Self::add_learner).
    pub async fn set_address(
        &self,
        node: impl Into<NodeId>,
        address: impl Into<String>,
    ) -> Result<(), Error> {
        self.administer(AdminRequest::SetAddress { node: node.into(), address: address.into() }).await
    }

    /// Lets this node look for a member at this address, too. It needs no leader, and a wrong hint does no harm: the leader records an
    /// address only once the member has answered there.
    pub fn suggest_address(&self, node: impl Into<NodeId>, address: impl Into<String>) {
        // A node that has stopped looks for no member.
        let _ = self.shared().send(Request::SuggestAddress(node.into(), address.into()));
    }

    /// Transfers leadership to `to`, or to the member that the leader chooses. Writes wait meanwhile, for one election timeout at most.
    ///
    /// # Errors
    /// [`Error::Refused`] says why the leader stays. [`Error::OutcomeUnknown`] when the outcome was not known in time.
    pub async fn transfer_leadership(&self, to: Option<NodeId>) -> Result<(), Error> {
        self.administer(AdminRequest::Transfer { to }).await
    }

    /// Takes a snapshot of this node's state beside its work, whatever its [`CompactionPolicy`](crate::CompactionPolicy) says. Returns once
    /// it is durable, with the last entry that it covers. It holds at least what this node had applied at the time of the call; if the
    /// newest snapshot does so already, no other is taken. To include all earlier answers of any node, call [`read`](Self::read) first.
    ///
    /// It needs no other node, so it works without a leader, too. It takes as long as writing the state to the disk, after any snapshot
    /// that is being taken already. Dropping the future ends the waiting, not the snapshot.
    ///
    /// ```no_run
    /// # use consensus_api::{Error, StateMachine};
    /// # use quorate_node::Node;
    /// # async fn all_of_it<S: StateMachine>(node: Node<S>) -> Result<(), Error> {
    /// node.read(|_| ()).await?;
    /// let upto = node.take_snapshot().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Refused`] says why there is none: the error of the storage or of the state machine, or that this node has applied nothing
    /// yet. [`Error::Stopped`] when the node stopped before.
    pub async fn take_snapshot(&self) -> Result<Index, Error> {
        self.shared().ask(Request::Snapshot).await?
    }

    async fn administer(&self, admin_request: AdminRequest) -> Result<(), Error> {
        let (answer, receiver) = oneshot::channel();
        self.shared().send(Request::Administer { admin_request: Box::new(admin_request), answer })?;
        receiver.await.unwrap_or(Err(Error::OutcomeUnknown { reason: NODE_STOPPED }))
    }
}

fn refused(error: MembershipError) -> Error {
    Error::Refused { reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use std::future::Future;
    use std::pin::pin;
    use std::sync::Weak;

    use consensus_api::NoSnapshots;
    use futures::FutureExt;

    use super::*;
    use crate::driver::status_publisher::StatusPublisher;
    use crate::fixtures::follower;
    use crate::fixtures::{Idle, identity};
    use crate::handle::budget::Budget;
    use crate::handle::shared::Shared;
    use replica::NodeConfig;
    use replica::Upgrade;

    /// A part of a node panics, and the node drops its requests before it could answer why.
    fn end_of<A, F: Future<Output = Result<A, Error>>>(ask: impl FnOnce(Node<Idle>) -> F) -> Error {
        let options = NodeConfig::default();
        let (budget, requests, mut asked) = Budget::channel(options.request_bytes_max, None);
        let (publisher, status) = StatusPublisher::new(follower(), Upgrade::default());
        let snapshots = Weak::<NoSnapshots>::new();
        let shared = Shared::new(
            (&identity(), GroupId::ZERO, std::sync::Arc::default()),
            requests,
            budget,
            status,
            &options,
            snapshots,
        );
        let mut answer = pin!(ask(Node::new(shared)));
        loop {
            assert!(answer.as_mut().now_or_never().is_none(), "the node has not ended yet");
            match asked.try_recv().ok() {
                Some(Request::Read { read, .. }) => read(Ok(&Idle)),
                Some(request) => drop(request),
                None => break,
            }
        }
        publisher.end("the disk panicked");
        answer.now_or_never().expect("the node has ended").err().expect("no node answered")
    }

    #[test]
    fn requests_to_a_node_that_ends_fail_with_the_cause() {
        let ended = Error::Stopped { cause: "the disk panicked".into() };
        assert_eq!(end_of(async |node| node.members().await), ended);
        assert_eq!(end_of(async |node| node.take_snapshot().await), ended);
    }
}
