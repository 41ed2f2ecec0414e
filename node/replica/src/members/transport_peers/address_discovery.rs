//! [`AddressDiscovery`]: a node that lacks peer addresses requests them from the members that it
//! can reach.
//!
//! The log lists the members' addresses, but a new node has no log yet. If it was given only a
//! single member, it cannot dial the others, and rejects their connections. So it queries the
//! members that it reaches. A member that has reached no leader for a while does the same, because
//! members may have been added or moved while it was offline.

use std::collections::BTreeMap;

use quorate_consensus_api::{ConnectionState, Membership, NodeId, PeerConnection, Time};

use crate::context::Context;
use crate::context::outputs::Action;
use crate::members::transport_peers::TransportPeers;
use crate::message::admin_request::without_stores;
use crate::message::peer_message::PeerMessage;

/// The known peer addresses, and the timers for requesting more.
#[derive(Debug)]
pub(crate) struct AddressDiscovery {
    /// The addresses that the transport uses or tries.
    known: BTreeMap<NodeId, String>,
    /// The peers with an open connection.
    reachable: Vec<NodeId>,
    /// The time since which this node has reached no leader.
    leaderless_since: Option<Time>,
    /// The earliest time of the next query.
    query_at: Time,
    /// The earliest time at which discovery has work, or [`Time::MAX`].
    deadline: Time,
    /// Whether connections have changed since `AddressRecords` was last updated.
    pub(in crate::members) have_connections_changed: bool,
}

impl AddressDiscovery {
    pub(crate) const fn new() -> Self {
        Self {
            known: BTreeMap::new(),
            reachable: Vec::new(),
            leaderless_since: None,
            query_at: Time::ZERO,
            deadline: Time::MAX,
            have_connections_changed: false,
        }
    }

    pub(crate) const fn next_deadline(&self) -> Time {
        self.deadline
    }

    /// Allows a query at once, because a peer became reachable.
    const fn query_now(&mut self, now: Time) {
        self.query_at = now;
        self.have_connections_changed = true;
    }

    /// Returns whether the transport uses addresses.
    pub(crate) fn has_addresses(&self) -> bool {
        !self.known.is_empty()
    }

    /// Returns the peers whose address the transport has.
    pub(crate) fn listed_peers(&self) -> impl Iterator<Item = NodeId> {
        self.known.keys().copied()
    }

    /// Returns the connected peers.
    pub(crate) fn connected_peers(&self) -> impl Iterator<Item = NodeId> {
        self.reachable.iter().copied()
    }

    /// Returns the address at which `node` is connected.
    pub(crate) fn connected_address(&self, node: NodeId) -> Option<&str> {
        if !self.reachable.contains(&node) {
            return None;
        }
        self.known.get(&node).map(String::as_str)
    }

    /// Returns whether no query is needed while this node has a leader.
    pub(crate) fn is_steady(&self, members: &Membership, cx: &Context) -> bool {
        let has_all = || {
            self.leaderless_since.is_none()
                && self.reaches_leader(cx)
                && !self.lacks_any(members, cx.identity.node)
        };
        !self.have_connections_changed && (self.reachable.is_empty() || has_all())
    }

    /// Returns whether this node has a leader that it can respond to. The messages of a leader that
    /// has moved still arrive, because the leader dials its own connection. With a leaderless
    /// engine, this node must be able to respond to each voter that it hears.
    fn reaches_leader(&self, cx: &Context) -> bool {
        let is_reached = |leader| self.reaches(leader, cx);
        cx.has_leader()
            && cx.engine_status.leader.is_some_and(is_reached)
            && !cx.contacts.hears_unreachable_voter
    }

    /// Returns whether `node` is this node, or has an open connection from this node.
    pub(crate) fn reaches(&self, node: NodeId, cx: &Context) -> bool {
        node == cx.identity.node || self.reachable.contains(&node)
    }

    /// Returns whether the membership is empty, or the address of another member is unknown.
    fn lacks_any(&self, members: &Membership, me: NodeId) -> bool {
        members.members().next().is_none()
            || members
                .members()
                .any(|node| node != me && self.lacks(members, node))
    }

