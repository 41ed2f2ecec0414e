//! [`Leadership`]: a proposer with a ballot. It proposes values, sends them to the members, and counts acceptances (Lamport 2001, section 3).

use std::collections::VecDeque;

use consensus_api::mutation::mutated;
use consensus_api::{
    After, Effects, Entry, EntryKind, Generation, Index, Membership, NodeId, ProposalId, ReadQueue,
    ReadRound, Time, UnhashedTime, WriteSeq,
};

use super::configurations::Configurations;
use super::peer::Peer;
use super::phase_one::PhaseOne;
use super::slots::Slots;
use super::{Body, LeaderInfo, Message, MultiPaxos, State};
use crate::log::Ballots as _;
use crate::quorum::Phase;
use crate::quorum_config::QuorumConfig;

/// What a proposer keeps for as long as it holds its ballot.
#[derive(Clone, Hash, Debug)]
pub(super) struct Leadership {
    pub(super) ballot: Generation,
    /// The other members, by number.
    pub(super) peers: Vec<Peer>,
    /// The next slot to propose in. Never one that phase 1 has not covered.
    pub(super) next: Index,
    /// The voters' reports on the open slots.
    pub(super) phase_one: PhaseOne,
    /// The no-op in the first slot without an earlier value, once it is proposed: from then on proposals are taken.
    barrier: Option<Index>,
    /// Up to here a quorum of the voters has reported no value: these slots are free for new ones.
    pub(super) free_upto: Index,
    /// The slots above the chosen prefix that this member's own disk holds at this ballot.
    pub(super) own: Slots,
    /// Slots that are being written to this member's disk, oldest first: its own vote counts once it is durable.
    writing: VecDeque<(WriteSeq, Index, Index)>,
    pub(super) reads: ReadQueue,
    /// The slots in which this ballot proposes no-ops, as far as the log goes back.
    pub(super) noops: Slots,
    /// When the next heartbeat is due.
    pub(super) heartbeat: UnhashedTime,
    /// When it last waited for no chosen slot in vain: see [`is_stuck_on_chosen_slot`](MultiPaxos::is_stuck_on_chosen_slot).
    complete_at: UnhashedTime,
    /// The ballot whose leader transferred leadership to this one; zero if none did.
    pub(super) after: Generation,
    /// A membership to be proposed in the next slot, once all below are chosen. Until then nothing else is proposed.
    pub(super) membership: Option<Box<(ProposalId, Membership)>>,
    /// Entries that wait for a slot. Bounded by what the members may have under way.
    pub(super) queue: VecDeque<Entry>,
}

impl Leadership {
    pub(super) fn new(
        node: NodeId,
        (ballot, after): (Generation, Generation),
        configurations: &Configurations,
        (commit, last): (Index, Index),
        now: Time,
    ) -> Self {
        let others = configurations.members().into_iter().filter(|member| *member != node);
        let mut phase_one = PhaseOne::new(configurations.voters(), last);
        phase_one.expect_own_report(node);
        Self {
            ballot,
            peers: others
                .map(|id| Peer::new((id, configurations.in_force().store(id)), commit.next(), now))
                .collect(),
            next: commit.next(),
            phase_one,
            barrier: None,
            free_upto: Index::ZERO,
            own: Slots::default(),
            writing: VecDeque::new(),
            reads: ReadQueue::default(),
            noops: Slots::default(),
            heartbeat: UnhashedTime(now),
            complete_at: UnhashedTime(now),
            after,
            membership: None,
            queue: VecDeque::new(),
        }
    }

    /// The barrier, once proposals are taken.
    pub(super) const fn barrier(&self) -> Option<Index> {
        self.barrier
    }

    /// Slots from `slot` up to `upto` are free. Returns `true` the first time, when the barrier has to be proposed before them.
    pub(super) fn frees(&mut self, slot: Index, upto: Index) -> bool {
        self.free_upto = upto;
        let is_first = self.barrier.is_none();
        self.barrier = self.barrier.or(Some(slot));
        is_first
    }

