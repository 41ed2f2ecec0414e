//! The coordinator's side of the queue of a contended key.
//!
//! The partition's log orders the coordinators that wait for a key, with one ticket for each. A
//! coordinator orders its own transactions in memory, oldest first. When its ticket is first, it
//! grants a [`Turn`] to each transaction that waits at that time. Then it takes a new ticket at the
//! end of the queue, unless no other coordinator waits.
//!
//! Turns are pipelined: a transaction hands its written value to the next transaction before its
//! own commit is decided, so several commits share a round of consensus. The partition validates
//! such a read by value, and rejects it if the earlier commit failed.
//!
//! The transactions of [remote tables](super::remote_turns) wait in these queues too.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{BoxFuture, Shared, select};
use quorate_consensus_api::Time;
use quorate_lock::lock;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::coordinator::{BACKOFF_MAX, BACKOFF_MIN, Coordinator};
use crate::mutation::mutated;
use crate::protocol::{Answer, Place, Query, QueueAction, Reply, Step, TicketUse, Write};
use crate::route::Freshness;
use crate::time::{sleep_until, within};
use crate::turn_protocol::Claim;

/// Maximum number of undecided commits on one key. If a commit fails, the transactions that follow
/// it run again.
const PIPELINE_MAX: usize = 16;
/// Number of times that a ticket is renewed within `lock_timeout`, after which it expires.
pub(super) const RENEWALS_PER_TIMEOUT: u32 = 4;
/// Number of times that a coordinator polls its place within the estimated wait.
const POLLS_PER_WAIT: u32 = 8;

/// An event of a commit. It yields false if the commit ends without the event.
pub(super) type Signal = Shared<BoxFuture<'static, bool>>;

/// Returns a new signal, and the sender that raises it.
pub(super) fn signal() -> (oneshot::Sender<()>, Signal) {
    let (sender, receiver) = oneshot::channel();
    (
        sender,
        receiver.map(|received| received.is_ok()).boxed().shared(),
    )
}

/// A commit of a transaction that has held a turn. The commit may be undecided.
pub(super) struct PendingCommit {
    /// The keys that the commit writes.
    pub(super) written: Vec<Bytes>,
    /// The commit was submitted to its partition.
    pub(super) sent: Signal,
    /// The commit has succeeded.
    pub(super) committed: Signal,
}

/// The right to write a contended key next. Dropping a turn passes it on.
pub(super) struct Turn {
    /// The coordinator's ticket, with which the commit passes the partition's queue.
    pub(super) ticket: TicketUse,
    /// The time at which the next turn begins, even if this turn is still held.
    pub(super) expires: Time,
    /// The value that the key has once `pending` have committed, if it is known.
    pub(super) value: Option<Write>,
    /// The commits of earlier turns, oldest first.
    pub(super) pending: Vec<Arc<PendingCommit>>,
    /// Passes the turn on, with the commit of its holder.
    pub(super) handoff: oneshot::Sender<Handoff>,
}

/// What a transaction passes on to the next turn.
pub(super) struct Handoff {
    /// The value that the key has once `commit` has succeeded, if it is known.
    pub(super) value: Option<Write>,
    pub(super) commit: Arc<PendingCommit>,
}

/// A transaction that waits for a turn.
struct Waiter {
    claim: Claim,
    /// Dropped if the transaction should continue without a turn.
    grant: oneshot::Sender<Turn>,
}

/// The waiters of one key, by the start of their transactions and by arrival.
type Waiters = BTreeMap<(Time, u64), Waiter>;

/// The waiting transactions of a coordinator.
#[derive(Default)]
pub(super) struct KeyQueues {
    state: Mutex<State>,
    /// Wakes the task that starts the tasks of new queues.
    notify: Notify,
}

#[derive(Default)]
struct State {
    /// The queues. Each has a task, and only that task removes it.
    by_key: BTreeMap<Bytes, Waiters>,
    /// The keys of the queues whose task has not started yet.
    unserved: Vec<Bytes>,
    /// The number of waiters so far. It orders the waiters whose transactions started together.
    arrivals: u64,
}

impl KeyQueues {
    pub(super) fn contains(&self, key: &Bytes) -> bool {
        lock(&self.state).by_key.contains_key(key)
    }

    /// Adds a waiter whose transaction has `started` at that time. The receiver fails if the
    /// transaction should continue without a turn.
    pub(super) fn push(&self, key: &Bytes, started: Time, claim: Claim) -> oneshot::Receiver<Turn> {
        let (grant, granted) = oneshot::channel();
        let state = &mut *lock(&self.state);
        if !state.by_key.contains_key(key) {
            // Only a conflict starts a queue. Otherwise a key that one client writes repeatedly
            // would keep its queue for ever.
            let mut may_start = claim.has_conflicted;
            may_start |= mutated("turns/any-waiter-starts-queue");
            if !may_start {
                return granted;
            }
            state.unserved.push(key.clone());
            self.notify.notify_one();
        }
        state.arrivals += 1;
        state
            .by_key
            .entry(key.clone())
            .or_default()
            .insert((started, state.arrivals), Waiter { claim, grant });
        granted
    }

