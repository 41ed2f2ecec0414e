//! Linearizable reads by read index. The leader records its commit index, confirms that no other
//! leader had replaced it at that time, and responds with the index that the reader must apply
//! first.
//!
//! A write that completed before the read began is covered by the leader's commit index, unless the
//! write was chosen at a higher ballot. A phase 1 quorum would have promised that ballot earlier. A
//! phase 2 quorum that responds **after** the read began shares a member with that quorum, and that
//! member would have rejected this leader. Values of lower ballots are below the barrier no-op,
//! which reads wait for.
//!
//! A lease read needs no messages. With each response, a member grants the leader a period in which
//! the member promises nothing to other proposers. No phase 1 quorum can promise a higher ballot
//! until the grants of a phase 2 quorum have expired.

use quorate_consensus_api::{Effects, Generation, Index, NodeId, ReadId, Refusal};
use quorate_engine::ReadRound;
use quorate_mutation::mutated;

use super::{Message, MultiPaxos, State};
use crate::quorum::Phase;

impl MultiPaxos {
    /// Queues a linearizable read, or rejects it if this member is not a serving leader.
    pub(super) fn on_read(&mut self, id: ReadId, effects: &mut Effects<Message>) {
        if let State::Proposing(leading) = &mut self.state
            && let Some(mut barrier) = leading.barrier()
        {
            if mutated("paxos/read-below-the-barrier") {
                barrier = Index::ZERO;
            }
            leading.reads.push(id, self.commit.max(barrier));
        } else {
            effects.reads.push((id, Err(Refusal::NotLeader)));
        }
    }

    /// Serves a read from the lease, or as a linearizable read if there is no valid lease.
    pub(super) fn on_lease_read(&mut self, id: ReadId, effects: &mut Effects<Message>) {
        if self.has_lease() {
            effects.reads.push((id, Ok(self.commit)));
        } else {
            self.on_read(id, effects);
        }
    }

    /// Returns true if a phase 2 quorum has acknowledged a recent heartbeat round, and its grants
    /// are still valid. A leader that has started a transfer has no lease for the rest of its
    /// ballot, because its [`TakeOver`](super::Body::TakeOver) may arrive at any time.
    fn has_lease(&mut self) -> bool {
        let node = self.node;
        let commit = self.commit;
        let quorums = self.quorums;
        let now = self.timers.now;
        let mut has_transferred = self.transfer.began().is_some();
        has_transferred &= !mutated("paxos/lease-after-handing-over");
        let Self {
            state: State::Proposing(leading),
            configurations,
            scratch,
            lease: Some(lease),
            ..
        } = self
        else {
            return false;
        };
        let members = configurations.at(commit.next());
        let is_barrier_chosen = leading.barrier().is_some_and(|barrier| barrier <= commit);
        if !is_barrier_chosen || has_transferred {
            return false;
        }
        let round_of = |member| leading.round_of(node, member);
        let confirmed = quorums
            .reached(Phase::Two, members, scratch, round_of)
            .unwrap_or_default();
        leading
            .reads
            .proves_lease(ReadRound(confirmed), now, *lease)
    }

    /// Grants the leader a lease: this member promises nothing to other proposers for the minimum
    /// election timeout. The grant starts when the leader's message arrives, which is later than
    /// the start that the leader assumes.
    pub(super) fn grant_lease(&mut self) {
        self.lease_granted_until = self.timers.now + self.timers.timing.election_timeout_min;
    }

    /// Returns true if a lease that this member granted, in this or an earlier incarnation, may
    /// still be valid.
    pub(super) fn is_lease_granted(&self) -> bool {
        if mutated("paxos/lease-not-granted") {
            return false;
        }
        self.timers.now < self.lease_granted_until.max(self.timers.votes_from)
    }

    /// Returns true if the granted leases allow a promise to `proposer`. A valid lease allows it
    /// only if the lease was granted to `proposer` itself, or at the ballot `after`, whose leader
    /// gave up the lease by transferring leadership. A lease from an earlier incarnation allows
    /// nothing: it may belong to any member, even at a ballot that this member lost in the crash.
    pub(super) fn may_promise(&self, proposer: NodeId, after: Generation) -> bool {
        let promised = self.acceptor.promised();
        let mut is_transferred = after == promised;
        is_transferred |= mutated("paxos/any-hand-over-ends-a-lease");
        let is_free = promised.node == proposer || (is_transferred && after > Generation::ZERO);
        !self.is_lease_granted() || self.timers.now >= self.timers.votes_from && is_free
    }

    /// Returns true if a chosen entry or a leader's message may make this member promise `ballot`.
    /// That leader has a quorum of promises, but the quorum may not include any grantor of the
    /// current lease. The lease then has to expire first.
    pub(super) fn may_follow(&self, ballot: Generation) -> bool {
        ballot <= self.acceptor.promised() || self.may_promise(ballot.node, Generation::ZERO)
    }

    /// Completes the reads for which a quorum has confirmed the leadership.
    pub(super) fn complete_reads(&mut self, effects: &mut Effects<Message>) {
        let node = self.node;
        let commit = self.commit;
        let quorums = self.quorums;
        let Self {
            state: State::Proposing(leading),
            configurations,
            scratch,
            ..
        } = self
        else {
            return;
        };
        if leading.reads.is_empty() {
            return;
        }
        let members = configurations.at(commit.next());
        let round_of = |member| leading.round_of(node, member);
        let mut confirmed = quorums
            .reached(Phase::Two, members, scratch, round_of)
            .unwrap_or_default();
        if mutated("paxos/read-without-a-quorum") {
            confirmed = leading.reads.newest().0;
        }
        leading.reads.answer(ReadRound(confirmed), commit, effects);
    }
}
