//! Catch-up: requests chosen entries from any member that has them, and stores the entries
//! received.

use quorate_consensus_api::{After, Effects, Entry, Generation, Index, NodeId};

use super::peer::PastEntries;
use super::{Body, Message, MultiPaxos, State};
use crate::log::{Ballots as _, are_chosen};

impl MultiPaxos {
    /// Handles the commit index that another member has reported.
    ///
    /// A follower with an active leader waits for the entries in flight. Any other member requests
    /// missing entries at once.
    pub(super) fn on_peer_commit(
        &mut self,
        from: NodeId,
        commit: Index,
        effects: &mut Effects<Message>,
    ) {
        if from != self.node {
            self.learner.observe_commit(from, commit);
        }
        let has_active_leader =
            matches!(&self.state, State::Following(following) if following.leader_active);
        if !has_active_leader && !self.learner.is_request_in_flight {
            let source = self.learner.ask(self.commit);
            self.request_chosen(source, effects);
        }
    }

    /// Requests chosen entries that were lost in transit, if any. Called at every heartbeat.
    pub(super) fn catch_up(&mut self, effects: &mut Effects<Message>) {
        if let State::Following(following) = &self.state {
            self.learner
                .observe_commit(self.acceptor.promised().node, following.announced);
        }
        let source = self.learner.catch_up(self.commit);
        self.request_chosen(source, effects);
    }

    /// Asks `source`, if any, for the chosen entries above this member's commit index.
    fn request_chosen(&self, source: Option<NodeId>, effects: &mut Effects<Message>) {
        if let Some(source) = source {
            let body = Body::Ask {
                from: self.commit.next(),
            };
            effects.send(
                source,
                After::Now,
                Message {
                    ballot: self.acceptor.promised(),
                    body,
                },
            );
        }
    }

    /// Sends entries that were chosen before this ballot to the peers that lack them, because a
    /// leader does not propose those again. The peers then request the rest without waiting for a
    /// heartbeat.
    pub(super) fn send_past_entries(&mut self) {
        let State::Proposing(leading) = &mut self.state else {
            return;
        };
        let Some(barrier) = leading.barrier() else {
            return;
        };
        let ballot = leading.ballot;
        let log = &self.log;
        let known = self.commit.min(barrier.prev());
        if leading.peers.iter().all(|peer| peer.commit >= known) {
            return; // the common case
        }
        let is_past = |slot: &Index| {
            *slot <= known && *slot > log.compacted() && log.ballot_at(*slot) != Some(ballot)
        };
        let mut lacking = Vec::new();
        for peer in &mut leading.peers {
            if let Some(slot) = peer.past_from().filter(is_past) {
                peer.past = PastEntries::Sent;
                lacking.push((peer.id, slot));
            }
        }
        for (peer, slot) in lacking {
            self.pending_sends.get_or_insert(peer).chosen = Some(slot);
        }
    }

    /// Stores chosen entries, as far as they extend the commit index without a gap.
    ///
    /// `ballot` is at or above the ballot at which the entries were chosen. A slot that holds a
    /// value of `ballot` or higher already holds the chosen value, because every later ballot
    /// proposes that value.
    pub(super) fn on_learn(
        &mut self,
        from: NodeId,
        ballot: Generation,
        commit: Index,
        entries: &[Entry],
        effects: &mut Effects<Message>,
    ) {
        if !are_chosen(entries, ballot, commit) {
            return;
        }
        self.learner.is_request_in_flight = false;
        let before = self.commit;
        for entry in entries {
            if entry.index != self.commit.next() {
                continue;
            }
            if !self.may_follow(ballot) {
                break;
            }
            if self
                .log
                .ballot_at(entry.index)
                .is_none_or(|accepted| accepted < ballot)
            {
                // Storing a value promises its ballot. A proposer with a lower ballot thereby steps
                // down.
                if ballot > self.acceptor.promised() {
                    self.promise(ballot, effects);
                }
                self.log.put(self.timers.now, entry.clone(), effects);
            }
            self.commit_upto(entry.index, effects);
        }
        if self.commit > before {
            self.follow_commit(effects); // higher slots that the leader proposed may have been waiting for this gap to close
        }
        let source = self.learner.on_entries(from, commit, before, self.commit);
        self.request_chosen(source, effects);
    }
}
