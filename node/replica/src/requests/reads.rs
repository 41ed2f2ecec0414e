//! [`Reads`]: reads that wait for their read index, and then for the state machine to reach that
//! index.
//!
//! A linearizable read requests a read index from the leader. All queued reads share a round: one
//! request to the leader, and one confirmation by a quorum (Ongaro's thesis, section 6.4). A read
//! has no effect, so a lost round is retried.

use std::collections::BTreeMap;
use std::slice;
use std::time::Duration;

use quorate_consensus_api::{Error, Generation, Incarnation, Index, NodeId, ReadId, Time};
use quorate_mutation::mutated;

use crate::context::retry_timer::RetryTimer;
use crate::read_level::ReadLevel;
use crate::requests::freshness::Freshness;
use crate::requests::stage::{Stage, StageObserver};
use crate::requests::waiting_list::WaitingList;

/// The pending reads of this node's clients, and the rounds that other nodes have requested from
/// this node. `R` is the *ticket* of a read: a value of the driver that is returned when the read
/// can run or has failed.
#[derive(Debug)]
pub(crate) struct Reads<R> {
    /// The request timeout.
    deadline: Duration,
    /// Timeout of a `Stale` read that needs a leader because the local state is too old.
    stale_deadline: Duration,
    /// Time without a response after which a round is retried.
    retry_after: Duration,
    next_id: u64,
    /// Queued reads that need a confirmation by a quorum.
    queue: Vec<QueuedRead<R>>,
    /// Queued reads that the leader may serve from its lease.
    leased: Vec<QueuedRead<R>>,
    /// Whether a round is needed only to refresh `freshness`.
    refresh: bool,
    pub(crate) freshness: Freshness,
    /// The read-index requests in flight.
    rounds: WaitingList<ReadId, Round<R>>,
    /// Reads whose read index is known, by that index.
    by_read_index: BTreeMap<Index, Vec<QueuedRead<R>>>,
    /// Backoff after a rejection. The leader may not be known yet.
    backoff: RetryTimer,
    /// A lower bound on the deadlines of all reads.
    next_expiry: Time,
    /// Reads that have failed without running.
    pub(crate) failed: Vec<(R, Error)>,
    pub(crate) observer: StageObserver<R>,
}

/// A read with its start time and its deadline.
#[derive(Debug)]
struct QueuedRead<R> {
    ticket: R,
    asked: Time,
    deadline: Time,
    /// Whether the leader has confirmed the read index.
    is_confirmed: bool,
}

/// A read-index request in flight.
#[derive(Debug)]
enum Round<R> {
    /// A round of this node, sent to the leader of `generation`. A round without reads only
    /// refreshes `Freshness`.
    Local {
        reads: Vec<QueuedRead<R>>,
        lease: bool,
        generation: Generation,
        asked: Time,
        retry_at: Time,
    },
    /// A round that another node has requested.
    Remote(Requester),
}

/// The node that has requested a remote round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Requester {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    /// The requester's own ID for the round.
    pub(crate) id: ReadId,
}

impl<R> Reads<R> {
    pub(crate) fn new(deadline: Duration, stale_deadline: Duration, retry_after: Duration) -> Self {
        Self {
            deadline,
            stale_deadline,
            retry_after,
            next_id: 0,
            queue: Vec::new(),
            leased: Vec::new(),
            refresh: false,
            freshness: Freshness::default(),
            rounds: WaitingList::new(),
            by_read_index: BTreeMap::new(),
            backoff: RetryTimer::default(),
            next_expiry: Time::MAX,
            failed: Vec::new(),
            observer: |_, _, _| {},
        }
    }

