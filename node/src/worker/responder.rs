//! [`Responder`]: delivers the responses of an entry to the clients that wait for them.

use consensus_api::Index;
use replica::{Reply, Tickets};

use crate::handle::ticket::ProposalTicket;

/// The tickets of an entry, in the order of its commands.
pub(crate) struct Responder<A> {
    index: Index,
    tickets: Tickets<ProposalTicket<A>>,
    /// The ticket of an atomic batch that expects more responses.
    unfinished: Option<ProposalTicket<A>>,
}

impl<A> Responder<A> {
    pub(crate) const fn new(index: Index, tickets: Tickets<ProposalTicket<A>>) -> Self {
        Self { index, tickets, unfinished: None }
    }

    /// Delivers the response to the next command.
    #[inline]
    pub(crate) fn respond(&mut self, reply: Reply<A>) {
        if let Some(ticket) = self.unfinished.take().or_else(|| self.tickets.next().flatten()) {
            self.unfinished = ticket.respond(self.index, reply);
        }
    }
}
