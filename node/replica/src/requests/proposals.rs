//! [`Proposals`]: tracks this node's commands from the queue until their entry is applied.
//!
//! See *Patterns of Distributed Systems*, "Request Waiting List". A pending entry is keyed by the
//! [`ProposalId`] that its node assigned. An index would not work as the key, because another
//! node's entry may end up at that index.

mod stages;

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Entry, Error, Generation, Identity, LogTime, ProposalId, Time};
use quorate_mutation::mutated;

use self::stages::{AwaitedEvents, Progress};
use crate::context::outputs::Tickets;
use crate::requests::backlog::Backlog;
pub(crate) use crate::requests::backlog::InternalProposal;
use crate::requests::queue::{ProposalBatch, Queue, QueuedCommand};
use crate::requests::stage::{Stage, StageObserver};
use crate::requests::waiting_list::WaitingList;

/// The queued commands, and the batches that are in flight or wait for a retry. `P` is the *ticket*
/// of a command: a value of the driver, such as a response channel, that is returned with the
/// result.
#[derive(Debug)]
pub(crate) struct Proposals<P> {
    identity: Identity,
    /// The request timeout.
    deadline: Duration,
    entry_bytes_max: usize,
    /// The sequence number of the last entry. A retry of a batch gets a new number.
    sequence: u64,
    backlog: Backlog<P>,
    /// The order number of the last batch. Batches must take effect in this order.
    order: u64,
    /// The order number of the newest batch that took effect.
    newest_applied: u64,
    /// Batches that certainly did not take effect, by order number. They are retried before any
    /// queued command.
    retries: WaitingList<u64, PendingBatch<P>>,
    /// Batches in flight, by the sequence number of their entry.
    in_flight: WaitingList<u64, PendingBatch<P>>,
    /// A lower bound on the generations of the batches in flight. It is recomputed only when
    /// needed, because there may be thousands.
    oldest: Generation,
    /// A lower bound on all deadlines.
    next_expiry: Time,
    /// Whether a backlog of the state machine is the reason why commands time out.
    pub(crate) is_apply_behind: bool,
    /// Whether a batch may be proposed only once it is [checked](Self::mark_checked).
    pub(crate) needs_checks: bool,
    /// Proposals that have failed without a response from the state machine.
    pub(crate) failed: Vec<(P, Error)>,
    pub(crate) observer: StageObserver<P>,
    awaited: AwaitedEvents,
}

/// A batch of commands that is in flight or waits for a retry.
#[derive(Debug)]
struct PendingBatch<P> {
    /// The position of the batch among this node's batches.
    order: u64,
    /// The generation (term or ballot) whose leader the batch was sent to.
    generation: Generation,
    batch: ProposalBatch<P>,
    /// The stage that was last reported for the tickets.
    stage: Stage,
    progress: Progress,
    /// Whether the other members are known to decode the commands.
    is_checked: bool,
}

/// Reason for an unknown outcome: the request timed out.
pub(crate) const TIMED_OUT: &str = "no response arrived before the request's deadline";
/// Reason for an unknown outcome: the request timed out while it waited for the state machine.
pub const APPLY_BEHIND: &str =
    "the state machine applies slowly, and did not respond before the request's deadline";
/// Reason for an unknown outcome: the leader changed.
pub(crate) const LEADER_LOST: &str =
    "the leader that received the proposal is gone, and its successor may or may not commit it";
/// Reason for an unknown outcome: a received snapshot may contain the proposal.
pub(crate) const IN_SNAPSHOT: &str = "the node installed a snapshot that may contain the proposal";
/// Reason for an unknown outcome: the node stopped.
pub const NODE_STOPPED: &str = "the node stopped while the request was in flight";

impl<P> Proposals<P> {
    pub(crate) fn new(identity: Identity, deadline: Duration, entry_bytes_max: usize) -> Self {
        Self {
            identity,
            deadline,
            entry_bytes_max,
            sequence: 0,
            order: 0,
            newest_applied: 0,
            backlog: Backlog::new(),
            retries: WaitingList::new(),
            in_flight: WaitingList::new(),
            oldest: Generation::ZERO,
            next_expiry: Time::MAX,
            is_apply_behind: false,
            needs_checks: false,
            failed: Vec::new(),
            observer: |_, _, _| {},
            awaited: AwaitedEvents::new(),
        }
    }

    /// Queues a client's command, which times out after the request timeout.
    pub(crate) fn push(&mut self, now: Time, command: QueuedCommand, ticket: P) {
        let deadline = now + self.deadline;
        self.next_expiry = self.next_expiry.min(deadline);
        self.backlog.client_commands.push(command, ticket, deadline);
    }

