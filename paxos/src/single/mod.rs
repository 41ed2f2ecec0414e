//! [`Paxos`]: a log without a leader. Each slot is an instance of single-decree Paxos, and any
//! member proposes in the first slot that it does not know to be chosen. The [crate
//! documentation](crate#single-decree-paxos-in-a-page) describes the protocol.

mod acceptor;
mod change;
mod config;
mod invariants;
mod learner;
mod membership;
mod messages;
mod pending_send;
mod proposer;
mod reads;
mod snapshot;
mod start;
mod timers;

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use quorate_consensus_api::{
    Capabilities, DurableState, Effects, Engine, EngineName, EngineStatus, Entry, Event,
    FlowLimits, Generation, Index, LogSummary, Membership, NodeId, Outcome, PeerProgress,
    ProposalId, Refusal, Role, Setup, StartError, StoreId, Time, UnhashedTime,
};
use quorate_engine::TrackedLog;

pub use config::PaxosConfig;
pub use messages::{Body, Message, PollRound, Won};

use self::change::Change;
use self::membership::{Rights, UnsyncedMembership};
use self::pending_send::FetchRequest;
use self::proposer::{Attempt, HeldBallot, Promised};
use self::reads::Reads;
use self::timers::Timers;
use crate::acceptor::Acceptor;
use crate::chosen::{Learner, PendingSends};
use crate::log::Ballots as _;
use crate::quorum::{Phase, Quorums};
use crate::quorum_config::{Mismatched, QuorumConfig};

/// The leaderless Paxos engine. The [crate documentation](crate#single-decree-paxos-in-a-page)
/// describes the protocol.
#[derive(Clone, Debug)]
pub struct Paxos {
    node: NodeId,
    /// This node's store, once the node has reported it.
    store: Option<StoreId>,
    /// The newest chosen membership, which governs the first open slot. Empty while this node waits
    /// to be added.
    membership: Membership,
    /// The slot in which `membership` was chosen, or the index of the snapshot that holds it.
    membership_slot: Index,
    unsynced_membership: Option<UnsyncedMembership>,
    /// This node's rights in `membership`. Cached, because every step reads them.
    rights: Rights,
    quorums: Quorums,
    limits: FlowLimits,

    acceptor: Acceptor,
    /// Voters whose quorum sizes differ from this member's.
    mismatched: Mismatched,
    log: TrackedLog,
    /// The commit index. All slots up to it are chosen, and hold the chosen value unless they are
    /// compacted.
    commit: Index,
    applied: Index,
    /// The proposal ids of the values that this incarnation has accepted above the commit index.
    proposal_ids: BTreeMap<Index, ProposalId>,
    /// The catch-up on slots that other members know to be chosen.
    learner: Learner,

    /// This member's own proposal, until the member learns that it is chosen.
    own_proposal: Option<Entry>,
    change: Change,
    /// The attempt in progress to get a value chosen in the first open slot.
    attempt: Option<Attempt>,
    /// This member's ballot that a quorum has promised, with which it may skip phase 1.
    held_ballot: Option<HeldBallot>,
    /// This member's newest ballot that got values chosen.
    won_ballot: Generation,
    /// The slots in which `won_ballot` got its values chosen.
    won: Won,
    reads: Reads,
    /// The entries that other members are waiting for.
    pending_sends: PendingSends<FetchRequest>,
    /// The other members, and the other nodes that have sent a message recently.
    contacts: BTreeMap<NodeId, Contact>,
    /// The highest slot for which a large value is in transit between any members, or zero.
    in_transit: Index,
    timers: Timers,
}

/// What a member knows of another node.
#[derive(Clone, Copy, Hash, Debug)]
struct Contact {
    /// Arrival time of the node's last message.
    at: UnhashedTime,
    /// The commit index in the node's last [`Body::Status`].
    commit: Index,
}

/// The placeholder for messages and values that belong to no ballot.
const NO_BALLOT: Generation = Generation::ZERO;

impl Engine for Paxos {
    const NAME: EngineName = EngineName("paxos");
    const CAPABILITIES: Capabilities = Capabilities {
        leader: false,
        leadership_transfer: false,
        membership_change: true,
        holes: true,
    };
    type Message = Message;
    type Options = PaxosConfig;

