//! [`Requests`]: requests that wait for an answer.

pub(crate) mod forwarding;
pub(crate) mod freshness;
pub(crate) mod proposals;
pub(crate) mod queue;
pub(crate) mod reads;
pub(crate) mod waiting_list;

use consensus_api::mutation::mutated;
use consensus_api::{Effects, Error, Generation, Identity, Index, Outcome, ReadId, Refusal};

use self::forwarding::Forwarding;
use self::proposals::{Proposals, TIMED_OUT};
use self::reads::Reads;
use crate::message::peer_message::{ForwardRefusal, PeerMessage};
use crate::options::NodeConfig;
use crate::replica::context::Context;

/// The requests of this node's clients, and those of other members.
#[derive(Debug)]
pub(crate) struct Requests<P, R> {
    pub(crate) proposals: Proposals<P>,
    pub(crate) reads: Reads<R>,
    pub(crate) forwarding: Forwarding,
    aborted: Limit,
    forgotten: Limit,
}

/// A generation below which the engine has decided the fate of all proposals.
#[derive(Default, Debug)]
struct Limit {
    generation: Generation,
    /// It is valid once everything up to this index was given to the state machine.
    valid_behind: Option<Index>,
}

impl Limit {
    fn raise(&mut self, generation: Generation, valid_behind: Index) {
        if generation > self.generation {
            *self = Self { generation, valid_behind: Some(valid_behind) };
        }
    }

    /// The generation, once, if the state machine was given everything before entry `next`.
    fn take_valid(&mut self, next: Index) -> Option<Generation> {
        self.valid_behind.take_if(|upto| next > *upto).map(|_| self.generation)
    }
}

impl<P, R> Requests<P, R> {
    pub(crate) fn new(identity: &Identity, options: &NodeConfig) -> Self {
        let (timing, deadline) = (options.timing(), options.request_deadline);
        Self {
            proposals: Proposals::new(identity.clone(), deadline, options.entry_bytes_max),
            reads: Reads::new(deadline, timing.election_timeout_max, timing.election_timeout_min / 2),
            forwarding: Forwarding::default(),
            aborted: Limit::default(),
            forgotten: Limit::default(),
        }
    }

    /// Whether nothing waits, not even what no client does.
    pub(crate) fn is_idle(&self) -> bool {
        self.proposals.is_idle() && self.reads.is_idle() && self.are_limits_taken()
    }

    /// The engine has decided the fate of proposals of earlier generations, and everything up to `commit` is committed.
    pub(crate) fn take_limits<M>(&mut self, effects: &Effects<M>, commit: Index) {
        let mut upto = commit;
        if mutated("node/settled-too-early") {
            upto = Index::ZERO;
        }
        self.aborted.raise(effects.aborted_below(), upto);
        self.forgotten.raise(effects.forgotten_below(), commit);
    }

    /// The state machine was given everything before entry `next`. What is not among it, and had to be, is retried or ends.
    #[inline]
    pub(crate) fn given_before(&mut self, next: Index) {
        if !self.are_limits_taken() {
            self.take_valid_limits(next);
        }
    }

    const fn are_limits_taken(&self) -> bool {
        self.aborted.valid_behind.is_none() && self.forgotten.valid_behind.is_none()
    }

    #[cold]
    fn take_valid_limits(&mut self, next: Index) {
        if let Some(generation) = self.aborted.take_valid(next) {
            self.proposals.retry_below(generation);
        }
        if let Some(generation) = self.forgotten.take_valid(next) {
            self.proposals.end_below(generation);
        }
    }

    /// The engine reports the outcome of a proposal of this node.
    pub(crate) fn proposal_ended(&mut self, sequence: u64, outcome: Outcome, cx: &Context) {
        match outcome {
            Outcome::Accepted(generation) => self.proposals.accepted(sequence, generation),
            // A leader that is handing over refuses until its successor leads.
            Outcome::Refused(Refusal::NotLeader) => self.retry_later(sequence, cx),
            Outcome::Refused(refusal) => {
                self.proposals.end(sequence, &Error::Refused { reason: refusal.to_string() });
            }
            Outcome::Completed => {} // never reported for a proposal
            Outcome::Unknown => self.proposals.end(sequence, &Error::OutcomeUnknown { reason: TIMED_OUT }),
        }
    }

    /// The engine reports the outcome of a round of reads. If another node asked for it, that one is answered.
    pub(crate) fn read_ended(&mut self, id: ReadId, index: Result<Index, Refusal>, cx: &mut Context) {
        let index = index.ok();
        if let Some((node, incarnation, id)) = self.reads.ended(cx.now, id, index) {
            cx.send(node, PeerMessage::ReadAnswer { incarnation, id, index });
        }
    }

    /// The leader did not take a proposal of this node, and never will.
    pub(crate) fn forward_refused(&mut self, (sequence, reason): (u64, ForwardRefusal), cx: &Context) {
        match reason {
            ForwardRefusal::NotLeader => self.retry_later(sequence, cx),
            ForwardRefusal::StorageFull => self.proposals.end(sequence, &Error::StorageFull),
            ForwardRefusal::ClockAhead => {
                self.forwarding.omit_time(cx);
                self.proposals.not_taken(sequence);
            }
        }
    }

    /// A proposal of this node was not taken, and is retried after a backoff.
    pub(crate) fn retry_later(&mut self, sequence: u64, cx: &Context) {
        self.proposals.not_taken(sequence);
        self.forwarding.pause(cx);
    }

    /// Ends all reads, and the commands that are not under way, with this error.
    pub(crate) fn fail_queued(&mut self, error: &Error) {
        self.proposals.fail_queued(error);
        self.reads.fail(error);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use consensus_api::{LogTime, NodeId, Time};

    use super::*;
    use crate::replica::context::tests::context;
    use crate::replica::requests::queue::QueuedCommand;

    #[test]
    fn an_aborted_proposal_is_retried_once_all_committed_entries_were_looked_through() {
        let (cx, [earlier, later]) = (context(2), [1, 2].map(|term| Generation::new(term, NodeId(2))));
        let mut requests = Requests::<_, ()>::new(&cx.identity, &cx.options);
        requests.proposals.push(Time::ZERO, QueuedCommand::Command(Bytes::new()), "ticket");
        requests.proposals.next_entry(LogTime::ZERO, earlier).unwrap();
        let mut effects = Effects::<()>::new();
        effects.abort_below(later);
        requests.take_limits(&effects, Index(5));
        requests.given_before(Index(5));
        assert!(!requests.proposals.may_propose(), "entry 5 may be the proposal");
        requests.given_before(Index(6));
        assert!(requests.proposals.may_propose());
    }
}