    pub(super) fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id)
    }

    /// The newest read for which `member` has confirmed the leadership of this one, `node`.
    pub(super) fn round_of(&self, node: NodeId, member: NodeId) -> u64 {
        if member == node {
            return self.reads.newest().0;
        }
        self.peer(member).map_or(0, |peer| peer.round.0)
    }

    /// The slots this member has accepted at this ballot, durably, above the chosen prefix.
    pub(super) fn votes(&self, node: NodeId, member: NodeId) -> Option<&Slots> {
        if member == node { Some(&self.own) } else { self.peer(member).map(|peer| &peer.acked) }
    }

    /// How many members have accepted any slot above the chosen prefix.
    fn members_with_votes(&self) -> usize {
        usize::from(!self.own.is_empty()) + self.peers.iter().filter(|peer| !peer.acked.is_empty()).count()
    }

    /// Everything up to `index` is chosen: votes for it need not be kept. The log begins after `compacted`.
    pub(super) fn committed(&mut self, index: Index, compacted: Index) {
        self.noops.drop_upto(compacted);
        self.own.drop_upto(index);
        self.peers.iter_mut().for_each(|peer| peer.acked.drop_upto(index));
    }

    /// Whether slots were chosen in which this leader has not proposed yet: then another leader has replaced it.
    pub(super) fn is_overtaken(&self, commit: Index) -> bool {
        self.barrier().is_some() && commit >= self.next
    }

    pub(super) fn info(&self, commit: Index, sizes: QuorumConfig) -> LeaderInfo {
        LeaderInfo { commit, barrier: self.barrier().unwrap_or_default(), round: self.reads.newest(), sizes }
    }

    /// Slots that are being written to this member's disk, for the invariants.
    pub(super) fn writing(&self) -> impl Iterator<Item = (WriteSeq, Index, Index)> + '_ {
        self.writing.iter().copied()
    }
}

