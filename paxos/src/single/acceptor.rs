//! The acceptor's message handlers (Lamport 2001, section 2.2, P1a). One promise covers all slots,
//! as in Multi-Paxos. That is stricter than a promise per slot, and needs only one number.

use quorate_consensus_api::{After, Effects, Entry, Generation, Index, NodeId};

use super::membership::Rights;
use super::{Body, Message, Paxos};
use crate::log::{Ballots as _, is_well_formed};

impl Paxos {
    /// Handles a phase 1 request for a promise and for the ballot accepted in `slot`.
    ///
    /// If the slot is known to be chosen, the proposer gets no promise and has to learn the slot
    /// first. The promise is durable before it is sent. The reported value need not be durable,
    /// because this member has not acknowledged a value that a crash could lose.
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
        if slot <= self.commit || self.rights != Rights::Voter {
            return self.send_status(from, effects);
        }
        if !self.acceptor.allows(ballot) {
            return self.nack(from, ballot, effects);
        }
        self.promise(ballot, effects);
        let accepted = self.log.ballot_at(slot).unwrap_or_default();
        let last = self.log.last();
        let body = match self.log.lost_tail(self.commit) {
            None => Body::Promise {
                slot,
                accepted,
                last,
            },
            Some(tail) => Body::TornPromise {
                slot,
                accepted,
                last,
                tail,
            },
        };
        let after = self.acceptor.unsynced().map_or(After::Now, After::Durable);
        effects.send(from, after, self.message(ballot, body));
    }

    /// Handles a phase 2 request. The slot is accepted independently of lower and higher slots.
    /// A node without a vote stores the value, but does not acknowledge it.
    pub(super) fn on_accept(
        &mut self,
        from: NodeId,
        ballot: Generation,
        entries: &[Entry],
        effects: &mut Effects<Message>,
    ) {
        let [entry] = entries else { return };
        if ballot.node != from || entry.generation != ballot || !is_well_formed(entries) {
            return; // read from the proposer's log before the proposer proposed in this slot; treat as lost
        }
        let slot = entry.index;
        if slot <= self.commit {
            return self.send_status(from, effects);
        }
        if !self.acceptor.allows(ballot) {
            // This member may be fetching the same value, which then need not travel again.
            self.on_value(self.acceptor.promised(), entries, effects);
            return self.nack(from, ballot, effects);
        }
        self.promise(ballot, effects);
        if self.log.ballot_at(slot) != Some(ballot) {
            self.accept(entry.clone(), effects);
        }
        if self.rights != Rights::Voter {
            return;
        }
        let body = Body::Accepted { slot };
        effects.send(
            from,
            After::Durable(effects.newest_write()),
            self.message(ballot, body),
        );
    }

    /// Writes a value into its slot, which is open, and records its proposal id.
    pub(super) fn accept(&mut self, entry: Entry, effects: &mut Effects<Message>) {
        self.proposal_ids.insert(entry.index, entry.proposal);
        self.log.put(self.timers.now, entry, effects);
    }

    /// Promises `ballot` for all slots if it is above the current promise. This member then gives
    /// up its own attempt and ballot.
    pub(super) fn promise(&mut self, ballot: Generation, effects: &mut Effects<Message>) {
        if ballot <= self.acceptor.promised() {
            return;
        }
        if self.attempt.take().is_some() || (self.has_own_value() && ballot.node != self.node) {
            self.back_off_for(ballot.node);
        }
        self.held_ballot = None;
        self.acceptor
            .promise(ballot, self.timers.now, &mut self.log, effects);
    }

    fn nack(&self, to: NodeId, ballot: Generation, effects: &mut Effects<Message>) {
        let body = Body::Nack {
            promised: self.acceptor.promised(),
        };
        effects.send(to, After::Now, self.message(ballot, body));
    }
}
