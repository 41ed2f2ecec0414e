//! [`BootstrapDecision`]: the initial members agree on the initial state and the ID of their
//! cluster.
//!
//! Each response carries the sender's initial state. A member is *ready* once all others have
//! responded with the same state. It derives the cluster's origin once all others are ready too.
//! Release 0.1.3 needs that second round.

use quorate_consensus_api::{Identity, Membership, NodeId};
use quorate_mutation::mutated;

use crate::members::bootstrap::Bootstrap;
use crate::message::hello::Hello;
use crate::origin::Origin;
use crate::origin::age::ClusterAge;
use crate::origin::initial_state::InitialState;

/// The result of a bootstrap.
#[derive(Clone, Debug)]
pub(crate) struct BootstrapDecision {
    /// The initial members with their stores.
    pub(crate) members: Membership,
    /// `None` if another initial member has already completed the bootstrap without an origin. The
    /// cluster then gets its ID from an agreement entry.
    pub(crate) origin: Option<Origin>,
}

impl<O: Clone> Bootstrap<O> {
    fn hellos(&self) -> impl Iterator<Item = (NodeId, &Hello)> {
        self.responded
            .iter()
            .map(|(member, response)| (*member, &response.hello))
    }

    /// Returns whether `other` is this node's initial state. Restored members propose different
    /// indexes for the same state.
    pub(super) fn has_state(&self, other: &InitialState) -> bool {
        let index = match self.restoration {
            // The only voter has no digest, so it cannot prove that another cluster has its state.
            Some(_) if self.initial().voters().len() == 1 => return false,
            Some(_) => self.state.index,
            None => other.index,
        };
        self.state.matches(&InitialState { index, ..*other })
    }

    /// Returns this node's initial state, at the highest index that an initial member proposes.
    fn agreed_state(&self) -> InitialState {
        let indexes = self
            .hellos()
            .filter_map(|(_, hello)| Some(hello.initial?.index));
        InitialState {
            index: indexes.fold(self.state.index, Ord::max),
            ..self.state
        }
    }

    /// Returns the age of the cluster, if this node offers the age `own`. The members need not
    /// derive the same age, because they differ only if the last old member was just upgraded.
    pub(in crate::members) fn agreed_age(&self, own: ClusterAge) -> ClusterAge {
        self.hellos()
            .map(|(_, hello)| hello.age)
            .fold(own, Ord::min)
    }

    /// Returns the initial members whose initial state differs from this node's state.
    pub(in crate::members) fn with_other_state(&self) -> Vec<NodeId> {
        if mutated("node/any-initial-state") {
            return Vec::new();
        }
        let differs = |hello: &Hello| {
            let state = hello.initial.or_else(|| hello.origin?.initial);
            state.is_some_and(|other| !self.has_state(&other))
        };
        self.hellos()
            .filter(|(_, hello)| differs(hello))
            .map(|(member, _)| member)
            .collect()
    }

    /// Returns whether all members that have responded are also bootstrapping.
    pub(super) fn are_all_bootstrapping(&self) -> bool {
        self.hellos().all(|(_, hello)| hello.initial.is_some())
    }

    /// Returns the members that have responded but are not ready.
    pub(super) fn unready(&self) -> impl Iterator<Item = NodeId> {
        self.hellos()
            .filter(|(_, hello)| hello.initial.is_some() && !hello.is_ready)
            .map(|(member, _)| member)
    }

    /// Returns any member that has reported that it is ready.
    pub(super) fn ready_member(&self) -> Option<NodeId> {
        self.hellos()
            .find(|(_, hello)| hello.is_ready)
            .map(|(member, _)| member)
    }

    /// Returns the decision, if it can be made. All of `members` must have responded with the same
    /// state.
    pub(super) fn decision(
        &self,
        identity: &Identity,
        members: Membership,
    ) -> Option<BootstrapDecision> {
        let origin = match self.hellos().find_map(|(_, hello)| hello.origin) {
            Some(origin) => Some(Origin {
                initial: origin.initial.map(|agreed| InitialState {
                    index: agreed.index,
                    ..self.state
                }),
                ..origin
            }),
            None if !self.are_all_bootstrapping() => None,
            None if self.unready().next().is_some() => return None,
            None if self.continuation.is_some() => self.continuation.map(|it| it.origin()),
            None => Some(Origin::of_bootstrap(
                identity,
                &members,
                self.agreed_state(),
                self.lineage,
            )),
        };
        // A member without an origin has not confirmed the logs of a change of engine.
        let is_confirmed = origin.is_some() || self.continuation.is_none();
        is_confirmed.then_some(BootstrapDecision { members, origin })
    }
}
