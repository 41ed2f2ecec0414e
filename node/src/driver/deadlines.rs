//! [`Deadlines`]: fails the requests whose deadline passes while they wait for another thread.
//!
//! The replica enforces deadlines until it passes a request to the state machine. A slow state
//! machine may keep the request much longer. So the driver and the other thread share the request's
//! ticket, and whichever comes first completes it.
//!
//! The *driver* is the task that runs a node's replica and does its I/O. A *ticket* holds the
//! response channel of a pending request.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use consensus_api::internal::lock;
use consensus_api::{Error, Time};
use replica::{ApplyWork, Tickets};

use crate::handle::permit::Permit;
use crate::handle::responder::Responder;
use crate::handle::ticket::{ProposalTicket, ReadFn, ReadTicket, Waiter};

/// Minimum interval between two scans of the pending requests. A request fails at most this long
/// after its deadline.
const SCAN_INTERVAL: Duration = Duration::from_millis(20);

/// The requests that another thread holds.
#[derive(Default)]
pub(crate) struct Deadlines {
    pending: VecDeque<Weak<dyn Expire>>,
    /// A lower bound on the deadlines of the pending requests. Meaningful only if there are any.
    next: Time,
}

/// Requests that can time out.
trait Expire: Send + Sync {
    /// Fails the requests whose deadline has passed. `timeout` is the time that each has waited.
    /// Returns the next deadline.
    fn expire(&self, now: Time, timeout: Duration) -> Time;
}

impl Expire for Mutex<Responder> {
    fn expire(&self, now: Time, _: Duration) -> Time {
        lock(self).expire(now)
    }
}

impl Expire for Mutex<Option<ReadTicket>> {
    fn expire(&self, now: Time, timeout: Duration) -> Time {
        let mut slot = lock(self);
        if let Some(read) = slot.take_if(|read| read.deadline <= now) {
            read.fail(Error::Lagging { waited: timeout });
        }
        slot.as_ref().map_or(Time::MAX, |read| read.deadline)
    }
}

impl Deadlines {
    /// Replaces the tickets of an entry with a single ticket that forwards the responses to them.
    pub(crate) fn share_entry(&mut self, work: &mut ApplyWork<ProposalTicket>) {
        let ApplyWork::Entry { entry, tickets } = work else {
            return;
        };
        let Some(permit) = Permit::merged(
            tickets
                .as_mut_slice()
                .iter_mut()
                .map(|ticket| &mut ticket.permit),
        ) else {
            return;
        };
        let deadline = tickets
            .as_mut_slice()
            .first()
            .map_or(Time::MAX, |ticket| ticket.deadline);
        let own_tickets = std::mem::replace(tickets, Tickets::new(0, Vec::new()));
        let responder = Arc::new(Mutex::new(Responder::new(entry.index, own_tickets)));
        self.push(Arc::downgrade(&responder) as _, deadline);
        *tickets = Tickets::new(
            0,
            vec![ProposalTicket {
                waiter: Waiter::Shared(responder),
                permit,
                deadline,
            }],
        );
    }

    /// Returns a function that takes the read, unless the read has timed out before.
    pub(crate) fn share_read(
        &mut self,
        read: ReadTicket,
    ) -> impl FnOnce() -> Option<ReadTicket> + Send + use<> {
        let deadline = read.deadline;
        let slot = Arc::new(Mutex::new(Some(read)));
        self.push(Arc::downgrade(&slot) as _, deadline);
        move || lock(&slot).take()
    }

    /// Returns a read for the worker that runs `read`, unless that has timed out before.
    pub(crate) fn share_with_worker(&mut self, read: ReadTicket) -> ReadTicket {
        let permit = read.permit.empty();
        let take = self.share_read(read);
        let run = ReadFn::Applier(Box::new(move |applier| match (take(), applier) {
            (Some(read), Ok(applier)) => read.run(applier),
            (Some(read), Err(error)) => read.fail(error),
            (None, _) => {}
        }));
        ReadTicket {
            read: run,
            permit,
            deadline: Time::MAX,
        }
    }

    fn push(&mut self, pending: Weak<dyn Expire>, deadline: Time) {
        self.next = self.deadline().min(deadline);
        self.pending.push_back(pending);
    }

    /// Returns the time at which [`expire`](Self::expire) may have work.
    pub(crate) fn deadline(&self) -> Time {
        if self.pending.is_empty() {
            Time::MAX
        } else {
            self.next
        }
    }

    /// Forgets the completed requests, and fails the requests whose deadline has passed. `timeout`
    /// is the request timeout.
    #[inline]
    pub(crate) fn expire(&mut self, now: Time, timeout: Duration) {
        while self
            .pending
            .front()
            .is_some_and(|pending| pending.strong_count() == 0)
        {
            self.pending.pop_front();
        }
        if now < self.deadline() {
            return;
        }
        let mut next = Time::MAX;
        self.pending.retain(|pending| {
            let deadline = pending
                .upgrade()
                .map_or(Time::MAX, |pending| pending.expire(now, timeout));
            next = next.min(deadline);
            deadline < Time::MAX
        });
        self.next = next.max(now + SCAN_INTERVAL);
    }
}