    /// Queues a read. A `Stale` read that can be served at once is appended to `ready`.
    pub(crate) fn push(&mut self, now: Time, level: ReadLevel, ticket: R, ready: &mut Vec<R>) {
        let wait = match level {
            ReadLevel::Stale { max_lag } => {
                let mut age = self.freshness.age(now);
                if !mutated("node/stale-without-bound") {
                    age = age.filter(|age| *age <= max_lag);
                }
                if let Some(age) = age {
                    self.refresh |= age > max_lag / 2 && !self.is_refreshing();
                    return ready.push(ticket);
                }
                self.deadline.min(self.stale_deadline)
            }
            _ => self.deadline,
        };
        let mut queued = QueuedRead {
            ticket,
            asked: now,
            deadline: now + wait,
            is_confirmed: false,
        };
        self.next_expiry = self.next_expiry.min(queued.deadline);
        match level {
            ReadLevel::Linearizable | ReadLevel::Stale { .. } => self.queue.push(queued),
            ReadLevel::Lease => self.leased.push(queued),
            ReadLevel::AtLeast(index) => {
                enter(
                    slice::from_mut(&mut queued),
                    Stage::Apply,
                    now,
                    self.observer,
                );
                self.by_read_index.entry(index).or_default().push(queued);
            }
        }
    }

    /// Returns whether a round is in flight that will refresh `freshness`.
    fn is_refreshing(&self) -> bool {
        self.rounds
            .values()
            .any(|round| matches!(round, Round::Local { lease: false, .. }))
    }

    /// Returns whether no read of this node is pending.
    pub(crate) fn is_empty(&self) -> bool {
        let local =
            |round: &Round<R>| matches!(round, Round::Local { reads, .. } if !reads.is_empty());
        let queued = !self.queue.is_empty() || !self.leased.is_empty();
        !queued && self.by_read_index.is_empty() && !self.rounds.values().any(local)
    }

