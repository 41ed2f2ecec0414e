//! [`Raft`]: the engine's state, and the dispatch of events and messages to their handlers.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_consensus_api::quorum::Vote;
use quorate_consensus_api::{
    Capabilities, DurableState, Effects, Engine, EngineName, EngineStatus, Entry, Event,
    FlowLimits, Generation, Index, LogSummary, Membership, NodeId, Op, PeerProgress, Role, Setup,
    StartError, Time, UnhashedTime,
};
use quorate_engine::{
    ElectionTimers, HeartbeatTimer, LeadershipTransfer, MembershipChange, ReadQueue, TrackedLog,
};
use quorate_mutation::mutated;

use crate::config::RaftConfig;
use crate::election::Tally;
use crate::hard_state::HardState;
use crate::membership::EntryPosition;
use crate::progress::Peer;
use crate::replication::unsent_commit;
use crate::{Body, Message, Term, invariants, recovery};

/// The Raft consensus engine. The [crate documentation](crate) describes the protocol.
#[derive(Clone, Debug)]
pub struct Raft {
    pub(crate) node: NodeId,
    /// The members that apply while neither the log nor a snapshot holds a membership.
    pub(crate) initial_members: Membership,
    pub(crate) limits: FlowLimits,
    pub(crate) options: RaftConfig,

    pub(crate) term: Term,
    /// The candidate that this member voted for in this term.
    pub(crate) vote: Option<NodeId>,
    /// The leader of this term, once known. Kept after the leader stops responding, so that a
    /// second leader of the term is detected.
    pub(crate) leader: Option<NodeId>,
    pub(crate) log: TrackedLog,
    /// The active membership: the newest membership in the log, committed or not (thesis, section
    /// 4.1).
    pub(crate) membership: Membership,
    /// The position of the active membership's entry, or of the snapshot's last entry, or 0 for the
    /// initial membership.
    pub(crate) membership_at: EntryPosition,

    pub(crate) commit: Index,
    pub(crate) applied: Index,
    /// The generation last passed to `Effects::abort_below`.
    pub(crate) aborted_below: Generation,

    pub(crate) state: State,
    /// The membership change that this leader is executing.
    pub(crate) change: MembershipChange,
    /// The leadership transfer from this member to another member.
    pub(crate) transfer: LeadershipTransfer,
    pub(crate) timers: ElectionTimers,
    /// A reusable buffer for quorum calculations.
    pub(crate) scratch: Vec<u64>,
}

/// A member's role in its current term, with the state of that role.
#[derive(Clone, Hash, Debug)]
pub(crate) enum State {
    /// The member follows the leader, or waits for a leader.
    Follower {
        /// Whether the member currently follows a leader of this term.
        following: bool,
    },
    /// The member is collecting pre-votes.
    PreCandidate(Tally),
    /// The member is collecting votes.
    Candidate(Tally),
    /// The member is the leader.
    Leader(Leadership),
}

/// The volatile state of a leader.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Leadership {
    /// The progress of the other members, sorted by ID.
    pub(crate) peers: Vec<Peer>,
    /// The index of the term's first entry. Earlier entries are never committed by counting
    /// replicas (thesis, section 3.6.2).
    pub(crate) start: Index,
    /// The reads that wait for a quorum to confirm this leader.
    pub(crate) reads: ReadQueue,
    /// The timer of the periodic heartbeats.
    pub(crate) heartbeats: HeartbeatTimer,
}

impl Leadership {
    /// Returns the time at which the next heartbeat is due.
    const fn next_heartbeat(&self) -> Time {
        self.heartbeats.due()
    }
}

impl Engine for Raft {
    const NAME: EngineName = EngineName("raft");
    const CAPABILITIES: Capabilities = Capabilities {
        leader: true,
        leadership_transfer: true,
        membership_change: true,
        holes: false,
    };
    type Message = Message;
    type Options = RaftConfig;

    fn recover(setup: Setup<RaftConfig>, summary: &LogSummary) -> Result<Self, StartError> {
        recovery::recover(setup, summary)
    }

