//! The voters of each slot (Lamport 2001, section 3, with α = 1): a membership that is chosen in
//! one slot governs the slots after it.
//!
//! * **Agreement.** A member proposes only in the slot after its commit index, so it knows every
//!   membership below that slot. By induction, all proposers of a slot count quorums of the same
//!   voters, and each slot is ordinary Paxos. A lagging proposer finds its slot chosen, and learns.
//! * **Phase 1** is skipped only with the promises of the current voters. So each new membership
//!   ends the held ballot.
//! * **Reads.** If the voters that a read has polled were replaced, a quorum of them has accepted
//!   their replacement, and the read waits for that slot. Each new membership restarts the pending
//!   reads, so a read ends only with a quorum of the current voters.
//! * **Stores.** A node that returns with a new store passes the memberships of its lost store
//!   while it catches up. The node votes and proposes only while its membership records its own
//!   store, so never in a slot in which the lost store did.
//! * **Restarts.** A member reports a commit index that covers a membership only once that index is
//!   durable. A membership is settled when quorums of its voters have reported it. They then need
//!   no former voter, even after a power failure.

use quorate_consensus_api::{
    Effects, Index, Membership, NodeId, Op, Outcome, Refusal, StoreId, WriteSeq,
};
use quorate_engine::TrackedLog;
use quorate_mutation::mutated;

use super::{Message, Paxos};
use crate::quorum::Phase;

/// What a node may do in the first open slot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Rights {
    /// The node proposes, reads and votes.
    Voter,
    /// The node proposes and reads.
    Learner,
    /// The node only learns, because the membership lacks the node or its store.
    None,
}

impl Rights {
    /// Returns the rights of `node` on the store `own`, which is `None` until the node reports it.
    pub(super) fn of(node: NodeId, own: Option<StoreId>, membership: &Membership) -> Self {
        let has_store = |voter: &NodeId| membership.store(*voter).is_some();
        let mut is_recorded = match (own, membership.store(node)) {
            (None, _) => true,
            (Some(own), Some(recorded)) => own == recorded,
            (Some(own), None) => {
                own == StoreId::default() || !membership.voters().iter().any(has_store)
            }
        };
        is_recorded |= mutated("paxos/single-new-store-votes");
        if !is_recorded || !membership.contains(node) {
            Self::None
        } else if membership.is_voter(node) {
            Self::Voter
        } else {
            Self::Learner
        }
    }
}

/// The write of a commit index that covers a new membership.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct UnsyncedMembership {
    write: WriteSeq,
    /// The commit index to report until the write is durable.
    commit_before: Index,
}

/// Returns the membership that governs the slot after `commit`, and a slot at or above the slot in
/// which that membership was chosen.
pub(super) fn load(
    log: &TrackedLog,
    commit: Index,
    initial: &Membership,
) -> Result<(Membership, Index), String> {
    let membership = log.membership_as_of(commit, initial)?;
    let slots = log.memberships().iter().map(|entry| entry.index);
    let slot = slots.rev().find(|slot| *slot <= commit);
    Ok((membership, slot.unwrap_or(log.snapshot_index())))
}

impl Paxos {
    /// Switches to the newest chosen membership, after the commit index has advanced from
    /// `commit_before` over a membership entry or a snapshot.
    #[cold]
    pub(super) fn follow_membership(
        &mut self,
        commit_before: Index,
        effects: &mut Effects<Message>,
    ) {
        let (membership, slot) = match load(&self.log, self.commit, &self.membership) {
            Ok(loaded) => loaded,
            Err(problem) => {
                effects.fatal = Some(problem);
                return;
            }
        };
        let previous = std::mem::replace(&mut self.membership, membership);
        self.membership_slot = slot;
        self.rights = Rights::of(self.node, self.store, &self.membership);
        if !mutated("paxos/single-ballot-outlives-its-voters") {
            self.held_ballot = None;
        }
        if !mutated("paxos/single-read-outlives-its-voters") {
            self.restart_reads(effects);
        }
        // Every slot in which the value was proposed holds another value.
        if let Some(entry) = self.own_proposal.take_if(|_| self.rights == Rights::None) {
            let refused = Outcome::Refused(Refusal::NotLeader);
            effects.proposals.push((entry.proposal, refused));
        }
        self.review_change(&previous, effects);
        self.persist_commit(commit_before, effects);
    }

    /// Writes the commit index together with the promise, which forces a sync.
    fn persist_commit(&mut self, commit_before: Index, effects: &mut Effects<Message>) {
        if mutated("paxos/single-membership-not-synced") {
            return;
        }
        let now = self.timers.now;
        let promise = Op::HardState(self.acceptor.encoded_promise());
        self.log.write(now, promise, effects);
        let write = self.log.write(now, Op::Watermark(self.commit), effects);
        self.unsynced_membership = Some(UnsyncedMembership {
            write,
            commit_before: self.reported_commit().min(commit_before),
        });
    }

    /// Announces a new membership once the writes up to `seq` have made it durable.
    pub(super) fn on_membership_durable(&mut self, seq: WriteSeq, effects: &mut Effects<Message>) {
        let unsynced = &mut self.unsynced_membership;
        if unsynced.take_if(|it| it.write <= seq).is_some() {
            self.broadcast_status(effects);
        }
    }

    /// Returns the commit index, as far as a restart would not forget a membership below it.
    pub(super) fn reported_commit(&self) -> Index {
        self.unsynced_membership
            .map_or(self.commit, |unsynced| unsynced.commit_before)
    }

    /// Returns true if quorums of both phases know the membership durably.
    pub(super) fn is_settled(&self) -> bool {
        let knows = |voter| {
            let commit = self.progress_of(voter).map(|(commit, _)| commit);
            commit.unwrap_or_default() >= self.membership_slot
        };
        self.quorums.holds(Phase::One, &self.membership, knows)
            && self.quorums.holds(Phase::Two, &self.membership, knows)
    }
}
