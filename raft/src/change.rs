//! The leader's side of a membership change, by joint consensus (thesis, chapter 4).
//!
//! ```text
//!   request ──► new voters catch up ──► old and new voters decide together ──► the new ones alone
//!               as learners (one entry,  (joint: one entry, as soon             (one entry, once the
//!               if there are any)         as they have caught up)                joint one is committed)
//! ```
//!
//! Each step is an entry, which the leader appends only after the previous step is committed, so no
//! log holds two uncommitted memberships. The log determines the next step, so a new leader resumes
//! the change of its predecessor. Only the catch-up progress of the new voters is lost with the
//! leader.
//!
//! Every change of voters uses a joint membership, even if a single voter changes, because the
//! shortcut of section 4.1 has a known pitfall (raft-dev, "bug in single-server membership
//! changes", 2015).

use quorate_consensus_api::{
    Effects, Membership, MembershipError, NodeId, ProposalId, Refusal, StoreId,
};
use quorate_engine::MembershipChange;
use quorate_mutation::mutated;

use crate::Message;
use crate::raft::{Raft, State};

const FIRST_ENTRY_UNCOMMITTED: &str =
    "this leader has yet to commit the first entry of its term; ask again in a moment";
const TRANSFER_IN_PROGRESS: &str = "a leadership transfer is in progress; retry in a moment";

impl Raft {
    /// Handles [`Event::ChangeMembership`](quorate_consensus_api::Event::ChangeMembership).
    pub(crate) fn on_change_membership(
        &mut self,
        proposal: ProposalId,
        target: Membership,
        effects: &mut Effects<Message>,
    ) {
        let leader = self.admit_change(&target).map(|()| self.generation());
        let request = (proposal, target);
        let at = (self.timers.now, self.log.last());
        if let Some(with_learners) =
            self.change
                .on_request(request, leader, &self.membership, at, effects)
        {
            self.append_membership(proposal, &with_learners, effects);
        }
    }

    /// Checks that this member is a leader that can start a change to `target` now.
    fn admit_change(&self, target: &Membership) -> Result<(), Refusal> {
        let State::Leader(leading) = &self.state else {
            return Err(Refusal::NotLeader);
        };
        MembershipChange::check_target(target)?;
        // Until the first entry of this term is committed, a membership of an earlier leader may
        // still replace this leader's membership, or be replaced by it (hashicorp/raft, raft.go,
        // citing raft-dev 2015).
        if self.commit < leading.start {
            return Err(Refusal::NotYet(FIRST_ENTRY_UNCOMMITTED));
        }
        if self.are_voters_changing() {
            return Err(MembershipChange::IN_PROGRESS);
        }
        if self.change.is_in_progress() || self.is_membership_uncommitted() {
            return Err(MembershipChange::ENDING);
        }
        if self.transfer.is_in_progress() {
            return Err(Refusal::NotYet(TRANSFER_IN_PROGRESS));
        }
        Ok(())
    }

    /// Returns whether a change of the voters is in progress, which may take long.
    pub(crate) fn are_voters_changing(&self) -> bool {
        self.membership.is_joint() || self.change.changes_voters(&self.membership)
    }

    /// Returns whether the active membership is uncommitted.
    pub(crate) fn is_membership_uncommitted(&self) -> bool {
        self.membership_at.index > self.commit
    }

    /// Records the store of a member that has none in the membership yet, by appending a membership
    /// entry. The leader does so before a change promotes the member, but never between the steps
    /// that change the voters.
    pub(crate) fn record_store(
        &mut self,
        member: NodeId,
        store: StoreId,
        effects: &mut Effects<Message>,
    ) {
        let State::Leader(leading) = &self.state else {
            return;
        };
        let is_between_steps = self.change.is_written()
            || self.membership.is_joint()
            || self.is_membership_uncommitted();
        if is_between_steps
            || self.transfer.is_in_progress()
            || self.commit < leading.start
            || self.membership.store(member).is_some()
        {
            return;
        }
        if let Ok(with_store) = self.membership.clone().with_store(member, store) {
            self.append_membership(ProposalId::default(), &with_store, effects);
        }
    }

    /// Takes the next step of a membership change if the previous step is committed. Called at the
    /// end of every step.
    pub(crate) fn drive_change(&mut self, effects: &mut Effects<Message>) {
        let State::Leader(leading) = &self.state else {
            return;
        };
        let is_unchanging = !self.change.is_in_progress() && !self.membership.is_joint();
        if is_unchanging && self.membership.is_voter(self.node) {
            return; // the common case
        }
        let is_step_uncommitted = self.is_membership_uncommitted() || self.commit < leading.start;
        let late = self.find_late();
        if is_step_uncommitted {
            return;
        }
        let current = (self.node, &self.membership);
        if self.membership.is_joint() {
            self.leave_joint(effects);
        } else if let Some((proposal, next)) = self.change.next_step(late, true, current, effects)
            && let Ok(next) = next_membership(&self.membership, next)
        {
            self.append_membership(proposal, &next, effects);
        }
        // A leader that has lost its vote transfers leadership, or steps down if it has no target.
        if !self.membership.is_voter(self.node) && !self.is_membership_uncommitted() {
            let target = self.transfer_target();
            if self
                .transfer
                .retire(target, self.timers.now, &self.timers.timing)
            {
                self.step_down(effects);
            }
        }
    }

    /// Updates the catch-up progress of the new voters, and returns a voter that has timed out, if
    /// any.
    fn find_late(&mut self) -> Option<NodeId> {
        let Self {
            node,
            membership,
            log,
            timers,
            options,
            change,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return None;
        };
        // The heartbeat of a host renews `contact` even if the host's replica has stopped.
        let progress = |id| {
            leading
                .peer(id)
                .map(|peer| (peer.matched, peer.last_response.0))
        };
        let limits = (&timers.timing, options.catch_up_timeout);
        change.find_late(
            (timers.now, log.last()),
            limits,
            (*node, membership),
            progress,
        )
    }

    /// Appends the final membership after the joint membership is committed. The entry carries the
    /// ID of the original request, even if an earlier leader accepted the request.
    fn leave_joint(&mut self, effects: &mut Effects<Message>) {
        let target = self.membership.clone().without_outgoing();
        let proposal = self
            .log
            .memberships()
            .last()
            .map_or_default(|entry| entry.proposal);
        self.append_membership(proposal, &target, effects);
        self.change.resume(proposal, target);
    }
}

/// Returns the membership to append for a change from `old` to `new`: the joint membership if the
/// voters differ, otherwise `new`.
fn next_membership(old: &Membership, new: Membership) -> Result<Membership, MembershipError> {
    let mut is_joint = old.voters() != new.voters();
    is_joint &= !mutated("raft/change-without-joint");
    if !is_joint {
        return Ok(new);
    }
    let outgoing = old.voters().iter().copied();
    let joint = Membership::new(
        new.voters().iter().copied(),
        outgoing,
        new.learners().iter().copied(),
    )?;
    Ok(joint.with_member_info_of(&new).with_member_info_of(old))
}
