//! [`Leadership`]: the state of a proposer, which proposes values, replicates them and counts
//! acceptances (Lamport 2001, section 3).

use std::collections::VecDeque;

use quorate_consensus_api::{
    After, Effects, Entry, EntryKind, Generation, Index, Membership, NodeId, ProposalId, Time,
    UnhashedTime, WriteSeq,
};
use quorate_engine::{HeartbeatTimer, ReadQueue, ReadRound};
use quorate_mutation::mutated;

use super::configurations::Configurations;
use super::peer::Peer;
use super::phase_one::PhaseOne;
use super::slots::Slots;
use super::{Body, LeaderInfo, Message, MultiPaxos, State};
use crate::log::Ballots as _;
use crate::quorum::Phase;
use crate::quorum_config::QuorumConfig;

/// The state of a proposer for the lifetime of one ballot.
#[derive(Clone, Hash, Debug)]
pub(super) struct Leadership {
    pub(super) ballot: Generation,
    /// The other members, sorted by node id.
    pub(super) peers: Vec<Peer>,
    /// The next slot to propose in. Nothing is proposed there before phase 1 has covered the slot.
    pub(super) next: Index,
    /// The voters' reports on the open slots.
    pub(super) phase_one: PhaseOne,
    /// The slot of the barrier: the no-op that follows all recovered values. Client proposals are
    /// accepted once this is set.
    barrier: Option<Index>,
    /// The last slot that is free for new values, because a quorum of its voters has reported no
    /// value.
    pub(super) free_upto: Index,
    /// The slots above the commit index that this member has durably accepted at this ballot.
    pub(super) own_votes: Slots,
    /// This member's pending writes, oldest first.
    pending_writes: VecDeque<OwnWrite>,
    /// The reads that wait for a quorum to confirm this leader.
    pub(super) reads: ReadQueue,
    /// The uncompacted slots in which this ballot has proposed no-ops.
    pub(super) noops: Slots,
    /// The timer of the periodic heartbeats.
    pub(super) heartbeats: HeartbeatTimer,
    /// The last time at which no chosen slot was missing. See
    /// [`is_stuck_on_chosen_slot`](MultiPaxos::is_stuck_on_chosen_slot).
    complete_at: UnhashedTime,
    /// The ballot whose leader transferred leadership to this proposer, or zero.
    pub(super) transferred_from: Generation,
    /// A membership to propose in the next slot once all lower slots are chosen. Nothing else is
    /// proposed until then.
    pub(super) queued_membership: Option<Box<(ProposalId, Membership)>>,
    /// Entries that wait for a slot. Bounded by the members' limits on proposals in flight.
    pub(super) queue: VecDeque<Entry>,
}

/// A write of the proposer's own proposals in `first..=last`. The write counts as the proposer's
/// vote for those slots once it is durable.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct OwnWrite {
    pub(super) seq: WriteSeq,
    pub(super) first: Index,
    pub(super) last: Index,
}

impl Leadership {
    /// Creates the state of the proposer `node` at the start of phase 1. `last` is the highest slot
    /// in which `node` has accepted a value.
    pub(super) fn new(
        node: NodeId,
        ballot: Generation,
        transferred_from: Generation,
        configurations: &Configurations,
        commit: Index,
        last: Index,
        now: Time,
    ) -> Self {
        let others = configurations
            .members()
            .into_iter()
            .filter(|member| *member != node);
        let mut phase_one = PhaseOne::new(configurations.voters(), last);
        phase_one.expect_own_report(node);
        Self {
            ballot,
            peers: others
                .map(|id| Peer::new(id, configurations.in_force().store(id), commit.next(), now))
                .collect(),
            next: commit.next(),
            phase_one,
            barrier: None,
            free_upto: Index::ZERO,
            own_votes: Slots::default(),
            pending_writes: VecDeque::new(),
            reads: ReadQueue::default(),
            noops: Slots::default(),
            heartbeats: HeartbeatTimer::new(now),
            complete_at: UnhashedTime(now),
            transferred_from,
            queued_membership: None,
            queue: VecDeque::new(),
        }
    }

