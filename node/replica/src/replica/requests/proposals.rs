//! [`Proposals`]: commands that wait to be proposed, and entries that wait to be applied.
//!
//! *Patterns of Distributed Systems*, "Request Waiting List". An entry waits under the [`ProposalId`] that its node gave it, never under
//! an index: another node's entry may end up at that index.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use consensus_api::mutation::mutated;
use consensus_api::{Entry, EntryKind, Error, Generation, Identity, LogTime, ProposalId, Time};

use crate::replica::outputs::Tickets;
use crate::replica::requests::queue::{ProposalBatch, Queue, QueuedCommand};
use crate::replica::requests::waiting_list::WaitingList;

#[derive(Debug)]
pub(crate) struct Proposals<P> {
    identity: Identity,
    deadline: Duration,
    entry_bytes_max: usize,
    sequence: u64,
    queue: Queue<P>,
    /// Bodies of entries that no client waits for, with their deadlines. A newer one of its kind replaces each.
    unawaited: BTreeMap<Unawaited, (Time, Bytes)>,
    /// Counts batches, in the order in which they take effect.
    order: u64,
    /// The order of the newest batch that took effect.
    newest_taken: u64,
    /// Batches that certainly did not take effect, by their order. They are retried before anything queued since.
    retries: WaitingList<u64, Waiting<P>>,
    /// Batches under way, by the sequence of their entry.
    waiting: WaitingList<u64, Waiting<P>>,
    /// No batch under way was handed to an older generation. Recomputed only when that is not enough to know: there may be thousands.
    oldest: Generation,
    /// Nothing expires before this.
    next_expiry: Time,
    /// Those that end without an answer from the state machine.
    pub(crate) failed: Vec<(P, Error)>,
}

/// What an entry is for that no client waits for, the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Unawaited {
    /// The members agree on a version.
    Agreement,
    /// Log time advances.
    TimeTick,
    /// The other members compare the digest of this one's state with theirs.
    Digest,
}

/// A batch of commands on its way through the cluster.
#[derive(Debug)]
struct Waiting<P> {
    /// Its place among the batches of this node.
    order: u64,
    /// The generation (term or ballot) whose leader it was handed to.
    generation: Generation,
    what: ProposalBatch<P>,
}

/// Reasons why the outcome of a proposal is unknown.
pub(crate) const TIMED_OUT: &str = "no answer came before the request's deadline";
pub(crate) const LEADER_LOST: &str =
    "the leader it was handed to is gone, and its successor may or may not commit it";
pub(crate) const IN_SNAPSHOT: &str = "the node took over a snapshot that may contain it";
pub const NODE_STOPPED: &str = "the node stopped while the request was under way";

impl<P> Proposals<P> {
    pub(crate) fn new(identity: Identity, deadline: Duration, entry_bytes_max: usize) -> Self {
        Self {
            identity,
            deadline,
            entry_bytes_max,
            sequence: 0,
            order: 0,
            newest_taken: 0,
            queue: Queue::new(),
            unawaited: BTreeMap::new(),
            retries: WaitingList::new(),
            waiting: WaitingList::new(),
            oldest: Generation::ZERO,
            next_expiry: Time::MAX,
            failed: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, now: Time, wanted: QueuedCommand, ticket: P) {
        let deadline = now + self.deadline;
        self.next_expiry = self.next_expiry.min(deadline);
        self.queue.push(wanted, ticket, deadline);
    }

    /// Queues an entry that no client waits for.
    pub(crate) fn push_unawaited(&mut self, now: Time, kind: Unawaited, body: Bytes) {
        self.unawaited.insert(kind, (now + self.deadline, body));
    }

    /// Frees the unused capacity of the queue.
    pub(crate) fn shrink(&mut self) {
        self.queue.shrink_to_fit();
    }

    /// Whether there is nothing to propose.
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.retries.is_empty() && self.unawaited.is_empty()
    }

