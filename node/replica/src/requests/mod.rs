//! [`Requests`]: the pending proposals and reads.

mod backlog;
pub(crate) mod forwarding;
pub(crate) mod freshness;
pub(crate) mod proposals;
pub(crate) mod proposing;
pub(crate) mod queue;
pub(crate) mod reads;
pub(crate) mod stage;
pub(crate) mod waiting_list;

use quorate_consensus_api::{
    Effects, Error, Generation, Identity, Incarnation, Index, NodeId, Outcome, ReadId, Refusal,
    Time,
};
use quorate_mutation::mutated;

use self::forwarding::Forwarding;
use self::proposals::{Proposals, TIMED_OUT};
use self::reads::Reads;
use crate::config::NodeConfig;
use crate::context::Context;
use crate::format::request_header::KeyFill;
use crate::format::reserved_sessions::time_tick;
use crate::frame_limit::too_large_for_leader;
use crate::log_time::ClockRecord;
use crate::message::peer_message::{ForwardRefusal, PeerMessage};
use crate::requests::proposals::InternalProposal;

/// The pending requests of this node's clients, and the state for requests that other members
/// forward.
#[derive(Debug)]
pub(crate) struct Requests<P, R> {
    pub(crate) proposals: Proposals<P>,
    pub(crate) reads: Reads<R>,
    pub(crate) forwarding: Forwarding,
    /// The number of idempotency keys, relative to the limit of release 0.1.3.
    pub(crate) key_fill: KeyFill,
    /// Uncommitted proposals below this generation can never commit, so they are retried.
    aborted: GenerationLimit,
    /// Uncommitted proposals below this generation have an unknown outcome.
    forgotten: GenerationLimit,
}

/// A generation below which the engine has settled all proposals.
#[derive(Default, Debug)]
struct GenerationLimit {
    generation: Generation,
    /// The limit takes effect once all entries up to this index are dispatched to the state
    /// machine.
    valid_after: Option<Index>,
}

impl GenerationLimit {
    fn raise(&mut self, generation: Generation, valid_after: Index) {
        if generation > self.generation {
            *self = Self {
                generation,
                valid_after: Some(valid_after),
            };
        }
    }

    /// Returns the generation once, when `next`, the next entry to dispatch, has passed the limit's
    /// index.
    fn take_valid(&mut self, next: Index) -> Option<Generation> {
        if next <= self.valid_after? {
            return None;
        }
        self.valid_after = None;
        Some(self.generation)
    }
}

impl<P, R> Requests<P, R> {
    pub(crate) fn new(identity: &Identity, config: &NodeConfig) -> Self {
        let timing = config.timing();
        let deadline = config.request_timeout;
        Self {
            proposals: Proposals::new(identity.clone(), deadline, config.entry_bytes_max),
            reads: Reads::new(
                deadline,
                timing.election_timeout_max,
                timing.election_timeout_min / 2,
            ),
            forwarding: Forwarding::default(),
            key_fill: KeyFill::Low,
            aborted: GenerationLimit::default(),
            forgotten: GenerationLimit::default(),
        }
    }

    /// Returns whether nothing is pending, including internal proposals.
    pub(crate) fn is_idle(&self) -> bool {
        self.proposals.is_idle() && self.reads.is_idle() && self.are_limits_taken()
    }

    /// Records the generations below which the engine has aborted or forgotten proposals. `commit`
    /// is the commit index.
    pub(crate) fn take_limits<M>(&mut self, effects: &Effects<M>, commit: Index) {
        let mut upto = commit;
        if mutated("node/settled-too-early") {
            upto = Index::ZERO;
        }
        self.aborted.raise(effects.aborted_below(), upto);
        self.forgotten.raise(effects.forgotten_below(), commit);
    }

    /// Records that all entries before `next` are dispatched. Retries or fails the settled
    /// proposals that were not among them.
    #[inline]
    pub(crate) fn mark_dispatched_before(&mut self, next: Index) {
        if !self.are_limits_taken() {
            self.take_valid_limits(next);
        }
    }

    /// Returns whether neither generation limit waits for entries to be dispatched.
    const fn are_limits_taken(&self) -> bool {
        self.aborted.valid_after.is_none() && self.forgotten.valid_after.is_none()
    }

    /// Retries or fails the proposals below each limit that takes effect before entry `next`.
    #[cold]
    fn take_valid_limits(&mut self, next: Index) {
        if let Some(generation) = self.aborted.take_valid(next) {
            self.proposals.retry_below(generation);
        }
        if let Some(generation) = self.forgotten.take_valid(next) {
            self.proposals.end_below(generation);
        }
    }

    /// Handles the outcome that the engine reports for a proposal of this node.
    pub(crate) fn proposal_ended(&mut self, sequence: u64, outcome: Outcome, cx: &Context) {
        match outcome {
            Outcome::Accepted(generation) => self.proposals.mark_accepted(sequence, generation),
            // A leader that is transferring leadership rejects proposals until its successor is
            // elected.
            Outcome::Refused(Refusal::NotLeader) => self.retry_later(sequence, cx),
            Outcome::Refused(refusal) => {
                self.proposals.end(
                    sequence,
                    &Error::Refused {
                        reason: refusal.to_string(),
                    },
                );
            }
            Outcome::Completed => {} // never reported for a proposal
            Outcome::Unknown => self
                .proposals
                .end(sequence, &Error::outcome_unknown(TIMED_OUT)),
        }
    }