impl MultiPaxos {
    pub(super) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        let State::Proposing(leading) = &mut self.state else { return None };
        leading.peers.iter_mut().find(|peer| peer.id == id)
    }

    /// Proposes a value in the next slot, under this ballot. This member is the first to accept it: it writes the value to its own disk
    /// while it sends it to the others.
    pub(super) fn propose(&mut self, mut entry: Entry, effects: &mut Effects<Message>) {
        let State::Proposing(leading) = &mut self.state else { return };
        let slot = leading.next;
        entry.generation = leading.ballot;
        entry.index = slot;
        leading.next = slot.next();
        if entry.kind == EntryKind::Noop && entry == Entry::noop(leading.ballot, slot) {
            leading.noops.insert(slot, slot);
        }
        let seq = self.log.put(self.timers.now, entry, effects);
        if mutated("paxos/own-vote-before-sync") {
            leading.own.insert(slot, slot);
        }
        match leading.writing.back_mut() {
            Some((newest, _, last)) if *newest == seq && last.next() == slot => *last = slot,
            _ => leading.writing.push_back((seq, slot, slot)),
        }
    }

    /// This member's own votes count once they are durable.
    pub(super) fn on_own_votes_durable(&mut self, durable: WriteSeq) {
        let commit = self.commit;
        let State::Proposing(leading) = &mut self.state else { return };
        while let Some((seq, first, last)) = leading.writing.front().copied()
            && seq <= durable
        {
            leading.writing.pop_front();
            leading.own.insert(first.max(commit.next()), last);
        }
    }

    /// Whether a quorum has accepted what this ballot proposes in the slot.
    pub(super) fn has_quorum_at(&self, slot: Index) -> bool {
        let State::Proposing(leading) = &self.state else { return false };
        let accepted = |voter| leading.votes(self.node, voter).is_some_and(|votes| votes.contains(slot));
        self.quorums.holds(Phase::Two, self.configurations.at(slot), accepted)
    }

    /// A value is chosen once a quorum has accepted it, all at this ballot. Slots are chosen in any order, but only the chosen prefix is
    /// announced. Returns whether it has grown, but not to the end: the next slots may have a quorum of other voters.
    pub(super) fn advance_chosen(&mut self, effects: &mut Effects<Message>) -> bool {
        let (node, commit, quorums) = (self.node, self.commit, self.quorums);
        let Self { state: State::Proposing(leading), configurations, scratch, .. } = self else {
            return false;
        };
        let members = configurations.at(commit.next());
        if leading.members_with_votes() < quorums.size(Phase::Two, members.voters().len()) {
            return false; // after most steps, and cheaper to find out than how far a quorum has come
        }
        let reach = |voter| leading.votes(node, voter).map_or(0, |votes| votes.reach(commit).0);
        let chosen = quorums.reached(Phase::Two, members, scratch, reach).map(Index);
        let Some(chosen) = chosen.filter(|chosen| *chosen > commit) else { return false };
        let chosen = chosen.min(configurations.last_alike(commit.next()));
        self.commit_upto(chosen, effects);
        chosen < self.log.last()
    }

    /// Takes note of an answer to this proposer.
    #[inline]
    pub(super) fn hear_peer(&mut self, from: NodeId, ballot: Generation, round: ReadRound, commit: Index) {
        let State::Proposing(leading) = &mut self.state else { return };
        let (now, newest) = (self.timers.now, leading.reads.newest());
        if leading.ballot == ballot
            && let Some(peer) = leading.peers.iter_mut().find(|peer| peer.id == from)
        {
            (peer.contact, peer.answered) = (UnhashedTime(now), UnhashedTime(now));
            peer.round = peer.round.max(round.min(newest));
            peer.knows(commit);
        }
    }

    /// A message came from a member that follows this proposer.
    pub(super) fn contact(&mut self, from: NodeId) {
        let now = self.timers.now;
        if let Some(peer) = self.peer_mut(from) {
            (peer.contact, peer.answered) = (UnhashedTime(now), UnhashedTime(now));
        }
    }

    /// A member has durably accepted what this ballot proposes in these slots. Each slot counts by itself: slots between two
    /// acknowledgements are not acknowledged (oxia #1239).
    pub(super) fn on_accepted(&mut self, from: NodeId, ballot: Generation, first: Index, last: Index) {
        let commit = self.commit;
        let mut counts = self.leads(ballot);
        counts |= mutated("paxos/ack-of-another-ballot");
        if !counts || first == Index::ZERO || first > last || last > self.log.last() {
            return;
        }
        if mutated("paxos/votes-not-voters") {
            let State::Proposing(leading) = &mut self.state else { return };
            let is_repeated = leading.peer(from).is_some_and(|peer| peer.acked.contains(first));
            let other = leading.peers.iter_mut().find(|peer| is_repeated && !peer.acked.contains(first));
            other.into_iter().for_each(|other| other.acked.insert(first, last));
        }
        if let Some(peer) = self.peer_mut(from) {
            peer.accepted(first, last, commit);
        }
    }

    /// A member has answered a heartbeat: entries that were sent before it have arrived by now, or are lost.
    pub(super) fn on_heard(&mut self, from: NodeId, ballot: Generation, remembered: Index) {
        if self.leads(ballot)
            && let Some(peer) = self.peer_mut(from)
        {
            peer.remembered = peer.remembered.max(remembered);
            peer.heard();
        }
    }

    pub(super) fn on_unreachable(&mut self, id: NodeId) {
        if let Some(peer) = self.peer_mut(id) {
            peer.lost();
        }
    }

    /// This peer is reachable again: it is sent to before the next heartbeat.
    pub(super) fn on_connected(&mut self, id: NodeId, effects: &mut Effects<Message>) {
        self.hasten_by_place();
        let State::Proposing(leading) = &self.state else { return };
        if self.has_promises() && leading.peer(id).is_some() {
            let body = Body::Heartbeat(leading.info(self.commit, self.acceptor.sizes()));
            effects.send(id, After::Now, Message { ballot: leading.ballot, body });
        }
    }

    /// Time for a heartbeat, and to check whether this proposer may continue: a quorum must have answered within an election timeout
    /// (omnipaxos 0.2.4), and its own disk must not hang.
    pub(super) fn on_heartbeat_due(&mut self, effects: &mut Effects<Message>) {
        let is_disk_hung = self.log.is_disk_hung(self.timers.now, &self.timers.timing);
        if !self.has_quorum_contact() || is_disk_hung {
            return self.step_down(effects);
        }
        if self.is_stuck_on_chosen_slot() {
            self.step_down(effects);
            if self.learner.knows_of(self.commit.next()) {
                // A member that has the slot is to begin the next ballot.
                self.timers.election = self.timers.election + self.timers.timing.election_timeout_max;
            }
            return;
        }
        let next = self.timers.now + self.timers.timing.heartbeat;
        let is_changing = self.configurations.takes_effect_at().is_some();
        self.handover.ask_again();
        if let State::Proposing(leading) = &mut self.state {
            leading.heartbeat = UnhashedTime(next);
            leading.peers.iter_mut().for_each(Peer::expect_answer);
            leading.phase_one.ask_again();
            let (now, patience) = (self.timers.now, self.timers.timing.election_timeout_max);
            // Members that a change removes learn of its end, too.
            leading.peers.retain(|peer| is_changing || !peer.is_gone(now, patience));
        }
        self.catch_up(effects);
        self.send_heartbeats(effects);
    }

    /// Whether a slot that a member reported as chosen has been missing for an election timeout. Nothing is applied without it, while the
    /// heartbeats of this proposer keep the others from electing another. There are two causes:
    ///
    /// * No member knows any more that it is chosen: that is kept in memory, and lost in crashes. The values are still in the logs, and a
    ///   new ballot adopts them. This one cannot, even if it has proposed there itself: the member that reported the slot will not be
    ///   sent it.
    /// * It does not arrive: the disk of this member is full, or it needs a large snapshot. The member goes on learning as a follower.
    fn is_stuck_on_chosen_slot(&mut self) -> bool {
        let slot = self.commit.next();
        let is_coming = self.learner.knows_of(slot) && self.learner.has_moved(self.commit);
        let State::Proposing(leading) = &mut self.state else { return false };
        let is_under_way = self.log.ballot_at(slot) == Some(leading.ballot)
            && leading.peers.iter().all(|peer| peer.commit < slot);
        if is_coming || slot >= leading.next || is_under_way {
            leading.complete_at = UnhashedTime(self.timers.now);
        }
        self.timers.is_long_ago(leading.complete_at.0)
    }

    /// Whether a quorum has promised: before that, nothing is announced.
    pub(super) fn has_promises(&self) -> bool {
        let State::Proposing(leading) = &self.state else { return false };
        leading.barrier().is_some() || self.has_quorum_of_promises(&leading.phase_one)
    }

    #[cold]
    fn has_quorum_of_promises(&self, phase_one: &PhaseOne) -> bool {
        let members = self.configurations.at(self.commit.next());
        self.quorums.holds(Phase::One, members, |voter| phase_one.has_promised(voter))
    }

    pub(super) fn send_heartbeats(&mut self, effects: &mut Effects<Message>) {
        if !self.has_promises() {
            return;
        }
        let (now, lease) = (self.timers.now, self.lease);
        let State::Proposing(leading) = &mut self.state else { return };
        if let Some(lease) = lease {
            leading.reads.begin_round(now, lease);
        }
        leading.reads.was_asked(leading.reads.newest());
        let info = leading.info(self.commit, self.acceptor.sizes());
        for peer in &mut leading.peers {
            // A peer that hears of chosen slots whose proposals are yet to leave takes them for lost, and asks for them.
            let commit = if peer.filling { info.commit.min(peer.next.prev()) } else { info.commit };
            peer.commit_sent = commit;
            let body = Body::Heartbeat(LeaderInfo { commit, ..info });
            effects.send(peer.id, After::Now, Message { ballot: leading.ballot, body });
        }
    }

    /// Whether a quorum answered within the shortest election timeout; during phase 1, quorums of both phases.
    pub(super) fn has_quorum_contact(&self) -> bool {
        let State::Proposing(leading) = &self.state else { return false };
        let is_near = |member| {
            let contact = leading.peer(member).map(|peer| peer.contact.0);
            member == self.node || contact.is_some_and(|contact| !self.timers.is_long_ago(contact))
        };
        let near = |phase| move |membership: &Membership| self.quorums.holds(phase, membership, is_near);
        self.configurations.in_use().all(near(Phase::Two))
            && (leading.barrier().is_some() || self.configurations.in_use().all(near(Phase::One)))
    }
}
