//! The leader's side of a membership change.
//!
//! ```text
//!   request ──► new voters catch up ──► the new membership is chosen ──► no-ops fill the window ──► done, once a quorum of
//!               as learners (one entry,  (one entry, as soon as            (up to the first slot      the new voters has all
//!               if there are any)         they have caught up)              the new voters decide)    below on disk
//! ```
//!
//! A membership is proposed only when all lower slots are chosen. A later leader may still adopt a
//! value that a failed leader left. If that value were a membership in a lower slot, the new
//! membership would record the wrong previous voters. So at most one undecided slot holds a
//! membership at any time.
//!
//! Only one change is in progress at a time. So at most two memberships govern open slots, and the
//! membership entry records both ([`super::configurations`]). A change that keeps the voters is
//! complete as soon as it is chosen. If the leader fails, the next leader fills the window; only
//! the catch-up progress of new voters and the pending request are lost.
//!
//! A quorum of the new voters must persist a commit index that covers all slots of the old voters.
//! Only the old voters may have accepted those values, and the commit index is otherwise kept in
//! memory. An operator may shut the old voters down as soon as the change is complete, and a power
//! failure may follow.

use quorate_consensus_api::{
    Effects, Entry, EntryKind, Index, LogTime, Membership, NodeId, ProposalId, Refusal, StoreId,
    UnhashedTime,
};
use quorate_engine::MembershipChange;
use quorate_mutation::mutated;

use super::peer::{Peer, Removal};
use super::{Message, MultiPaxos, State};
use crate::quorum::Phase;

const LEADER_NOT_READY: &str =
    "the leader is still recovering or is transferring leadership; retry the request";

impl MultiPaxos {
    /// Handles a request to change the membership to `target`.
    pub(super) fn on_change_membership(
        &mut self,
        proposal: ProposalId,
        target: Membership,
        effects: &mut Effects<Message>,
    ) {
        let leader = self
            .admit_change(&target)
            .map(|()| self.acceptor.promised());
        let request = (proposal, target);
        let at = (self.timers.now, self.commit);
        let newest = self.configurations.newest();
        if let Some(with_learners) = self.change.on_request(request, leader, newest, at, effects) {
            self.propose_membership(proposal, with_learners);
        }
    }

    /// Checks that this member is a leader that can start a change to `target` now.
    fn admit_change(&self, target: &Membership) -> Result<(), Refusal> {
        if !matches!(self.state, State::Proposing(_)) {
            return Err(Refusal::NotLeader);
        }
        self.quorums.check_target(target)?;
        if self.change.changes_voters(self.configurations.newest()) {
            return Err(MembershipChange::IN_PROGRESS);
        }
        if self.change.is_in_progress() || self.is_change_open() || !self.is_settled() {
            return Err(MembershipChange::ENDING); // possibly the change of an earlier leader
        }
        if !self.may_derive_membership() {
            return Err(Refusal::NotYet(LEADER_NOT_READY));
        }
        Ok(())
    }

    /// Returns true if this member is a leader that stays, and knows all slots of earlier leaders.
    /// A membership that is derived from an outdated one would undo a completed change.
    fn may_derive_membership(&self) -> bool {
        let State::Proposing(leading) = &self.state else {
            return false;
        };
        leading.barrier().is_some_and(|slot| slot <= self.commit) && !self.transfer.is_in_progress()
    }

    /// Records in the log the store id of a member that has none yet. The entry is never proposed
    /// between two steps of a membership change, but may precede the step that promotes a member to
    /// voter.
    pub(super) fn record_store(&mut self, member: NodeId, store: StoreId) {
        let newest = self.configurations.newest();
        if !self.may_derive_membership()
            || self.change.is_written()
            || self.is_change_open()
            || !self.is_settled()
            || newest.store(member).is_some()
        {
            return;
        }
        if let Ok(with_store) = newest.clone().with_store(member, store) {
            self.propose_membership(ProposalId::default(), with_store);
        }
    }

    /// Returns true if a membership is waiting to be proposed, is not known to be chosen, or does
    /// not yet govern all open slots.
    pub(super) fn is_change_open(&self) -> bool {
        let is_queued =
            matches!(&self.state, State::Proposing(leading) if leading.queued_membership.is_some());
        is_queued
            || self.configurations.takes_effect_at().is_some()
            || self
                .log
                .memberships()
                .last()
                .is_some_and(|entry| entry.index > self.commit)
    }

    /// Queues a membership, to be proposed as soon as all lower slots are chosen.
    fn propose_membership(&mut self, proposal: ProposalId, membership: Membership) {
        if let State::Proposing(leading) = &mut self.state {
            leading.queued_membership = Some(Box::new((proposal, membership)));
        }
    }

    /// Proposes the queued membership if all slots below the next slot are chosen. The new voters
    /// take over one window later, because a proposer that does not know this membership cannot
    /// propose that far.
    fn place_membership(&mut self, effects: &mut Effects<Message>) {
        let commit = self.commit;
        let window = self.window;
        let State::Proposing(leading) = &mut self.state else {
            return;
        };
        let mut is_all_chosen = leading.next == commit.next();
        is_all_chosen |= mutated("paxos/membership-above-open-slots");
        if !is_all_chosen || leading.next > leading.free_upto {
            return;
        }
        let Some(queued) = leading.queued_membership.take() else {
            return;
        };
        let (proposal, membership) = *queued;
        let newest = self.configurations.newest();
        let body = if membership.voters() == newest.voters() {
            membership.encode()
        } else {
            let outgoing = newest.voters().iter().copied();
            let Ok(scheduled) = membership.with_effect_from(outgoing, leading.next.plus(window))
            else {
                return;
            };
            scheduled.with_member_info_of(newest).encode()
        };
        self.propose(
            Entry::new(EntryKind::Membership, 0, proposal, LogTime::ZERO, body),
            effects,
        );
        self.propose_queued(effects);
    }

