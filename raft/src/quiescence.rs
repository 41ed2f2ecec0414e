//! Quiescence: while a group is idle, host heartbeats replace the group's own heartbeats.
//!
//! A host heartbeat only renews contact, which delays elections and check-quorum. A lease still
//! depends only on the responses to the group's own heartbeats.

use quorate_consensus_api::{NodeId, Time, UnhashedTime};
use quorate_mutation::mutated;

use crate::Message;
use crate::progress::Peer;
use crate::raft::{Raft, State};
use crate::replication::heartbeat_message;

impl Raft {
    /// Returns whether this replica may quiesce, because heartbeats would do nothing but renew
    /// contact.
    pub(crate) fn is_idle(&self) -> bool {
        let last = self.log.last();
        let is_settled =
            self.commit == last && self.log.durable() == last && !self.membership.is_joint();
        match &self.state {
            State::Follower { following } => *following && is_settled,
            State::Leader(leading) => {
                // An unresponsive member does not prevent quiescence.
                let needs_nothing = |peer: &Peer| {
                    peer.removed_at.is_none()
                        && (peer.matched == last || self.timers.is_long_ago(peer.contact.0))
                };
                is_settled
                    && leading.reads.is_empty()
                    && !self.change.is_in_progress()
                    && !self.transfer.is_in_progress()
                    && leading.peers.iter().all(needs_nothing)
            }
            State::PreCandidate(_) | State::Candidate(_) => false,
        }
    }

    /// Returns the heartbeat that this leader would send to `member` now.
    pub(crate) fn heartbeat_to(&self, member: NodeId) -> Option<Message> {
        let State::Leader(leading) = &self.state else {
            return None;
        };
        let peer = leading.peer(member)?;
        Some(heartbeat_message(
            self.term,
            &self.log,
            self.commit,
            peer,
            leading.reads.newest(),
        ))
    }

    /// Records that the host of `member` was alive at time `at`.
    pub(crate) fn on_host_heartbeat(&mut self, member: NodeId, at: Time) {
        self.timers.now = self.timers.now.max(at);
        match &mut self.state {
            State::Follower { following: true } if self.leader == Some(member) => {
                self.timers
                    .record_host_heartbeat(at, (self.node, member), &self.membership);
            }
            State::Leader(leading) => {
                if mutated("raft/lease-from-host-heartbeat") {
                    leading
                        .reads
                        .begin_round(at, self.timers.timing.election_timeout_min);
                    let round = leading.reads.newest();
                    if let Some(peer) = leading.peer_mut(member) {
                        peer.round = round;
                    }
                }
                // The host of a lagging member may have no replica of this group. Counting the
                // contact would prevent quiescence forever.
                if let Some(peer) = leading.peer_mut(member)
                    && peer.matched == self.log.last()
                {
                    peer.contact = UnhashedTime(peer.contact.0.max(at));
                }
            }
            _ => {}
        }
    }
}
