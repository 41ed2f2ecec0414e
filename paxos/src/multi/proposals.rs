//! Client proposals, which get their slots in arrival order as far as the window allows.

use quorate_consensus_api::{Effects, Entry, EntryKind, Index, Outcome, Refusal};
use quorate_mutation::mutated;

use super::proposer::Leadership;
use super::{Message, MultiPaxos, State};

impl MultiPaxos {
    /// Accepts a client entry for the next free slot, or rejects it if this member is not a serving
    /// leader.
    pub(super) fn on_propose(&mut self, entry: Entry, effects: &mut Effects<Message>) {
        let proposal = entry.proposal;
        let ballot = self.acceptor.promised();
        let outcome = match &mut self.state {
            State::Proposing(leading)
                if leading.barrier().is_some() && !self.transfer.is_in_progress() =>
            {
                if entry.kind == EntryKind::Membership {
                    Outcome::Refused(Refusal::Invalid(
                        "a membership is changed by asking for the change",
                    ))
                } else {
                    leading.queue.push_back(entry);
                    self.propose_queued(effects);
                    Outcome::Accepted(ballot)
                }
            }
            _ => Outcome::Refused(Refusal::NotLeader), // also during a leadership transfer
        };
        effects.proposals.push((proposal, outcome));
    }

    /// Proposes queued entries in order while the window has free slots. Entries that have to wait
    /// for the window or for a membership are queued instead of rejected, because later entries of
    /// the same member could overtake a rejected entry.
    pub(super) fn propose_queued(&mut self, effects: &mut Effects<Message>) {
        while let State::Proposing(leading) = &self.state
            && leading.queued_membership.is_none()
            && leading.next <= leading.free_upto
            && self.is_in_window(leading.next)
            && let State::Proposing(leading) = &mut self.state
            && let Some(entry) = leading.queue.pop_front()
        {
            leading
                .heartbeats
                .record_append(leading.next, self.timers.now);
            self.propose(entry, effects);
        }
    }

    /// Returns true if a new value could be proposed at once. The next slot must be free and within
    /// the window, because the voters of higher slots are not known yet. Nothing is proposed during
    /// a leadership transfer.
    pub(super) fn may_propose(&self, leading: &Leadership) -> bool {
        let is_next = leading.queue.is_empty() && leading.queued_membership.is_none();
        is_next
            && !self.transfer.is_in_progress()
            && leading.next <= leading.free_upto
            && self.is_in_window(leading.next)
    }

    /// Returns true if entries of other members wait for slots, and no entry of this member does.
    /// Forwarded entries may keep the queue filled forever, so the leader's own entry must join it.
    pub(super) fn may_join_queue(&self, leading: &Leadership) -> bool {
        let is_own = |entry: &Entry| entry.proposal.node == self.node;
        !leading.queue.is_empty()
            && !self.transfer.is_in_progress()
            && !leading.queue.iter().any(is_own)
    }

    /// Returns true if `slot` is at most one window above the commit index, so that its voters are
    /// known.
    pub(super) fn is_in_window(&self, slot: Index) -> bool {
        if mutated("paxos/beyond-the-window") {
            return true;
        }
        slot.since(self.commit) <= self.window
    }
}
