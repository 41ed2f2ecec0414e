//! [`View`]: the state of one group at one moment, as seen by an observer of all machines.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use quorate_consensus_api::{Generation, Index, NodeId, Role};
use quorate_node::Status;

/// The observable state of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ReplicaView {
    /// The replica's role.
    pub role: Role,
    /// The highest generation that the replica knows.
    pub generation: Generation,
    /// The leader that the replica knows.
    pub leader: Option<NodeId>,
    /// The commit index.
    pub commit: Index,
    /// The generation in which the replica has quiesced, or `None` if it is active.
    pub quiescent: Option<Generation>,
}

impl ReplicaView {
    pub(super) const fn of(status: &Status, quiescent: Option<Generation>) -> Self {
        let Status {
            role,
            generation,
            leader,
            commit,
            ..
        } = *status;
        Self {
            role,
            generation,
            leader,
            commit,
            quiescent,
        }
    }
}

/// The behaviour that the checkers may expect of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum MemberHealth {
    /// The member is healthy. `quiesces` says whether its host supports host heartbeats.
    Healthy { incarnation: u64, quiesces: bool },
    /// The member sends nothing: its machine is down or paused, or its replica is not running.
    Down,
    /// The member sends messages, but may be unable to make progress.
    Degraded,
}

/// The active faults that affect a group.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct ActiveFaults {
    pub(super) members: BTreeMap<NodeId, MemberHealth>,
    /// The cut links, as sender and receiver.
    pub(super) cuts: BTreeSet<(NodeId, NodeId)>,
    /// Whether frames are being lost or delayed, the membership is changing, or the bootstrap may
    /// be incomplete.
    pub(super) is_unstable: bool,
    /// Whether a member has cut a torn write, and has not caught up yet.
    pub(super) has_torn_member: bool,
}

impl ActiveFaults {
    pub(super) fn is_healthy(&self, node: NodeId) -> bool {
        matches!(self.members.get(&node), Some(MemberHealth::Healthy { .. }))
    }

    /// Returns whether both members are healthy, and frames from `from` reach `to`.
    pub(super) fn reaches(&self, from: NodeId, to: NodeId) -> bool {
        self.is_healthy(from) && self.is_healthy(to) && !self.cuts.contains(&(from, to))
    }

    /// Returns the members that are connected to `node` in both directions, including `node`.
    pub(super) fn connected(&self, node: NodeId) -> Vec<NodeId> {
        self.members
            .keys()
            .copied()
            .filter(|peer| self.reaches(node, *peer) && self.reaches(*peer, node))
            .collect()
    }

    pub(super) fn is_quorum(&self, nodes: &[NodeId]) -> bool {
        nodes.len() * 2 > self.members.len()
    }

    /// Returns the largest quorum whose members are all connected to each other.
    pub(super) fn clique(&self) -> Option<Vec<NodeId>> {
        let subsets = (0..1_u32 << self.members.len()).map(|bits| {
            let chosen = self
                .members
                .keys()
                .enumerate()
                .filter(|(at, _)| bits >> at & 1 == 1);
            chosen.map(|(_, node)| *node).collect::<Vec<_>>()
        });
        let is_clique = |nodes: &[NodeId]| {
            nodes
                .iter()
                .all(|a| nodes.iter().all(|b| self.reaches(*a, *b)))
        };
        subsets
            .filter(|nodes| self.is_quorum(nodes) && is_clique(nodes))
            .max_by_key(Vec::len)
    }

    /// Returns whether no frame passes between `nodes` and the other members.
    pub(super) fn is_isolated(&self, nodes: &[NodeId]) -> bool {
        let mut others = self.members.keys().filter(|other| !nodes.contains(other));
        others.all(|other| {
            nodes
                .iter()
                .all(|node| !self.reaches(*other, *node) && !self.reaches(*node, *other))
        })
    }
}

/// The state of all replicas of a group at one moment.
#[derive(Default)]
pub(super) struct View {
    pub(super) now: Duration,
    pub(super) faults: ActiveFaults,
    pub(super) replicas: BTreeMap<NodeId, ReplicaView>,
    /// Time of the last request or response.
    pub(super) busy_at: Duration,
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.replicas
            .iter()
            .try_for_each(|(node, replica)| write!(f, "\n  node {node}: {replica:?}"))?;
        write!(f, "\n  {:?}", self.faults)
    }
}