    /// Returns whether no round is in flight or needed, for this node or for another node.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_empty() && self.rounds.is_empty() && !self.refresh
    }

    /// Returns whether there is no read, round or timer. If so, only [`push`](Self::push) and
    /// [`begin_remote`](Self::begin_remote) have any effect.
    #[inline]
    pub(crate) fn has_no_work(&self) -> bool {
        let has_no_reads =
            self.queue.is_empty() && self.leased.is_empty() && self.by_read_index.is_empty();
        has_no_reads
            && self.rounds.is_empty()
            && !self.refresh
            && self.freshness.is_idle()
            && self.next_expiry == Time::MAX
    }

    /// Begins a round with the queued reads, if there are any and the backoff has passed. Returns
    /// its ID, and whether it is a lease read.
    pub(crate) fn begin(&mut self, now: Time, generation: Generation) -> Option<(ReadId, bool)> {
        let lease = self.queue.is_empty() && !self.refresh;
        if !self.backoff.is_over(now) || (lease && self.leased.is_empty()) {
            return None;
        }
        let reads = if lease {
            &mut self.leased
        } else {
            &mut self.queue
        };
        let reads = std::mem::take(reads);
        self.refresh &= lease;
        let retry_at = now + self.retry_after;
        Some((
            self.insert(Round::Local {
                reads,
                lease,
                generation,
                asked: now,
                retry_at,
            }),
            lease,
        ))
    }

    /// Records that the reads of the round `id` are in `stage`.
    pub(crate) fn mark_requested(&mut self, id: ReadId, stage: Stage, now: Time) {
        if let Some(Round::Local { reads, .. }) = self.rounds.get_mut(id) {
            enter(reads, stage, now, self.observer);
        }
    }

    /// Begins a round for another node.
    pub(crate) fn begin_remote(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        id: ReadId,
    ) -> ReadId {
        self.insert(Round::Remote(Requester {
            node,
            incarnation,
            id,
        }))
    }

    /// Returns an ID that no other request to the engine has.
    pub(crate) const fn allocate_id(&mut self) -> ReadId {
        self.next_id += 1;
        ReadId(self.next_id)
    }

    fn insert(&mut self, round: Round<R>) -> ReadId {
        let id = self.allocate_id();
        self.rounds.insert(id, round);
        id
    }

    /// Handles the engine's result for a round. `index` is `None` for a rejection. For a remote
    /// round, returns the requester, which needs a response.
    pub(crate) fn end_round(
        &mut self,
        now: Time,
        id: ReadId,
        index: Option<Index>,
    ) -> Option<Requester> {
        match self.rounds.remove(id)? {
            Round::Remote(requester) => Some(requester),
            local @ Round::Local { .. } => {
                self.end_local(now, local, index);
                None
            }
        }
    }

    /// Handles the leader's response to a round of this node. `index` is `None` for a rejection.
    pub(crate) fn response_received(&mut self, now: Time, id: ReadId, index: Option<Index>) {
        if self
            .rounds
            .get_mut(id)
            .is_some_and(|round| matches!(round, Round::Local { .. }))
            && let Some(local) = self.rounds.remove(id)
        {
            self.end_local(now, local, index);
        }
    }

    /// Completes a local round, whose reads then wait for the state machine. After a rejection,
    /// queues the reads again with a backoff.
    fn end_local(&mut self, now: Time, round: Round<R>, index: Option<Index>) {
        let Round::Local {
            mut reads,
            lease,
            asked,
            ..
        } = round
        else {
            return;
        };
        let Some(index) = index else {
            self.backoff = RetryTimer::until(now + self.retry_after / 16);
            return self.queue_again(now, lease, reads);
        };
        if !lease {
            self.freshness.record_round(index, asked);
        }
        if !reads.is_empty() {
            enter(&mut reads, Stage::Apply, now, self.observer);
            let confirmed = reads.into_iter().map(|read| QueuedRead {
                is_confirmed: true,
                ..read
            });
            self.by_read_index
                .entry(index)
                .or_default()
                .extend(confirmed);
        }
    }

    fn queue_again(&mut self, now: Time, lease: bool, mut reads: Vec<QueuedRead<R>>) {
        enter(&mut reads, Stage::Queue, now, self.observer);
        if lease {
            self.leased.extend(reads);
        } else {
            self.queue.extend(reads);
        }
    }

    /// Moves the reads whose read index is at most `applied` to `ready`.
    pub(crate) fn take_ready(&mut self, applied: Index, ready: &mut Vec<R>) {
        self.freshness.mark_applied(applied);
        while let Some(first) = self
            .by_read_index
            .first_entry()
            .filter(|first| *first.key() <= applied)
        {
            ready.extend(first.remove().into_iter().map(|read| read.ticket));
        }
    }

    /// Queues the reads of a round again if the generation has changed or the round has timed out.
    pub(crate) fn retry_stale_rounds(&mut self, now: Time, generation: Generation) {
        self.backoff.clear_if_over(now);
        if self.rounds.is_empty() {
            return;
        }
        let stale = |round: &Round<R>| match round {
            Round::Local {
                generation: asked,
                retry_at,
                ..
            } => *asked != generation || *retry_at <= now,
            Round::Remote(_) => false,
        };
        for (_, round) in self.rounds.take_where(stale) {
            if let Round::Local { reads, lease, .. } = round {
                self.queue_again(now, lease, reads);
            }
        }
    }

    /// Returns the earliest retry time or read deadline.
    pub(crate) fn next_deadline(&self) -> Time {
        let retry = self.rounds.values().filter_map(|round| match round {
            Round::Local { retry_at, .. } => Some(*retry_at),
            Round::Remote(_) => None,
        });
        let queued = !self.queue.is_empty() || !self.leased.is_empty();
        let backoff_end = queued.then(|| self.backoff.ends_at());
        retry
            .chain(backoff_end)
            .min()
            .unwrap_or(Time::MAX)
            .min(self.next_expiry)
    }

    /// Fails the reads whose deadline has passed. `commit` is this node's commit index.
    pub(crate) fn expire(&mut self, now: Time, commit: Index) {
        if now < self.next_expiry {
            return;
        }
        let mut next = Time::MAX;
        let mut fail_expired = |reads: &mut Vec<QueuedRead<R>>, awaited: Option<Index>| {
            for read in reads.extract_if(.., |read| read.deadline <= now) {
                let waited = now.since(read.asked);
                let error = match awaited {
                    _ if read.is_confirmed => Error::Lagging { waited },
                    Some(index) if index <= commit => Error::Lagging { waited },
                    Some(index) => Error::IndexNotReached { index, waited },
                    None => Error::NoLeader {
                        waited,
                        removed: None,
                    },
                };
                self.failed.push((read.ticket, error));
            }
            next = reads.iter().map(|read| read.deadline).fold(next, Time::min);
        };
        fail_expired(&mut self.queue, None);
        fail_expired(&mut self.leased, None);
        for (index, reads) in &mut self.by_read_index {
            fail_expired(reads, Some(*index));
        }
        for round in self.rounds.values_mut() {
            if let Round::Local { reads, .. } = round {
                fail_expired(reads, None);
            }
        }
        self.by_read_index.retain(|_, reads| !reads.is_empty());
        self.rounds
            .take_where(|round| matches!(round, Round::Local { reads, .. } if reads.is_empty()));
        self.next_expiry = next;
    }

    /// Fails all reads of this node with `error`.
    pub(crate) fn fail(&mut self, error: &Error) {
        let rounds = self.rounds.take_all().flat_map(|round| match round {
            Round::Local { reads, .. } => reads,
            Round::Remote(_) => Vec::new(),
        });
        let by_read_index = std::mem::take(&mut self.by_read_index)
            .into_values()
            .flatten();
        let queued = self.queue.drain(..).chain(self.leased.drain(..));
        let reads = queued.chain(by_read_index).chain(rounds);
        self.failed
            .extend(reads.map(|read| (read.ticket, error.clone())));
    }
}

