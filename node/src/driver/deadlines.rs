//! [`Deadlines`]: fails the requests whose deadline passes while they wait for another thread.
//!
//! The replica enforces deadlines until it passes a request to the state machine. A slow state
//! machine may keep the request much longer. So the driver and the other thread share the request's
//! ticket, and whichever comes first completes it. The driver also fails these requests when the
//! node stops.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Poll, Waker, ready};
use std::time::Duration;

use quorate_consensus_api::{Error, StopCause, Time};
use quorate_lock::lock;
use quorate_replica::internal::{APPLY_BEHIND, NODE_STOPPED, caught};
use quorate_replica::{ApplyWork, Tickets};

use crate::driver::read_queue::{ReadQueue, Turn};
use crate::handle::completion::BatchTimer;
use crate::handle::permit::Permit;
use crate::handle::responder::Responder;
use crate::handle::ticket::{ProposalTicket, ReadFn, ReadTicket, Waiter};
use crate::metrics::{Latencies, RequestKind};

/// Minimum interval between two scans of the pending requests. A request fails at most this long
/// after its deadline.
const SCAN_INTERVAL: Duration = Duration::from_millis(20);

/// The requests that wait for another thread.
pub(crate) struct Deadlines {
    /// The tickets of the entries that the worker holds.
    entries: VecDeque<Weak<Mutex<Responder>>>,
    worker_reads: ReadQueue,
    /// The reads of a state on disk, which run on a pool.
    pool_reads: ReadQueue,
    /// A lower bound on the deadlines of the pending requests. Meaningful only if there are any.
    next: Time,
    latencies: Arc<Latencies>,
}

impl Deadlines {
    pub(super) fn new(latencies: Arc<Latencies>) -> Self {
        Self {
            entries: VecDeque::new(),
            worker_reads: ReadQueue::default(),
            pool_reads: ReadQueue::default(),
            next: Time::ZERO,
            latencies,
        }
    }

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
        let responder = Responder::new(entry.index, own_tickets, &self.latencies);
        let responder = Arc::new(Mutex::new(responder));
        self.add_deadline(deadline);
        self.entries.push_back(Arc::downgrade(&responder));
        *tickets = Tickets::new(
            0,
            vec![ProposalTicket {
                waiter: Waiter::Shared(responder),
                permit,
                deadline,
                timeline: None,
            }],
        );
    }

    /// Queues `read` for the pool. Returns a turn if the pool needs another job.
    pub(super) fn share_with_pool(&mut self, read: ReadTicket) -> Option<Turn> {
        self.add_deadline(read.deadline);
        self.pool_reads.push(read)
    }

    /// Queues `read` for the worker. Returns a read that uses a turn, if the worker needs another
    /// turn.
    pub(super) fn share_with_worker(&mut self, read: ReadTicket) -> Option<ReadTicket> {
        let permit = read.permit.empty();
        self.add_deadline(read.deadline);
        let turn = self.worker_reads.push(read)?;
        let run = ReadFn::Applier(Box::new(move |applier, completion| {
            match (turn.take(), applier) {
                (Some(read), Ok(applier)) => read.run(applier, completion),
                (Some(read), Err(error)) => read.fail(error, completion),
                (None, _) => {}
            }
        }));
        Some(ReadTicket {
            read: run,
            permit,
            deadline: Time::MAX,
            timeline: None,
        })
    }

    /// Records the deadline of a request. Call it before the request is added.
    fn add_deadline(&mut self, deadline: Time) {
        self.next = self.deadline().min(deadline);
    }

    /// Returns the time at which [`expire`](Self::expire) may have work.
    pub(crate) fn deadline(&self) -> Time {
        if !self.entries.is_empty() || self.worker_reads.has_turns() || self.pool_reads.has_turns()
        {
            self.next
        } else {
            Time::MAX
        }
    }

    /// Returns `Ready` if no request waits. Call it after [`expire`](Self::expire). The last read
    /// wakes `task`, and the worker's feedback follows each entry.
    pub(super) fn poll_idle(&self, task: &Waker) -> Poll<()> {
        if !self.entries.is_empty() {
            return Poll::Pending;
        }
        ready!(self.worker_reads.poll_empty(task));
        self.pool_reads.poll_empty(task)
    }

    /// Forgets the completed requests, and fails the requests whose deadline has passed. `timeout`
    /// is the request timeout.
    #[inline]
    pub(crate) fn expire(&mut self, now: Time, timeout: Duration) {
        while self
            .entries
            .front()
            .is_some_and(|entry| entry.strong_count() == 0)
        {
            self.entries.pop_front();
        }
        if now >= self.deadline() {
            let next = self.fail_upto(now, APPLY_BEHIND, &Error::Lagging { waited: timeout });
            self.next = next.max(now + SCAN_INTERVAL);
        }
    }

    /// Fails all requests, because the node has stopped with `cause`. The commands are committed,
    /// so they end with an unknown outcome.
    pub(super) fn fail_all(&mut self, cause: &StopCause) {
        let stopped = Error::Stopped {
            cause: cause.clone(),
        };
        // Dropping the closure of a read may panic.
        let _ = caught(|| self.fail_upto(Time::MAX, NODE_STOPPED, &stopped));
    }

    /// Fails the requests whose deadline is at most `now`: commands with an unknown outcome for
    /// `reason`, and reads with `read_error`. Returns the next deadline.
    fn fail_upto(&mut self, now: Time, reason: &'static str, read_error: &Error) -> Time {
        let mut next = Time::MAX;
        self.entries.retain(|entry| {
            let deadline = entry
                .upgrade()
                .map_or(Time::MAX, |entry| lock(&entry).expire(now, reason));
            next = next.min(deadline);
            deadline < Time::MAX
        });
        let mut timer = BatchTimer::new(&self.latencies, RequestKind::Read);
        next.min(self.worker_reads.expire(now, read_error, &mut timer))
            .min(self.pool_reads.expire(now, read_error, &mut timer))
    }

    /// Frees the memory of the empty queues.
    pub(super) fn shrink(&mut self) {
        self.worker_reads.shrink();
        self.pool_reads.shrink();
    }
}

impl Drop for Deadlines {
    /// Fails the requests of a node whose runtime was dropped.
    fn drop(&mut self) {
        self.fail_all(&StopCause::RuntimeGone);
    }
}
