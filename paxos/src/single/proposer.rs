//! The proposer, which gets a value chosen in the first open slot (Lamport 2001, section 2.2, P2c;
//! section 2.4).
//!
//! A member proposes in a slot only when it knows that all lower slots are chosen. So no value is
//! accepted above an open slot, each member has at most one attempt in progress, and a member's
//! values are chosen in the order in which the member received them.
//!
//! A large value may travel for much longer than any backoff. So no member starts a ballot, or
//! gives up a fetch, while such a value is in transit for an open slot.

use quorate_consensus_api::quorum::Vote;
use quorate_consensus_api::{
    After, Effects, Engine, Entry, EntryKind, Generation, Index, NodeId, Outcome, ProposalId,
    Refusal, Time, WriteSeq,
};
use quorate_mutation::mutated;

use super::membership::Rights;
use super::pending_send::FetchRequest;
use super::{Body, Message, Paxos, Won};
use crate::log::{Ballots as _, is_well_formed};
use crate::quorum::Phase;

/// An attempt to get a value chosen in a slot, at a ballot.
#[derive(Clone, Hash, Debug)]
pub(super) struct Attempt {
    pub(super) ballot: Generation,
    pub(super) slot: Index,
    pub(super) stage: Stage,
}

/// The stage of an attempt.
#[derive(Clone, Hash, Debug)]
pub(super) enum Stage {
    /// Phase 1, with the promises of other members. This member's own promise counts once it is
    /// durable.
    Preparing(Vec<Promised>),
    /// A quorum has promised, and the proposer is fetching a value that a member of the quorum had
    /// accepted.
    Fetching(Fetching),
    /// Phase 2: the proposer is collecting acceptances.
    Accepting(Accepting),
}

/// A voter's phase 1 response.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct Promised {
    pub(super) voter: NodeId,
    /// The ballot at which the voter accepted a value in the slot, or zero.
    pub(super) accepted: Generation,
    /// The highest slot in which the voter has accepted a value.
    pub(super) last: Index,
    /// Whether the voter may have lost a value that the proposer lacks too.
    pub(super) vote: Vote,
}

/// A request for the value that member `from` accepted at ballot `accepted`.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct Fetching {
    pub(super) from: NodeId,
    pub(super) accepted: Generation,
    /// Number of fetch requests so far, except those while a value was in transit.
    tries: u32,
}

/// The proposal, and the members that have accepted it.
#[derive(Clone, Hash, Debug)]
pub(super) struct Accepting {
    pub(super) proposal: ProposalId,
    pub(super) acks: Vec<NodeId>,
    /// The write of this member's own acceptance. `None` once that write is durable.
    pub(super) writing: Option<WriteSeq>,
}

/// A ballot of this member that a quorum has promised for all slots. Until a higher ballot appears,
/// the member skips phase 1 in slots where that quorum had accepted nothing.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct HeldBallot {
    pub(super) ballot: Generation,
    /// The first slot from which on no member of the quorum had accepted a value.
    pub(super) free_from: Index,
}

/// Number of fetch requests without a response after which the proposer abandons the attempt.
const FETCHES_MAX: u32 = 2;

/// Returns how the promise of `voter` counts.
fn vote_of(voter: NodeId, promises: &[Promised]) -> Vote {
    let promise = promises.iter().find(|promise| promise.voter == voter);
    promise.map_or(Vote::Absent, |promise| promise.vote)
}

impl Paxos {
    /// Accepts a value to get chosen in some slot. The node batches the commands that arrive
    /// meanwhile.
    pub(super) fn on_propose(&mut self, entry: Entry, effects: &mut Effects<Message>) {
        let proposal = entry.proposal;
        let outcome = if entry.kind == EntryKind::Membership {
            Outcome::Refused(Refusal::Invalid(
                "a membership is changed by asking for the change",
            ))
        } else if !self.takes_proposals() {
            Outcome::Refused(Refusal::NotLeader)
        } else {
            self.own_proposal = Some(entry);
            Outcome::Accepted(super::NO_BALLOT)
        };
        effects.proposals.push((proposal, outcome));
    }

    /// Returns the start time of the next attempt, or `None` if an attempt is in progress, is not
    /// needed, or would preempt a value in transit.
    pub(super) fn attempt_due(&self) -> Option<Time> {
        let would_preempt = self.is_value_in_transit() && self.held_ballot.is_none();
        if self.attempt.is_some() || would_preempt || self.rights == Rights::None {
            None
        } else if self.has_own_value() {
            Some(self.timers.not_before)
        } else if self.is_left_open() {
            Some(self.timers.not_before.max(self.timers.finish_at))
        } else {
            None
        }
    }

