//! Quiescence: while a group is idle, host heartbeats replace the group's own heartbeats.
//!
//! Host heartbeats only renew contact, which delays elections and check-quorum. Only the group's
//! heartbeats grant and confirm leases.

use quorate_consensus_api::{NodeId, Time, UnhashedTime};

use super::peer::Peer;
use super::{Body, Message, MultiPaxos, State};

impl MultiPaxos {
    /// Returns true if this member may quiesce: a heartbeat would carry no new information, and
    /// only renew contact.
    pub(super) fn is_idle(&self) -> bool {
        let is_settled =
            self.configurations.takes_effect_at().is_none() && !self.pending_sends.has_requests();
        match &self.state {
            State::Following(following) => {
                is_settled && following.serving() && following.announced <= self.commit
            }
            State::Proposing(leading) => {
                // An unresponsive member does not prevent quiescence.
                let needs_nothing = |peer: &Peer| {
                    peer.leaving.is_none()
                        && (peer.commit >= self.commit || self.timers.is_long_ago(peer.contact.0))
                };
                is_settled
                    && leading.barrier().is_some()
                    && leading.next == self.commit.next()
                    && leading.queue.is_empty()
                    && leading.queued_membership.is_none()
                    && leading.reads.is_empty()
                    && !self.change.is_in_progress()
                    && !self.transfer.is_in_progress()
                    && leading.peers.iter().all(needs_nothing)
            }
            State::PreVote(_) => false,
        }
    }

    /// Returns the heartbeat that this leader would send to `member` now.
    pub(super) fn heartbeat_to(&self, member: NodeId) -> Option<Message> {
        let State::Proposing(leading) = &self.state else {
            return None;
        };
        // Only a serving leader, which has proposed its first no-op (the barrier), sends
        // heartbeats, and only to its peers.
        if leading.barrier().is_none() || leading.peer(member).is_none() {
            return None;
        }
        Some(Message {
            ballot: leading.ballot,
            body: Body::Heartbeat(leading.info(self.commit, self.acceptor.quorum_config())),
        })
    }

    /// Records that the host of `member` was alive at time `at`.
    pub(super) fn on_host_heartbeat(&mut self, member: NodeId, at: Time) {
        self.timers.now = self.timers.now.max(at);
        match &mut self.state {
            State::Following(following)
                if following.leader_active && self.acceptor.promised().node == member =>
            {
                self.timers.record_host_heartbeat(
                    at,
                    (self.node, member),
                    self.configurations.in_force(),
                );
            }
            State::Proposing(leading) => {
                // A lagging member may have no replica on its host. Renewing its contact would
                // prevent quiescence for ever.
                if let Some(peer) = leading
                    .peers
                    .iter_mut()
                    .find(|peer| peer.id == member && peer.commit >= self.commit)
                {
                    peer.contact = UnhashedTime(peer.contact.0.max(at));
                }
            }
            _ => {}
        }
    }
}
