//! [`View`]: one group at one moment, as an observer of all machines sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use consensus_api::{Generation, Index, NodeId, Role};
use node::Status;

/// What a replica shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ReplicaView {
    /// Its role.
    pub role: Role,
    /// The highest generation that it knows of.
    pub generation: Generation,
    /// Whom it follows.
    pub leader: Option<NodeId>,
    /// Everything up to here is committed.
    pub commit: Index,
    /// The generation in which it rests, if it does.
    pub resting: Option<Generation>,
}

impl ReplicaView {
    pub(super) const fn of(status: &Status, resting: Option<Generation>) -> Self {
        let Status { role, generation, leader, commit, .. } = *status;
        Self { role, generation, leader, commit, resting }
    }
}

/// What may be expected of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fitness {
    /// Everything. Its host may know pulses, or not.
    Fit { life: u64, rests: bool },
    /// It says nothing: it is down, paused, or its replica does not run.
    Silent,
    /// It speaks, but may be unable to keep its word.
    Unsure,
}

/// The faults that concern a group.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Situation {
    pub(super) members: BTreeMap<NodeId, Fitness>,
    /// From whom to whom.
    pub(super) cuts: BTreeSet<(NodeId, NodeId)>,
    /// Frames are lost or late, the members are being changed, or the group is not known to be founded.
    pub(super) is_unsettled: bool,
}

impl Situation {
    pub(super) fn is_fit(&self, node: NodeId) -> bool {
        matches!(self.members.get(&node), Some(Fitness::Fit { .. }))
    }

    /// Whether frames of a running replica get from one to the other.
    pub(super) fn is_heard(&self, from: NodeId, to: NodeId) -> bool {
        self.is_fit(from) && self.is_fit(to) && !self.cuts.contains(&(from, to))
    }

    /// The members that this one talks with in both directions, itself included.
    pub(super) fn partners(&self, node: NodeId) -> Vec<NodeId> {
        self.members
            .keys()
            .copied()
            .filter(|it| self.is_heard(node, *it) && self.is_heard(*it, node))
            .collect()
    }

    pub(super) fn is_quorum(&self, nodes: &[NodeId]) -> bool {
        nodes.len() * 2 > self.members.len()
    }

    /// The largest quorum whose members all talk with each other.
    pub(super) fn clique(&self) -> Option<Vec<NodeId>> {
        let subsets = (0..1_u32 << self.members.len()).map(|bits| {
            let chosen = self.members.keys().enumerate().filter(|(at, _)| bits >> at & 1 == 1);
            chosen.map(|(_, node)| *node).collect::<Vec<_>>()
        });
        let is_clique = |nodes: &[NodeId]| nodes.iter().all(|a| nodes.iter().all(|b| self.is_heard(*a, *b)));
        subsets.filter(|nodes| self.is_quorum(nodes) && is_clique(nodes)).max_by_key(Vec::len)
    }

    /// Whether no frame passes between these and the other members.
    pub(super) fn is_alone(&self, nodes: &[NodeId]) -> bool {
        let mut others = self.members.keys().filter(|other| !nodes.contains(other));
        others.all(|other| {
            nodes.iter().all(|node| !self.is_heard(*other, *node) && !self.is_heard(*node, *other))
        })
    }
}

#[derive(Default)]
pub(super) struct View {
    pub(super) now: Duration,
    pub(super) situation: Situation,
    pub(super) replicas: BTreeMap<NodeId, ReplicaView>,
    /// When a request was last made or answered.
    pub(super) busy_at: Duration,
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.replicas.iter().try_for_each(|(node, replica)| write!(f, "\n  node {node}: {replica:?}"))?;
        write!(f, "\n  {:?}", self.situation)
    }
}