    /// Handles the engine's result for a read round. If another node requested the round, sends the
    /// result to that node.
    pub(crate) fn read_ended(
        &mut self,
        id: ReadId,
        index: Result<Index, Refusal>,
        cx: &mut Context,
    ) {
        let index = index.ok();
        if let Some(requester) = self.reads.end_round(cx.now, id, index) {
            cx.send(
                requester.node,
                PeerMessage::ReadResponse {
                    incarnation: requester.incarnation,
                    id: requester.id,
                    index,
                },
            );
        }
    }

    /// Handles the leader's final rejection of a forwarded proposal.
    pub(crate) fn forward_refused(
        &mut self,
        leader: NodeId,
        incarnation: Incarnation,
        sequence: u64,
        reason: ForwardRefusal,
        cx: &Context,
    ) {
        if incarnation != cx.identity.incarnation {
            return;
        }
        match reason {
            ForwardRefusal::NotLeader => self.retry_later(sequence, cx),
            ForwardRefusal::StorageFull => self.proposals.end(sequence, &Error::StorageFull),
            ForwardRefusal::TooLarge { bytes, bytes_max } => {
                let error = too_large_for_leader(leader, bytes, bytes_max);
                self.proposals.end(sequence, &error);
            }
        }
    }

    /// Schedules the retry of a rejected proposal after a backoff.
    pub(crate) fn retry_later(&mut self, sequence: u64, cx: &Context) {
        self.proposals.retry_rejected(sequence);
        self.forwarding.start_backoff(cx);
    }

    /// Fails all reads, and all commands that are not in flight, with `error`.
    pub(crate) fn fail_queued(&mut self, error: &Error) {
        self.proposals.fail_queued(error);
        self.reads.fail(error);
    }

    /// Handles the response to a read round of `incarnation`.
    pub(crate) fn read_response_received(
        &mut self,
        incarnation: Incarnation,
        id: ReadId,
        index: Option<Index>,
        cx: &Context,
    ) {
        // A response to an earlier incarnation of this node must not complete a read of this
        // incarnation.
        let mut is_for_this_incarnation = incarnation == cx.identity.incarnation;
        is_for_this_incarnation |= mutated("node/response-to-earlier-incarnation");
        if is_for_this_incarnation {
            self.reads.response_received(cx.now, id, index);
        }
    }

    /// Fails the reads that have timed out, and adds the reads that the state machine can serve to
    /// `ready`.
    pub(crate) fn end_reads(
        &mut self,
        now: Time,
        commit: Index,
        mut applied: Index,
        ready: &mut Vec<R>,
    ) {
        self.reads.expire(now, commit);
        if mutated("node/read-before-applied") {
            applied = Index(u64::MAX);
        }
        self.reads.take_ready(applied, ready);
    }

    /// Queues an entry that only advances log time.
    pub(crate) fn propose_time_tick(&mut self, now: Time) {
        self.proposals
            .push_internal(now, InternalProposal::TimeTick, time_tick(&[]));
    }

    /// Queues an entry that relates log time to the wall clocks.
    pub(crate) fn propose_clock_record(&mut self, now: Time, record: ClockRecord) {
        self.proposals
            .push_internal(now, InternalProposal::TimeTick, record.entry_body());
    }

    /// Corrects the errors of the requests that have timed out behind an entry in transit. A quorum
    /// is reachable and the entry exists, so [`Error::NoLeader`] and [`Error::IndexNotReached`] would
    /// mislead.
    pub(crate) fn correct_timeouts(&mut self, in_transit: Index) {
        let writes = self.proposals.failed.iter_mut();
        let reads = self.reads.failed.iter_mut();
        let errors = writes.map(|(_, error)| error);
        for error in errors.chain(reads.map(|(_, error)| error)) {
            let waited = match *error {
                Error::NoLeader {
                    waited,
                    removed: None,
                } => waited,
                Error::IndexNotReached { index, waited } if index <= in_transit => waited,
                _ => continue,
            };
            *error = Error::Lagging { waited };
        }
    }

    /// Returns the time at which a request reaches its deadline, or is retried.
    #[inline]
    pub(crate) fn next_deadline(&self) -> Time {
        let backoff = if self.proposals.is_idle() {
            Time::MAX
        } else {
            self.forwarding.backoff.ends_at()
        };
        let reads = if self.reads.has_no_work() {
            Time::MAX
        } else {
            self.reads.next_deadline()
        };
        self.proposals.next_expiry().min(backoff).min(reads)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_consensus_api::{LogTime, NodeId, Time};

    use super::*;
    use crate::context::tests::context;
    use crate::requests::queue::QueuedCommand;

    #[test]
    fn aborted_proposal_is_retried_after_committed_entries_dispatch() {
        let cx = context(2);
        let [earlier, later] = [1, 2].map(|term| Generation::new(term, NodeId(2)));
        let mut requests = Requests::<_, ()>::new(&cx.identity, &cx.config);
        requests
            .proposals
            .push(Time::ZERO, QueuedCommand::Command(Bytes::new()), "ticket");
        requests
            .proposals
            .next_entry(LogTime::ZERO, earlier)
            .unwrap();
        let mut effects = Effects::<()>::new();
        effects.abort_below(later);
        requests.take_limits(&effects, Index(5));
        requests.mark_dispatched_before(Index(5));
        assert!(
            !requests.proposals.may_propose(),
            "entry 5 may be the proposal"
        );
        requests.mark_dispatched_before(Index(6));
        assert!(requests.proposals.may_propose());
    }
}
