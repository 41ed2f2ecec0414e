//! [`ReadQueue`]: a leader's pending linearizable reads, for the read index protocol and leases
//! (Ongaro's thesis, section 6.4).
//!
//! Each engine decides which quorum must respond. This module has the shared rules for which reads
//! a response confirms.

use std::collections::VecDeque;
use std::time::Duration;

use quorate_consensus_api::{Effects, Index, ReadId, Refusal, Time, UnhashedTime, wire};
use quorate_mutation::mutated;

/// A sequence number for the reads of a leader's term. A message carries the newest number and its
/// response echoes the number, so a response confirms exactly the reads that began before the
/// message was sent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ReadRound(pub u64);

wire!(ReadRound { 0 });

/// A leader's pending linearizable reads, which wait for a quorum to confirm the leadership (read
/// index; Ongaro's thesis, section 6.4).
///
/// Each read gets a [`ReadRound`] number, and every message to a peer carries the newest number. A
/// peer that echoes a read's number, or a higher number, still followed this leader after the read
/// began. A round of echoes from a quorum confirms all reads that were pending when the round
/// began. Rounds overlap, so a read does not wait for the round trip of an earlier read.
///
/// A leader never reuses a number within its term, and the engine must ignore echoes from other
/// terms. A delayed or duplicated echo therefore cannot confirm a later read (etcd-io/raft#397).
#[derive(Clone, Hash, Default, Debug)]
pub struct ReadQueue {
    /// The number of the newest read or lease round.
    newest: ReadRound,
    /// The newest number sent to a quorum.
    sent: ReadRound,
    /// The highest number that a quorum has echoed.
    confirmed: ReadRound,
    waiting: VecDeque<PendingRead>,
    /// The start times of the heartbeat rounds that may prove a lease, oldest first.
    lease_rounds: VecDeque<(ReadRound, UnhashedTime)>,
}

/// A pending read.
#[derive(Clone, Copy, Hash, Debug)]
struct PendingRead {
    id: ReadId,
    round: ReadRound,
    /// The read index: the reading node must have applied up to it.
    index: Index,
}

impl ReadQueue {
    /// Returns the newest number, which outgoing messages must carry.
    pub const fn newest(&self) -> ReadRound {
        self.newest
    }

    /// Returns whether no read is pending.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds a read with the read index `index`, which must cover the commit index and the log that
    /// the leader had when it was elected.
    pub fn push(&mut self, id: ReadId, index: Index) {
        self.newest.0 += 1;
        if mutated("reads/number-used-twice") {
            self.newest.0 = self.newest.0.saturating_sub(1).max(1);
        }
        self.waiting.push_back(PendingRead {
            id,
            round: self.newest,
            index,
        });
    }

    /// Starts a heartbeat round for the lease at `now`. An echo of the round proves that the peer
    /// followed no other leader until `now`. Rounds older than `max_age` are dropped, and no longer
    /// prove a lease.
    pub fn begin_round(&mut self, now: Time, max_age: Duration) {
        self.newest.0 += 1;
        self.lease_rounds
            .push_back((self.newest, UnhashedTime(now)));
        while self
            .lease_rounds
            .front()
            .is_some_and(|(_, at)| now.since(at.0) >= max_age)
        {
            self.lease_rounds.pop_front();
        }
    }

    /// Returns the start time of the newest lease round at or below `echoed`, the number that a
    /// quorum has echoed.
    pub fn round_began(&self, echoed: ReadRound) -> Option<Time> {
        self.lease_rounds
            .iter()
            .rev()
            .find(|(round, _)| *round <= echoed)
            .map(|(_, at)| at.0)
    }

    /// Returns whether a quorum's echo of `echoed` proves a lease: the round *began* less than
    /// `lease` ago, so the quorum still rejects other candidates (Ongaro's thesis, section 6.4.1).
    ///
    /// The age is measured from the start of the round to the time of the current step, so a pause
    /// of this process only shortens the lease.
    pub fn proves_lease(&self, echoed: ReadRound, now: Time, lease: Duration) -> bool {
        self.round_began(echoed)
            .is_some_and(|began| now.since(began) < lease)
    }

    /// Returns whether the waiting reads need a new round of messages.
    pub fn is_round_due(&self) -> bool {
        self.waiting
            .back()
            .is_some_and(|read| read.round > self.confirmed.max(self.sent))
    }

    /// Records that `round` or a higher number was sent to a quorum.
    pub fn was_asked(&mut self, round: ReadRound) {
        self.sent = self.sent.max(round);
    }

    /// Renumbers all pending reads after the voters have changed, because echoes of the old voters
    /// prove nothing about the new voters.
    pub fn begin_anew(&mut self, commit: Index) {
        for read in &mut self.waiting {
            self.newest.0 += 1;
            read.round = self.newest;
            read.index = read.index.max(commit);
        }
    }

    /// Records that a quorum has echoed `echoed`. Responds, in order, to the confirmed reads whose
    /// read index is at most `commit`.
    pub fn answer<M>(&mut self, echoed: ReadRound, commit: Index, effects: &mut Effects<M>) {
        self.confirmed = self.confirmed.max(echoed);
        while let Some(read) = self.waiting.front()
            && read.round <= self.confirmed
            && read.index <= commit
        {
            effects.reads.push((read.id, Ok(read.index)));
            self.waiting.pop_front();
        }
    }

    /// Rejects all pending reads, because this member is no longer the leader.
    pub fn refuse_all<M>(&mut self, effects: &mut Effects<M>) {
        effects.reads.extend(
            self.waiting
                .drain(..)
                .map(|read| (read.id, Err(Refusal::NotLeader))),
        );
    }

