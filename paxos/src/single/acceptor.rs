//! The acceptor's part: how it answers proposers (Lamport 2001, section 2.2, P1a). One promise covers all slots, as in Multi-Paxos: it
//! forbids more than a promise per slot would, and is a single number.

use consensus_api::{After, Effects, Entry, EntryKind, Generation, Index, NodeId};

use super::{Body, Message, Paxos};
use crate::log::Ballots as _;

impl Paxos {
    /// Phase 1: a proposer asks for a promise, and for what was accepted in a slot.
    ///
    /// If the slot is known to be chosen, the proposer has to learn it first, and gets no promise. The promise is durable before it is
    /// sent. The reported value need not be: if this member loses it in a crash, it has not acknowledged it.
    pub(super) fn on_prepare(
        &mut self,
        from: NodeId,
        ballot: Generation,
        slot: Index,
        effects: &mut Effects<Message>,
    ) {
        if ballot.node != from {
            return;
        }
        if slot <= self.commit {
            return self.send_status(from, effects);
        }
        if !self.acceptor.obeys(ballot) {
            return self.nack(from, ballot, effects);
        }
        self.promise(ballot, effects);
        let accepted = self.log.ballot_at(slot).unwrap_or_default();
        let body = Body::Promise { slot, accepted, last: self.log.last() };
        let after = self.acceptor.unsynced().map_or(After::Now, After::Durable);
        effects.send(from, after, self.message(ballot, body));
    }

    /// Phase 2: accepts what a proposer proposes in a slot, independently of the slots below and above.
    pub(super) fn on_accept(
        &mut self,
        from: NodeId,
        ballot: Generation,
        entries: &[Entry],
        effects: &mut Effects<Message>,
    ) {
        let [entry] = entries else { return };
        if ballot.node != from || entry.generation != ballot || !is_placed(entry) {
            return; // read from the proposer's log before it proposed there: counts as lost
        }
        let slot = entry.index;
        if slot <= self.commit {
            return self.send_status(from, effects);
        }
        if !self.acceptor.obeys(ballot) {
            return self.nack(from, ballot, effects);
        }
        self.promise(ballot, effects);
        if self.log.ballot_at(slot) != Some(ballot) {
            self.accept(entry.clone(), effects);
        }
        let body = Body::Accepted { slot };
        effects.send(from, After::Durable(effects.newest_write()), self.message(ballot, body));
    }

    /// Puts a value into its slot, and remembers its proposal id.
    pub(super) fn accept(&mut self, entry: Entry, effects: &mut Effects<Message>) {
        if entry.index > self.commit {
            self.names.insert(entry.index, entry.proposal);
        }
        self.log.put(self.timers.now, entry, effects);
    }

    /// Promises a ballot for all slots, if it is a new one. An attempt of this member at a lower ballot ends, and its own ballot is lost.
    pub(super) fn promise(&mut self, ballot: Generation, effects: &mut Effects<Message>) {
        if ballot <= self.acceptor.promised() {
            return;
        }
        if self.attempt.take().is_some() || (self.wanted.is_some() && ballot.node != self.node) {
            self.back_off_for(ballot.node);
        }
        self.held = None;
        self.acceptor.promise(ballot, (self.timers.now, &mut self.log), effects);
    }

    fn nack(&self, to: NodeId, ballot: Generation, effects: &mut Effects<Message>) {
        let body = Body::Nack { promised: self.acceptor.promised() };
        effects.send(to, After::Now, self.message(ballot, body));
    }
}

/// Whether a correct member could have proposed this entry. Memberships do not change on this engine.
pub(super) fn is_placed(entry: &Entry) -> bool {
    entry.index > Index::ZERO && entry.index.0 < u64::MAX && entry.kind != EntryKind::Membership
}