    /// Calls `work` with the waiters of `key`. The first waiter has not been cancelled.
    fn with<T>(&self, key: &Bytes, work: impl FnOnce(&mut Waiters) -> T) -> T {
        let mut state = lock(&self.state);
        let waiters = state.by_key.entry(key.clone()).or_default();
        while waiters
            .first_key_value()
            .is_some_and(|(_, waiter)| waiter.grant.is_canceled())
        {
            waiters.pop_first();
        }
        work(waiters)
    }

    /// Returns the number of waiters of `key`.
    fn len(&self, key: &Bytes) -> usize {
        self.with(key, |waiters| waiters.len())
    }

    /// Removes the queue of `key` and returns true, unless a waiter `stays`. The waiters continue
    /// without a turn.
    fn remove_unless(&self, key: &Bytes, stays: impl Fn(&Waiter) -> bool) -> bool {
        let mut state = lock(&self.state);
        let is_needed = state
            .by_key
            .get(key)
            .is_some_and(|waiters| waiters.values().any(stays));
        if !is_needed {
            state.by_key.remove(key);
        }
        !is_needed
    }
}

impl Coordinator {
    /// Runs a task for each queue. Never returns.
    pub(crate) async fn serve_queues(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        loop {
            self.queues.notify.notified().await;
            while tasks.try_join_next().is_some() {}
            for key in std::mem::take(&mut lock(&self.queues.state).unserved) {
                tasks.spawn(self.clone().serve_queue(key));
            }
        }
    }

    /// Takes tickets for `key` and grants turns to its waiters, until the queue is no longer
    /// needed.
    async fn serve_queue(self: Arc<Self>, key: Bytes) {
        let mut previous = None;
        loop {
            let ticket = self.random();
            let Some(place) = self
                .wait_until_first(&key, ticket, previous.replace(ticket))
                .await
            else {
                // The partition is unavailable, has no room for the ticket, or still has members of
                // version 0. The transactions continue without turns, and so get the partition's
                // own errors.
                self.queues.remove_unless(&key, |_| false);
                self.change_queue(&key, ticket, QueueAction::Leave).await;
                return;
            };
            if place.position == Some(0) {
                select(
                    pin!(self.grant_turns(&key, ticket, place)),
                    pin!(self.stay_first(&key, ticket)),
                )
                .await;
            }
            if self.queues.len(&key) == 0 {
                let place = self.change_queue(&key, ticket, QueueAction::Leave).await;
                let is_contended = place.is_some_and(|place| place.len > 0);
                // Otherwise a single client would keep the queue alive, because its next
                // transaction arrives while the ticket is removed.
                if self
                    .queues
                    .remove_unless(&key, |waiter| is_contended || waiter.claim.has_conflicted)
                {
                    return;
                }
            }
        }
    }

    /// Proposes a change to the partition's queue, and returns the place of `ticket` afterwards.
    /// Returns `None` if the command fails.
    async fn change_queue(&self, key: &Bytes, ticket: u64, action: QueueAction) -> Option<Place> {
        let step = Step::Queue {
            key: key.clone(),
            ticket,
            action,
        };
        match self.send(step, self.short_deadline()).await {
            Ok(Reply::Queued(place)) => Some(place),
            _ => None,
        }
    }

    /// Returns the place of `ticket` in the partition's queue, or `None` if the query fails.
    async fn query_place(&self, key: &Bytes, ticket: u64, freshness: Freshness) -> Option<Place> {
        let query = Query::Place {
            key: key.clone(),
            ticket,
        };
        match self.query(query, freshness, self.short_deadline()).await {
            Ok(Answer::Place(place)) => Some(place),
            _ => None,
        }
    }