    fn recover(setup: Setup<PaxosConfig>, summary: &LogSummary) -> Result<Self, StartError> {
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
            Event::Read(id) | Event::LeaseRead(id) => self.on_read(id, effects),
            Event::ChangeMembership {
                proposal,
                membership,
            } => self.on_change_membership(proposal, membership, effects),
            Event::TransferLeadership { proposal, .. } => {
                let refusal = Refusal::Unsupported("a transfer of leadership: it has no leader");
                effects
                    .proposals
                    .push((proposal, Outcome::Refused(refusal)));
            }
            Event::StoreMet { member, store } => self.on_store_met(member, store),
            Event::Durable(seq) => {
                self.log.made_durable(seq);
                self.acceptor.made_durable(seq);
                self.on_membership_durable(seq, effects);
                self.on_own_durable(seq, effects);
            }
            Event::Applied(index) => {
                assert!(index <= self.commit, "only committed entries are applied");
                self.applied = self.applied.max(index);
            }
            Event::Sent(ranges) => {
                for sent in ranges {
                    self.pending_sends.record_sent(sent.to);
                }
            }
            // This step requests the range again if it is still needed.
            Event::Loaded { to } => self.pending_sends.get_or_insert(to).loading = None,
            Event::Connected(peer) => self.on_connected(peer, effects),
            Event::SnapshotTaken { mark, keep_from } => {
                self.log
                    .snapshot_taken((self.timers.now, self.commit), (mark, keep_from), effects);
            }
            Event::SnapshotReceived { mark, .. } => self.on_snapshot_received(mark, effects),
            // No action: lost messages are retransmitted, and a lagging member asks again.
            Event::Unreachable(_) | Event::SnapshotSent { .. } | Event::FlushCommit => {}
            Event::Tick => self.on_tick(effects),
        }
        self.complete_reads(effects);
        self.drive_change(effects);
        self.propose_if_due(effects);
        self.send_requested_entries(effects);
        self.log.write_watermark(self.commit, effects);
    }

    fn deadline(&self) -> Time {
        let mut deadline = self.timers.status_at;
        if self.attempt.is_some() {
            deadline = deadline.min(self.timers.retry);
        }
        if let Some(attempt_due) = self.attempt_due() {
            deadline = deadline.min(attempt_due);
        }
        deadline
    }

    fn still_true(&self, message: &Message) -> bool {
        match message.body {
            Body::Prepare { .. } => self
                .attempt
                .as_ref()
                .is_some_and(|attempt| attempt.ballot == message.ballot),
            // Once a higher ballot is promised, its proposer relies on the report that came with
            // that promise.
            Body::Promise { .. } | Body::TornPromise { .. } | Body::Accepted { .. } => {
                message.ballot == self.acceptor.promised()
            }
            _ => true,
        }
    }

    /// Accepts one proposal at a time, and none while no quorum is reachable or the disk hangs. A
    /// rejected proposal certainly has no effect, whereas the outcome of an accepted proposal would
    /// be unknown.
    fn takes_proposals(&self) -> bool {
        self.own_proposal.is_none() && self.can_propose()
    }

    /// Returns the engine's status. Every member proposes for itself, so it is its own leader.
    fn standing(&self) -> EngineStatus {
        let role = if self.rights == Rights::Voter {
            Role::Peer
        } else {
            Role::Learner
        };
        EngineStatus {
            role,
            generation: NO_BALLOT,
            leader: (self.rights != Rights::None).then_some(self.node),
            commit: self.commit,
            last: self.log.last(),
        }
    }

    fn recovered_state(&self) -> Option<DurableState> {
        Some(DurableState::new(self.acceptor.promised(), self.log.last()))
    }

    fn membership(&self) -> &Membership {
        &self.membership
    }

    fn voters_needed(&self) -> usize {
        self.quorums.largest(self.membership().voters().len())
    }

    /// Returns the larger quorum, because a new membership needs both phases for its first value.
    fn commit_quorum(&self) -> usize {
        self.voters_needed()
    }

    fn progress(&self, _: &mut Vec<PeerProgress>) {}

    fn is_reachable(&self, member: NodeId) -> Option<bool> {
        let timers = &self.timers;
        let has_waited = timers.now.since(timers.started) >= timers.timing.election_timeout_min;
        let is_active = self.is_active(member);
        (is_active || has_waited).then_some(is_active)
    }

    fn record_entry_in_transit(&mut self, index: Index) {
        self.in_transit = index;
    }

    fn forget_lost_tail(&mut self) {
        self.log.forget_lost_tail();
    }

    fn record_applied(&mut self, member: NodeId, applied: Index) {
        self.change.steps.record_applied(member, applied);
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

impl Paxos {
    /// Returns the ballot at which this member last accepted a value in `slot`, or `None` if the
    /// slot is empty or compacted.
    pub fn accepted_at(&self, slot: Index) -> Option<Generation> {
        self.log.ballot_at(slot)
    }

    /// Returns the highest ballot that this member has promised.
    pub fn promised(&self) -> Generation {
        self.acceptor.promised()
    }

    /// Returns true for this member, and for a member that has sent a message within the minimum
    /// election timeout.
    fn is_active(&self, member: NodeId) -> bool {
        let contact = self.contacts.get(&member);
        member == self.node || contact.is_some_and(|contact| self.is_recent(contact))
    }

    fn is_recent(&self, contact: &Contact) -> bool {
        self.timers.now.since(contact.at.0) < self.timers.timing.election_timeout_min
    }

    /// Returns true if this node is a member with a working disk that reaches quorums of both
    /// phases.
    fn can_propose(&self) -> bool {
        let is_disk_hung = self.log.is_disk_hung(self.timers.now, &self.timers.timing);
        let is_active = |member| self.is_active(member);
        let active = |phase| self.quorums.holds(phase, &self.membership, is_active);
        self.rights != Rights::None && !is_disk_hung && active(Phase::One) && active(Phase::Two)
    }

    /// Returns the commit index that `member` has reported, and the time of its last message.
    fn progress_of(&self, member: NodeId) -> Option<(Index, Time)> {
        if member == self.node {
            return Some((self.reported_commit(), self.timers.now));
        }
        let contact = self.contacts.get(&member)?;
        Some((contact.commit, contact.at.0))
    }

    /// Handles a message. The sender need not be in the membership, because either node may lag.
    fn on_message(
        &mut self,
        from: NodeId,
        message: Message,
        entries: &[Entry],
        effects: &mut Effects<Message>,
    ) {
        // A proposer sends itself only values that it has accepted, read from its own log.
        let own_value = matches!(message.body, Body::Value { .. });
        if from == self.node && !own_value {
            return;
        }
        // Ignore a member with different settings. It gets no response, so it never persists those
        // settings.
        let remote_config = QuorumConfig {
            quorums: message.quorums,
            ..self.acceptor.quorum_config()
        };
        match self.mismatched.check(
            from,
            remote_config,
            self.acceptor.quorum_config(),
            &self.membership,
        ) {
            Ok(true) => {}
            Ok(false) => return,
            Err(problem) => {
                effects.fatal = Some(problem);
                return;
            }
        }
        let at = UnhashedTime(self.timers.now);
        let commit = Index::ZERO;
        let contact = self.contacts.entry(from).or_insert(Contact { at, commit });
        contact.at = at;
        let ballot = message.ballot;
        match message.body {
            Body::Prepare { slot } => self.on_prepare(from, ballot, slot, effects),
            Body::Promise {
                slot,
                accepted,
                last,
            }
            | Body::TornPromise {
                slot,
                accepted,
                last,
                ..
            } => {
                self.on_promise(
                    ballot,
                    slot,
                    Promised {
                        voter: from,
                        accepted,
                        last,
                        vote: self.log.judge(message.body.lost_tail(), self.commit),
                    },
                    effects,
                );
            }
            Body::Nack { promised } => self.on_nack(ballot, promised, effects),
            Body::Fetch { slot, accepted } => {
                let request = FetchRequest {
                    ballot,
                    slot,
                    accepted,
                };
                self.pending_sends.get_or_insert(from).accepted = Some(request);
            }
            Body::Value { .. } => self.on_value(ballot, entries, effects),
            Body::Accept { won } => {
                self.on_accept(from, ballot, entries, effects);
                self.on_chosen(from, ballot, won, effects);
            }
            Body::Accepted { slot } => self.on_accepted(from, ballot, slot, effects),
            Body::Chosen { won } => self.on_chosen(from, ballot, won, effects),
            Body::Poll { round } => self.on_poll(from, round, effects),
            Body::Polled {
                round,
                last,
                commit,
            }
            | Body::TornPolled {
                round,
                last,
                commit,
                ..
            } => {
                self.on_polled(from, round, last, message.body.lost_tail());
                self.on_peer_commit(from, commit, effects);
            }
            Body::Status { commit } => {
                contact.commit = commit;
                self.on_peer_commit(from, commit, effects);
            }
            Body::Ask { from: slot } => self.on_ask(from, slot, effects),
            Body::Learn { commit } => self.on_learn(from, ballot, commit, entries, effects),
        }
    }

    fn on_tick(&mut self, effects: &mut Effects<Message>) {
        let now = self.timers.now;
        if self.timers.status_at <= now {
            self.exchange_status(effects);
            self.poll_again(effects);
            self.refuse_old_reads(effects);
        }
        if self.attempt.is_some() && self.timers.retry <= now {
            self.repeat_messages(effects);
        }
    }

    /// Sends the commit index to a reconnected peer, and retransmits the current attempt's messages
    /// at once.
    fn on_connected(&mut self, peer: NodeId, effects: &mut Effects<Message>) {
        if self.membership.contains(peer) && peer != self.node {
            self.send_status(peer, effects);
            self.timers.retry = self.timers.now;
        }
    }

    const fn message(&self, ballot: Generation, body: Body) -> Message {
        Message {
            ballot,
            quorums: self.quorums,
            body,
        }
    }

    /// Returns all members except this member.
    fn others(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.membership
            .members()
            .filter(|member| *member != self.node)
    }

    /// Returns all voters except this member.
    fn other_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.others()
            .filter(|member| self.membership.is_voter(*member))
    }
}

/// Hashes the protocol state for model checking, without times and random numbers.
impl Hash for Paxos {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Self {
            node,
            membership,
            quorums,
            acceptor,
            mismatched,
            log,
            commit,
            applied,
            proposal_ids,
            ..
        } = self;
        (
            node,
            membership,
            quorums,
            acceptor,
            mismatched,
            log,
            commit,
            applied,
            proposal_ids,
        )
            .hash(state);
        (self.store, self.membership_slot, self.unsynced_membership).hash(state);
        (&self.learner, &self.own_proposal, &self.change).hash(state);
        (
            &self.attempt,
            &self.held_ballot,
            self.won_ballot,
            self.won,
            &self.reads,
            &self.pending_sends,
            &self.contacts,
        )
            .hash(state);
    }
}
