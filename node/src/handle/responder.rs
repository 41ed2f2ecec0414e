//! [`Responder`]: delivers the responses of an entry to the clients that wait for them.
//!
//! The commands of an *atomic batch* share a ticket.

use std::sync::Arc;

use quorate_consensus_api::{Error, Index, Time};
use quorate_replica::Tickets;
use quorate_replica::internal::AnyReply;

use crate::handle::completion::BatchTimer;
use crate::handle::ticket::ProposalTicket;
use crate::metrics::Latencies;

/// The tickets of an entry, in the order of its commands.
pub(crate) struct Responder {
    /// The index of the entry, which each client gets with its response.
    index: Index,
    tickets: Tickets<ProposalTicket>,
    /// The ticket of an atomic batch that expects more responses.
    unfinished: Option<ProposalTicket>,
    /// Number of responses to drop, because their atomic batch timed out after its first response.
    unwanted: u32,
    timer: BatchTimer,
}

impl Responder {
    pub(crate) fn new(
        index: Index,
        tickets: Tickets<ProposalTicket>,
        latencies: &Arc<Latencies>,
    ) -> Self {
        Self {
            index,
            tickets,
            unfinished: None,
            unwanted: 0,
            timer: BatchTimer::of_entry(latencies, index),
        }
    }

    /// Returns true if a client of this node waits for a response.
    pub(crate) fn has_tickets(&self) -> bool {
        self.unfinished.is_some() || !self.tickets.is_empty()
    }

    /// Delivers the response to the next command.
    #[inline]
    pub(crate) fn respond(&mut self, reply: AnyReply<'_>) {
        if self.unwanted > 0 {
            self.unwanted -= 1;
        } else if let Some(ticket) = self
            .unfinished
            .take()
            .or_else(|| self.tickets.next().flatten())
        {
            let completion = self.timer.before(self.tickets.as_mut_slice().len());
            self.unfinished = ticket.respond(self.index, reply, completion);
        }
    }

    /// Drops the remaining tickets, so that their outcome is unknown.
    #[cold]
    pub(crate) fn abandon(&mut self) {
        self.unfinished = None;
        self.tickets = Tickets::new(0, Vec::new());
    }

    /// Fails the tickets whose deadline has passed with an unknown outcome for `reason`, and
    /// returns the next deadline. The tickets are in the order of their deadlines.
    pub(crate) fn expire(&mut self, now: Time, reason: &'static str) -> Time {
        let is_expired = |ticket: &ProposalTicket| ticket.deadline <= now;
        if let Some(ticket) = self.unfinished.take_if(|ticket| is_expired(ticket)) {
            self.unwanted = ticket.responses_left();
            ticket.fail(Error::outcome_unknown(reason), self.timer.alone());
        }
        while let Some(ticket) = self
            .tickets
            .take_expired(is_expired, ProposalTicket::responses_left)
        {
            ticket.fail(Error::outcome_unknown(reason), self.timer.alone());
        }
        self.unfinished
            .as_ref()
            .or(self.tickets.as_mut_slice().first())
            .map_or(Time::MAX, |ticket| ticket.deadline)
    }
}