    /// Returns the slot of the barrier no-op, or `None` while this leader accepts no client
    /// proposals.
    pub(super) const fn barrier(&self) -> Option<Index> {
        self.barrier
    }

    /// Returns the time at which the next heartbeat is due.
    pub(super) const fn next_heartbeat(&self) -> Time {
        self.heartbeats.due()
    }

    /// Marks the slots `slot..=upto` as free. Returns `true` on the first call, when the caller
    /// must propose the barrier in `slot`.
    pub(super) fn mark_free(&mut self, slot: Index, upto: Index) -> bool {
        self.free_upto = upto;
        let is_first = self.barrier.is_none();
        self.barrier = self.barrier.or(Some(slot));
        is_first
    }

    pub(super) fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    /// Returns the newest read confirmation round that `member` has acknowledged. `node` is this
    /// leader's id.
    pub(super) fn round_of(&self, node: NodeId, member: NodeId) -> u64 {
        if member == node {
            return self.reads.newest().0;
        }
        self.peer(member).map_or(0, |peer| peer.round.0)
    }

    /// Returns the slots above the commit index that `member` has durably accepted at this ballot.
    /// `node` is this leader's id.
    pub(super) fn votes(&self, node: NodeId, member: NodeId) -> Option<&Slots> {
        if member == node {
            Some(&self.own_votes)
        } else {
            self.peer(member).map(|peer| &peer.acked)
        }
    }

    /// Returns the number of members that have accepted any slot above the commit index.
    fn members_with_votes(&self) -> usize {
        usize::from(!self.own_votes.is_empty())
            + self
                .peers
                .iter()
                .filter(|peer| !peer.acked.is_empty())
                .count()
    }

    /// Discards the votes up to the new commit index `index`, and the no-op ranges up to
    /// `compacted`.
    pub(super) fn discard_votes_upto(&mut self, index: Index, compacted: Index) {
        self.noops.drop_upto(compacted);
        self.own_votes.drop_upto(index);
        for peer in &mut self.peers {
            peer.acked.drop_upto(index);
        }
    }

    /// Returns true if `commit` covers a slot in which this leader has not proposed, which proves
    /// that another leader has replaced it.
    pub(super) fn is_overtaken(&self, commit: Index) -> bool {
        self.barrier().is_some() && commit >= self.next
    }

    /// Returns the leader state that heartbeats and phase 2 requests carry.
    pub(super) fn info(&self, commit: Index, sizes: QuorumConfig) -> LeaderInfo {
        LeaderInfo {
            commit,
            barrier: self.barrier().unwrap_or_default(),
            round: self.reads.newest(),
            sizes,
        }
    }

    /// Returns this member's pending writes, for the invariant checks.
    pub(super) fn pending_writes(&self) -> impl Iterator<Item = OwnWrite> + '_ {
        self.pending_writes.iter().copied()
    }
}

