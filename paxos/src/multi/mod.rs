//! [`MultiPaxos`]: the engine's state, and the dispatch of events.
//!
//! | term | meaning |
//! |---|---|
//! | slot | a log index, which is decided by a Paxos instance of its own |
//! | ballot | a round number with its proposer, like a Raft term |
//! | chosen | accepted by a quorum at the same ballot; a slot is *open* until then |
//! | report | the values that a voter has accepted, which it sends in phase 1 |
//! | barrier | a new leader's no-op after all recovered values, like the first entry of a term |
//! | serving | a leader that has proposed its barrier, and so accepts proposals |
//! | watermark | the commit index that was written to disk |

mod accepts;
mod change;
mod config;
mod configurations;
mod dispatch;
mod election;
mod following;
mod invariants;
mod learner;
mod messages;
mod peer;
mod pending_send;
mod phase_one;
mod proposals;
mod proposer;
mod quiescence;
mod reads;
mod slots;
mod snapshot;
mod start;
mod transfer;
mod watermark;

use std::hash::{Hash, Hasher};
use std::time::Duration;

use quorate_consensus_api::{
    Capabilities, DurableState, Effects, Engine, EngineName, EngineStatus, Entry, Event,
    FlowLimits, Generation, Index, LogSummary, Membership, NodeId, PeerProgress, Role, Setup,
    StartError, Time, UnhashedTime,
};
use quorate_engine::{ElectionTimers, LeadershipTransfer, MembershipChange, TrackedLog};

pub use config::MultiPaxosConfig;
pub use messages::{Body, LeaderInfo, Message, NOOPS_MAX};

use self::configurations::Configurations;
use self::election::PreVote;
use self::following::Following;
use self::pending_send::ReportRequest;
use self::proposer::Leadership;
use self::watermark::Watermark;
use crate::acceptor::Acceptor;
use crate::chosen::{Learner, PendingSends};
use crate::log::Ballots as _;
use crate::quorum::{Phase, Quorums};
use crate::quorum_config::Mismatched;

/// The Multi-Paxos engine. The [crate documentation](crate) describes the protocol.
#[derive(Clone, Debug)]
pub struct MultiPaxos {
    node: NodeId,
    /// The members that apply while neither the log nor a snapshot holds a membership.
    initial_members: Membership,
    /// The voters of each open slot.
    configurations: Configurations,
    quorums: Quorums,
    limits: FlowLimits,
    /// Maximum number of slots above the commit index in which a leader may propose.
    window: u64,
    /// Duration of a leader lease. `None` if leases are disabled.
    lease: Option<Duration>,
    /// Maximum time for new voters to catch up.
    catch_up_timeout: Duration,

    /// The promised ballot. The accepted values are in `log`.
    acceptor: Acceptor,
    /// Voters whose quorum configuration differs from this member's.
    mismatched: Mismatched,
    log: TrackedLog,
    /// The commit index. All slots up to it are chosen, and hold the chosen value unless they are
    /// compacted.
    commit: Index,
    applied: Index,
    /// The catch-up on slots that other members know to be chosen.
    learner: Learner,
    /// The outcome of proposals at ballots below this ballot has been reported as unknown.
    forgotten_below: Generation,
    /// The persisted commit index.
    watermark: Watermark,

    state: State,
    /// The membership change that this leader is executing.
    change: MembershipChange,
    /// The leadership transfer from this member to another member.
    transfer: LeadershipTransfer,
    /// The entries that other members are waiting for.
    pending_sends: PendingSends<ReportRequest>,
    timers: ElectionTimers,
    /// Expiry of the lease granted to the current leader. Until then, only that leader gets a
    /// promise. The next promise ends the grant, because a proposer that gets the promise, or has a
    /// quorum of promises elsewhere, violates no lease.
    lease_granted_until: Time,
    /// Scratch buffer for quorum arithmetic.
    scratch: Vec<u64>,
}