    fn step(&mut self, now: Time, event: Event<'_, Message>, effects: &mut Effects<Message>) {
        self.timers.now = self.timers.now.max(now);
        match event {
            Event::Message {
                from,
                message,
                entries,
            } => self.on_message(from, message, entries, effects),
            Event::Propose(entry) => self.on_propose(entry, effects),
            Event::Read(id) => self.on_read(id, effects),
            Event::LeaseRead(id) => self.on_lease_read(id, effects),
            Event::ChangeMembership {
                proposal,
                membership,
            } => {
                self.on_change_membership(proposal, membership, effects);
            }
            Event::TransferLeadership { proposal, to } => {
                self.on_transfer_leadership(proposal, to, effects);
            }
            Event::StoreMet { member, store } => self.record_store(member, store, effects),
            Event::Durable(seq) => {
                self.log.made_durable(seq);
                let was_leader = matches!(self.state, State::Leader(_));
                self.on_own_vote_durable(seq, effects);
                let is_leader = matches!(self.state, State::Leader(_));
                if !is_leader || (was_leader && !self.may_commit_more()) {
                    return; // the commit index cannot advance
                }
                self.advance_leader_commit(effects);
            }
            Event::Applied(index) => return self.on_applied(index), // causes no effects
            Event::Sent(sent) => {
                sent.iter().for_each(|sent| self.on_sent(sent));
                if sent.iter().all(|sent| sent.last == self.log.last()) {
                    return; // no entries are left to send
                }
            }
            Event::Loaded { to } => self.on_loaded(to),
            Event::Unreachable(peer) => self.on_unreachable(peer),
            Event::Connected(peer) => self.on_connected(peer, effects),
            Event::SnapshotTaken { mark, keep_from } => {
                self.log
                    .snapshot_taken((self.timers.now, self.commit), (mark, keep_from), effects);
                self.refresh_membership(effects);
            }
            Event::SnapshotReceived { from, mark } => {
                self.on_snapshot_received(from, mark, effects);
            }
            Event::SnapshotSent { to, upto } => self.on_snapshot_sent(to, upto),
            Event::Tick => self.on_tick(effects),
            // No proposal has come that could carry the new commit index.
            Event::FlushCommit => self.send_commit(effects),
        }
        self.drive_change(effects);
        self.drive_transfer(effects);
        self.send_pending(effects);
        self.log.write_watermark(self.commit, effects);
    }

    fn deadline(&self) -> Time {
        match &self.state {
            State::Leader(leading) => leading.next_heartbeat().min(self.transfer.deadline()),
            // Even a member that may not campaign must detect the loss of its leader.
            State::Follower { following: true } => self.timers.election_due(),
            _ if self.may_campaign() => self.timers.election_due(),
            _ => Time::MAX,
        }
    }

    /// Returns whether a message that has waited for its write may still be sent.
    fn still_true(&self, message: &Message) -> bool {
        // Within a term, a vote never changes and entries accepted from the leader are never
        // replaced, so comparing the term suffices.
        let candidate = matches!(self.state, State::Candidate(_));
        message.term == self.term
            && (candidate || !matches!(message.body, Body::RequestVote { .. }))
    }

    /// Returns whether this leader has a commit index that it has not sent to every peer.
    fn has_unsent_commit(&self) -> bool {
        let Self {
            log,
            commit,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return false;
        };
        leading
            .peers
            .iter()
            .any(|peer| unsent_commit(log, *commit, peer).is_some())
    }

    /// Returns the engine's status. A pre-candidate counts as a candidate.
    fn standing(&self) -> EngineStatus {
        let role = match self.state {
            State::Leader(_) => Role::Leader,
            State::PreCandidate(_) | State::Candidate(_) => Role::Candidate,
            State::Follower { .. } if self.membership.is_voter(self.node) => Role::Follower,
            State::Follower { .. } => Role::Learner,
        };
        let leader = match self.state {
            State::Leader(_) | State::Follower { following: true } => self.leader,
            _ => None,
        };
        let generation = Generation::new(self.term.0, self.leader.unwrap_or_default());
        EngineStatus {
            role,
            generation,
            leader,
            commit: self.commit,
            last: self.log.last(),
        }
    }

