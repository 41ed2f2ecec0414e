//! The end of a proposer's step. Most steps of a leader only propose or count a vote, and skip what these cannot change.

use consensus_api::{Effects, Event, Index};

use super::{Body, Message, MultiPaxos, State};

/// What an event means to a [steady](MultiPaxos::has_only_proposals) leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Impact {
    /// At most there is more to send.
    Routine,
    /// Besides, more may be chosen.
    Vote,
    /// Anything may follow.
    Any,
}

impl Impact {
    pub(super) fn of(event: &Event<'_, Message>, commit: Index) -> Self {
        match event {
            Event::Message { message: Message { body: Body::Accepted { last, .. }, .. }, .. } => {
                if *last > commit { Self::Vote } else { Self::Routine }
            }
            Event::Durable(_) => Self::Vote,
            Event::Propose(_) | Event::Sent(_) | Event::Applied(_) | Event::Lull => Self::Routine,
            _ => Self::Any,
        }
    }
}

impl MultiPaxos {
    /// Does all that follows from a step of a proposer that is not known to be steady.
    #[inline(never)] // keeps the usual steps small
    pub(super) fn end_proposers_step(&mut self, effects: &mut Effects<Message>) {
        self.propose_what_is_left(effects);
        while self.advance_chosen(effects) {}
        self.answer_reads(effects);
        self.drive_change(effects);
        self.drive_transfer(effects);
        self.send_what_is_due(effects);
        self.is_steady = self.has_only_proposals();
    }

    /// Whether this member leads, and has nothing to do but to send its proposals and to count their votes.
    pub(super) fn has_only_proposals(&self) -> bool {
        let State::Proposing(leading) = &self.state else { return false };
        let Some(barrier) = leading.barrier() else { return false };
        leading.reads.is_empty()
            && leading.queue.is_empty()
            && leading.free_upto == Index(u64::MAX)
            && self.is_next_slot_free(leading)
            && leading.peers.iter().all(|peer| peer.commit >= barrier.prev())
            && self.configurations.keeps_vote()
            && !self.is_change_open()
            && !self.change.is_under_way()
            && !self.handover.is_under_way()
            && !self.supplies.are_wanted()
    }
}
