//! Clients' proposals: they get their slots in the order in which they come, as far as the window reaches.

use consensus_api::mutation::mutated;
use consensus_api::{Effects, Entry, EntryKind, Index, Outcome, Refusal};

use super::proposer::Leadership;
use super::{Message, MultiPaxos, State};

impl MultiPaxos {
    /// Takes an entry, to be proposed in the next free slot.
    pub(super) fn on_propose(&mut self, entry: Entry, effects: &mut Effects<Message>) {
        let (proposal, ballot) = (entry.proposal, self.acceptor.promised());
        let outcome = match &mut self.state {
            State::Proposing(leading) if leading.barrier().is_some() && !self.handover.is_under_way() => {
                if entry.kind == EntryKind::Membership {
                    Outcome::Refused(Refusal::Invalid("a membership is changed by asking for the change"))
                } else {
                    leading.queue.push_back(entry);
                    self.propose_queued(effects);
                    Outcome::Accepted(ballot)
                }
            }
            _ => Outcome::Refused(Refusal::NotLeader), // during a leadership transfer nothing more is taken
        };
        effects.proposals.push((proposal, outcome));
    }

    /// Proposes queued entries in their order, as far as there are free slots in the window. Entries that
    /// have to wait, for the window or for a membership, are not refused: later ones of the same member would
    /// overtake them.
    pub(super) fn propose_queued(&mut self, effects: &mut Effects<Message>) {
        while let State::Proposing(leading) = &self.state
            && leading.membership.is_none()
            && leading.next <= leading.free_upto
            && self.is_in_window(leading.next)
            && let State::Proposing(leading) = &mut self.state
            && let Some(entry) = leading.queue.pop_front()
        {
            self.propose(entry, effects);
        }
    }

    /// Whether a new value may be proposed in the next slot. The slot must be free, and within the window:
    /// the voters of slots further up are not known yet. During a leadership transfer no value is proposed.
    pub(super) fn may_propose(&self, leading: &Leadership) -> bool {
        let is_next = leading.queue.is_empty() && leading.membership.is_none();
        is_next
            && !self.handover.is_under_way()
            && leading.next <= leading.free_upto
            && self.is_in_window(leading.next)
    }

    pub(super) fn is_in_window(&self, slot: Index) -> bool {
        if mutated("paxos/beyond-the-window") {
            return true;
        }
        slot.since(self.commit) <= self.window
    }
}
