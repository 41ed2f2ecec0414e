//! [`UnknownPeers`]: a member that has lost contact with its cluster accepts connections from nodes
//! that it does not know.
//!
//! All peers of a member may have been replaced while the member was offline. The member then dials
//! only nodes that are gone, and its transport refuses the new members. So it adds a refused node
//! as a peer once it has had neither a leader nor a quorum of connections for an election timeout.
//! The cluster ID still protects it from the nodes of another cluster.

use std::collections::BTreeSet;

use quorate_consensus_api::{Index, Membership, NodeId, Time};

use crate::context::Context;
use crate::context::outputs::Action;
use crate::members::transport_peers::TransportPeers;

/// Maximum number of peers that are not members.
const PEERS_MAX: usize = 16;

/// The nodes that were added as peers although the membership does not list them.
#[derive(Default, Debug)]
pub(crate) struct UnknownPeers {
    added: BTreeSet<NodeId>,
    /// The time of the first refused connection since this node last had a leader.
    refusing_since: Option<Time>,
}

impl UnknownPeers {
    pub(crate) fn is_steady(&self) -> bool {
        self.added.is_empty() && self.refusing_since.is_none()
    }

    /// Removes the added peers that are not members, once this node follows a leader that its
    /// membership lists.
    pub(crate) fn review(&mut self, members: &Membership, cx: &mut Context) {
        let leader = cx.engine_status.leader;
        if cx.has_leader() && leader.is_some_and(|leader| members.contains(leader)) {
            let others = std::mem::take(self)
                .added
                .into_iter()
                .filter(|peer| !members.contains(*peer));
            cx.actions
                .extend(others.map(|peer| Action::SetAddress(peer, None)));
        }
    }
}

impl TransportPeers {
    /// Handles a connection that the transport has refused only because `peer` is unknown. `peer`
    /// listens at `address`.
    pub(crate) fn unknown_peer_refused(
        &mut self,
        peer: NodeId,
        address: String,
        members: &Membership,
        cx: &mut Context,
    ) {
        let me = cx.identity.node;
        let is_connected = |node| self.discovery.reaches(node, cx);
        let is_member = cx.engine_status.last > Index::ZERO && members.contains(me);
        let is_cut_off = !cx.has_leader() && !members.quorum_holds(is_connected);
        if !(cx.capabilities.membership_change && is_member && is_cut_off) {
            return;
        }
        let unknown = &mut self.unknown;
        let is_due = *unknown.refusing_since.get_or_insert(cx.now) + cx.config.election_timeout_max
            <= cx.now;
        if is_due && unknown.added.len() < PEERS_MAX && unknown.added.insert(peer) {
            cx.warn(format!(
                "this node reaches no quorum of the members in its log, so it connects to node {peer} at {address}, which may be a newer member"
            ));
            cx.actions.push(Action::SetAddress(peer, Some(address)));
        }
    }
}