/// The role of a member. A member is also an acceptor in every role.
#[derive(Clone, Hash, Debug)]
enum State {
    /// Follows the proposer whose ballot it has promised.
    Following(Following),
    /// Runs a pre-vote.
    PreVote(PreVote),
    /// Collects promises, recovers the values of earlier ballots, and then serves clients as the
    /// leader.
    Proposing(Box<Leadership>),
}

impl Engine for MultiPaxos {
    const NAME: EngineName = EngineName("multi-paxos");
    const CAPABILITIES: Capabilities = Capabilities {
        leader: true,
        leadership_transfer: true,
        membership_change: true,
        holes: true,
    };
    type Message = Message;
    type Options = MultiPaxosConfig;

    fn recover(setup: Setup<MultiPaxosConfig>, summary: &LogSummary) -> Result<Self, StartError> {
        start::recover(setup, summary)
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
            Event::Durable(seq) => {
                self.log.made_durable(seq);
                self.acceptor.made_durable(seq);
                self.watermark.made_durable(seq);
                self.on_own_votes_durable(seq);
                if matches!(self.state, State::Following(_)) && !self.pending_sends.has_requests() {
                    return; // nothing else depends on this event
                }
            }
            Event::Applied(index) => {
                assert!(index <= self.commit, "only committed entries are applied");
                self.applied = self.applied.max(index);
                return; // nothing else depends on this event
            }
            Event::Sent(sent) => {
                sent.iter().for_each(|sent| self.on_sent(sent));
                let has_sent_all = sent.iter().all(|sent| sent.last == self.log.last());
                if has_sent_all && !self.pending_sends.has_requests() {
                    return; // nothing is left to send
                }
            }
            Event::Loaded { to } => self.on_loaded(to),
            Event::Unreachable(peer) => self.on_unreachable(peer),
            Event::Connected(peer) => self.on_connected(peer, effects),
            Event::SnapshotTaken { mark, keep_from } => {
                let index = mark.index;
                self.log
                    .snapshot_taken((self.timers.now, self.commit), (mark, keep_from), effects);
                self.watermark.record_write(effects.newest_write(), index);
            }
            Event::SnapshotReceived { mark, .. } => self.on_snapshot_received(mark, effects),
            Event::SnapshotSent { .. } => {} // a member that still lacks entries asks again
            Event::StoreMet { member, store } => self.record_store(member, store),
            Event::Tick => self.on_tick(effects),
            // No proposal has come that could carry the new commit index.
            Event::FlushCommit => self.send_commit(effects),
        }
        if matches!(self.state, State::Proposing(_)) {
            self.finish_proposer_step(effects);
        } else {
            self.send_requested_entries(effects);
        }
        self.write_watermark(effects);
    }

    #[inline]
    fn deadline(&self) -> Time {
        match &self.state {
            State::Proposing(leading) => leading.next_heartbeat().min(self.transfer.deadline()),
            _ if self.configurations.has_vote() || self.knows_others() => {
                self.timers.election_due()
            }
            _ => Time::MAX,
        }
    }

    /// Returns true if a message that has waited for its write may still be sent.
    fn still_true(&self, message: &Message) -> bool {
        match message.body {
            Body::Prepare { .. } => self.leads(message.ballot),
            // Once a higher ballot is promised, its proposer relies on the report that came with
            // that promise.
            Body::Promise { .. } | Body::TornPromise { .. } | Body::Accepted { .. } => {
                message.ballot == self.acceptor.promised()
            }
            _ => true,
        }
    }

    fn takes_proposals(&self) -> bool {
        match &self.state {
            State::Proposing(leading) if leading.barrier().is_some() => {
                self.may_propose(leading) || self.may_join_queue(leading)
            }
            _ => true, // the node forwards proposals to the leader
        }
    }

    /// Returns true if this leader has a commit index that it has not sent to every peer.
    fn has_unsent_commit(&self) -> bool {
        let State::Proposing(leading) = &self.state else {
            return false;
        };
        leading
            .peers
            .iter()
            .any(|peer| peer.lacks_commit(self.commit))
            && self.has_promises()
    }

    /// Returns the engine's status. A proposer counts as a candidate until it accepts proposals.
    #[inline]
    fn standing(&self) -> EngineStatus {
        let (role, leader) = match &self.state {
            State::Proposing(leading) if leading.barrier().is_some() => {
                (Role::Leader, Some(self.node))
            }
            State::Proposing(_) | State::PreVote(_) => (Role::Candidate, None),
            State::Following(following) => {
                let role = if self.configurations.has_vote() {
                    Role::Follower
                } else {
                    Role::Learner
                };
                if following.serving() {
                    (role, Some(self.acceptor.promised().node))
                } else {
                    (role, None)
                }
            }
        };
        EngineStatus {
            role,
            generation: self.acceptor.promised(),
            leader,
            commit: self.commit,
            last: self.log.last(),
        }
    }

    fn recovered_state(&self) -> Option<DurableState> {
        Some(DurableState::new(self.acceptor.promised(), self.log.last()))
    }

    fn membership(&self) -> &Membership {
        self.configurations.in_force()
    }

    fn voters_needed(&self) -> usize {
        self.quorums.largest(self.membership().voters().len())
    }

    fn progress(&self, out: &mut Vec<PeerProgress>) {
        if let State::Proposing(leading) = &self.state {
            let members = leading.peers.iter().filter(|peer| peer.leaving.is_none());
            out.extend(members.map(|peer| peer.report(self.commit, self.log.compacted())));
        }
    }

    /// Returns whether `member` is reachable from this proposer, or `None` if that is not known.
    fn is_reachable(&self, member: NodeId) -> Option<bool> {
        let State::Proposing(leading) = &self.state else {
            return None;
        };
        if member == self.node {
            return Some(true);
        }
        let peer = leading.peer(member)?;
        self.timers
            .is_replica_reachable(peer.last_response.0, peer.contact.0)
    }

    fn commit_quorum(&self) -> usize {
        self.quorums
            .size(Phase::Two, self.membership().voters().len())
    }

    /// Returns true if this replica may quiesce.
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
        let is_following =
            matches!(&self.state, State::Following(following) if following.leader_active);
        if is_following && self.acceptor.promised().node == member {
            self.timers.record_leader_transmission(now, silence_max);
        } else if let Some(peer) = self.peer_mut(member)
            && now.since(peer.contact.0) < silence_max
        {
            peer.transmission = UnhashedTime(now);
        }
    }

    fn record_down(&mut self, now: Time, member: NodeId) {
        let is_following =
            matches!(&self.state, State::Following(following) if following.leader_active);
        if is_following && self.acceptor.promised().node == member && self.lease.is_none() {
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
        if let State::Proposing(leading) = &mut self.state
            && let Some(peer) = leading.peers.iter_mut().find(|peer| peer.id == member)
        {
            peer.impairment = severity;
        }
    }

    /// Campaigns early if `is_first` and there is no leader. Otherwise cancels an early campaign.
    fn campaign_early(&mut self, now: Time, is_first: bool) {
        let has_no_leader =
            matches!(&self.state, State::Following(following) if !following.leader_active);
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

impl MultiPaxos {
    /// Returns true if this member knows that the value in `slot` is chosen. Slots may be chosen
    /// out of order, so the slot may be above [`EngineStatus::commit`].
    pub fn is_chosen(&self, slot: Index) -> bool {
        slot <= self.commit || self.has_quorum_at(slot)
    }

    /// Returns the ballot at which this member last accepted a value in `slot`, or `None` if the
    /// slot is empty or compacted.
    pub fn accepted_at(&self, slot: Index) -> Option<Generation> {
        self.log.ballot_at(slot)
    }

    /// Returns the highest ballot that this member has promised.
    pub fn promised(&self) -> Generation {
        self.acceptor.promised()
    }

    /// Advances all work of a proposer after an event: phase 1, the commit index, reads, membership
    /// change, transfer and replication.
    fn finish_proposer_step(&mut self, effects: &mut Effects<Message>) {
        self.propose_open_slots(effects);
        // Each call covers the slots of one set of voters.
        while self.advance_chosen(effects) {}
        self.complete_reads(effects);
        self.drive_change(effects);
        self.drive_transfer(effects);
        self.send_due_messages(effects);
    }

    fn on_tick(&mut self, effects: &mut Effects<Message>) {
        if self.deadline() > self.timers.now {
            return;
        }
        match &self.state {
            State::Proposing(leading) if leading.next_heartbeat() <= self.timers.now => {
                self.on_heartbeat_due(effects);
            }
            State::Proposing(_) => {} // a leadership transfer has timed out; `drive_transfer` handles that
            _ => self.on_election_due(effects),
        }
    }

    /// Promises a ballot above the current promise, and becomes a follower.
    fn promise(&mut self, ballot: Generation, effects: &mut Effects<Message>) {
        self.stop_proposing(effects);
        self.state = State::Following(Following::default());
        self.acceptor
            .promise(ballot, self.timers.now, &mut self.log, effects);
        self.lease_granted_until = self.timers.now;
    }

    /// Advances the commit index. All slots up to `index` must be chosen and in the log.
    fn commit_upto(&mut self, index: Index, effects: &mut Effects<Message>) {
        if index <= self.commit {
            return;
        }
        let before = std::mem::replace(&mut self.commit, index);
        effects.commit(index);
        if let State::Proposing(leading) = &mut self.state {
            leading.discard_votes_upto(index, self.log.compacted());
            if leading.is_overtaken(index) {
                self.step_down(effects);
            }
        }
        let is_new = |entry: &Entry| entry.index > before && entry.index <= index;
        if self.log.memberships().iter().any(is_new) {
            self.refresh_membership(effects);
        }
        self.follow_configurations(before);
        self.forget_earlier_ballots(effects);
    }

    /// Reports the outcome of earlier ballots' proposals as unknown, once the current ballot's
    /// barrier is committed. All lower slots are decided then. A later leader may still adopt an
    /// unreported value that an earlier ballot proposed above the barrier.
    fn forget_earlier_ballots(&mut self, effects: &mut Effects<Message>) {
        let ballot = self.acceptor.promised();
        if ballot == self.forgotten_below {
            return; // the common case
        }
        let barrier = match &self.state {
            State::Proposing(leading) => leading.barrier(),
            State::Following(following) => following.barrier(),
            State::PreVote(_) => None,
        };
        if barrier.is_some_and(|barrier| barrier <= self.commit) && ballot > self.forgotten_below {
            self.forgotten_below = ballot;
            effects.forget_below(ballot);
        }
    }

    /// Returns true if this member is the proposer of `ballot`.
    fn leads(&self, ballot: Generation) -> bool {
        matches!(&self.state, State::Proposing(leading) if leading.ballot == ballot)
    }

    /// Returns true if this member is the only member of the cluster.
    fn is_only_member(&self) -> bool {
        self.configurations.members() == [self.node]
    }
}

/// Hashes the protocol state for model checking, without times, random numbers and scratch space.
impl Hash for MultiPaxos {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self {
            node,
            initial_members,
            configurations,
            quorums,
            window,
            acceptor,
            mismatched,
            log,
            ..
        } = self;
        (
            node,
            initial_members,
            configurations,
            quorums,
            window,
            acceptor,
            mismatched,
            log,
        )
            .hash(state);
        (self.commit, self.applied, &self.learner).hash(state);
        (
            self.forgotten_below,
            &self.watermark,
            &self.state,
            &self.pending_sends,
        )
            .hash(state);
        (&self.change, &self.transfer).hash(state);
    }
}