    /// Returns whether the address of `node` is unknown.
    fn lacks(&self, members: &Membership, node: NodeId) -> bool {
        members.address(node).is_none() && !self.known.contains_key(&node)
    }

    /// Returns whether `node` is not connected, and `reported` may be its newer address. The
    /// transport keeps only one hint, which an address that has failed must not replace.
    fn may_have_moved(&self, members: &Membership, node: NodeId, reported: &str) -> bool {
        let is_other = match members.address(node) {
            Some(logged) => logged != reported,
            // If the log omits a member's address, that address may differ between machines.
            None => !members.contains(node),
        };
        let has_failed = self.known.get(&node).is_some_and(|known| known == reported);
        is_other && !has_failed && !self.reachable.contains(&node)
    }
}

impl AddressDiscovery {
    /// Records the transport's current connections.
    pub(crate) fn connections_changed(&mut self, now: Time, connections: &[PeerConnection]) {
        let found = || {
            connections
                .iter()
                .filter(|connection| !connection.address.is_empty())
        };
        self.known = found()
            .map(|found| (found.peer, found.address.to_string()))
            .collect();
        let open = found()
            .filter(|found| found.reach == ConnectionState::Open)
            .map(|found| found.peer);
        let before = std::mem::replace(&mut self.reachable, open.collect());
        // A peer that reconnects may be a new incarnation at a new address.
        self.have_connections_changed = true;
        if self.reachable.iter().any(|peer| !before.contains(peer)) {
            self.query_now(now);
        }
    }

    /// Requests the members' addresses from the connected peers, if this node may lack some.
    pub(crate) fn discover(&mut self, members: &Membership, cx: &mut Context) {
        let me = cx.identity.node;
        let timeout = cx.config.election_timeout_max;
        self.deadline = Time::MAX;
        if self.reachable.is_empty() {
            return;
        }
        let is_urgent = self.lacks_any(members, me);
        self.leaderless_since = if self.reaches_leader(cx) {
            None
        } else {
            Some(self.leaderless_since.unwrap_or(cx.now))
        };
        let from = if is_urgent {
            Some(cx.now)
        } else {
            self.leaderless_since.map(|since| since + timeout * 2)
        };
        let Some(from) = from else { return };
        self.deadline = from.max(self.query_at);
        if self.deadline <= cx.now {
            self.query_at = cx.now + timeout;
            self.deadline = self.query_at;
            for peer in &self.reachable {
                cx.send(*peer, PeerMessage::MembersWanted);
            }
        }
    }
}

impl TransportPeers {
    /// Responds to a request for the members' addresses.
    pub(crate) fn send_addresses(&self, to: NodeId, members: &Membership, cx: &mut Context) {
        let mut reported = without_stores(members);
        // The address of a live connection is more recent than the address in the log.
        for node in members.members() {
            if let Some(address) = self.discovery.known.get(&node)
                && let Ok(updated) = reported.clone().with_address(node, address)
            {
                reported = updated;
            }
        }
        // For itself, this node reports only its advertised address.
        let own = self.records.own.as_deref().unwrap_or_default();
        if let Ok(updated) = reported.clone().with_address(cx.identity.node, own) {
            reported = updated;
        }
        cx.send(to, PeerMessage::Members(reported));
    }

    /// Handles the addresses that `from` reports. The transport dials each reported node whose
    /// address was unknown, and also tries the reported address of a node that it does not reach.
    pub(crate) fn addresses_received(
        &mut self,
        from: NodeId,
        reported: &Membership,
        members: &Membership,
        cx: &mut Context,
    ) {
        let me = cx.identity.node;
        self.records.record_report(from, me, reported);
        for node in reported.members().filter(|node| *node != me) {
            let Some(address) = reported.address(node) else {
                continue;
            };
            if self.discovery.lacks(members, node) {
                self.discovery.known.insert(node, address.to_owned());
                cx.actions
                    .push(Action::SetAddress(node, Some(address.to_owned())));
            } else if node != from && self.discovery.may_have_moved(members, node, address) {
                // A node gives no hint about itself, because it may run on a copy of the disk.
                cx.actions
                    .push(Action::SuggestAddress(node, address.to_owned()));
            }
        }
    }
}
