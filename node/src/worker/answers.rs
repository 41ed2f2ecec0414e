//! [`Answers`]: hands the replies of one entry to the clients that wait for them.

use consensus_api::Index;

use crate::handle::ticket::ProposalTicket;
use replica::Reply;
use replica::Tickets;

/// The tickets of one entry, in the order of its commands.
pub(crate) struct Answers<A> {
    index: Index,
    tickets: Tickets<ProposalTicket<A>>,
    /// A batch that waits for more replies.
    unfinished: Option<ProposalTicket<A>>,
}

impl<A> Answers<A> {
    pub(crate) const fn new(index: Index, tickets: Tickets<ProposalTicket<A>>) -> Self {
        Self { index, tickets, unfinished: None }
    }

    /// Hands over the reply to the next command.
    #[inline]
    pub(crate) fn give(&mut self, reply: Reply<A>) {
        if let Some(ticket) = self.unfinished.take().or_else(|| self.tickets.next().flatten()) {
            self.unfinished = ticket.answer(self.index, reply);
        }
    }
}