    /// Asserts the queue's invariants, including that no read index is below `index_min`. Returns
    /// the number of invariants checked.
    pub fn check(&self, index_min: Index) -> u64 {
        assert!(
            self.sent <= self.newest,
            "no read round is sent before it has begun"
        );
        assert!(
            self.confirmed <= self.newest,
            "only reads that have begun are confirmed"
        );
        let mut invariants = 2;
        let mut earlier = None;
        for read in &self.waiting {
            assert!(
                earlier < Some((read.round, read.index)),
                "reads wait in order"
            );
            assert!(
                read.index >= index_min,
                "no read index is below the leader's first entry"
            );
            earlier = Some((read.round, read.index));
            invariants += 2;
        }
        invariants
    }

    /// Asserts the invariants of a step from `before` to `after` within a leader's term. Returns
    /// the number of invariants checked.
    pub fn check_step(before: &Self, after: &Self) -> u64 {
        assert!(
            before.newest <= after.newest,
            "read round numbers are never reused"
        );
        assert!(
            before.confirmed <= after.confirmed,
            "the confirmed read round never decreases"
        );
        2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn completed_reads(reads: &mut ReadQueue, echoed: u64, commit: u64) -> Vec<(u64, u64)> {
        let before = reads.clone();
        let mut effects = Effects::<()>::new();
        reads.answer(ReadRound(echoed), Index(commit), &mut effects);
        assert!(reads.check(Index(1)) >= 2 && ReadQueue::check_step(&before, reads) == 2);
        let answer = |(id, answer): (ReadId, Result<Index, Refusal>)| {
            (id.0, answer.map_or(0, |index| index.0))
        };
        effects.reads.into_iter().map(answer).collect()
    }

    #[test]
    fn echo_confirms_only_reads_before_its_message() {
        let mut reads = ReadQueue::default();
        reads.push(ReadId(7), Index(4));
        let sent = reads.newest();
        reads.push(ReadId(8), Index(4));
        assert_eq!(completed_reads(&mut reads, 0, 4), []);
        assert_eq!(completed_reads(&mut reads, sent.0, 4), [(7, 4)]);
        assert_eq!(
            completed_reads(&mut reads, sent.0, 9),
            [],
            "the same echo, again"
        );
        assert_eq!(completed_reads(&mut reads, sent.0 + 1, 9), [(8, 4)]);
        assert!(reads.is_empty());
    }

    #[test]
    fn confirmed_read_waits_until_read_index_is_committed() {
        let mut reads = ReadQueue::default();
        reads.push(ReadId(1), Index(6));
        assert_eq!(completed_reads(&mut reads, 1, 5), []);
        assert_eq!(completed_reads(&mut reads, 0, 6), [(1, 6)]);
    }

    #[test]
    fn next_round_is_due_while_previous_round_is_in_flight() {
        let mut reads = ReadQueue::default();
        assert!(!reads.is_round_due());
        reads.push(ReadId(1), Index(1));
        assert!(reads.is_round_due());
        reads.was_asked(reads.newest());
        assert!(!reads.is_round_due());
        reads.push(ReadId(2), Index(1));
        assert!(reads.is_round_due());
        assert_eq!(completed_reads(&mut reads, 1, 1), [(1, 1)]);
        assert!(reads.is_round_due());
        reads.was_asked(ReadRound(0));
        assert!(
            reads.is_round_due(),
            "an earlier round does not cover the new read"
        );
        reads.was_asked(reads.newest());
        assert_eq!(completed_reads(&mut reads, 2, 1), [(2, 1)]);
        assert!(!reads.is_round_due());
    }

    #[test]
    fn renumbered_reads_keep_order_and_need_new_echoes() {
        let mut reads = ReadQueue::default();
        reads.push(ReadId(1), Index(3));
        reads.push(ReadId(2), Index(8));
        let old = reads.newest();
        reads.begin_anew(Index(5));
        assert_eq!(completed_reads(&mut reads, old.0, 9), []);
        let new = reads.newest();
        assert_eq!(completed_reads(&mut reads, new.0, 9), [(1, 5), (2, 8)]);
    }

    #[test]
    fn lease_starts_at_newest_echoed_round() {
        let mut reads = ReadQueue::default();
        let second = Duration::from_secs(1);
        for at in 1..=3 {
            reads.begin_round(Time::ZERO + second * at, second * 2);
        }
        assert_eq!(
            reads.round_began(ReadRound(3)),
            Some(Time::ZERO + second * 3)
        );
        assert_eq!(
            reads.round_began(ReadRound(2)),
            Some(Time::ZERO + second * 2)
        );
        assert_eq!(
            reads.round_began(ReadRound(1)),
            None,
            "too old to prove anything"
        );
        let holds =
            |echoed, at| reads.proves_lease(ReadRound(echoed), Time::ZERO + second * at, second);
        assert_eq!(
            [holds(3, 3), holds(3, 4), holds(2, 3), holds(1, 2)],
            [true, false, false, false]
        );
    }

    #[test]
    fn refuse_all_rejects_pending_reads() {
        let mut reads = ReadQueue::default();
        reads.push(ReadId(1), Index(1));
        let mut effects = Effects::<()>::new();
        reads.refuse_all(&mut effects);
        assert_eq!(effects.reads, [(ReadId(1), Err(Refusal::NotLeader))]);
        assert!(reads.is_empty());
    }
}
