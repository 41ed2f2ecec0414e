//! [`BootstrapDecision`]: the initial members agree on the initial state and the ID of their
//! cluster.
//!
//! Each response carries the sender's initial state. A member is *ready* once all others have
//! responded with the same state. It derives the cluster's origin once all others are ready too.
//! Without that second round, a member could start without an ID because of a stale response from a
//! peer that has since been upgraded, while a third member starts with an ID.
//!
//! The *origin* is the cluster ID, with the digest of the cluster's initial state. A *store* is a
//! node's disk, identified by a random ID. A *hello* identifies the sender's cluster in a
//! handshake.

use consensus_api::internal::mutation::mutated;
use consensus_api::{Identity, Membership, NodeId};

use crate::message::hello::Hello;
use crate::message::state_checksum::StateChecksum;
use crate::origin::Origin;
use crate::replica::members::bootstrap::Bootstrap;

/// The result of a bootstrap.
#[derive(Clone, Debug)]
pub(crate) struct BootstrapDecision {
    /// The initial members with their stores.
    pub(crate) members: Membership,
    /// `None` if an initial member runs a version before 0.1.2. The cluster gets its ID after the
    /// upgrade of that member.
    pub(crate) origin: Option<Origin>,
}

impl<O: Clone> Bootstrap<O> {
    fn hellos(&self) -> impl Iterator<Item = Option<&Hello>> {
        self.responded
            .values()
            .map(|response| response.hello.as_ref())
    }

    /// Returns the initial members whose initial state differs from this node's state. `checksum`
    /// is the checksum of this node's state.
    pub(super) fn with_other_state(&self, checksum: Option<StateChecksum>) -> Vec<NodeId> {
        if mutated("node/any-initial-state") {
            return Vec::new();
        }
        let state_in = |hello: Hello| hello.initial.or_else(|| hello.origin?.initial);
        let mut mismatched = Vec::new();
        for (member, response) in &self.responded {
            let differs = if let Some(other) = response.hello.and_then(state_in) {
                !self.state.matches(&other)
            } else if let Some(own) = checksum
                && let Some(other) = self.checksums.get(member)
            {
                // A member of version 0.1.1 sends only a checksum.
                own != *other
            } else {
                false
            };
            if differs {
                mismatched.push(*member);
            }
        }
        mismatched
    }

    /// Returns whether all members that have responded are also bootstrapping, and support cluster
    /// IDs.
    pub(super) fn all_know_cluster_ids(&self) -> bool {
        self.hellos()
            .all(|hello| hello.is_some_and(|hello| hello.initial.is_some()))
    }

    /// Returns the members that have responded but are not ready.
    pub(super) fn unready(&self) -> impl Iterator<Item = NodeId> {
        let is_unready = |hello: Hello| hello.initial.is_some() && !hello.is_ready;
        self.responded
            .iter()
            .filter(move |(_, response)| response.hello.is_some_and(is_unready))
            .map(|(member, _)| *member)
    }

    /// Returns any member that has reported that it is ready.
    pub(super) fn ready_member(&self) -> Option<NodeId> {
        self.responded
            .iter()
            .find(|(_, response)| response.hello.is_some_and(|hello| hello.is_ready))
            .map(|(member, _)| *member)
    }

    /// Returns the decision, if it can be made. All of `members` must have responded with the same
    /// state.
    pub(super) fn decision(
        &self,
        identity: &Identity,
        members: Membership,
    ) -> Option<BootstrapDecision> {
        let origin = match self.hellos().find_map(|hello| hello?.origin) {
            Some(origin) => Some(Origin {
                initial: origin.initial.map(|_| self.state),
                ..origin
            }),
            None if !self.all_know_cluster_ids() => None,
            None if self.unready().next().is_some() => return None,
            None if self.continuation.is_some() => self.continuation.map(|it| it.origin()),
            None => Some(Origin::of_bootstrap(
                identity,
                &members,
                self.state,
                self.lineage,
            )),
        };
        // A member without a hello has not confirmed the logs of a change of engine.
        let is_confirmed = origin.is_some() || self.continuation.is_none();
        is_confirmed.then_some(BootstrapDecision { members, origin })
    }
}