    /// Whether no command is queued and no entry under way.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.retries.is_empty() && self.waiting.is_empty()
    }

    /// Whether there is something that can be proposed now. A retry waits while a later batch is under way, because it could end up
    /// behind it. It does not wait for earlier batches: they may have been lost.
    #[inline]
    pub(crate) fn may_propose(&self) -> bool {
        if self.retries.is_empty() {
            return !self.is_idle();
        }
        // The batch proposed last is also the latest in the order.
        self.waiting
            .last()
            .zip(self.retries.values().next())
            .is_none_or(|(last, first)| last.order < first.order)
    }

    /// Whether a batch is under way that was handed to an earlier generation. Until its fate is known, a later proposal could overtake it.
    pub(crate) fn waits_for_earlier(&mut self, generation: Generation) -> bool {
        let generations = || self.waiting.values().map(|waiting| waiting.generation);
        debug_assert!(generations().all(|it| it >= self.oldest), "the oldest leadership is known");
        if self.oldest < generation {
            self.oldest = generations().min().unwrap_or(generation);
        }
        self.oldest < generation
    }

    /// The next entry to propose, which counts as under way from now on. `None` if there is nothing.
    pub(crate) fn next_entry(&mut self, wall: LogTime, generation: Generation) -> Option<Entry> {
        let mut waiting = loop {
            match self.retries.pop_first() {
                // A later batch took effect while this one waited for its retry.
                Some(waiting) if waiting.order < self.newest_taken => self.overtaken(waiting),
                Some(waiting) => break waiting,
                None => break self.next_batch()?,
            }
        };
        waiting.generation = generation;
        self.oldest = self.oldest.min(generation);
        self.sequence += 1;
        let proposal = ProposalId {
            node: self.identity.node,
            incarnation: self.identity.incarnation,
            sequence: self.sequence,
        };
        let entry = waiting.what.propose(proposal, wall);
        self.next_expiry = self.next_expiry.min(waiting.what.deadline);
        self.waiting.insert(self.sequence, waiting);
        Some(entry)
    }

    fn next_batch(&mut self) -> Option<Waiting<P>> {
        let what = self.queue.next(self.entry_bytes_max).or_else(|| self.next_unawaited())?;
        self.order += 1;
        Some(Waiting { order: self.order, generation: Generation::ZERO, what })
    }

    fn next_unawaited(&mut self) -> Option<ProposalBatch<P>> {
        let (what, (deadline, body)) = self.unawaited.pop_first()?;
        let (kind, count) = match what {
            Unawaited::Agreement | Unawaited::TimeTick => (EntryKind::Sessions, 1),
            Unawaited::Digest => (EntryKind::Digest, 0),
        };
        Some(ProposalBatch::new(kind, count, body, Vec::new(), deadline))
    }

    /// Whether this incarnation of this node gave the proposal its id.
    pub(crate) fn are_ours(&self, proposal: ProposalId) -> bool {
        proposal.node == self.identity.node && proposal.incarnation == self.identity.incarnation
    }

    /// The entry of that id is about to be applied. Returns the tickets of its commands.
    pub(crate) fn take(&mut self, proposal: ProposalId) -> Tickets<P> {
        let ours = self.are_ours(proposal).then(|| self.waiting.remove(proposal.sequence)).flatten();
        let Some(waiting) = ours else { return Tickets::new(0, Vec::new()) };
        self.newest_taken = self.newest_taken.max(waiting.order);
        waiting.what.into_tickets()
    }

    /// The leader of that generation accepted the entry.
    pub(crate) fn accepted(&mut self, sequence: u64, generation: Generation) {
        if let Some(waiting) = self.waiting.get_mut(sequence) {
            waiting.generation = generation;
            self.oldest = self.oldest.min(generation);
        }
    }

    /// The entry was not accepted, and never will be: it is retried.
    pub(crate) fn not_taken(&mut self, sequence: u64) {
        if let Some(waiting) = self.waiting.remove(sequence) {
            self.retry(waiting);
        }
    }

    /// Nothing that was handed to an earlier generation can take effect any more: it is retried.
    pub(crate) fn retry_below(&mut self, generation: Generation) {
        for (_, waiting) in self.waiting.take_where(|waiting| waiting.generation < generation) {
            self.retry(waiting);
        }
    }

    /// What was handed to an earlier generation ends with an unknown outcome.
    pub(crate) fn end_below(&mut self, generation: Generation) {
        self.end_unknown(|waiting| waiting.generation < generation, LEADER_LOST);
    }

    fn end_unknown(&mut self, ends: impl Fn(&Waiting<P>) -> bool, reason: &'static str) {
        for (_, waiting) in self.waiting.take_where(ends) {
            let mut is_retried = false; // it may have happened
            is_retried |= mutated("node/unknown-proposed-again") && reason != NODE_STOPPED;
            if is_retried {
                self.retries.insert(waiting.order, waiting);
                continue;
            }
            let unknown = |ticket| (ticket, Error::OutcomeUnknown { reason });
            self.failed.extend(waiting.what.tickets.into_iter().map(unknown));
        }
    }

    /// Retries a batch that did not take effect. If a later one did, a retry would be out of order, so the clients get an error.
    fn retry(&mut self, waiting: Waiting<P>) {
        if waiting.order > self.newest_taken {
            self.retries.insert(waiting.order, waiting);
        } else {
            self.overtaken(waiting);
        }
    }

    fn overtaken(&mut self, waiting: Waiting<P>) {
        let error = Error::NoLeader { waited: self.deadline, removed: None };
        self.failed.extend(waiting.what.tickets.into_iter().map(|ticket| (ticket, error.clone())));
    }

    /// A snapshot may contain what was handed to this generation or an earlier one: its outcome is unknown.
    pub(crate) fn end_covered_by_snapshot(&mut self, generation: Generation) {
        let swallowed = self.waiting.values().filter(|waiting| waiting.generation <= generation);
        self.newest_taken = swallowed.map(|waiting| waiting.order).fold(self.newest_taken, u64::max);
        self.end_unknown(|waiting| waiting.generation <= generation, IN_SNAPSHOT);
    }

    /// Ends the entry of that sequence with this error.
    pub(crate) fn end(&mut self, sequence: u64, error: &Error) {
        if let Some(waiting) = self.waiting.remove(sequence) {
            self.failed.extend(waiting.what.tickets.into_iter().map(|ticket| (ticket, error.clone())));
        }
    }

    pub(crate) fn next_expiry(&self) -> Time {
        self.next_expiry
    }

    /// Whether a deadline may have passed.
    pub(crate) fn has_late(&self, now: Time) -> bool {
        if mutated("node/requests-never-expire") {
            return false;
        }
        now >= self.next_expiry
    }

    #[cold]
    pub(crate) fn expire(&mut self, now: Time) {
        for waiting in self.waiting.values_mut() {
            let unknown = |ticket| (ticket, Error::OutcomeUnknown { reason: TIMED_OUT });
            self.failed.extend(waiting.what.take_late(now).map(unknown));
        }
        self.end_unknown(|waiting| waiting.what.deadline <= now, TIMED_OUT);
        self.expire_unproposed(now);
        let batches = self.waiting.values().chain(self.retries.values()).map(|waiting| waiting.what.deadline);
        let deadlines = batches.chain(self.queue.deadline());
        self.next_expiry = deadlines.min().unwrap_or(Time::MAX);
    }

    /// Ends what has reached its deadline and is not under way, so certainly did not take effect.
    #[cold]
    pub(crate) fn expire_unproposed(&mut self, now: Time) {
        let no_leader = Error::NoLeader { waited: self.deadline, removed: None };
        let mut end = |ticket| self.failed.push((ticket, no_leader.clone()));
        self.retries.values_mut().for_each(|waiting| waiting.what.take_late(now).for_each(&mut end));
        let late = self.retries.take_where(|waiting| waiting.what.deadline <= now);
        late.into_iter().for_each(|(_, waiting)| waiting.what.tickets.into_iter().for_each(&mut end));
        self.queue.take_late(now).for_each(end);
    }

    /// Ends everything that is not under way with this error. None of it took effect.
    pub(crate) fn fail_queued(&mut self, error: &Error) {
        let retries = self.retries.take_all().flat_map(|waiting| waiting.what.tickets);
        self.failed.extend(retries.chain(self.queue.take_all()).map(|ticket| (ticket, error.clone())));
        self.unawaited.clear();
    }

    /// Ends the commands that `is_refused` selects, and those that must stay together with one. Commands under way are left alone.
    pub(crate) fn refuse_where(&mut self, is_refused: impl Fn(&[u8]) -> bool, error: &Error) {
        let mut refused = self.queue.take_where(&is_refused);
        self.retries.values_mut().for_each(|waiting| refused.extend(waiting.what.take_where(&is_refused)));
        self.retries.take_where(|waiting| waiting.what.is_empty());
        self.failed.extend(refused.into_iter().map(|ticket| (ticket, error.clone())));
    }

    /// Ends everything under way with an unknown outcome.
    pub(crate) fn fail_waiting(&mut self) {
        self.end_unknown(|_| true, NODE_STOPPED);
    }
}

#[cfg(test)]
mod tests;
