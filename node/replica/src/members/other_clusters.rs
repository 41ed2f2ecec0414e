//! [`OtherClusters`]: the peers that the transport lists, and that belong to another cluster of
//! this name.
//!
//! Nodes that were each restored alone have no member in common, so their engines never exchange a
//! message. Therefore a node also sends a handshake to each listed peer that is not a member.

use std::collections::BTreeMap;

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{ClusterId, LogTime, Membership, NodeId};

use crate::context::Context;
use crate::health::Problem;
use crate::members::{Members, names};
use crate::message::hello::Hello;

/// The cluster of each peer, according to the peer's last hello.
pub(crate) type OtherClusters = BTreeMap<NodeId, PeerCluster>;

/// The cluster of a peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PeerCluster {
    Bootstrapped(ClusterId),
    /// The peer has the responses of all its initial members.
    Ready,
}

impl<O: Clone> Members<O> {
    /// Records the cluster that `peer` has named in a handshake.
    pub(crate) fn record_cluster(&mut self, peer: NodeId, hello: &Hello) {
        match hello.origin {
            Some(origin) => self
                .other_clusters
                .insert(peer, PeerCluster::Bootstrapped(origin.id)),
            None if hello.is_ready => self.other_clusters.insert(peer, PeerCluster::Ready),
            None => self.other_clusters.remove(&peer),
        };
    }

    /// Returns whether the transport lists `peer`, although it is not a member. A host's peers are
    /// not the peers of each of its groups.
    pub(crate) fn is_listed_only(
        &self,
        peer: NodeId,
        effective: &Membership,
        cx: &Context,
    ) -> bool {
        let has_members = effective.members().next().is_some();
        has_members
            && !cx.is_hosted
            && !effective.contains(peer)
            && self.peers.discovery.listed_peers().any(|it| it == peer)
    }

    /// Sends the new cluster ID to the connected peers that are not `members`.
    pub(super) fn query_listed_peers(&self, members: &Membership, cx: &mut Context) {
        for peer in self.peers.discovery.connected_peers() {
            if self.is_listed_only(peer, members, cx) {
                self.query_store(peer, cx);
            }
        }
    }

    /// Returns the problems of the listed peers that belong to another cluster, and of a bootstrap
    /// that cannot end without the operator.
    pub(crate) fn cluster_problems(
        &self,
        wall: LogTime,
        effective: &Membership,
        cx: &Context,
    ) -> Vec<Problem> {
        let problem = |node, cause: &str, remedy: &str| {
            let condition = Condition::error(ProblemKind::ClusterMismatch, cause, remedy);
            Problem::new(Some(node), condition, wall)
        };
        let me = cx.identity.node;
        if let Some(obstacle) = self.bootstrap_obstacle(cx) {
            return vec![problem(me, &obstacle, "")];
        }
        if let Some(cause) = self
            .bootstrap
            .as_ref()
            .and_then(|it| it.cause_of_restored_wait())
        {
            let condition = Condition::error(ProblemKind::NoLeader, cause, "");
            return vec![Problem::new(Some(me), condition, wall)];
        }
        let Some(own) = cx.origin.get().map(|origin| origin.id) else {
            return Vec::new();
        };
        let describe = |peer: NodeId| {
            let cause = match *self.other_clusters.get(&peer)? {
                // The refusal of its store reports a member whose store is recorded.
                PeerCluster::Bootstrapped(other)
                    if other != own && effective.store(peer).is_none() =>
                {
                    format!(
                        "node {peer} belongs to another cluster of this name, and both clusters may accept writes: it has the cluster ID \
                     {other}, and this cluster has {own}"
                    )
                }
                PeerCluster::Ready if !effective.contains(peer) => format!(
                    "node {peer} has the data for another cluster of this name, and is not a member of this cluster"
                ),
                _ => return None,
            };
            Some(problem(peer, &cause, REMEDY))
        };
        let connected = self.peers.discovery.connected_peers();
        connected.filter_map(describe).collect()
    }

    /// Returns whether this node must not end its bootstrap yet. The only initial member of a
    /// restored cluster gives its listed peers an election timeout to respond, and then waits as
    /// long as one of them is known to have its own cluster.
    pub(super) fn awaits_listed_peers(&self, cx: &Context) -> bool {
        let Some(until) = self
            .bootstrap
            .as_ref()
            .and_then(|it| it.lone_restore_wait())
        else {
            return false;
        };
        let is_other = |peer| peer != cx.identity.node;
        let has_peers = !cx.is_hosted && self.peers.discovery.listed_peers().any(is_other);
        has_peers && (cx.now < until || !self.other_clusters.is_empty())
    }

    /// Returns the cause and the remedy, if the bootstrap cannot end without the operator.
    pub(super) fn bootstrap_obstacle(&self, cx: &Context) -> Option<String> {
        let bootstrap = self.bootstrap.as_ref()?;
        if self.awaits_listed_peers(cx) && !self.other_clusters.is_empty() {
            let others: Vec<_> = self.other_clusters.keys().copied().collect();
            return Some(format!(
                "node {} was restored as the only initial member, and does not bootstrap, because its peers {} have another cluster of \
                 this name; keep the data of one node, start the others with empty data directories, and add them. Or restore the same \
                 source on all, and name them all as initial members",
                cx.identity.node,
                names(&others)
            ));
        }
        if let Some(other) = bootstrap.unrestored {
            return Some(format!(
                "this node was restored, but node {other} runs a cluster that began with another state; restore the same source on node \
                 {other} too. To keep that cluster instead, remove this node from it, and add it again with an empty data directory"
            ));
        }
        let mismatched = bootstrap.with_other_state();
        (!mismatched.is_empty()).then(|| bootstrap.warning_text(&mismatched))
    }
}

const REMEDY: &str = "choose the cluster whose data to keep. Stop the nodes of the other cluster, and keep their directories if they \
                      have writes. To use these nodes, start them with empty data directories, and add them";