    fn recovered_state(&self) -> Option<DurableState> {
        // Within a term, only a snapshot from a later leader can remove acknowledged entries, and
        // such a snapshot leaves the log empty.
        let last = self.log.last();
        let may_be_truncated = last > Index::ZERO
            && last == self.log.compacted()
            && self.log.last_generation().round < self.term.0;
        let index = if may_be_truncated {
            Index(u64::MAX)
        } else {
            last
        };
        Some(self.term.durable_at(index))
    }

    fn membership(&self) -> &Membership {
        &self.membership
    }

    fn progress(&self, out: &mut Vec<PeerProgress>) {
        if let State::Leader(leading) = &self.state {
            let members = leading
                .peers
                .iter()
                .filter(|peer| peer.removed_at.is_none());
            out.extend(members.map(Peer::report));
        }
    }

    /// Returns whether `member` is reachable from this leader, or `None` if that is not known.
    fn is_reachable(&self, member: NodeId) -> Option<bool> {
        let State::Leader(leading) = &self.state else {
            return None;
        };
        if member == self.node {
            return Some(true);
        }
        let peer = leading.peer(member)?;
        self.timers
            .is_replica_reachable(peer.last_response.0, peer.contact.0)
    }

    fn priority(&self) -> u8 {
        self.options.priority
    }

    /// Returns whether this replica may quiesce.
    fn may_quiesce(&self) -> bool {
        self.is_idle()
    }

    fn heartbeat(&self, member: NodeId) -> Option<Message> {
        self.heartbeat_to(member)
    }

    /// Records a heartbeat from the host of `member`, which replaces a quiescent group's heartbeat.
    fn record_host_heartbeat(&mut self, member: NodeId, at: Time) {
        self.on_host_heartbeat(member, at);
    }

    fn record_transmission(&mut self, now: Time, member: NodeId, silence_max: Duration) {
        let is_following = matches!(self.state, State::Follower { following: true });
        if is_following && self.leader == Some(member) {
            self.timers.record_leader_transmission(now, silence_max);
        } else if let Some(peer) = self.peer_mut(member)
            && now.since(peer.contact.0) < silence_max
        {
            peer.transmission = UnhashedTime(now);
        }
    }

    fn record_down(&mut self, now: Time, member: NodeId) {
        let is_leader = self.leader == Some(member)
            && matches!(self.state, State::Follower { following: true });
        if is_leader && self.options.lease_drift_ppm_max.is_none() {
            self.timers.record_leader_down(now);
        }
    }

    fn forget_lost_tail(&mut self) {
        self.log.forget_lost_tail();
    }

    fn record_applied(&mut self, member: NodeId, applied: Index) {
        self.change.record_applied(member, applied);
    }

    fn record_impairment(&mut self, member: NodeId, severity: u8) {
        if let Some(peer) = self.peer_mut(member) {
            peer.impairment = severity;
        }
    }

    /// Campaigns early if `is_first` and there is no leader. Otherwise cancels an early election.
    fn campaign_early(&mut self, now: Time, is_first: bool) {
        let has_no_leader = matches!(self.state, State::Follower { following: false });
        self.timers
            .campaign_early_if_first(now, is_first && has_no_leader);
    }

    fn check(&self) -> u64 {
        invariants::check(self)
    }

    fn check_step(before: &Self, after: &Self) -> u64 {
        invariants::check_step(before, after)
    }

    fn check_cluster(members: &[&Self]) -> u64 {
        invariants::check_cluster(members)
    }
}

