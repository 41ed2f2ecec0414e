//! Linearizable quorum reads, without a leader and without writing. The reader asks a quorum for
//! each member's highest accepted slot. The read waits until all slots up to the maximum are chosen
//! and applied.
//!
//! A write that completed before the read began was accepted by a phase 2 quorum. Every phase 1
//! quorum shares a member with that quorum, and that member reports the write's slot or a higher
//! slot (Charapko, Ailijiang, Demirbas 2019, "Linearizable Quorum Reads in Paxos"). The reported
//! slots may still be open. Their proposer or the reader then finishes them first, because another
//! read may see their values as chosen (CASSANDRA-12126).

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use quorate_consensus_api::quorum::Vote;
use quorate_consensus_api::{
    After, Effects, Index, LostTail, NodeId, ReadId, Refusal, Time, UnhashedTime,
};
use quorate_mutation::mutated;

use super::membership::Rights;
use super::{Body, Message, Paxos, PollRound};
use crate::quorum::Phase;

/// The pending reads of one member. A *poll* is one round of quorum read requests. Polls overlap,
/// so a read does not wait for the round trip of an earlier read.
#[derive(Clone, Hash, Debug)]
pub(super) struct Reads {
    /// Number of polls started so far.
    polls: u64,
    /// The offset of all poll ids. It is random for each incarnation, so that a response to an
    /// earlier incarnation's poll does not count (tsoracle #224).
    base: PollOffset,
    /// The polls in flight, oldest first. Their numbers are consecutive, and end at `polls`.
    polling: VecDeque<Poll>,
    /// Reads that wait until the commit index reaches their slot.
    waiting: Vec<WaitingRead>,
}

/// A read to whose poll a quorum has responded.
#[derive(Clone, Hash, Debug)]
struct WaitingRead {
    /// The highest slot that the quorum has reported, which is the read index.
    slot: Index,
    id: ReadId,
    /// The arrival time of the read.
    since: UnhashedTime,
}

/// A poll in flight: its read with the arrival time, the voters that have responded, and the
/// highest slot reported.
#[derive(Clone, Hash, Debug)]
struct Poll {
    read: ReadId,
    since: UnhashedTime,
    responders: Vec<NodeId>,
    /// The responders that may have lost a value which this member lacks too.
    torn: Vec<NodeId>,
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
        Self {
            polls: 0,
            base: PollOffset(base),
            polling: VecDeque::new(),
            waiting: Vec::new(),
        }
    }

    /// Returns the highest slot that a read waits for.
    pub(super) fn target(&self) -> Index {
        self.waiting
            .iter()
            .map(|read| read.slot)
            .max()
            .unwrap_or_default()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.polling.is_empty() && self.waiting.is_empty()
    }

    /// Returns the id of the newest poll.
    const fn round(&self) -> PollRound {
        PollRound(self.base.0.wrapping_add(self.polls))
    }

    /// Returns the arrival time of the oldest pending read.
    fn oldest(&self) -> Option<Time> {
        let polled = self.polling.front().map(|poll| poll.since.0);
        polled
            .into_iter()
            .chain(self.waiting.iter().map(|read| read.since.0))
            .min()
    }
}

impl Paxos {
    /// Starts a poll for a linearizable read.
    pub(super) fn on_read(&mut self, read: ReadId, effects: &mut Effects<Message>) {
        self.begin_poll(read, UnhashedTime(self.timers.now), effects);
        self.poll_again(effects);
        self.count_responses();
    }

    /// Polls again for all pending reads, because the voters may have changed.
    pub(super) fn restart_reads(&mut self, effects: &mut Effects<Message>) {
        let waiting = std::mem::take(&mut self.reads.waiting);
        let polling = std::mem::take(&mut self.reads.polling);
        for read in waiting {
            self.begin_poll(read.id, read.since, effects);
        }
        for poll in polling {
            self.begin_poll(poll.read, poll.since, effects);
        }
        self.poll_again(effects);
        self.count_responses();
    }

    /// Adds a poll without sending it. A node that is not a member rejects the read instead.
    fn begin_poll(&mut self, read: ReadId, since: UnhashedTime, effects: &mut Effects<Message>) {
        if self.rights == Rights::None {
            return effects.reads.push((read, Err(Refusal::NotLeader)));
        }
        let last = self.log.last().max(self.commit);
        let is_torn = self.log.own_vote(self.commit) == Vote::Torn;
        self.reads.polls += 1;
        self.reads.polling.push_back(Poll {
            read,
            since,
            responders: vec![self.node],
            torn: Vec::from_iter(is_torn.then_some(self.node)),
            last,
        });
    }