    /// Returns true if a large value for an open slot is in transit.
    fn is_value_in_transit(&self) -> bool {
        self.in_transit > self.commit
    }

    /// Returns true if some member is known to have proposed above the commit index.
    fn is_left_open(&self) -> bool {
        self.log.last().max(self.reads.target()) > self.commit
    }

    /// Starts an attempt in the first open slot, if an attempt is due. Skips phase 1 if this
    /// member's promised ballot covers the slot.
    pub(super) fn propose_if_due(&mut self, effects: &mut Effects<Message>) {
        if !self.is_left_open() {
            self.timers.finish_at = Time::MAX;
        } else if self.timers.finish_at == Time::MAX {
            self.timers.schedule_finish(!self.reads.is_empty());
        }
        if self.attempt_due().is_none_or(|due| due > self.timers.now) {
            return;
        }
        let slot = self.commit.next();
        self.timers.schedule_retry();
        match self.held_ballot {
            Some(HeldBallot { ballot, free_from }) if slot >= free_from => {
                let value = self.own_value();
                self.begin_attempt(ballot, slot);
                self.propose(value, effects);
            }
            Some(HeldBallot { ballot, .. }) => {
                self.begin_attempt(ballot, slot);
                self.ask_for_promises(effects);
            }
            None => {
                let Some(ballot) = self.acceptor.next_ballot(self.node) else {
                    effects.fatal =
                        Some("ballots are exhausted; the promise on disk is damaged".to_owned());
                    return;
                };
                self.promise(ballot, effects);
                self.timers.begin_ballot();
                self.begin_attempt(ballot, slot);
                self.ask_for_promises(effects);
            }
        }
    }

    /// Sets the current attempt to phase 1 in `slot`, without any promises. Sends nothing.
    fn begin_attempt(&mut self, ballot: Generation, slot: Index) {
        self.attempt = Some(Attempt {
            ballot,
            slot,
            stage: Stage::Preparing(Vec::new()),
        });
    }

    /// Returns true if this member has a proposal or a membership to get chosen.
    pub(super) const fn has_own_value(&self) -> bool {
        self.own_proposal.is_some() || self.change.has_value()
    }

    /// Returns the value for an empty slot: this member's membership or proposal, or a no-op.
    fn own_value(&self) -> Entry {
        self.change
            .value()
            .or_else(|| self.own_proposal.clone())
            .unwrap_or_else(|| Entry::noop(super::NO_BALLOT, Index::ZERO))
    }

    /// Sends `Prepare` to the voters that have not promised. The ballot is sent only once this
    /// member's own promise is durable, so no ballot is started twice, even after a crash (phxpaxos
    /// #145).
    fn ask_for_promises(&mut self, effects: &mut Effects<Message>) {
        let Some(Attempt {
            ballot,
            slot,
            stage: Stage::Preparing(promises),
        }) = &self.attempt
        else {
            return;
        };
        let message = self.message(*ballot, Body::Prepare { slot: *slot });
        let after = self.acceptor.unsynced().map_or(After::Now, After::Durable);
        // A torn voter is asked again, because an operator may have accepted its loss.
        for voter in self
            .other_voters()
            .filter(|voter| vote_of(*voter, promises) != Vote::Intact)
        {
            effects.send(voter, after, message);
        }
        self.count_promises(effects);
    }

    /// Handles a voter's promise.
    pub(super) fn on_promise(
        &mut self,
        ballot: Generation,
        slot: Index,
        promise: Promised,
        effects: &mut Effects<Message>,
    ) {
        let Some(attempt) = &mut self.attempt else {
            return;
        };
        if attempt.ballot != ballot || attempt.slot != slot || promise.accepted >= ballot {
            return; // for an earlier attempt
        }
        let Stage::Preparing(promises) = &mut attempt.stage else {
            return;
        };
        if vote_of(promise.voter, promises) != Vote::Intact {
            promises.retain(|known| known.voter != promise.voter);
            promises.push(promise);
        }
        self.count_promises(effects);
    }

