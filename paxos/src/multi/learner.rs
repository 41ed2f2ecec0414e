//! The learner's part: it learns what is chosen from any member that knows, and answers members that ask.

use consensus_api::{After, Effects, Entry, Generation, Index, NodeId};

use super::peer::Past;
use super::{Body, Message, MultiPaxos, State};
use crate::log::{Ballots as _, are_chosen};

impl MultiPaxos {
    /// Another member reports that everything up to `commit` is chosen.
    ///
    /// A follower with an active leader waits for the entries on their way; any other member asks at once.
    pub(super) fn hear_commit(&mut self, from: NodeId, commit: Index, effects: &mut Effects<Message>) {
        if from != self.node {
            self.learner.hear(from, commit);
        }
        let waits = matches!(&self.state, State::Following(following) if following.heard);
        if !waits && !self.learner.asked {
            let source = self.learner.ask(self.commit);
            self.ask(source, effects);
        }
    }

    /// Called with every heartbeat: asks for chosen entries that were lost on their way, if any were.
    pub(super) fn catch_up(&mut self, effects: &mut Effects<Message>) {
        if let State::Following(following) = &self.state {
            self.learner.hear(self.acceptor.promised().node, following.announced);
        }
        let source = self.learner.catch_up(self.commit);
        self.ask(source, effects);
    }

    fn ask(&self, source: Option<NodeId>, effects: &mut Effects<Message>) {
        if let Some(source) = source {
            let body = Body::Ask { from: self.commit.next() };
            effects.send(source, After::Now, Message { ballot: self.acceptor.promised(), body });
        }
    }

    /// A leader does not propose again what was chosen before its ballot. It sends these entries to members that lack some, which then ask
    /// for the rest without waiting for a heartbeat.
    pub(super) fn send_past_entries(&mut self) {
        let State::Proposing(leading) = &mut self.state else { return };
        let (ballot, Some(barrier)) = (leading.ballot, leading.barrier()) else { return };
        let (log, known) = (&self.log, self.commit.min(barrier.prev()));
        if leading.peers.iter().all(|peer| peer.commit >= known) {
            return; // nearly always
        }
        let is_past =
            |slot: &Index| *slot <= known && *slot > log.compacted() && log.ballot_at(*slot) != Some(ballot);
        let mut lacking = Vec::new();
        for peer in &mut leading.peers {
            if let Some(slot) = peer.past_from().filter(is_past) {
                peer.past = Past::Sent;
                lacking.push((peer.id, slot));
            }
        }
        lacking.into_iter().for_each(|(peer, slot)| self.supplies.of(peer).chosen = Some(slot));
    }

    /// These entries are chosen. Taken as far as they continue the chosen prefix.
    ///
    /// They come with a ballot at or above the one at which they were chosen. If the slot holds a value of that ballot or a higher one, it
    /// is the same value: every later ballot proposes what was chosen.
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
        self.learner.asked = false;
        let before = self.commit;
        for entry in entries {
            if entry.index != self.commit.next() {
                continue;
            }
            if !self.may_follow(ballot) {
                break;
            }
            if self.log.ballot_at(entry.index).is_none_or(|held| held < ballot) {
                // Storing a value of a ballot promises that ballot. A proposer of a lower one learns from it that it was replaced.
                if ballot > self.acceptor.promised() {
                    self.promise(ballot, effects);
                }
                self.log.put(self.timers.now, entry.clone(), effects);
            }
            self.commit_upto(entry.index, effects);
        }
        if self.commit > before {
            self.follow_commit(effects); // slots above, proposed by the leader, may have waited for these
        }
        let source = self.learner.learnt((from, commit), (before, self.commit));
        self.ask(source, effects);
    }
}
