//! The methods of [`HostedGroup`] that publish a leader's quiescence record, and match a follower against such a record.

use bytes::Bytes;
use consensus_api::mutation::mutated;
use consensus_api::{Engine, EngineStatus, Generation, GroupId, Index, NodeId, Time};

use crate::host::bundle::HEARTBEAT_BYTES_MAX;
use crate::host::hosted_group::Tenancy;
use crate::host::link::{Listing, Signal, Trust};
use crate::host::shared::Peers;
use crate::lock::lock;
use replica::Activity;
use replica::Replica;

/// The generation and the commit index at which a leader is quiescent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Listed {
    generation: Generation,
    commit: Index,
}

impl Listed {
    /// Returns whether the local engine follows this leader.
    fn is_followed(self, standing: &EngineStatus) -> bool {
        standing.generation == self.generation && standing.leader == Some(self.generation.node)
    }
}

impl Tenancy {
    /// Looks up the quiescence record of the newest leader, and passes its heartbeat to a replica that is behind.
    #[cold]
    pub(super) fn look_for_listing<E: Engine, P, R>(&mut self, replica: &mut Replica<E, P, R>, now: Time) {
        let post = &self.claim.0;
        if let Some((leader, vouched_at)) = post.mailbox.take_unlisted() {
            replica.hear_pulse(leader, vouched_at);
        }
        let mut peers = lock(&post.exchange.peers);
        let found = newest_listing(&mut peers, post.group).map(|listing| {
            let heartbeat = std::mem::take(&mut listing.heartbeat);
            (Listed { generation: listing.generation, commit: listing.commit }, listing.program, heartbeat)
        });
        drop(peers);
        self.listed = found.as_ref().map(|(listed, ..)| *listed);
        let Some((listed, program, heartbeat)) = found else { return };
        let standing = replica.standing();
        if !heartbeat.is_empty() && (!listed.is_followed(&standing) || standing.commit < listed.commit) {
            replica.take_heartbeat(now, listed.generation.node, heartbeat);
        }
        if program != replica.program() && replica.activity() == Activity::Listening {
            // The other members must learn this node's command schema before they propose anything.
            replica.set_activity(Activity::Awake);
            replica.greet_all(now);
        }
    }

    /// Reports the latest host heartbeats of the followers or of the leader to the engine.
    #[cold]
    pub(super) fn hear_pulses<E: Engine, P, R>(&self, replica: &mut Replica<E, P, R>) {
        let peers = lock(&self.exchange().peers);
        if self.lists {
            for (node, peer) in &peers.by_node {
                peer.link.answered_at.into_iter().for_each(|at| replica.hear_pulse(*node, at));
            }
        }
        if mutated("host/pulses-not-heard") {
            return;
        }
        if let Some(listed) = self.listed.filter(|listed| listed.is_followed(&replica.standing()))
            && let Some(link) = peers.link(listed.generation.node)
        {
            replica.hear_pulse(listed.generation.node, link.vouched_at);
        }
    }

    /// Returns whether the leader is quiescent, its record is confirmed, and this follower's state matches the record. Asks the leader to
    /// wake if a mismatch lasts for a heartbeat.
    pub(super) fn is_as_listed(&mut self, standing: &EngineStatus, now: Time) -> bool {
        let Some(listed) = self.listed else {
            self.wake_at = Time::MAX;
            return false;
        };
        let (post, leader) = (&self.claim.0, listed.generation.node);
        let mut peers = lock(&post.exchange.peers);
        let trust = peers.link(leader).map(|link| link.trust).unwrap_or_default();
        let mut is_there = listed.is_followed(standing) && standing.commit == listed.commit;
        is_there |= mutated("host/rests-anywhere");
        if trust == Trust::Silent || trust == Trust::Vouched && is_there {
            self.wake_at = Time::MAX;
            return trust == Trust::Vouched;
        }
        let heartbeat = post.exchange.settings.timing.heartbeat;
        if self.wake_at <= now {
            peers.signal(leader, &Signal::Wake(post.group));
            self.wake_at = Time::MAX;
        }
        // Wait for a heartbeat first, because the signal that removes the record may arrive just after the leader's new entries.
        self.wake_at = self.wake_at.min(now + heartbeat);
        false
    }

    /// Sends a quiescence record to the hosts of all members, unless that has been done. Returns whether the record is published.
    pub(super) fn list<E: Engine, P, R>(&mut self, replica: &Replica<E, P, R>) -> bool {
        if self.lists {
            return true;
        }
        let (post, EngineStatus { generation, commit, .. }) = (&self.claim.0, replica.standing());
        let others =
            replica.engine().membership().members().filter(|member| *member != post.exchange.settings.node);
        let heartbeat =
            |member| Some((member, replica.heartbeat(member).filter(|it| it.len() <= HEARTBEAT_BYTES_MAX)?));
        let Some(heartbeats) = others.map(heartbeat).collect::<Option<Vec<(NodeId, Bytes)>>>() else {
            return false;
        };
        let mut peers = lock(&post.exchange.peers);
        // A member of group 0 may be a plain node, which must not get bundles.
        if heartbeats.iter().any(|(member, _)| post.group == GroupId::ZERO && peers.link(*member).is_none()) {
            return false;
        }
        for (member, heartbeat) in heartbeats {
            let listing = Listing { generation, commit, program: replica.program(), heartbeat };
            let peer = peers.to(member);
            peer.outbox.signal(&peer.link.list(post.group, listing));
        }
        self.lists = true;
        true
    }

    /// Withdraws this leader's quiescence record from all hosts.
    pub(crate) fn unlist(&mut self) {
        self.lists &= !mutated("host/listed-for-ever");
        if !std::mem::take(&mut self.lists) {
            return;
        }
        let post = &self.claim.0;
        let mut peers = lock(&post.exchange.peers);
        let ended =
            peers.by_node.iter_mut().filter_map(|(node, peer)| Some((*node, peer.link.unlist(post.group)?)));
        ended.collect::<Vec<_>>().iter().for_each(|(node, signal)| peers.signal(*node, signal));
    }
}

/// Returns the record of `group` with the highest generation. Only a record from the leader's own host counts.
fn newest_listing(peers: &mut Peers, group: GroupId) -> Option<&mut Listing> {
    let listings = peers.by_node.iter_mut().filter_map(|(node, peer)| {
        let is_heard = peer.link.trust != Trust::Silent;
        Some((is_heard, peer.link.listing(group).filter(|listing| listing.generation.node == *node)?))
    });
    listings.max_by_key(|(is_heard, listing)| (listing.generation, *is_heard)).map(|(_, listing)| listing)
}
