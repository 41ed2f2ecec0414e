//! Linearizable quorum reads, without a leader and without writing. The reader asks a quorum for each member's highest accepted slot. The
//! read waits until all slots up to the maximum are chosen and applied.
//!
//! A write that completed before the read began was accepted by a phase 2 quorum. Every phase 1 quorum shares a member with that quorum, and
//! that member reports the write's slot or a higher slot (Charapko, Ailijiang, Demirbas 2019, "Linearizable Quorum Reads in Paxos"). The
//! reported slots may still be open. Their proposer or the reader then finishes them first, because another read may see their values as
//! chosen (CASSANDRA-12126).

use std::hash::{Hash, Hasher};

use consensus_api::mutation::mutated;
use consensus_api::{After, Effects, Index, NodeId, ReadId, Refusal, Time, UnhashedTime};

use super::{Body, Message, Paxos, PollRound};
use crate::quorum::Phase;

/// The pending reads of one member. A *poll* is one round of quorum read requests, shared by a batch of reads.
#[derive(Clone, Hash, Debug)]
pub(super) struct Reads {
    /// Number of polls started so far.
    polls: u64,
    /// The offset of all poll ids. It is random for each incarnation, so that a response to an earlier incarnation's poll does not count
    /// (tsoracle #224).
    base: PollOffset,
    polling: Option<Poll>,
    /// Reads that wait for the next poll, with their arrival times.
    queued: Vec<(ReadId, UnhashedTime)>,
    /// Reads that wait until the commit index reaches their slot.
    waiting: Vec<(Index, ReadId, UnhashedTime)>,
}

/// A poll in flight: its reads, the voters that have responded, and the highest slot reported.
#[derive(Clone, Hash, Debug)]
struct Poll {
    reads: Vec<(ReadId, UnhashedTime)>,
    responders: Vec<NodeId>,
    last: Index,
}

/// A random offset that is excluded from the state hash.
#[derive(Clone, Copy, Debug)]
struct PollOffset(u64);

impl Hash for PollOffset {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Reads {
    pub(super) fn new(base: u64) -> Self {
        Self { polls: 0, base: PollOffset(base), polling: None, queued: Vec::new(), waiting: Vec::new() }
    }

    /// Returns the highest slot that a read waits for.
    pub(super) fn target(&self) -> Index {
        self.waiting.iter().map(|(slot, ..)| *slot).max().unwrap_or_default()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.polling.is_none() && self.queued.is_empty() && self.waiting.is_empty()
    }

    const fn round(&self) -> PollRound {
        PollRound(self.base.0.wrapping_add(self.polls))
    }

    /// Returns the arrival time of the oldest pending read.
    fn oldest(&self) -> Option<Time> {
        let polling = self.polling.iter().flat_map(|poll| &poll.reads);
        let unconfirmed = polling.chain(&self.queued).map(|(_, since)| since.0);
        unconfirmed.chain(self.waiting.iter().map(|(.., since)| since.0)).min()
    }
}

impl Paxos {
    /// Queues a linearizable read.
    pub(super) fn on_read(&mut self, id: ReadId, effects: &mut Effects<Message>) {
        self.reads.queued.push((id, UnhashedTime(self.timers.now)));
        self.begin_poll(effects);
    }

    /// Starts a poll for the queued reads, unless a poll is in flight. Reads that arrive during a poll share the next poll.
    fn begin_poll(&mut self, effects: &mut Effects<Message>) {
        if self.reads.polling.is_some() || self.reads.queued.is_empty() {
            return;
        }
        let last = self.log.last().max(self.commit);
        self.reads.polls += 1;
        let reads = std::mem::take(&mut self.reads.queued);
        self.reads.polling = Some(Poll { reads, responders: vec![self.node], last });
        self.poll_again(effects);
        self.count_responses(effects);
    }

    /// Sends the current poll to the voters that have not responded.
    pub(super) fn poll_again(&mut self, effects: &mut Effects<Message>) {
        let Some(poll) = &self.reads.polling else { return };
        let message = self.message(super::NO_BALLOT, Body::Poll { round: self.reads.round() });
        for voter in self.other_voters().filter(|voter| !poll.responders.contains(voter)) {
            effects.send(voter, After::Now, message);
        }
    }

    /// Responds to a poll with this member's highest accepted slot. Values that are not durable yet count too, which can only make the read
    /// wait for more.
    pub(super) fn on_poll(&self, from: NodeId, round: PollRound, effects: &mut Effects<Message>) {
        let (last, commit) = (self.log.last().max(self.commit), self.commit);
        let body = Body::Polled { round, last, commit };
        effects.send(from, After::Now, self.message(super::NO_BALLOT, body));
    }

    pub(super) fn on_polled(
        &mut self,
        from: NodeId,
        round: PollRound,
        last: Index,
        effects: &mut Effects<Message>,
    ) {
        if round != self.reads.round() {
            return; // for an earlier poll or an earlier incarnation
        }
        let Some(poll) = &mut self.reads.polling else { return };
        if !poll.responders.contains(&from) {
            poll.responders.push(from);
            if !mutated("paxos/single-read-of-what-is-known") {
                poll.last = poll.last.max(last);
            }
        }
        self.count_responses(effects);
    }

    fn count_responses(&mut self, effects: &mut Effects<Message>) {
        let Some(poll) = &self.reads.polling else { return };
        let responders = |voter| poll.responders.contains(&voter);
        // Always require a majority too: a minority that was misconfigured with smaller quorums could miss what the other members decide.
        if !self.quorums.holds(Phase::One, &self.membership, responders)
            || !self.membership.quorum_holds(responders)
        {
            return;
        }
        let Some(Poll { reads, last, .. }) = self.reads.polling.take() else { return };
        self.reads.waiting.extend(reads.into_iter().map(|(id, since)| (last, id, since)));
        if last > self.commit {
            self.timers.schedule_finish(true);
        }
        self.begin_poll(effects);
    }

    /// Completes the reads whose slots are committed.
    pub(super) fn complete_reads(&mut self, effects: &mut Effects<Message>) {
        let commit = self.commit;
        self.reads.waiting.retain(|(slot, id, _)| {
            if *slot <= commit {
                effects.reads.push((*id, Ok(*slot)));
            }
            *slot > commit
        });
    }

    /// Rejects all reads once the oldest has waited for the maximum election timeout, as no quorum is reachable. The node retries them.
    pub(super) fn refuse_old_reads(&mut self, effects: &mut Effects<Message>) {
        let oldest = self.reads.oldest();
        let timeout = self.timers.timing.election_timeout_max;
        if oldest.is_none_or(|oldest| self.timers.now.since(oldest) < timeout) {
            return;
        }
        let reads = &mut self.reads;
        let polled = reads.polling.take().map(|poll| poll.reads).unwrap_or_default();
        let unconfirmed = polled.into_iter().chain(reads.queued.drain(..)).map(|(id, _)| id);
        let waiting = reads.waiting.drain(..).map(|(_, id, _)| id);
        effects.reads.extend(unconfirmed.chain(waiting).map(|id| (id, Err(Refusal::NotLeader))));
    }
}