impl Raft {
    fn on_message(
        &mut self,
        from: NodeId,
        message: Message,
        entries: &mut [Entry],
        effects: &mut Effects<Message>,
    ) {
        if from == self.node {
            return; // a correct member never sends to itself
        }
        let term = message.term;
        match message.body {
            Body::RequestVote {
                candidacy,
                last,
                last_term,
            } => {
                self.on_request_vote(from, term, candidacy, (last_term, last), effects);
            }
            Body::Vote { pre, granted } => {
                let vote = if granted { Vote::Intact } else { Vote::Absent };
                self.on_vote(from, term, pre, vote, effects);
            }
            Body::TornVote { pre, tail } => {
                let vote = self.log.judge(Some(tail), self.commit);
                self.on_vote(from, term, pre, vote, effects);
            }
            Body::Append {
                prev,
                prev_generation,
                commit,
                round,
            } => {
                if self.accept_leader(from, term, effects) {
                    self.on_append(from, prev, prev_generation, commit, round, entries, effects);
                }
            }
            Body::Heartbeat {
                commit,
                commit_generation,
                round,
            } => {
                if self.accept_leader(from, term, effects) {
                    self.learn_commit(commit, commit_generation, effects);
                    self.send(
                        from,
                        Body::Heard {
                            round,
                            priority: self.options.priority,
                        },
                        effects,
                    );
                }
            }
            Body::Commit {
                commit,
                commit_generation,
            } => {
                if self.accept_leader(from, term, effects) {
                    self.learn_commit(commit, commit_generation, effects);
                }
            }
            Body::TimeoutNow => {
                if self.accept_leader(from, term, effects) {
                    self.on_timeout_now(effects);
                }
            }
            Body::Accepted { matched, round } => {
                if self.accept_response(from, term, round, effects) {
                    self.on_accepted(from, matched, effects);
                    self.postpone_heartbeats();
                }
            }
            Body::Rejected {
                prev,
                hint,
                hint_term,
                round,
            } => {
                if self.accept_response(from, term, round, effects) {
                    self.on_rejected(from, prev, hint, hint_term);
                }
            }
            Body::Heard { round, priority } => {
                if self.accept_response(from, term, round, effects) {
                    self.on_heartbeat_response(from, priority, effects);
                }
            }
        }
    }

    fn on_tick(&mut self, effects: &mut Effects<Message>) {
        if self.deadline() > self.timers.now {
            return;
        }
        match &self.state {
            State::Leader(leading) if leading.next_heartbeat() <= self.timers.now => {
                self.on_heartbeat_due(effects);
            }
            State::Leader(_) => {} // a transfer has timed out; `drive_transfer` handles that at the end of the step
            _ => self.on_election_due(effects),
        }
    }

    fn on_applied(&mut self, index: Index) {
        assert!(index <= self.commit, "only committed entries are applied");
        self.applied = self.applied.max(index);
    }

    /// Sends a message in the current term without waiting for a write. The message must not assert
    /// durable state.
    pub(crate) fn send(&self, to: NodeId, body: Body, effects: &mut Effects<Message>) {
        effects.send(
            to,
            quorate_consensus_api::After::Now,
            Message {
                term: self.term,
                body,
            },
        );
    }

    /// Enters a later term, whose leader is not known yet.
    pub(crate) fn enter_term(
        &mut self,
        term: Term,
        vote: Option<NodeId>,
        effects: &mut Effects<Message>,
    ) {
        assert!(term > self.term, "terms only grow");
        self.stop_leading(effects);
        self.term = term;
        self.vote = vote;
        self.leader = None;
        self.state = State::Follower { following: false };
        if !mutated("raft/term-not-written") {
            self.write_hard_state(effects);
        }
    }

    /// Writes term and vote as a single record.
    pub(crate) fn write_hard_state(&mut self, effects: &mut Effects<Message>) {
        let hard_state = HardState {
            term: self.term,
            vote: self.vote,
        };
        self.log
            .write(self.timers.now, Op::HardState(hard_state.encode()), effects);
    }

    /// Advances the commit index to `index`, unless it is already at least that high.
    pub(crate) fn commit_upto(&mut self, index: Index, effects: &mut Effects<Message>) {
        let mut is_known = index <= self.commit;
        is_known &= !mutated("raft/commit-goes-back") || index == self.commit;
        if is_known {
            return;
        }
        assert!(
            index <= self.log.last(),
            "the commit index does not exceed the last index"
        );
        self.commit = index;
        effects.commit(index);
        // Generations never decrease along the log, so no entry of a lower generation can be
        // committed after this entry.
        if let Some(generation) = self.log.generation_at(index)
            && generation > self.aborted_below
        {
            self.aborted_below = generation;
            effects.abort_below(generation);
        }
    }
}

/// Hashes the protocol state, without timestamps, random state and scratch buffers.
impl Hash for Raft {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self {
            node,
            initial_members,
            limits: _,
            options: _,
            term,
            vote,
            leader,
            log,
            ..
        } = self;
        (node, initial_members, term, vote, leader, log).hash(state);
        (self.commit, self.applied, self.aborted_below).hash(state);
        (&self.state, &self.change, &self.transfer).hash(state);
    }
}
