//! [`InitialState`]: the state that a cluster began with, if its initial members were given one.
//!
//! No entry records it. So each initial member writes it down before it can vote, as the snapshot of entry 0, and continues with that,
//! whatever it is given at its next start. A new member does not get the log until the first entries are in a snapshot, too.

use consensus_api::{Index, Membership, NodeId, SnapshotMark};

use crate::message::peer_message::{GivenState, PeerMessage};
use crate::replica::context::Context;
use crate::replica::members::Members;
use crate::small_map::SmallMap;

#[derive(Debug, Default)]
pub(crate) struct InitialState {
    /// The states given to this node and to others. Unknown ones are not compared.
    given: Option<GivenState>,
    others: SmallMap<NodeId, GivenState>,
    /// The members with their disks, once this node has bootstrapped a cluster with them.
    initial: Membership,
    saved: Saved,
}

/// Whether the state is on disk.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Saved {
    #[default]
    No,
    UnderWay,
    Yes,
}

impl InitialState {
    pub(crate) fn recover(
        node: NodeId,
        snapshot: Option<&SnapshotMark>,
        begins: Option<&SnapshotMark>,
    ) -> Self {
        let is_first = |mark: &&SnapshotMark| mark.index == Index::ZERO;
        let initial = begins.filter(is_first).map(|mark| mark.membership.clone());
        let saved = if snapshot.as_ref().is_some_and(is_first) { Saved::Yes } else { Saved::No };
        let initial = initial.filter(|initial| initial.store(node).is_some()).unwrap_or_default();
        Self { initial, saved, ..Self::default() }
    }

    /// The initial members that were given another state than this one.
    pub(crate) fn given_another(&self, initial: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        let Some(given) = self.given else { return Vec::new() };
        initial.filter(|member| self.others.get(*member).is_some_and(|state| *state != given)).collect()
    }

    /// The member has another disk by now, and must report again what it was given.
    pub(crate) fn forget(&mut self, member: NodeId) {
        self.others.remove(member);
    }

    fn has_state(&self) -> bool {
        self.given.is_some_and(|given| given != GivenState::default())
    }

    /// Whether the initial state is on disk.
    pub(crate) fn is_saved(&self) -> bool {
        self.saved == Saved::Yes
    }

    /// Whether the initial state is to be written now, as it has to be before this node can vote. Nothing is if no snapshots are taken.
    pub(crate) fn begins_saving(&mut self, takes_snapshots: bool) -> bool {
        let begins = self.saved == Saved::No && self.has_state() && takes_snapshots;
        if begins {
            self.saved = Saved::UnderWay;
        }
        begins
    }

    pub(crate) fn is_being_saved(&self) -> bool {
        self.saved == Saved::UnderWay
    }

    /// A snapshot was written. Returns whether it was that of the initial state.
    pub(crate) fn snapshot_ended(&mut self) -> bool {
        let was_it = self.is_being_saved();
        if was_it {
            self.saved = Saved::Yes;
        }
        was_it
    }

    /// This node has bootstrapped a cluster with these members. Without members it waits to be added to one.
    pub(crate) fn begin_with(&mut self, initial: Membership) {
        self.initial = initial;
    }

    /// Whether this member, with the disk that it has now, was not among those that the cluster began with.
    pub(crate) fn is_newer(&self, member: NodeId, in_force: &Membership) -> bool {
        !self.initial.contains(member) || self.initial.store(member) != in_force.store(member)
    }
}

impl<O: Clone> Members<O> {
    /// The state that this node was given at its start, though it may have a log already.
    pub(crate) fn set_given_state(&mut self, state: GivenState, cx: &mut Context) {
        self.initial_state.given = Some(state);
        if let Some(bootstrap) = &self.bootstrap {
            bootstrap.missing().into_iter().for_each(|member| self.send_given_state(member, cx));
        }
    }

    /// Sent before each question and each answer to an initial member: a node that all have answered may bootstrap the cluster.
    pub(crate) fn send_given_state(&self, to: NodeId, cx: &mut Context) {
        let has_begun = self.bootstrap.is_some() || self.initial_state.initial.contains(cx.identity.node);
        if let Some(given) = self.initial_state.given.filter(|_| has_begun) {
            cx.send(to, PeerMessage::GivenState(given));
        }
    }

    /// Another node reports the state that it was given.
    pub(crate) fn given_state_received(&mut self, from: NodeId, state: GivenState, cx: &mut Context) {
        self.initial_state.others.insert(from, state);
        let is_odd = self.initial_state.has_state() && !self.initial_state.is_saved();
        if self.bootstrap.is_none() && is_odd && state == GivenState::default() {
            cx.note(format!(
                "this node was given a state at this start, and node {from} was not: the cluster did not begin with it, so what is read \
                 here may be wrong; start it without one, and restore a backup by bootstrapping a new cluster with it"
            ));
        }
    }
}