    /// Queues a command of quorate's own work, which does not wait behind the commands of clients.
    pub(crate) fn push_internal_command(&mut self, now: Time, command: QueuedCommand, ticket: P) {
        let deadline = now + self.deadline;
        self.next_expiry = self.next_expiry.min(deadline);
        self.backlog
            .internal_commands
            .push(command, ticket, deadline);
    }

    /// Sets whether a command with an idempotency key waits for the members' agreement on keys.
    pub(crate) const fn set_awaits_keys(&mut self, awaits_keys: bool) {
        self.backlog.awaits_keys = awaits_keys;
    }

    /// Queues an internal proposal, which no client waits for.
    pub(crate) fn push_internal(&mut self, now: Time, kind: InternalProposal, body: Bytes) {
        self.backlog
            .proposals
            .insert(kind, (now + self.deadline, body));
    }

    /// Drops an internal proposal that is still queued.
    pub(crate) fn cancel_internal(&mut self, kind: InternalProposal) {
        self.backlog.proposals.remove(&kind);
    }

    /// Returns whether an internal proposal of this kind is queued.
    pub(crate) fn has_internal(&self, kind: InternalProposal) -> bool {
        self.backlog.proposals.contains_key(&kind)
    }

    /// Frees the unused capacity of the queues.
    pub(crate) fn shrink(&mut self) {
        for queue in self.backlog.queues() {
            queue.shrink_to_fit();
        }
        self.awaited.shrink();
    }

    /// Returns whether there is nothing to propose.
    pub(crate) fn is_idle(&self) -> bool {
        self.backlog.is_empty() && self.retries.is_empty()
    }

    /// Returns whether no command is queued and no entry is in flight.
    pub(crate) fn is_empty(&self) -> bool {
        !self.backlog.has_commands() && self.retries.is_empty() && self.in_flight.is_empty()
    }

    /// Returns whether something can be proposed now. A retry waits while a later batch is in
    /// flight, because it could be ordered after that batch. It does not wait for earlier batches,
    /// which may have been lost.
    #[inline]
    pub(crate) fn may_propose(&self) -> bool {
        if self.awaits_check() {
            return false;
        }
        if self.retries.is_empty() {
            return !self.is_idle();
        }
        // The batch that was proposed last has the highest order number.
        match (self.in_flight.last(), self.retries.values().next()) {
            (Some(last_in_flight), Some(first_retry)) => last_in_flight.order < first_retry.order,
            _ => true,
        }
    }

    /// Returns whether a batch from an earlier generation is in flight. Until its outcome is known,
    /// a later proposal could overtake it.
    pub(crate) fn has_earlier_in_flight(&mut self, generation: Generation) -> bool {
        let generations = || self.in_flight.values().map(|pending| pending.generation);
        debug_assert!(
            generations().all(|generation| generation >= self.oldest),
            "`oldest` is a lower bound"
        );
        if self.oldest < generation {
            self.oldest = generations().min().unwrap_or(generation);
        }
        self.oldest < generation
    }

    /// Returns the next entry to propose, if any, and marks it as in flight.
    pub(crate) fn next_entry(&mut self, wall: LogTime, generation: Generation) -> Option<Entry> {
        let mut pending = loop {
            if self.awaits_check() {
                return None;
            }
            match self.retries.pop_first() {
                // A later batch took effect while this one waited for its retry.
                Some(pending) if pending.order < self.newest_applied => {
                    self.fail_overtaken(pending);
                }
                Some(pending) => break pending,
                None => break self.next_batch()?,
            }
        };
        pending.generation = generation;
        pending.progress = Progress::default();
        self.oldest = self.oldest.min(generation);
        self.sequence += 1;
        let proposal = ProposalId {
            node: self.identity.node,
            incarnation: self.identity.incarnation,
            sequence: self.sequence,
        };
        let entry = pending.batch.propose(proposal, wall);
        self.next_expiry = self.next_expiry.min(pending.batch.deadline);
        self.in_flight.insert(self.sequence, pending);
        Some(entry)
    }

    /// Takes the next batch of the backlog.
    fn next_batch(&mut self) -> Option<PendingBatch<P>> {
        let batch = self.backlog.next(self.entry_bytes_max)?;
        self.order += 1;
        Some(PendingBatch {
            order: self.order,
            generation: Generation::ZERO,
            batch,
            stage: Stage::Queue,
            progress: Progress::default(),
            is_checked: false,
        })
    }

    /// Returns whether the next batch waits for its check.
    fn awaits_check(&self) -> bool {
        self.needs_checks && self.retries.values().next().is_none_or(|it| !it.is_checked)
    }

