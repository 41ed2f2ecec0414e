//! [`Status`]: the state that a node reports to operators and programs.

use std::fmt;

use quorate_consensus_api::{
    ConnectionState, EngineName, Generation, Index, Membership, NodeId, PeerConnection,
    PeerProgress, PeerRefusalKind, Role, StopCause, StoreId,
};

/// The recent state of a node, as `Node::status` returns it. The indexes lag by at most 5 ms.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The node's ID.
    pub node: NodeId,
    /// The name of the node's engine.
    pub engine: EngineName,
    /// The node's role.
    pub role: Role,
    /// The highest generation (term or ballot) that the node has seen.
    pub generation: Generation,
    /// The leader, if the node knows it.
    pub leader: Option<NodeId>,
    /// The index of the last entry in the node's log.
    pub last: Index,
    /// The commit index.
    pub commit: Index,
    /// The index of the last entry that the state machine has applied.
    pub applied: Index,
    /// The index of the last entry in the node's newest snapshot.
    pub snapshot: Index,
    /// The effective membership.
    pub membership: Membership,
    /// The replication progress of each peer. Empty on a follower. A peer whose store is refused
    /// or was rolled back has the match index zero.
    pub peers: Vec<PeerProgress>,
    /// The transport's connection to each peer, sorted by ID. Empty if the transport does not
    /// report connections.
    pub connections: Vec<PeerConnection>,
    /// Stores (disks) whose messages are rejected because the membership records another store for
    /// their node. They are wiped disks or copies. The list includes this node's own store if other
    /// members reject it. The node then does not vote.
    pub refused_stores: Vec<StoreRefusal>,
    /// Set if this node has learned that it was removed from the cluster.
    pub removed: Option<Removal>,
    /// Warnings for the operator, such as repairs at startup and rejected peers. The list holds at
    /// most 32, with the newest last.
    #[doc(alias = "alerts")]
    pub warnings: Vec<String>,
    /// The cause of the last snapshot failure, or `None` once a snapshot has succeeded. Until then
    /// the node does not compact its log.
    pub snapshot_failure: Option<String>,
    /// The cause of the node's stop. `None` while it runs.
    pub stopped: Option<StopCause>,
}

/// The evidence that a node was removed from its cluster.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Removal {
    /// The index of the entry that removed the node. If another node reported the removal, it is
    /// the last committed index that the other node had reached.
    pub at: Index,
    /// The node that reported the removal. `None` if this node found the removal in its own log.
    #[doc(alias = "reported by")]
    pub told_by: Option<NodeId>,
}

impl fmt::Display for Removal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at, told_by } = self;
        let cause = match told_by {
            None => format!("this node was removed from the cluster by entry {at}"),
            Some(by) => format!(
                "this node was removed from the cluster: node {by}, which has reached entry {at}, does not know it"
            ),
        };
        let remedy = "shut it down, or add it again on a member";
        write!(f, "{cause}; {remedy}")
    }
}

/// A store (disk) that is rejected because the membership records another store for its node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct StoreRefusal {
    /// The node that the store sends as.
    pub node: NodeId,
    /// The store that the membership records for the node. Zero if the node is not a member.
    pub known: StoreId,
    /// The rejected store.
    pub found: StoreId,
}

impl fmt::Display for StoreRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { node, known, found } = self;
        if *known == StoreId::default() {
            let cause = format!(
                "node {node} is not a member of the cluster, so messages from its disk (store {found}) are refused"
            );
            let remedy = "add it as a learner (if it was to be an initial member, the others were started with \
                          another list of them)";
            return write!(f, "{cause}; {remedy}");
        }
        let program = quorate_text::program_name();
        let cause = format!("node {node} is known by another disk, so its messages are refused");
        let remedy = format!(
            "bring the old disk back, or run `{program} remove {node}` and `{program} add {node} ADDRESS`. An empty node with \
             --rejoin-if-empty, or in quarantine, is readmitted automatically by a running majority"
        );
        write!(f, "{cause}; {remedy}")
    }
}

impl Status {
    /// Returns whether this node is a voter or a learner of a leaderless engine.
    pub fn is_leaderless(&self) -> bool {
        self.role == Role::Peer || (self.role == Role::Learner && self.leader == Some(self.node))
    }

