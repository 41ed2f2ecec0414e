//! The learner: finds out which slots are chosen, from the proposer or from any other member, and
//! requests missing entries.

use quorate_consensus_api::{After, Effects, Entry, Generation, Index, NodeId};
use quorate_mutation::mutated;

use super::membership::Rights;
use super::{Body, Message, Paxos, Won};
use crate::log::{Ballots as _, are_chosen};

impl Paxos {
    /// Handles a proposer's announcement that a quorum has accepted the proposals of `ballot` in
    /// the slots `won`. A slot that holds a value of `ballot` or higher holds the chosen value,
    /// because every later ballot proposes that value (Lamport 2001, section 2.2, P2b).
    pub(super) fn on_chosen(
        &mut self,
        from: NodeId,
        ballot: Generation,
        won: Won,
        effects: &mut Effects<Message>,
    ) {
        if ballot.node != from || won.first > won.last || won.last == Index(u64::MAX) {
            return;
        }
        while self.commit < won.last
            && self.commit.next() >= won.first
            && self.log.ballot_at(self.commit.next()) >= Some(ballot)
        {
            self.commit_upto(self.commit.next(), effects);
        }
        self.on_peer_commit(from, won.last, effects);
    }

    /// Handles the commit index that another member has reported. A member with a pending proposal,
    /// attempt or read requests missing entries at once, as does a node that joins. Any other
    /// member waits for the entries in flight.
    pub(super) fn on_peer_commit(
        &mut self,
        from: NodeId,
        commit: Index,
        effects: &mut Effects<Message>,
    ) {
        self.learner.observe_commit(from, commit);
        let has_pending_work =
            self.has_own_value() || self.attempt.is_some() || !self.reads.is_empty();
        let is_joining = self.rights == Rights::None;
        if (has_pending_work || is_joining) && !self.learner.is_request_in_flight {
            let source = self.learner.ask(self.commit);
            self.request_chosen(source, effects);
        }
    }

    fn request_chosen(&self, source: Option<NodeId>, effects: &mut Effects<Message>) {
        if let Some(source) = source {
            let body = Body::Ask {
                from: self.commit.next(),
            };
            effects.send(source, After::Now, self.message(super::NO_BALLOT, body));
        }
    }

    /// Handles a request for the chosen entries from `slot` on. A node that the membership lacks
    /// gets them only until it knows that membership.
    pub(super) fn on_ask(&mut self, from: NodeId, slot: Index, effects: &mut Effects<Message>) {
        if slot <= self.membership_slot || self.membership.contains(from) {
            self.pending_sends
                .on_ask(from, slot, &self.log, self.commit, effects);
        }
    }

    /// Stores chosen entries, as far as they extend the commit index without a gap. `ballot` is at
    /// or above the ballot at which the entries were chosen.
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
            self.proposal_ids.insert(entry.index, entry.proposal);
            if self
                .log
                .ballot_at(entry.index)
                .is_none_or(|accepted| accepted < ballot)
            {
                self.promise(ballot, effects); // storing a value promises its ballot
                self.accept(entry.clone(), effects);
            }
            self.commit_upto(entry.index, effects);
        }
        let source = self.learner.on_entries(from, commit, before, self.commit);
        self.request_chosen(source, effects);
    }

    /// Advances the commit index. All slots up to `index` must be chosen, and be in the log or in a
    /// snapshot. This member's own proposal completes if it is among those slots. Otherwise the
    /// proposal moves to a later slot. It must not move before its slot is decided, because another
    /// proposer may have adopted it.
    pub(super) fn commit_upto(&mut self, index: Index, effects: &mut Effects<Message>) {
        if index <= self.commit {
            return;
        }
        let open = self.proposal_ids.split_off(&index.next());
        let chosen = std::mem::replace(&mut self.proposal_ids, open);
        let is_own = |own_proposal: &Entry| chosen.values().any(|id| *id == own_proposal.proposal);
        let mut is_done = self.own_proposal.as_ref().is_some_and(is_own);
        is_done &= !mutated("paxos/single-chosen-by-a-rival-unseen") || self.attempt.is_some();
        if is_done {
            self.own_proposal = None;
        }
        let before = std::mem::replace(&mut self.commit, index);
        effects.commit(index);
        if self
            .attempt
            .as_ref()
            .is_some_and(|attempt| attempt.slot <= index)
        {
            self.attempt = None;
            self.timers.begun = None; // another member decided the slot, so this is no sample of this ballot's latency
        }
        self.timers.finish_at = quorate_consensus_api::Time::MAX;
        let newest_first = self.log.memberships().iter().rev();
        let mut new_memberships = newest_first.take_while(|entry| entry.index > before);
        if self.log.snapshot_index() > before || new_memberships.any(|entry| entry.index <= index) {
            self.follow_membership(before, effects);
        }
    }

    /// Sends this member's commit index to member `to`.
    pub(super) fn send_status(&self, to: NodeId, effects: &mut Effects<Message>) {
        let body = Body::Status {
            commit: self.reported_commit(),
        };
        effects.send(to, After::Now, self.message(super::NO_BALLOT, body));
    }

    /// Sends the commit index to all members, and requests chosen entries that were lost in
    /// transit.
    pub(super) fn exchange_status(&mut self, effects: &mut Effects<Message>) {
        self.timers.status_at = self.timers.now + self.timers.timing.heartbeat;
        self.learner.is_request_in_flight = false; // the member that was asked may be down
        let source = self.learner.catch_up(self.commit);
        self.request_chosen(source, effects);
        self.broadcast_status(effects);
    }

    /// Sends the commit index to all members, and to the other nodes that have sent a message
    /// recently. Those nodes were removed, or were added by an entry that this node lacks.
    pub(super) fn broadcast_status(&mut self, effects: &mut Effects<Message>) {
        let mut contacts = std::mem::take(&mut self.contacts);
        contacts.retain(|node, contact| self.membership.contains(*node) || self.is_recent(contact));
        self.contacts = contacts;
        let is_unlisted = |node: &NodeId| *node != self.node && !self.membership.contains(*node);
        let unlisted = self.contacts.keys().copied().filter(is_unlisted);
        for node in self.others().chain(unlisted) {
            self.send_status(node, effects);
        }
    }
}
