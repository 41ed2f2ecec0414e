//! A membership change, which the member that received the request executes.
//!
//! ```text
//!   request ──► new voters catch up as learners ──► the target is chosen ──► it is settled
//!               (one entry, if there are any)       (one entry)
//! ```
//!
//! Members may execute changes at the same time. A change is derived from one membership, and must
//! not undo a later membership. So the change is refused once another member's change is chosen.
//! The exception is a membership that only adds a missing store or address, which is merged.
//!
//! A member that loses its quorum gives up its change, as a deposed leader does. Otherwise the
//! member would apply the change at its return, when the operator no longer expects that.

use std::time::Duration;

use quorate_consensus_api::{
    Effects, Entry, EntryKind, LogTime, Membership, NodeId, Outcome, ProposalId, Refusal, StoreId,
};
use quorate_engine::MembershipChange;
use quorate_mutation::mutated;

use super::membership::Rights;
use super::{Message, NO_BALLOT, Paxos};

const OVERTAKEN: Refusal = Refusal::Invalid(
    "another member has changed the membership meanwhile; check the members, and ask again",
);

const NO_ROOM_FOR_LEARNER: Refusal = Refusal::Invalid(
    "quorums of the configured sizes would not intersect with a further voter, so no learner is \
     added; remove a voter first",
);

/// The change that this member executes, if any.
#[derive(Clone, Hash, Debug)]
pub(super) struct Change {
    pub(super) steps: MembershipChange,
    /// The last accepted request, and whether its target has new voters.
    request: ProposalId,
    adds_voters: bool,
    /// The membership to get chosen next.
    queued: Option<Queued>,
    catch_up_timeout: Duration,
}

/// A membership that this member proposes in every slot until a membership is chosen.
#[derive(Clone, Hash, Debug)]
struct Queued {
    proposal: ProposalId,
    membership: Membership,
}

impl Change {
    pub(super) fn new(catch_up_timeout: Duration) -> Self {
        Self {
            steps: MembershipChange::default(),
            request: ProposalId::default(),
            adds_voters: false,
            queued: None,
            catch_up_timeout,
        }
    }

    pub(super) const fn has_value(&self) -> bool {
        self.queued.is_some()
    }

    /// Returns the entry of the membership to get chosen next.
    pub(super) fn value(&self) -> Option<Entry> {
        let queued = self.queued.as_ref()?;
        Some(Entry::new(
            EntryKind::Membership,
            0,
            queued.proposal,
            LogTime::ZERO,
            queued.membership.encode(),
        ))
    }

    fn queue(&mut self, proposal: ProposalId, membership: Membership) {
        self.queued = Some(Queued {
            proposal,
            membership,
        });
    }

    /// Gives up the queued membership, which a snapshot may or may not contain.
    pub(super) fn on_snapshot(&mut self, effects: &mut Effects<Message>) {
        if self.queued.take().is_some() {
            self.steps.stop_leading(false, effects);
        }
    }
}

impl Paxos {
    /// Handles a request to change the membership to `target`.
    pub(super) fn on_change_membership(
        &mut self,
        proposal: ProposalId,
        target: Membership,
        effects: &mut Effects<Message>,
    ) {
        let admitted = self.admit_change(&target).map(|()| NO_BALLOT);
        let current = &self.membership;
        let change = &mut self.change;
        if admitted.is_ok() {
            change.request = proposal;
            change.adds_voters = target.voters().iter().any(|it| !current.is_voter(*it));
        }
        let at = (self.timers.now, self.commit);
        let request = (proposal, target);
        let steps = &mut change.steps;
        if let Some(with_learners) = steps.on_request(request, admitted, current, at, effects) {
            change.queue(proposal, with_learners);
        }
    }

    /// Checks that this member can start a change to `target` now.
    fn admit_change(&self, target: &Membership) -> Result<(), Refusal> {
        if !self.can_propose() {
            return Err(Refusal::NotLeader);
        }
        self.quorums.check_target(target)?;
        // Programs of earlier releases rely on this refusal.
        let is_new = |learner: &NodeId| !self.membership.contains(*learner);
        if target.learners().iter().any(is_new)
            && !self.quorums.intersect(target.voters().len() + 1)
        {
            return Err(NO_ROOM_FOR_LEARNER);
        }
        if self.change.steps.changes_voters(&self.membership) {
            return Err(MembershipChange::IN_PROGRESS);
        }
        if self.change.steps.is_in_progress() || self.change.has_value() || !self.is_settled() {
            return Err(MembershipChange::ENDING);
        }
        Ok(())
    }

    /// Records this node's own store, or queues a membership with the store of another member that
    /// has none yet.
    pub(super) fn on_store_met(&mut self, member: NodeId, store: StoreId) {
        if member == self.node {
            self.store = Some(store);
            self.rights = Rights::of(self.node, self.store, &self.membership);
        } else if self.rights == Rights::Voter
            && !self.change.has_value()
            && !self.change.steps.is_written()
            && self.membership.store(member).is_none()
            && let Ok(with_store) = self.membership.clone().with_store(member, store)
        {
            self.change.queue(ProposalId::default(), with_store);
        }
    }

    /// Continues, merges or refuses the change after a membership has replaced `previous`.
    pub(super) fn review_change(&mut self, previous: &Membership, effects: &mut Effects<Message>) {
        let chosen = &self.membership;
        let change = &mut self.change;
        let queued = change.queued.take();
        let is_own = match &queued {
            Some(queued) => queued.membership == *chosen,
            None => change.steps.is_written(),
        };
        if is_own {
            return;
        }
        let mut only_adds_details = previous.clone().with_member_info_of(chosen) == *chosen;
        only_adds_details |= mutated("paxos/single-change-undoes-another");
        if only_adds_details && self.rights != Rights::None {
            // The node reports a store again if it is still missing.
            let records_store = |queued: &Queued| {
                queued.proposal == ProposalId::default()
                    && queued.membership.has_same_members(previous)
            };
            if let Some(queued) = queued.filter(|queued| !records_store(queued)) {
                let merged = queued.membership.with_member_info_of(chosen);
                change.queue(queued.proposal, merged);
            }
        } else if std::mem::take(&mut change.steps).is_in_progress() {
            // The node retries `ENDING` by itself, which suits a change that has had no effect.
            let refusal = if change.adds_voters {
                OVERTAKEN
            } else {
                MembershipChange::ENDING
            };
            let outcome = Outcome::Refused(refusal);
            effects.proposals.push((change.request, outcome));
        }
    }

    /// Takes the next step of the change, once the previous step is chosen.
    pub(super) fn drive_change(&mut self, effects: &mut Effects<Message>) {
        let change = &self.change;
        let is_catching_up = change.steps.is_in_progress() && !change.steps.is_written();
        if (is_catching_up || change.has_value()) && !self.can_propose() {
            self.change.queued = None;
            self.change.steps.stop_leading(false, effects);
        }
        if !self.change.steps.is_in_progress() || self.change.has_value() {
            return;
        }
        let mut steps = std::mem::take(&mut self.change.steps);
        let current = (self.node, &self.membership);
        let late = steps.find_late(
            (self.timers.now, self.commit),
            (&self.timers.timing, self.change.catch_up_timeout),
            current,
            |member| self.progress_of(member),
        );
        if let Some((proposal, next)) = steps.next_step(late, self.is_settled(), current, effects) {
            self.change.queue(proposal, next);
        }
        if !steps.is_in_progress() {
            // A member without a vote has no leadership to give up before it responds.
            steps.stop_leading(false, effects);
        }
        self.change.steps = steps;
    }
}