    /// Joins the queue, and waits until the ticket is first or has expired. Returns `None` if the
    /// queue is unusable.
    ///
    /// The ticket keeps its place without waiters, because a remote transaction is absent between
    /// two requests.
    async fn wait_until_first(
        &self,
        key: &Bytes,
        ticket: u64,
        replaces: Option<u64>,
    ) -> Option<Place> {
        let is_writer = self.queues.with(key, |waiters| {
            waiters.values().any(|waiter| waiter.claim.is_writer)
        });
        let join = QueueAction::Join {
            is_writer,
            replaces,
        };
        let mut place = self.change_queue(key, ticket, join).await?;
        let joined = self.clock.now();
        let first_position = place.position?;
        let mut renewed = joined;
        // A ticket whose last renewal is below `observed_sequence` has not been renewed since
        // `observed_at`. After `lock_timeout`, this coordinator removes such tickets.
        let mut observed_at = joined;
        let mut observed_sequence = place.sequence;
        while let Some(position @ 1..) = place.position {
            // Estimate the remaining wait from the rate at which the queue has advanced.
            let per_ticket =
                self.clock.now().since(joined) / (first_position.saturating_sub(position) + 1);
            let backoff = (per_ticket.saturating_mul(position) / POLLS_PER_WAIT)
                .clamp(BACKOFF_MIN, BACKOFF_MAX);
            let renew_at = renewed + self.config.lock_timeout / RENEWALS_PER_TIMEOUT;
            sleep_until(&*self.clock, renew_at.min(self.clock.now() + backoff)).await;
            let now = self.clock.now();
            if now < renew_at {
                // A lagging replica may not have the ticket yet.
                let polled = within(
                    &*self.clock,
                    renew_at,
                    self.query_place(key, ticket, Freshness::Any),
                )
                .await;
                if let Some(polled) = polled.flatten()
                    && polled.position.is_some()
                {
                    place = polled;
                }
                continue;
            }
            let is_due = now.since(observed_at) >= self.config.lock_timeout;
            let expire_before = if is_due { observed_sequence } else { 0 };
            place = self
                .change_queue(key, ticket, QueueAction::Renew { expire_before })
                .await?;
            renewed = now;
            if is_due {
                observed_at = self.clock.now();
                observed_sequence = place.sequence;
            }
        }
        Some(place)
    }

    /// Renews the first ticket. Returns when a renewal fails, or the ticket is gone.
    async fn stay_first(&self, key: &Bytes, ticket: u64) {
        loop {
            sleep_until(
                &*self.clock,
                self.clock.now() + self.config.lock_timeout / RENEWALS_PER_TIMEOUT,
            )
            .await;
            let place = self
                .change_queue(key, ticket, QueueAction::Renew { expire_before: 0 })
                .await;
            if place.is_none_or(|place| place.position != Some(0)) {
                return;
            }
        }
    }

    /// Grants the turns of a ticket that is first, and waits for their commits.
    async fn grant_turns(&self, key: &Bytes, ticket: u64, place: Place) {
        let mut value = None;
        let mut pending = VecDeque::<Arc<PendingCommit>>::new();
        let mut remaining = self.queues.len(key);
        let is_contended = place.len > 1;
        loop {
            // Remove the decided commits. Also wait for the oldest commit if the pipeline is full,
            // or if no transaction waits.
            while let Some(oldest) = pending.front()
                && (pending.len() >= PIPELINE_MAX
                    || oldest.committed.clone().now_or_never().is_some()
                    || self.queues.len(key) == 0)
            {
                if !self.await_signal(&oldest.committed).await {
                    value = None;
                }
                pending.pop_front();
            }
            // Later waiters may use this ticket too, unless another coordinator waits.
            if remaining == 0 {
                remaining = self.queues.len(key);
                if is_contended || remaining == 0 || !self.is_only_ticket(key, ticket).await {
                    break;
                }
            }
            let Some((_, waiter)) = self.queues.with(key, Waiters::pop_first) else {
                break;
            };
            remaining -= 1;
            let ticket = TicketUse {
                key: key.clone(),
                id: ticket,
                is_last: is_contended && remaining == 0,
            };
            let (handoff, handed) = oneshot::channel();
            let expires = self.clock.now() + waiter.claim.duration;
            let turn = Turn {
                ticket,
                expires,
                value: value.take(),
                pending: pending.iter().cloned().collect(),
                handoff,
            };
            drop(waiter.grant.send(turn));
            if let Some(Ok(passed_on)) = within(&*self.clock, expires, handed).await {
                value = passed_on.value;
                pending.push_back(passed_on.commit);
            }
        }
        for commit in pending {
            self.await_signal(&commit.committed).await;
        }
    }

    /// Returns true if no other coordinator waits for `key`.
    async fn is_only_ticket(&self, key: &Bytes, ticket: u64) -> bool {
        let place = self.query_place(key, ticket, Freshness::Linearizable).await;
        place.is_some_and(|place| place.position == Some(0) && place.len == 1)
    }

    /// Waits up to `lock_timeout` for an event of a commit. Returns true if the event has occurred.
    pub(super) async fn await_signal(&self, signal: &Signal) -> bool {
        within(&*self.clock, self.short_deadline(), signal.clone()).await == Some(true)
    }
}
