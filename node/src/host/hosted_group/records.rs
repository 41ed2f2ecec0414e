//! The methods of [`HostedGroup`] that publish a leader's quiescence record, and match a follower
//! against such a record.
//!
//! The leader of an idle group announces its quiescence to the members' hosts in a quiescence
//! record. Periodic host heartbeats between those hosts confirm the record.

use quorate_consensus_api::{Engine, EngineStatus, Generation, GroupId, Index, Time};
use quorate_lock::lock;
use quorate_mutation::mutated;
use quorate_replica::Replica;
use quorate_replica::internal::Activity;

use crate::host::bundle::HEARTBEAT_BYTES_MAX;
use crate::host::hosted_group::HostedGroup;
use crate::host::link::{LinkState, QuiescenceRecord, Signal};
use crate::host::shared::Peers;

/// The generation and the commit index at which a leader is quiescent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LeaderPosition {
    generation: Generation,
    commit: Index,
}

impl LeaderPosition {
    /// Returns whether the local engine follows this leader.
    fn is_followed(self, engine_status: &EngineStatus) -> bool {
        engine_status.generation == self.generation
            && engine_status.leader == Some(self.generation.node)
    }
}

impl HostedGroup {
    /// Looks up the quiescence record of the newest leader, and passes its heartbeat to a replica
    /// that is behind.
    #[cold]
    pub(super) fn find_record<E: Engine, P, R>(
        &mut self,
        replica: &mut Replica<E, P, R>,
        now: Time,
    ) {
        let transport = &self.registration.transport;
        if let Some((leader, confirmed_at)) = transport.mailbox.take_removed_record() {
            replica.record_host_heartbeat(leader, confirmed_at);
        }
        let mut peers = lock(&transport.shared.peers);
        let Some(record) = newest_record(&mut peers, transport.group) else {
            self.leader_position = None;
            return;
        };
        let leader_position = LeaderPosition {
            generation: record.generation,
            commit: record.commit,
        };
        let program = record.program;
        let heartbeat = std::mem::take(&mut record.heartbeat);
        drop(peers);
        self.leader_position = Some(leader_position);
        let engine_status = replica.standing();
        if !heartbeat.is_empty()
            && (!leader_position.is_followed(&engine_status)
                || engine_status.commit < leader_position.commit)
        {
            replica.handle_leader_heartbeat(now, leader_position.generation.node, heartbeat);
        }
        if program != replica.program_digest() && replica.activity() == Activity::Passive {
            // The other members must learn this node's command schema before they propose anything.
            replica.set_activity(Activity::Awake);
            replica.broadcast_schema_digest(now);
        }
    }

    /// Reports the latest host heartbeats of the followers or of the leader to the engine.
    #[cold]
    pub(super) fn report_host_heartbeats<E: Engine, P, R>(
        &self,
        replica: &mut Replica<E, P, R>,
        now: Time,
    ) {
        let peers = lock(&self.shared().peers);
        if self.has_published {
            for (node, peer) in &peers.by_node {
                if let Some(at) = peer.link.echoed_at {
                    replica.record_host_heartbeat(*node, at);
                }
            }
        }
        if mutated("host/heartbeats-not-counted") {
            return;
        }
        if let Some(leader_position) = self.leader_position
            && leader_position.is_followed(&replica.standing())
            && let Some(link) = peers.link(leader_position.generation.node)
        {
            replica.record_host_heartbeat(leader_position.generation.node, link.confirmed_at);
            if link.is_down {
                replica.record_down(now, leader_position.generation.node);
            }
        }
    }

    /// Returns whether the leader is quiescent, its record is confirmed, and this follower's state
    /// matches the record. Asks the leader to wake if a mismatch lasts for a heartbeat.
    pub(super) fn matches_record(&mut self, engine_status: &EngineStatus, now: Time) -> bool {
        let Some(leader_position) = self.leader_position else {
            self.wake_at = Time::MAX;
            return false;
        };
        let transport = &self.registration.transport;
        let leader = leader_position.generation.node;
        let mut peers = lock(&transport.shared.peers);
        let state = peers.link(leader).map_or_default(|link| link.state);
        let mut is_matching = leader_position.is_followed(engine_status)
            && engine_status.commit == leader_position.commit;
        is_matching |= mutated("host/quiesces-at-any-index");
        if state == LinkState::TimedOut || state == LinkState::Confirmed && is_matching {
            self.wake_at = Time::MAX;
            return state == LinkState::Confirmed;
        }
        let heartbeat = transport.shared.settings.timing.heartbeat;
        if self.wake_at <= now {
            peers.signal(leader, &Signal::Wake(transport.group));
            self.wake_at = Time::MAX;
        }
        // Wait for a heartbeat first, because the signal that removes the record may arrive just
        // after the leader's new entries.
        self.wake_at = self.wake_at.min(now + heartbeat);
        false
    }

    /// Sends a quiescence record to the hosts of all members, unless that has been done. Returns
    /// whether the record is published.
    pub(super) fn publish<E: Engine, P, R>(&mut self, replica: &Replica<E, P, R>) -> bool {
        if self.has_published {
            return true;
        }
        let transport = &self.registration.transport;
        let EngineStatus {
            generation, commit, ..
        } = replica.standing();
        let others = replica
            .engine()
            .membership()
            .members()
            .filter(|member| *member != transport.shared.settings.node);
        let mut heartbeats = Vec::new();
        for member in others {
            match replica.heartbeat(member) {
                Some(heartbeat) if heartbeat.len() <= HEARTBEAT_BYTES_MAX => {
                    heartbeats.push((member, heartbeat));
                }
                _ => return false,
            }
        }
        let mut peers = lock(&transport.shared.peers);
        // A member of group 0 may be a plain node, which must not get bundles.
        if heartbeats
            .iter()
            .any(|(member, _)| transport.group == GroupId::ZERO && peers.link(*member).is_none())
        {
            return false;
        }
        for (member, heartbeat) in heartbeats {
            let record = QuiescenceRecord {
                generation,
                commit,
                program: replica.program_digest(),
                heartbeat,
            };
            let peer = peers.for_sending(member);
            peer.outbox
                .signal(&peer.link.publish(transport.group, record));
        }
        self.has_published = true;
        true
    }

    /// Withdraws this leader's quiescence record from all hosts.
    pub(crate) fn withdraw(&mut self) {
        self.has_published &= !mutated("host/quiescence-record-kept");
        if !std::mem::take(&mut self.has_published) {
            return;
        }
        let transport = &self.registration.transport;
        let mut peers = lock(&transport.shared.peers);
        for peer in peers.by_node.values_mut() {
            if let Some(signal) = peer.link.withdraw(transport.group) {
                peer.outbox.signal(&signal);
            }
        }
        peers.wake_task();
    }
}

/// Returns the record of `group` with the highest generation. Only a record from the leader's own
/// host counts.
fn newest_record(peers: &mut Peers, group: GroupId) -> Option<&mut QuiescenceRecord> {
    let records = peers.by_node.iter_mut().filter_map(|(node, peer)| {
        let is_live = peer.link.state != LinkState::TimedOut;
        let record = peer
            .link
            .record(group)
            .filter(|record| record.generation.node == *node)?;
        Some((is_live, record))
    });
    records
        .max_by_key(|(is_live, record)| (record.generation, *is_live))
        .map(|(_, record)| record)
}
