//! [`AddressDiscovery`]: how a node that was given too few addresses learns the others from a member.
//!
//! The log lists the members' addresses, but a new node has no log yet. If it was given one member, it cannot dial the others, and refuses
//! their connections. So it asks the members that it reaches. A member without a leader for long does the same: others may have been added
//! or moved while it was away. Members of the first release could not read the question. So each is first asked for its version. They drop
//! that, and are not asked further.

use std::collections::BTreeMap;

use consensus_api::{ConnectionState, Membership, NodeId, PeerConnection, Time};

use crate::message::admin_request::on_any_disk;
use crate::message::peer_message::PeerMessage;
use crate::replica::context::Context;
use crate::replica::members::transport_peers::TransportPeers;
use crate::replica::members::versions::Versions;
use crate::replica::outputs::Action;

#[derive(Debug)]
pub(crate) struct AddressDiscovery {
    /// The addresses that the transport uses or tries.
    known: BTreeMap<NodeId, String>,
    /// The nodes that can be asked.
    within_reach: Vec<NodeId>,
    /// Since when this node has no leader.
    leaderless_since: Option<Time>,
    /// No question is sent before.
    ask_at: Time,
    /// The next deadline.
    look_at: Time,
    /// Connections have changed, which `AddressRecords` has yet to take into account.
    pub(crate) is_news: bool,
}

impl AddressDiscovery {
    pub(crate) const fn new() -> Self {
        Self {
            known: BTreeMap::new(),
            within_reach: Vec::new(),
            leaderless_since: None,
            ask_at: Time::ZERO,
            look_at: Time::MAX,
            is_news: false,
        }
    }

    pub(crate) const fn next_deadline(&self) -> Time {
        self.look_at
    }

    /// A node became reachable, and can be asked.
    pub(crate) const fn ask(&mut self, now: Time) {
        self.ask_at = now;
        self.is_news = true;
    }

    /// Whether the transport uses addresses.
    pub(crate) fn has_addresses(&self) -> bool {
        !self.known.is_empty()
    }

    /// The nodes that are connected.
    pub(crate) fn reached(&self) -> impl Iterator<Item = NodeId> {
        self.within_reach.iter().copied()
    }

    /// The address at which that member is connected.
    pub(crate) fn found(&self, node: NodeId) -> Option<&str> {
        self.known.get(&node).filter(|_| self.within_reach.contains(&node)).map(String::as_str)
    }

    /// Whether it has nothing to ask for as long as this node has a leader.
    pub(crate) fn is_steady(&self, members: &Membership, cx: &Context) -> bool {
        let has_all = || self.leaderless_since.is_none() && !self.lacks_any(members, cx.identity.node);
        !self.is_news && (self.within_reach.is_empty() || has_all())
    }

    /// Whether this node knows no member, or no address of another one.
    fn lacks_any(&self, members: &Membership, me: NodeId) -> bool {
        members.members().next().is_none()
            || members.members().any(|node| node != me && self.lacks(members, node))
    }

    /// Whether this node knows no address of that member.
    fn lacks(&self, members: &Membership, node: NodeId) -> bool {
        members.address(node).is_none() && !self.known.contains_key(&node)
    }
}

impl AddressDiscovery {
    /// The transport's connections to the other nodes have changed.
    pub(crate) fn connections_changed(&mut self, now: Time, connections: &[PeerConnection]) {
        let found = || connections.iter().filter(|connection| !connection.address.is_empty());
        self.known = found().map(|found| (found.peer, found.address.to_string())).collect();
        let open = found().filter(|found| found.reach == ConnectionState::Open).map(|found| found.peer);
        let before = std::mem::replace(&mut self.within_reach, open.collect());
        // A node that is back may be another incarnation, elsewhere.
        self.is_news = true;
        if self.within_reach.iter().any(|peer| !before.contains(peer)) {
            self.ask(now);
        }
    }

    /// Asks for the others' addresses, if this node may not know them all.
    pub(crate) fn discover(&mut self, members: &Membership, versions: &Versions, cx: &mut Context) {
        let (me, patience) = (cx.identity.node, cx.options.election_timeout_max);
        self.look_at = Time::MAX;
        if self.within_reach.is_empty() {
            return;
        }
        let is_urgent = self.lacks_any(members, me);
        self.leaderless_since = match cx.standing.leader {
            Some(_) => None,
            None => Some(self.leaderless_since.unwrap_or(cx.now)),
        };
        let from =
            if is_urgent { Some(cx.now) } else { self.leaderless_since.map(|since| since + patience * 2) };
        let Some(from) = from else { return };
        self.look_at = from.max(self.ask_at);
        if self.look_at <= cx.now {
            self.ask_at = cx.now + patience;
            self.look_at = self.ask_at;
            for peer in &self.within_reach {
                versions.ask_for_members(*peer, cx);
            }
        }
    }
}

impl TransportPeers {
    /// Another node asks for the members' addresses.
    pub(crate) fn send_addresses(&self, to: NodeId, members: &Membership, cx: &mut Context) {
        let known = &self.discovery.known;
        let found = members.members().filter_map(|node| Some((node, known.get(&node)?)));
        // The address at which a member answers today is newer than what the log says.
        let members = found.fold(on_any_disk(members), |members, (node, address)| {
            members.clone().with_address(node, address).unwrap_or(members)
        });
        // Of itself this node reports only the address that it was given.
        let own = self.records.own.as_deref().unwrap_or_default();
        let members = members.clone().with_address(cx.identity.node, own).unwrap_or(members);
        cx.send(to, PeerMessage::Members(members));
    }

    /// A member reports the others' addresses. Those that this node has no address for are dialled there.
    pub(crate) fn hear(&mut self, from: NodeId, told: &Membership, members: &Membership, cx: &mut Context) {
        let me = cx.identity.node;
        self.records.hear(from, me, told);
        for node in told.members().filter(|node| *node != me) {
            if let Some(address) = told.address(node)
                && self.discovery.lacks(members, node)
            {
                self.discovery.known.insert(node, address.to_owned());
                cx.actions.push(Action::SetAddress(node, Some(address.to_owned())));
            }
        }
    }
}