    /// Ends phase 1 once a quorum has promised. Proposes the reported value with the highest
    /// *accepted* ballot (frankenpaxos' CASPaxos took the lowest), or this member's own value if
    /// none was reported.
    pub(super) fn count_promises(&mut self, effects: &mut Effects<Message>) {
        let Some(Attempt {
            ballot,
            slot,
            stage: Stage::Preparing(promises),
        }) = &self.attempt
        else {
            return;
        };
        let ballot = *ballot;
        let slot = *slot;
        let own_vote = match self.acceptor.unsynced() {
            None => self.log.own_vote(self.commit),
            Some(_) => Vote::Absent,
        };
        let vote = |voter| {
            if voter == self.node {
                own_vote
            } else {
                vote_of(voter, promises)
            }
        };
        let promised = |voter| vote(voter) != Vote::Absent;
        if !self.quorums.holds(Phase::One, &self.membership, promised)
            || !self.quorums.includes_every_commit(&self.membership, vote)
        {
            return;
        }
        let accepted = self.log.ballot_at(slot).unwrap_or_default();
        let own_promise = Promised {
            voter: self.node,
            accepted,
            last: self.log.last(),
            vote: own_vote,
        };
        let all = || promises.iter().copied().chain([own_promise]);
        let last = all().map(|promise| promise.last).fold(slot, Index::max);
        // Among equal ballots, prefer this member's own value, which needs no round trip.
        let highest = all()
            .max_by_key(|promise| (promise.accepted, promise.voter == self.node))
            .unwrap_or(own_promise);
        self.held_ballot = Some(HeldBallot {
            ballot,
            free_from: last.next(),
        });
        let mut is_free = highest.accepted == super::NO_BALLOT;
        is_free |= mutated("paxos/single-nothing-adopted");
        if is_free {
            let value = self.own_value();
            return self.propose(value, effects);
        }
        let fetching = Fetching {
            from: highest.voter,
            accepted: highest.accepted,
            tries: 0,
        };
        self.begin_attempt(ballot, slot);
        if let Some(attempt) = &mut self.attempt {
            attempt.stage = Stage::Fetching(fetching);
        }
        self.fetch(effects);
    }

    /// Requests the value to propose. If this member holds the value, the node reads it from the
    /// local log.
    fn fetch(&mut self, effects: &mut Effects<Message>) {
        let is_value_in_transit = self.is_value_in_transit();
        let Some(Attempt {
            ballot,
            slot,
            stage: Stage::Fetching(fetching),
        }) = &mut self.attempt
        else {
            return;
        };
        if !is_value_in_transit {
            fetching.tries += 1;
        }
        let ballot = *ballot;
        let slot = *slot;
        let Fetching {
            from,
            accepted,
            tries,
        } = *fetching;
        if tries > FETCHES_MAX {
            // The value's holder does not respond. The other members may decide without it, which
            // needs phase 1 at a new ballot.
            self.attempt = None;
            self.held_ballot = None;
            self.back_off_for(from);
        } else if from == self.node {
            let request = FetchRequest {
                ballot,
                slot,
                accepted,
            };
            self.pending_sends.get_or_insert(from).accepted = Some(request);
        } else {
            effects.send(
                from,
                After::Now,
                self.message(ballot, Body::Fetch { slot, accepted }),
            );
        }
    }

    /// Proposes the value in `entries`, if the attempt at `ballot` is fetching that value.
    pub(super) fn on_value(
        &mut self,
        ballot: Generation,
        entries: &[Entry],
        effects: &mut Effects<Message>,
    ) {
        let Some(Attempt {
            slot,
            stage: Stage::Fetching(fetching),
            ..
        }) = self
            .attempt
            .as_ref()
            .filter(|attempt| attempt.ballot == ballot)
        else {
            return;
        };
        let [entry] = entries else { return };
        if entry.index == *slot && entry.generation == fetching.accepted && is_well_formed(entries)
        {
            self.propose(entry.clone(), effects);
        }
    }

    /// Starts phase 2 in the attempt's slot. This member accepts the value first, and writes it in
    /// parallel with replication.
    fn propose(&mut self, mut entry: Entry, effects: &mut Effects<Message>) {
        let Some(attempt) = &mut self.attempt else {
            return;
        };
        entry.generation = attempt.ballot;
        entry.index = attempt.slot;
        let proposal = entry.proposal;
        self.accept(entry, effects);
        let writing = Some(effects.newest_write());
        if let Some(attempt) = &mut self.attempt {
            attempt.stage = Stage::Accepting(Accepting {
                proposal,
                acks: Vec::new(),
                writing,
            });
        }
        self.queue_proposal();
    }