    /// Updates the leader's peers after the membership has changed, and requires promises from new
    /// voters.
    pub(super) fn refresh_peers(&mut self) {
        let members = self.configurations.members();
        let voters = self.configurations.voters();
        let node = self.node;
        let commit = self.commit;
        let now = self.timers.now;
        let State::Proposing(leading) = &mut self.state else {
            return;
        };
        for id in members.iter().copied().filter(|member| *member != node) {
            let store = self.configurations.in_force().store(id);
            let fresh = Peer::new(id, store, commit.next(), now);
            let peers = &mut leading.peers;
            match peers.binary_search_by_key(&id, |peer| peer.id) {
                Ok(at) => {
                    let mut is_replaced = peers[at].has_another_disk(store);
                    is_replaced &= !mutated("paxos/peer-outlives-its-disk");
                    // The recorded progress and promise do not apply to a different disk.
                    if is_replaced {
                        peers[at] = fresh;
                        leading.phase_one.forget(id);
                    }
                    peers[at].store = store;
                    peers[at].leaving = None;
                }
                Err(at) => peers.insert(at, fresh),
            }
        }
        for peer in leading
            .peers
            .iter_mut()
            .filter(|peer| !members.contains(&peer.id))
        {
            peer.leaving = Some(Removal {
                at: UnhashedTime(now),
                commit,
            });
        }
        leading.phase_one.set_voters(&voters);
        let mut takes_effect_at = self.configurations.takes_effect_at();
        if mutated("paxos/new-voters-not-asked") {
            takes_effect_at = None;
        }
        // The slots of the new voters are not free until a quorum of those voters has reported.
        if let Some(first) = takes_effect_at
            && leading.free_upto >= first
            && leading.next <= first
        {
            leading.free_upto = first.prev();
        }
    }

    /// Applies a pending change of voters after the commit index has advanced from `before`:
    /// restarts read confirmation when the new voters take over, and drops the old voters once they
    /// govern no open slot.
    pub(super) fn follow_configurations(&mut self, before: Index) {
        let Some(first) = self.configurations.takes_effect_at() else {
            return;
        };
        let commit = self.commit;
        let mut others_decide = before.next() < first && commit.next() >= first;
        others_decide &= !mutated("paxos/reads-outlive-their-quorum");
        if others_decide && let State::Proposing(leading) = &mut self.state {
            leading.reads.begin_anew(commit);
        }
        if self.configurations.advance_commit(commit) {
            self.refresh_peers();
        }
    }

    /// Advances the membership change if its previous step is complete. Called at the end of a
    /// proposer's step.
    pub(super) fn drive_change(&mut self, effects: &mut Effects<Message>) {
        let State::Proposing(leading) = &self.state else {
            return;
        };
        if leading.queued_membership.is_some() {
            self.place_membership(effects);
        }
        let is_voter = self.configurations.keeps_vote();
        if !self.change.is_in_progress() && is_voter {
            return; // the common case
        }
        let late = self.find_late();
        let is_settled = self.is_settled();
        let current = (self.node, self.configurations.newest());
        if !self.is_change_open()
            && let Some((proposal, next)) =
                self.change.next_step(late, is_settled, current, effects)
        {
            self.propose_membership(proposal, next);
            self.place_membership(effects);
        }
        // A leader that has lost its vote transfers leadership, or steps down if it has no target.
        if !self.change.is_in_progress() && !is_voter && !self.is_change_open() {
            let target = self.transfer_target();
            if self
                .transfer
                .retire(target, self.timers.now, &self.timers.timing)
            {
                self.step_down(effects);
            }
        }
    }

    /// Checks the catch-up progress of new voters, and returns a voter that has timed out, if any.
    fn find_late(&mut self) -> Option<NodeId> {
        let Self {
            node,
            commit,
            catch_up_timeout,
            configurations,
            timers,
            change,
            state,
            ..
        } = self;
        let State::Proposing(leading) = state else {
            return None;
        };
        // The heartbeat of a host renews `contact` even if the host's replica has stopped.
        let progress = |id| {
            leading
                .peer(id)
                .map(|peer| (peer.commit, peer.last_response.0))
        };
        let current = (*node, configurations.newest());
        change.find_late(
            (timers.now, *commit),
            (&timers.timing, *catch_up_timeout),
            current,
            progress,
        )
    }

    /// Returns true if quorums of both phases among the newest voters have persisted a commit index
    /// that covers the old voters' slots.
    fn is_settled(&self) -> bool {
        let State::Proposing(leading) = &self.state else {
            return false;
        };
        if mutated("paxos/change-done-too-early") {
            return true;
        }
        let newest = self.configurations.newest();
        let effective_from = self.configurations.effective_from();
        let has_persisted = |voter| {
            let durable_commit = if voter == self.node {
                self.watermark.durable()
            } else {
                leading
                    .peer(voter)
                    .map_or(Index::ZERO, |peer| peer.durable_commit)
            };
            durable_commit >= effective_from
        };
        effective_from == Index::ZERO
            || self.quorums.holds(Phase::One, newest, has_persisted)
                && self.quorums.holds(Phase::Two, newest, has_persisted)
    }
}