    /// Explains why this node has no leader, with the remedy. Call it after an
    /// [`Error::NoLeader`](quorate_consensus_api::Error::NoLeader). Returns `None` if the node has a leader
    /// or, with a leaderless engine, if it reaches a majority.
    pub fn why_no_leader(&self) -> Option<String> {
        let has_no_leader = self.leader.is_none() || self.is_leaderless();
        if !has_no_leader || self.stopped.is_some() {
            return None;
        }
        if let Some(removal) = &self.removed {
            return Some(removal.to_string());
        }
        if let Some(refusal) = self
            .refused_stores
            .iter()
            .find(|refusal| refusal.node == self.node)
        {
            return Some(refusal.to_string());
        }
        let members = &self.membership;
        let node = self.node;
        if !members.contains(node) {
            return Some(format!(
                "node {node} waits to be added to a cluster; add it on a member of that cluster"
            ));
        }
        let unreachable = self
            .connections
            .iter()
            .filter(|peer| peer.reach != ConnectionState::Open && members.is_voter(peer.peer));
        // The other members are running, and reject this process as a duplicate of its node.
        let mut refusals = unreachable.clone().filter_map(|peer| peer.refusal.as_ref());
        let duplicate = refusals.find(|refusal| refusal.kind == PeerRefusalKind::SameNode);
        // A restored log begins with entries, but records no store before the bootstrap.
        let is_restored = self.last == self.snapshot
            && self.generation == Generation::ZERO
            && members.members().all(|it| members.store(it).is_none());
        let is_bootstrapped =
            (self.last > Index::ZERO && !is_restored) || members.store(node).is_some();
        let unreachable: Vec<String> = unreachable
            .map(|peer| describe(peer, !is_bootstrapped))
            .collect();
        if self.is_leaderless() && is_bootstrapped && unreachable.len() * 2 < members.voters().len()
        {
            return None;
        }
        if let Some(refusal) = duplicate {
            return Some(refusal.reason.to_string());
        }
        Some(match (is_bootstrapped, unreachable.is_empty()) {
            (false, false) => format!(
                "the cluster is not bootstrapped yet: all initial members must run and connect once; start {}",
                unreachable.join(", ")
            ),
            (false, true) if self.last > Index::ZERO => "the cluster is not bootstrapped yet: its initial members are about to connect, or \
                              were restored with different states or lists of members; the node's problems name the cause"
                .to_owned(),
            (false, true) => "the cluster is not bootstrapped yet: its initial members are about to connect, or were started with \
                              different lists of members"
                .to_owned(),
            (true, false) => format!(
                "a majority of the voters must run and reach each other; start {}, or recover the cluster if their disks are lost",
                unreachable.join(", ")
            ),
            (true, true) if !self.connections.is_empty() && self.connections.iter().all(|peer| !peer.calls) => format!(
                "node {node} reaches the other members, but none of them can connect to it; check its firewall and its address"
            ),
            (true, true) => "the voters are about to elect a leader".to_owned(),
        })
    }
}

/// Formats an unreachable peer. The reason for a failed handshake is always included, and any other
/// reason only if `is_verbose` is set.
fn describe(peer: &PeerConnection, is_verbose: bool) -> String {
    let PeerConnection {
        peer,
        address,
        refusal,
        ..
    } = peer;
    let refusal = refusal
        .as_ref()
        .filter(|refusal| is_verbose || refusal.kind != PeerRefusalKind::Unreachable);
    let why = refusal.map_or_default(|refusal| format!(" ({})", refusal.reason));
    format!("node {peer} at {address}{why}")
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "node {} ({}) is {} in generation {}, commit {}, applied {}",
            self.node,
            self.engine,
            self.role.as_str(),
            self.generation,
            self.commit,
            self.applied
        )
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn status(reach: ConnectionState) -> Status {
        let connection = |peer, reach| PeerConnection {
            peer: NodeId(peer),
            address: format!("10.0.0.{peer}:7000").into(),
            reach,
            calls: false,
            refusal: None,
        };
        Status {
            node: NodeId(1),
            engine: EngineName("raft"),
            role: Role::Follower,
            generation: Generation::ZERO,
            leader: None,
            last: Index::ZERO,
            commit: Index::ZERO,
            applied: Index::ZERO,
            snapshot: Index::ZERO,
            membership: Membership::of_voters([1, 2, 3].map(NodeId)).unwrap(),
            peers: Vec::new(),
            connections: vec![connection(2, ConnectionState::Open), connection(3, reach)],
            refused_stores: Vec::new(),
            removed: None,
            warnings: Vec::new(),
            snapshot_failure: None,
            stopped: None,
        }
    }

    #[test]
    fn why_no_leader_names_cause_and_members_to_start() {
        let why = |status: &Status| status.why_no_leader().unwrap();
        let new = status(ConnectionState::Closed);
        assert!(
            why(&new).contains("not bootstrapped yet")
                && why(&new).ends_with("start node 3 at 10.0.0.3:7000")
        );
        assert!(why(&status(ConnectionState::Open)).contains("different lists"));
        let bootstrapped = Status {
            last: Index(7),
            ..status(ConnectionState::Closed)
        };
        assert!(
            why(&bootstrapped).contains("a majority")
                && why(&bootstrapped)
                    .contains("start node 3 at 10.0.0.3:7000, or recover the cluster")
        );
        let firewalled = Status {
            last: Index(7),
            ..status(ConnectionState::Open)
        };
        assert!(why(&firewalled).contains("none of them can connect to it; check its firewall"));
        let waits = Status {
            membership: Membership::default(),
            ..status(ConnectionState::Open)
        };
        assert!(why(&waits).contains("add it on a member"));
        let removed = Some(Removal {
            at: Index(9),
            told_by: None,
        });
        assert!(
            why(&Status {
                removed,
                ..bootstrapped.clone()
            })
            .contains("was removed")
        );
        let wiped = StoreRefusal {
            node: new.node,
            known: StoreId(1),
            found: StoreId(2),
        };
        assert!(
            why(&Status {
                refused_stores: vec![wiped],
                ..status(ConnectionState::Open)
            })
            .contains("known by another disk")
        );
        assert_eq!(
            Status {
                leader: Some(NodeId(2)),
                ..bootstrapped.clone()
            }
            .why_no_leader(),
            None
        );
        // With a leaderless engine, each node reports itself as the leader.
        let peer = |status| Status {
            leader: Some(NodeId(1)),
            role: Role::Peer,
            ..status
        };
        assert!(why(&peer(new)).contains("not bootstrapped yet"));
        assert_eq!(
            peer(bootstrapped).why_no_leader(),
            None,
            "two of three are a majority"
        );
    }
}