/// Reports to `observer` that `reads` enter `stage`.
fn enter<R>(reads: &mut [QueuedRead<R>], stage: Stage, now: Time, observer: StageObserver<R>) {
    for read in reads {
        observer(slice::from_mut(&mut read.ticket), stage, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Generation = Generation::new(1, NodeId(1));
    const SECOND: Generation = Generation::new(2, NodeId(2));

    /// Returns a `Reads` in which a round with these reads has begun, and the round's ID.
    fn with_round(tickets: &[&'static str]) -> (Reads<&'static str>, ReadId) {
        let second = Duration::from_secs(1);
        let mut reads = Reads::new(second * 5, second, second);
        for ticket in tickets {
            reads.push(
                Time::ZERO,
                ReadLevel::Linearizable,
                *ticket,
                &mut Vec::new(),
            );
        }
        let (round, _) = reads.begin(Time::ZERO, FIRST).unwrap();
        (reads, round)
    }

    #[test]
    fn queued_reads_share_round_and_wait_for_apply() {
        let (mut reads, round) = with_round(&["a", "b"]);
        let mut ready = Vec::new();
        assert_eq!(
            reads.begin(Time::ZERO, FIRST),
            None,
            "the round covers both reads"
        );
        assert_eq!(reads.end_round(Time::ZERO, round, Some(Index(3))), None);
        reads.take_ready(Index(2), &mut ready);
        assert!(ready.is_empty() && !reads.is_empty());
        reads.take_ready(Index(3), &mut ready);
        assert!(reads.is_empty());
        assert_eq!(ready, ["a", "b"]);
    }

    #[test]
    fn read_without_deadline_counts_as_work() {
        for level in [
            ReadLevel::Linearizable,
            ReadLevel::Lease,
            ReadLevel::AtLeast(Index(1)),
        ] {
            let mut reads = Reads::new(Duration::MAX, Duration::MAX, Duration::MAX);
            assert!(reads.has_no_work());
            reads.push(Time::ZERO, level, "a", &mut Vec::new());
            assert!(!reads.has_no_work(), "{level:?}");
        }
    }

    #[test]
    fn round_after_leader_change_is_retried() {
        let (mut reads, lost) = with_round(&["a"]);
        reads.retry_stale_rounds(Time::ZERO, FIRST);
        assert_eq!(
            reads.begin(Time::ZERO, FIRST),
            None,
            "a response may arrive"
        );
        reads.retry_stale_rounds(Time::ZERO, SECOND);
        assert!(
            reads
                .begin(Time::ZERO, SECOND)
                .is_some_and(|(round, _)| round != lost)
        );
        reads.expire(Time::ZERO + Duration::from_secs(5), Index::ZERO);
        let waited = Duration::from_secs(5);
        assert_eq!(
            reads.failed,
            [(
                "a",
                Error::NoLeader {
                    waited,
                    removed: None
                }
            )]
        );
    }
}
