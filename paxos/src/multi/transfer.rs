//! Leadership transfer, as in Raft (Ongaro's thesis, section 3.10). The wait is shorter, because
//! the target recovers missing entries in phase 1.
//!
//! The leader stops accepting proposals, waits until the target has acknowledged the entries in
//! flight, and asks the target to start a ballot at once. The target skips the pre-vote. Its phase
//! 1 request names the former leader's ballot, so that leases granted at that ballot do not delay
//! it. If the target does not lead within the minimum election timeout, the leader resumes.

use std::cmp::Reverse;

use quorate_consensus_api::{After, Effects, Generation, NodeId, ProposalId, Refusal};
use quorate_engine::TransferRequest;

use super::{Body, Message, MultiPaxos, State};

const RECOVERING: &str = "the new leader is still recovering; retry the request";

impl MultiPaxos {
    /// Handles a request for a leadership transfer, from an operator or from the node itself.
    pub(super) fn on_transfer_leadership(
        &mut self,
        proposal: ProposalId,
        to: Option<NodeId>,
        effects: &mut Effects<Message>,
    ) {
        let request = TransferRequest::new(proposal, to);
        let target = self.admit_transfer(request);
        let now = (self.timers.now, &self.timers.timing);
        self.transfer
            .on_request(request, self.acceptor.promised(), target, now, effects);
    }

    /// Checks that this member is a leader that can start a transfer now, and returns the target.
    fn admit_transfer(&self, request: TransferRequest) -> Result<NodeId, Refusal> {
        let State::Proposing(leading) = &self.state else {
            return Err(Refusal::NotLeader);
        };
        if leading.barrier().is_none() {
            return Err(Refusal::NotYet(RECOVERING));
        }
        let newest = self.configurations.newest();
        let are_voters_changing =
            self.change.changes_voters(newest) || self.configurations.takes_effect_at().is_some();
        let is_membership_pending = self.change.is_in_progress() || self.is_change_open();
        self.transfer
            .check_idle(are_voters_changing, is_membership_pending)?;
        request.transfer_target(|node| newest.is_voter(node), || self.transfer_target())
    }

    /// Returns the best transfer target among the voters that responded recently, by impairment and
    /// then by match index.
    pub(super) fn transfer_target(&self) -> Option<NodeId> {
        let State::Proposing(leading) = &self.state else {
            return None;
        };
        let active = leading
            .peers
            .iter()
            .filter(|peer| !self.timers.is_long_ago(peer.contact.0));
        let voters = active.filter(|peer| self.configurations.newest().is_voter(peer.id));
        // Among equal match indices, the lowest node id wins.
        voters
            .max_by_key(|peer| {
                (
                    Reverse(peer.impairment),
                    peer.matched(self.commit),
                    Reverse(peer.id),
                )
            })
            .map(|peer| peer.id)
    }

    /// Sends `TakeOver` once the target has caught up, or ends a failed transfer. Called at the end
    /// of a proposer's step.
    pub(super) fn drive_transfer(&mut self, effects: &mut Effects<Message>) {
        let Self {
            transfer,
            configurations,
            state: State::Proposing(leading),
            ..
        } = self
        else {
            return;
        };
        if transfer.has_failed(
            self.timers.now,
            |target| configurations.newest().is_voter(target),
            effects,
        ) {
            if !configurations.has_vote() {
                self.step_down(effects);
            }
            return;
        }
        let holds_all = |target| {
            leading
                .peer(target)
                .is_some_and(|peer| peer.has_all(leading.next))
        };
        if let Some(target) = transfer.ask(|target| leading.queue.is_empty() && holds_all(target)) {
            effects.send(
                target,
                After::Now,
                Message {
                    ballot: leading.ballot,
                    body: Body::TakeOver,
                },
            );
        }
    }

    /// Starts a ballot at the request of the current leader. A late request from an earlier ballot
    /// is ignored.
    pub(super) fn on_take_over(
        &mut self,
        from: NodeId,
        ballot: Generation,
        effects: &mut Effects<Message>,
    ) {
        let is_following =
            matches!(&self.state, State::Following(following) if following.leader_active);
        let is_from_leader = ballot.node == from && ballot == self.acceptor.promised();
        let is_disk_hung = self.log.is_disk_hung(self.timers.now, &self.timers.timing);
        if is_following && is_from_leader && self.configurations.has_vote() && !is_disk_hung {
            self.begin_ballot(ballot, effects);
        }
    }

    /// Completes a pending transfer request once a serving leader is known.
    pub(super) fn complete_transfer(&mut self, effects: &mut Effects<Message>) {
        let leader = match &self.state {
            State::Following(following) if following.serving() => self.acceptor.promised().node,
            State::Proposing(leading) if leading.barrier().is_some() => self.node,
            _ => return,
        };
        self.transfer.on_leader(self.node, leader, effects);
    }
}