    /// Returns the order number and the client commands of the first batch that is not checked. A
    /// new batch waits for its check among the retries.
    pub(crate) fn next_unchecked(&mut self) -> Option<(u64, impl Iterator<Item = Bytes> + use<P>)> {
        if self.retries.values().all(|pending| pending.is_checked) {
            let pending = self.next_batch()?;
            self.next_expiry = self.next_expiry.min(pending.batch.deadline);
            self.retries.insert(pending.order, pending);
        }
        let pending = self.retries.values().find(|pending| !pending.is_checked)?;
        Some((pending.order, pending.batch.commands()))
    }

    /// Records that the other members decode the commands that remain in the batch `order`.
    pub(crate) fn mark_checked(&mut self, order: u64) {
        if let Some(pending) = self.retries.get_mut(order) {
            pending.is_checked = true;
        }
    }

    /// Returns whether this incarnation of this node created `proposal`.
    pub(crate) fn is_own_proposal(&self, proposal: ProposalId) -> bool {
        proposal.node == self.identity.node && proposal.incarnation == self.identity.incarnation
    }

    /// Removes the batch of an entry that is about to be applied. Returns the tickets of its
    /// commands.
    pub(crate) fn take(&mut self, now: Time, proposal: ProposalId) -> Tickets<P> {
        if !self.is_own_proposal(proposal) {
            return Tickets::new(0, Vec::new());
        }
        let Some(mut pending) = self.in_flight.remove(proposal.sequence) else {
            return Tickets::new(0, Vec::new());
        };
        self.newest_applied = self.newest_applied.max(pending.order);
        pending.enter(Stage::Apply, now, self.observer);
        pending.batch.into_tickets()
    }

    /// Records that the leader of `generation` accepted the entry.
    pub(crate) fn mark_accepted(&mut self, sequence: u64, generation: Generation) {
        if let Some(pending) = self.in_flight.get_mut(sequence) {
            pending.generation = generation;
            self.oldest = self.oldest.min(generation);
        }
    }

    /// Schedules the retry of an entry that was not accepted, and never will be.
    pub(crate) fn retry_rejected(&mut self, sequence: u64) {
        if let Some(pending) = self.in_flight.remove(sequence) {
            self.retry(pending);
        }
    }

    /// Schedules the retry of all batches from generations below `generation`, which can no longer
    /// take effect.
    pub(crate) fn retry_below(&mut self, generation: Generation) {
        for (_, pending) in self
            .in_flight
            .take_where(|pending| pending.generation < generation)
        {
            self.retry(pending);
        }
    }

    /// Fails all batches from generations below `generation` with an unknown outcome.
    pub(crate) fn end_below(&mut self, generation: Generation) {
        self.end_unknown(|pending| pending.generation < generation, LEADER_LOST);
    }

    /// Fails the batches in flight that `selects` selects with an unknown outcome.
    fn end_unknown(&mut self, selects: impl Fn(&PendingBatch<P>) -> bool, reason: &'static str) {
        for (_, pending) in self.in_flight.take_where(selects) {
            let mut is_retried = false; // the batch may have taken effect
            is_retried |= mutated("node/unknown-proposed-again") && reason != NODE_STOPPED;
            if is_retried {
                self.retries.insert(pending.order, pending);
                continue;
            }
            let unknown = |ticket| (ticket, Error::outcome_unknown(reason));
            self.failed
                .extend(pending.batch.tickets.into_iter().map(unknown));
        }
    }

    /// Schedules the retry of a batch that did not take effect. If a later batch took effect, a
    /// retry would reorder them, so the batch fails.
    fn retry(&mut self, mut pending: PendingBatch<P>) {
        // The leader may have refused the batch because it cannot decode a command.
        pending.is_checked = false;
        if pending.order > self.newest_applied {
            self.retries.insert(pending.order, pending);
            self.awaited.has_new_retries = true;
        } else {
            self.fail_overtaken(pending);
        }
    }

    /// Fails a batch that did not take effect, and cannot be retried because a later batch did.
    fn fail_overtaken(&mut self, pending: PendingBatch<P>) {
        let error = Error::NoLeader {
            waited: self.deadline,
            removed: None,
        };
        self.failed.extend(
            pending
                .batch
                .tickets
                .into_iter()
                .map(|ticket| (ticket, error.clone())),
        );
    }

