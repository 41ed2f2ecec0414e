//! Leadership transfer (thesis, section 3.10).
//!
//! The leader stops accepting proposals, brings the target's log up to date, and sends
//! `TimeoutNow`. The target marks its vote requests as a transfer, so voters consider them despite
//! having a live leader. If the target is not elected within the minimum election timeout, the
//! leader resumes normal operation.
//!
//! `Raft::transfer` holds the state of the transfer. Each call of `mutated` guards a deliberate bug
//! that only mutation tests enable.

use quorate_consensus_api::{After, Effects, NodeId, ProposalId, Refusal};
use quorate_engine::TransferRequest;
use quorate_mutation::mutated;

use crate::election::Candidacy;
use crate::progress::Peer;
use crate::raft::{Raft, State};
use crate::{Body, Message};

/// The backoff before a priority-based transfer is retried, in maximum election timeouts.
const RETRY_TIMEOUTS: u32 = 5;

impl Raft {
    /// Handles a request for a leadership transfer, from an operator or from the node itself.
    pub(crate) fn on_transfer_leadership(
        &mut self,
        proposal: ProposalId,
        to: Option<NodeId>,
        effects: &mut Effects<Message>,
    ) {
        let request = TransferRequest::new(proposal, to);
        let target = self.admit_transfer(request);
        let now = (self.timers.now, &self.timers.timing);
        self.transfer
            .on_request(request, self.generation(), target, now, effects);
    }

    /// Checks that this member is a leader that can start a transfer now, and returns the target.
    fn admit_transfer(&self, request: TransferRequest) -> Result<NodeId, Refusal> {
        if !matches!(self.state, State::Leader(_)) {
            return Err(Refusal::NotLeader);
        }
        let is_membership_pending =
            self.change.is_in_progress() || self.is_membership_uncommitted();
        self.transfer
            .check_idle(self.are_voters_changing(), is_membership_pending)?;
        request.transfer_target(
            |node| self.membership.voters().contains(&node),
            || self.transfer_target(),
        )
    }

    /// Sends `TimeoutNow` once the target's log is up to date, or aborts a failed transfer. Called
    /// at the end of every step.
    pub(crate) fn drive_transfer(&mut self, effects: &mut Effects<Message>) {
        let Self {
            transfer,
            membership,
            log,
            state: State::Leader(leading),
            ..
        } = self
        else {
            return;
        };
        if transfer.has_failed(
            self.timers.now,
            |target| membership.voters().contains(&target),
            effects,
        ) {
            // A leader that is no longer a voter must not resume normal operation.
            if !membership.is_voter(self.node) {
                self.step_down(effects);
            }
            return;
        }
        let is_caught_up = |target| {
            let mut has_all = leading
                .peer(target)
                .is_some_and(|peer| peer.matched == log.last());
            has_all |= mutated("raft/transfer-to-an-incomplete-log");
            has_all
        };
        if let Some(target) = transfer.ask(is_caught_up) {
            effects.send(
                target,
                After::Now,
                Message {
                    term: self.term,
                    body: Body::TimeoutNow,
                },
            );
            if mutated("raft/transfer-done-once-requested") {
                let Some(request) = transfer.take_request() else {
                    return;
                };
                request.end(self.node, target, effects);
            }
        }
    }

    /// Schedules a resend of a possibly lost `TimeoutNow`, or starts a transfer to a
    /// higher-priority voter that has caught up. Called with each heartbeat.
    pub(crate) fn retry_or_start_transfer(&mut self) {
        let State::Leader(leading) = &self.state else {
            return;
        };
        if self.transfer.is_in_progress() {
            return self.transfer.ask_again();
        }
        let now = self.timers.now;
        let timing = &self.timers.timing;
        let retry_after = timing.election_timeout_max * RETRY_TIMEOUTS;
        let is_backing_off = self
            .transfer
            .began()
            .is_some_and(|began| now.since(began) < retry_after);
        // `leading.start` is the first entry of this term, which must be committed first.
        if is_backing_off
            || self.change.is_in_progress()
            || self.membership.is_joint()
            || self.commit < leading.start
        {
            return;
        }
        let own_priority = self.options.priority;
        let last = self.log.last();
        let is_preferred = |peer: &Peer| {
            peer.priority > own_priority && peer.matched == last && peer.impairment == 0
        };
        if let Some(target) = self.transfer_target()
            && leading.peer(target).is_some_and(is_preferred)
        {
            self.transfer.begin(target, now, timing);
        }
    }

    /// Campaigns immediately, without a pre-vote, because the leader is transferring leadership to
    /// this member.
    pub(crate) fn on_timeout_now(&mut self, effects: &mut Effects<Message>) {
        // An unapplied membership does not block this campaign: a membership is active as soon as
        // it is appended.
        let is_disk_hung = self.log.is_disk_hung(self.timers.now, &self.timers.timing);
        if !self.membership.is_voter(self.node) || is_disk_hung {
            return;
        }
        if let Some(term) = self.term.next() {
            self.campaign(term, Candidacy::Handed, effects);
        }
    }
}