impl MultiPaxos {
    pub(super) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        let State::Proposing(leading) = &mut self.state else {
            return None;
        };
        leading.peers.iter_mut().find(|peer| peer.id == id)
    }

    /// Proposes a value in the next slot at this ballot. This member accepts the value first, and
    /// writes it in parallel with replication.
    pub(super) fn propose(&mut self, mut entry: Entry, effects: &mut Effects<Message>) {
        let State::Proposing(leading) = &mut self.state else {
            return;
        };
        let slot = leading.next;
        entry.generation = leading.ballot;
        entry.index = slot;
        leading.next = slot.next();
        if entry.kind == EntryKind::Noop && entry == Entry::noop(leading.ballot, slot) {
            leading.noops.insert(slot, slot);
        }
        let seq = self.log.put(self.timers.now, entry, effects);
        if mutated("paxos/own-vote-before-sync") {
            leading.own_votes.insert(slot, slot);
        }
        match leading.pending_writes.back_mut() {
            Some(newest) if newest.seq == seq && newest.last.next() == slot => newest.last = slot,
            _ => leading.pending_writes.push_back(OwnWrite {
                seq,
                first: slot,
                last: slot,
            }),
        }
    }

    /// Counts this member's own votes for the writes up to `durable`.
    pub(super) fn on_own_votes_durable(&mut self, durable: WriteSeq) {
        let commit = self.commit;
        let State::Proposing(leading) = &mut self.state else {
            return;
        };
        while let Some(OwnWrite { seq, first, last }) = leading.pending_writes.front().copied()
            && seq <= durable
        {
            leading.pending_writes.pop_front();
            leading.own_votes.insert(first.max(commit.next()), last);
        }
    }

    /// Returns true if a quorum has accepted this ballot's proposal in `slot`.
    pub(super) fn has_quorum_at(&self, slot: Index) -> bool {
        let State::Proposing(leading) = &self.state else {
            return false;
        };
        let accepted = |voter| {
            leading
                .votes(self.node, voter)
                .is_some_and(|votes| votes.contains(slot))
        };
        self.quorums
            .holds(Phase::Two, self.configurations.at(slot), accepted)
    }

    /// Advances the commit index over the consecutive slots that a quorum has accepted at this
    /// ballot. Returns true if the index advanced but not to the end of the log. The caller then
    /// calls again, because the next slots may have a quorum of different voters.
    pub(super) fn advance_chosen(&mut self, effects: &mut Effects<Message>) -> bool {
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
            return false;
        };
        let members = configurations.at(commit.next());
        if leading.members_with_votes() < quorums.size(Phase::Two, members.voters().len()) {
            return false; // the common case, and cheaper than computing the quorum's match index
        }
        let contiguous_end = |voter| {
            leading
                .votes(node, voter)
                .map_or(0, |votes| votes.contiguous_end(commit).0)
        };
        let chosen = quorums
            .reached(Phase::Two, members, scratch, contiguous_end)
            .map(Index);
        let Some(chosen) = chosen.filter(|chosen| *chosen > commit) else {
            return false;
        };
        let chosen = chosen.min(configurations.last_with_same_voters(commit.next()));
        self.commit_upto(chosen, effects);
        chosen < self.log.last()
    }

    /// Records the contact time, read confirmation round and commit index from a peer's response.
    #[inline]
    pub(super) fn on_peer_response(
        &mut self,
        from: NodeId,
        ballot: Generation,
        round: ReadRound,
        commit: Index,
    ) {
        let State::Proposing(leading) = &mut self.state else {
            return;
        };
        let now = self.timers.now;
        let newest = leading.reads.newest();
        if leading.ballot == ballot
            && let Some(peer) = leading.peers.iter_mut().find(|peer| peer.id == from)
        {
            peer.record_response(now);
            peer.round = peer.round.max(round.min(newest));
            peer.update_commit(commit);
        }
    }

    /// Records that a message has arrived from a peer that follows this proposer.
    pub(super) fn record_contact(&mut self, from: NodeId) {
        let now = self.timers.now;
        if let Some(peer) = self.peer_mut(from) {
            peer.record_response(now);
        }
    }

    /// Records that a member has durably accepted this ballot's proposals in `first..=last`. Each
    /// slot counts individually: a gap between two acknowledgements is not acknowledged (oxia
    /// #1239).
    pub(super) fn on_accepted(
        &mut self,
        from: NodeId,
        ballot: Generation,
        first: Index,
        last: Index,
    ) {
        let commit = self.commit;
        let mut counts = self.leads(ballot);
        counts |= mutated("paxos/ack-of-another-ballot");
        if !counts || first == Index::ZERO || first > last || last > self.log.last() {
            return;
        }
        if mutated("paxos/votes-not-voters") {
            let State::Proposing(leading) = &mut self.state else {
                return;
            };
            let is_repeated = leading
                .peer(from)
                .is_some_and(|peer| peer.acked.contains(first));
            let other = leading
                .peers
                .iter_mut()
                .find(|peer| is_repeated && !peer.acked.contains(first));
            if let Some(other) = other {
                other.acked.insert(first, last);
            }
        }
        if let Some(peer) = self.peer_mut(from) {
            peer.record_accepted(first, last, commit);
        }
    }

    /// Handles a heartbeat response, which may show that entries in flight are lost.
    /// `durable_commit` is the commit index that the peer has persisted.
    pub(super) fn on_heartbeat_response(
        &mut self,
        from: NodeId,
        ballot: Generation,
        durable_commit: Index,
    ) {
        if self.leads(ballot)
            && let Some(peer) = self.peer_mut(from)
        {
            peer.durable_commit = peer.durable_commit.max(durable_commit);
            peer.on_heartbeat_response();
        }
    }

    pub(super) fn on_unreachable(&mut self, id: NodeId) {
        if let Some(peer) = self.peer_mut(id) {
            peer.on_unreachable();
        }
    }

    /// Handles a new connection to a peer. A leader sends a heartbeat at once, and a member without
    /// a leader may campaign early.
    pub(super) fn on_connected(&mut self, id: NodeId, effects: &mut Effects<Message>) {
        self.schedule_early_campaign();
        let State::Proposing(leading) = &self.state else {
            return;
        };
        if self.has_promises() && leading.peer(id).is_some() {
            let body = Body::Heartbeat(leading.info(self.commit, self.acceptor.quorum_config()));
            effects.send(
                id,
                After::Now,
                Message {
                    ballot: leading.ballot,
                    body,
                },
            );
        }
    }

    /// Sends heartbeats, or steps down if no quorum has responded within an election timeout
    /// (omnipaxos 0.2.4), if the disk hangs, or if a chosen slot stays missing.
    pub(super) fn on_heartbeat_due(&mut self, effects: &mut Effects<Message>) {
        let is_disk_hung = self.log.is_disk_hung(self.timers.now, &self.timers.timing);
        if !self.has_quorum_contact() || is_disk_hung {
            return self.step_down(effects);
        }
        if self.is_stuck_on_chosen_slot() {
            self.step_down(effects);
            if self.learner.knows_of(self.commit.next()) {
                // Delay the next election, so that a member that has the slot starts the next
                // ballot.
                self.timers.election =
                    self.timers.election + self.timers.timing.election_timeout_max;
            }
            return;
        }
        let is_changing = self.configurations.takes_effect_at().is_some();
        self.transfer.ask_again();
        if let State::Proposing(leading) = &mut self.state {
            let now = self.timers.now;
            leading.heartbeats.restart(now, &self.timers.timing);
            leading.peers.iter_mut().for_each(Peer::expect_response);
            leading.phase_one.ask_again();
            let timeout = self.timers.timing.election_timeout_max;
            // Keep removed members until the change is complete, so that they learn of its end.
            leading
                .peers
                .retain(|peer| is_changing || !peer.may_be_dropped(now, timeout));
        }
        self.catch_up(effects);
        self.send_heartbeats(effects);
    }

    /// Postpones the periodic heartbeats after an acceptance from every peer, unless
    /// [`on_heartbeat_due`](Self::on_heartbeat_due) has more to do than to keep contact: it renews
    /// the lease, detects a hung disk, and drops removed peers. A change of voters also needs the
    /// persisted commit indexes, which only heartbeat responses report.
    pub(super) fn postpone_heartbeats(&mut self) {
        let Self {
            state: State::Proposing(leading),
            configurations,
            lease,
            log,
            timers,
            ..
        } = self
        else {
            return;
        };
        leading.heartbeats.postpone_if(&timers.timing, |slot| {
            let needs_no_heartbeat = |peer: &Peer| {
                peer.is_complete_upto(slot)
                    && peer.leaving.is_none()
                    && peer.durable_commit >= configurations.effective_from()
            };
            leading.peers.iter().all(needs_no_heartbeat)
                && lease.is_none()
                && !log.is_disk_hung(timers.now, &timers.timing)
        });
    }

    /// Returns true if a slot that a member reported as chosen has been missing for an election
    /// timeout. Nothing can be applied without the slot, while this proposer's heartbeats keep the
    /// other members from electing a new leader. There are two causes:
    ///
    /// * No member knows any more that the slot is chosen, because the commit index is kept in
    ///   memory and lost in crashes. The values are still in the logs, and a new ballot adopts
    ///   them. The current ballot cannot, even if it has proposed in the slot: the leader does not
    ///   send the slot to the member that reported it as chosen.
    /// * The slot does not arrive, because this member's disk is full or it needs a large snapshot.
    ///   The member catches up as a follower.
    fn is_stuck_on_chosen_slot(&mut self) -> bool {
        let slot = self.commit.next();
        let is_catching_up = self.learner.knows_of(slot) && self.learner.has_moved(self.commit);
        let State::Proposing(leading) = &mut self.state else {
            return false;
        };
        let is_in_flight = self.log.ballot_at(slot) == Some(leading.ballot)
            && leading.peers.iter().all(|peer| peer.commit < slot);
        if is_catching_up || slot >= leading.next || is_in_flight {
            leading.complete_at = UnhashedTime(self.timers.now);
        }
        self.timers.is_long_ago(leading.complete_at.0)
    }

    /// Returns true once a phase 1 quorum has promised. No heartbeat, commit index or proposal is
    /// sent before that.
    pub(super) fn has_promises(&self) -> bool {
        let State::Proposing(leading) = &self.state else {
            return false;
        };
        leading.barrier().is_some() || self.has_quorum_of_promises(&leading.phase_one)
    }

    #[cold]
    fn has_quorum_of_promises(&self, phase_one: &PhaseOne) -> bool {
        let members = self.configurations.at(self.commit.next());
        self.quorums
            .holds(Phase::One, members, |voter| phase_one.has_promised(voter))
    }

    /// Sends a heartbeat to every peer, which also confirms pending reads and renews the lease.
    pub(super) fn send_heartbeats(&mut self, effects: &mut Effects<Message>) {
        if !self.has_promises() {
            return;
        }
        let now = self.timers.now;
        let lease = self.lease;
        let State::Proposing(leading) = &mut self.state else {
            return;
        };
        if let Some(lease) = lease {
            leading.reads.begin_round(now, lease);
        }
        leading.reads.was_asked(leading.reads.newest());
        let info = leading.info(self.commit, self.acceptor.quorum_config());
        for peer in &mut leading.peers {
            // Do not announce slots whose proposals have not been sent yet. The peer would treat
            // them as lost, and request them.
            let commit = if peer.loading {
                info.commit.min(peer.next.prev())
            } else {
                info.commit
            };
            peer.commit_sent = commit;
            let body = Body::Heartbeat(LeaderInfo { commit, ..info });
            effects.send(
                peer.id,
                After::Now,
                Message {
                    ballot: leading.ballot,
                    body,
                },
            );
        }
    }

    /// Returns true if a phase 2 quorum responded within the minimum election timeout. Until the
    /// barrier, a phase 1 quorum is needed too.
    pub(super) fn has_quorum_contact(&self) -> bool {
        let State::Proposing(leading) = &self.state else {
            return false;
        };
        let is_active = |member| {
            let contact = leading
                .peer(member)
                .map(|peer| peer.contact.0.max(peer.transmission.0));
            member == self.node || contact.is_some_and(|contact| !self.timers.is_long_ago(contact))
        };
        let has_active_quorum = |phase| {
            self.configurations
                .in_use()
                .all(|membership| self.quorums.holds(phase, membership, is_active))
        };
        has_active_quorum(Phase::Two)
            && (leading.barrier().is_some() || has_active_quorum(Phase::One))
    }
}