    /// Fails all batches from generations up to `generation` with an unknown outcome, because a
    /// snapshot may contain them.
    pub(crate) fn end_covered_by_snapshot(&mut self, generation: Generation) {
        let covered = self
            .in_flight
            .values()
            .filter(|pending| pending.generation <= generation);
        self.newest_applied = covered
            .map(|pending| pending.order)
            .fold(self.newest_applied, u64::max);
        self.end_unknown(|pending| pending.generation <= generation, IN_SNAPSHOT);
    }

    /// Fails the entry that has this sequence number with `error`.
    pub(crate) fn end(&mut self, sequence: u64, error: &Error) {
        if let Some(pending) = self.in_flight.remove(sequence) {
            self.failed.extend(
                pending
                    .batch
                    .tickets
                    .into_iter()
                    .map(|ticket| (ticket, error.clone())),
            );
        }
    }

    pub(crate) fn next_expiry(&self) -> Time {
        self.next_expiry
    }

    /// Returns whether a deadline may have passed.
    pub(crate) fn has_expired(&self, now: Time) -> bool {
        if mutated("node/requests-never-expire") {
            return false;
        }
        now >= self.next_expiry
    }

    /// Fails all commands whose deadline has passed. Commands in flight have an unknown outcome.
    #[cold]
    pub(crate) fn expire(&mut self, now: Time) {
        let reason = if self.is_apply_behind {
            APPLY_BEHIND
        } else {
            TIMED_OUT
        };
        for pending in self.in_flight.values_mut() {
            let unknown = |ticket| (ticket, Error::outcome_unknown(reason));
            self.failed
                .extend(pending.batch.take_expired(now).map(unknown));
        }
        self.end_unknown(|pending| pending.batch.deadline <= now, reason);
        self.expire_unproposed(now);
        let batches = self
            .in_flight
            .values()
            .chain(self.retries.values())
            .map(|pending| pending.batch.deadline);
        let queued = self.backlog.queues().map(|queue| queue.deadline());
        let deadlines = batches.chain(queued.into_iter().flatten());
        self.next_expiry = deadlines.min().unwrap_or(Time::MAX);
    }

    /// Fails the commands whose deadline has passed and that are not in flight. They certainly did
    /// not take effect.
    #[cold]
    pub(crate) fn expire_unproposed(&mut self, now: Time) {
        let waited = self.deadline;
        let error = if self.is_apply_behind {
            Error::Lagging { waited }
        } else {
            Error::NoLeader {
                waited,
                removed: None,
            }
        };
        let fail = |ticket| (ticket, error.clone());
        for pending in self.retries.values_mut() {
            self.failed
                .extend(pending.batch.take_expired(now).map(fail));
        }
        let late = self
            .retries
            .take_where(|pending| pending.batch.deadline <= now);
        for (_, pending) in late {
            self.failed
                .extend(pending.batch.tickets.into_iter().map(fail));
        }
        for queue in self.backlog.queues() {
            self.failed.extend(queue.take_expired(now).map(fail));
        }
    }

    /// Fails all commands that are not in flight with `error`. None of them took effect.
    pub(crate) fn fail_queued(&mut self, error: &Error) {
        self.fail_unproposed(error);
        self.backlog.proposals.clear();
    }

    /// Like [`fail_queued`](Self::fail_queued), but keeps the queued internal proposals.
    pub(crate) fn fail_unproposed(&mut self, error: &Error) {
        let retries = self
            .retries
            .take_all()
            .flat_map(|pending| pending.batch.tickets);
        let queued = self.backlog.queues().into_iter().flat_map(Queue::take_all);
        self.failed
            .extend(retries.chain(queued).map(|ticket| (ticket, error.clone())));
    }

    /// Fails the queued commands of clients.
    pub(crate) fn fail_client_commands(&mut self, error: &Error) {
        let queued = self.backlog.client_commands.take_all();
        self.failed
            .extend(queued.map(|ticket| (ticket, error.clone())));
    }

    /// Fails the commands that `is_refused` selects, and the rest of their atomic batches. Commands
    /// in flight are not affected.
    pub(crate) fn refuse_where(&mut self, is_refused: impl Fn(&[u8]) -> bool, error: &Error) {
        let mut refused = Vec::new();
        for queue in self.backlog.queues() {
            refused.extend(queue.take_where(&is_refused));
        }
        for pending in self.retries.values_mut() {
            refused.extend(pending.batch.take_where(&is_refused));
        }
        self.retries.take_where(|pending| pending.batch.is_empty());
        self.failed
            .extend(refused.into_iter().map(|ticket| (ticket, error.clone())));
    }

    /// Fails all batches in flight with an unknown outcome.
    pub(crate) fn fail_waiting(&mut self) {
        self.end_unknown(|_| true, NODE_STOPPED);
    }
}

#[cfg(test)]
mod tests;