    /// Sends the newest poll to the voters that have not responded. A response counts for the
    /// earlier polls too.
    pub(super) fn poll_again(&mut self, effects: &mut Effects<Message>) {
        let Some(poll) = self.reads.polling.back() else {
            return;
        };
        let message = self.message(
            super::NO_BALLOT,
            Body::Poll {
                round: self.reads.round(),
            },
        );
        for voter in self
            .other_voters()
            .filter(|voter| !poll.responders.contains(voter))
        {
            effects.send(voter, After::Now, message);
        }
    }

    /// Responds to a poll with this member's highest accepted slot. Values that are not durable yet
    /// count too, which can only make the read wait for more.
    pub(super) fn on_poll(&self, from: NodeId, round: PollRound, effects: &mut Effects<Message>) {
        if self.rights != Rights::Voter {
            return self.send_status(from, effects);
        }
        let last = self.log.last().max(self.commit);
        let commit = self.commit;
        let body = match self.log.lost_tail(commit) {
            None => Body::Polled {
                round,
                last,
                commit,
            },
            Some(tail) => Body::TornPolled {
                round,
                last,
                commit,
                tail,
            },
        };
        effects.send(from, After::Now, self.message(super::NO_BALLOT, body));
    }

    /// Counts a response for the poll `round`, and for all earlier polls in flight.
    pub(super) fn on_polled(
        &mut self,
        from: NodeId,
        round: PollRound,
        mut last: Index,
        tail: Option<LostTail>,
    ) {
        let is_torn = self.log.judge(tail, self.commit) == Vote::Torn;
        if let Some(tail) = tail.filter(|_| !is_torn) {
            last = last.max(tail.last.min(self.log.last()));
        }
        // This number is huge for a poll of an earlier incarnation.
        let newer_polls =
            usize::try_from(self.reads.round().0.wrapping_sub(round.0)).unwrap_or(usize::MAX);
        let answered = self.reads.polling.len().saturating_sub(newer_polls);
        let polls = self.reads.polling.range_mut(..answered).rev();
        for poll in polls.take_while(|poll| !poll.responders.contains(&from)) {
            poll.responders.push(from);
            poll.torn.extend(is_torn.then_some(from));
            if !mutated("paxos/single-read-of-what-is-known") {
                poll.last = poll.last.max(last);
            }
        }
        self.count_responses();
    }

    /// Ends the polls to which a quorum has responded.
    fn count_responses(&mut self) {
        while let Some(&Poll {
            read,
            since,
            ref responders,
            ref torn,
            last,
        }) = self.reads.polling.front()
        {
            let responders = |voter| responders.contains(&voter);
            let vote = |voter| match voter {
                _ if torn.contains(&voter) => Vote::Torn,
                _ if responders(voter) => Vote::Intact,
                _ => Vote::Absent,
            };
            // Always require a majority too: a minority that was misconfigured with smaller quorums
            // could miss what the other members decide.
            if !self.quorums.holds(Phase::One, &self.membership, responders)
                || !self.membership.quorum_holds(responders)
                || !self.quorums.includes_every_commit(&self.membership, vote)
            {
                return;
            }
            self.reads.polling.pop_front();
            self.reads.waiting.push(WaitingRead {
                slot: last,
                id: read,
                since,
            });
            if last > self.commit {
                self.timers.schedule_finish(true);
            }
        }
    }

    /// Completes the reads whose slots are committed.
    pub(super) fn complete_reads(&mut self, effects: &mut Effects<Message>) {
        let commit = self.commit;
        self.reads.waiting.retain(|read| {
            if read.slot <= commit {
                effects.reads.push((read.id, Ok(read.slot)));
            }
            read.slot > commit
        });
    }

    /// Rejects all reads once the oldest has waited for the maximum election timeout, as no quorum
    /// is reachable. The node retries them.
    pub(super) fn refuse_old_reads(&mut self, effects: &mut Effects<Message>) {
        let oldest = self.reads.oldest();
        let timeout = self.timers.timing.election_timeout_max;
        if oldest.is_none_or(|oldest| self.timers.now.since(oldest) < timeout) {
            return;
        }
        let reads = &mut self.reads;
        let unconfirmed = reads.polling.drain(..).map(|poll| poll.read);
        let waiting = reads.waiting.drain(..).map(|read| read.id);
        effects.reads.extend(
            unconfirmed
                .chain(waiting)
                .map(|id| (id, Err(Refusal::NotLeader))),
        );
    }
}