    /// Queues the proposal for all other members, including learners.
    fn queue_proposal(&mut self) {
        let others: Vec<NodeId> = self.others().collect();
        for member in others {
            self.pending_sends.get_or_insert(member).proposed = true;
        }
    }

    /// Records that a voter has durably accepted this ballot's proposal in `slot`.
    pub(super) fn on_accepted(
        &mut self,
        from: NodeId,
        ballot: Generation,
        slot: Index,
        effects: &mut Effects<Message>,
    ) {
        let Some(attempt) = &mut self.attempt else {
            return;
        };
        if attempt.ballot != ballot || attempt.slot != slot {
            return;
        }
        let Stage::Accepting(accepting) = &mut attempt.stage else {
            return;
        };
        if !accepting.acks.contains(&from) {
            accepting.acks.push(from);
        }
        self.count_acceptances(effects);
    }

    /// Counts this member's own promise and acceptance, once the writes up to `seq` are durable.
    pub(super) fn on_own_durable(&mut self, seq: WriteSeq, effects: &mut Effects<Message>) {
        self.count_promises(effects);
        let node = self.node;
        let Some(Attempt {
            stage: Stage::Accepting(accepting),
            ..
        }) = &mut self.attempt
        else {
            return;
        };
        if accepting.writing.is_some_and(|writing| writing <= seq) {
            accepting.writing = None;
            accepting.acks.push(node);
            self.count_acceptances(effects);
        }
    }

    /// Commits the slot and announces it to all members, once a quorum has accepted the value at
    /// this ballot.
    fn count_acceptances(&mut self, effects: &mut Effects<Message>) {
        let Some(Attempt {
            ballot,
            slot,
            stage: Stage::Accepting(accepting),
        }) = &self.attempt
        else {
            return;
        };
        if !self.quorums.holds(Phase::Two, &self.membership, |voter| {
            accepting.acks.contains(&voter)
        }) {
            return;
        }
        let ballot = *ballot;
        let slot = *slot;
        let before = self.won_at(ballot);
        let first = if before.last.next() == slot {
            before.first.max(Index(1))
        } else {
            slot
        };
        self.won_ballot = ballot;
        self.won = Won { first, last: slot };
        self.timers.record_success();
        // The announcement precedes the commit, so that it reaches the members that the slot
        // removes.
        let message = self.message(ballot, Body::Chosen { won: self.won });
        for member in self.others() {
            effects.send(member, After::Now, message);
        }
        self.commit_upto(slot, effects);
        // Finish higher slots that an earlier incarnation or another member left open at once,
        // instead of one slot per timeout.
        self.timers.finish_at = self.timers.now;
    }

    /// Returns the slots in which the values of `ballot` were chosen so far.
    pub(super) fn won_at(&self, ballot: Generation) -> Won {
        if self.won_ballot == ballot {
            self.won
        } else {
            Won::default()
        }
    }

    /// Ends the attempt because another member has promised a higher ballot. After a backoff, the
    /// next attempt starts phase 1 with a ballot above that promise.
    pub(super) fn on_nack(
        &mut self,
        ballot: Generation,
        promised: Generation,
        effects: &mut Effects<Message>,
    ) {
        if self.membership.store(self.node).is_some() {
            // An unknown ballot with this member's id may stem from a store that was replaced. The
            // node itself detects the rollback of a recorded store.
            self.acceptor.observe(promised);
        } else if let Err(problem) = self.acceptor.on_nack(self.node, promised) {
            effects.fatal = Some(problem);
            return;
        }
        if promised > ballot
            && self
                .held_ballot
                .is_some_and(|held_ballot| held_ballot.ballot == ballot)
        {
            self.held_ballot = None;
        }
        if promised > ballot
            && self
                .attempt
                .as_ref()
                .is_some_and(|attempt| attempt.ballot == ballot)
        {
            self.attempt = None;
            self.back_off_for(promised.node);
        }
    }

    /// Retransmits the messages of the current attempt.
    pub(super) fn repeat_messages(&mut self, effects: &mut Effects<Message>) {
        self.timers.schedule_retry();
        match self.attempt.as_ref().map(|attempt| &attempt.stage) {
            Some(Stage::Preparing(_)) => self.ask_for_promises(effects),
            Some(Stage::Fetching(_)) => self.fetch(effects),
            Some(Stage::Accepting(_)) => self.queue_proposal(),
            None => {}
        }
    }
}
