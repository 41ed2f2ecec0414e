//! [`LeadershipTransfer`]: the leader's side of a leadership transfer (Ongaro's thesis, section 3.10).
//!
//! Each engine decides which member may become leader, when the target's log is up to date, and
//! which message makes the target campaign. This module has the shared rules: how long the leader
//! waits, and when the request gets its response.

use quorate_consensus_api::{Effects, Generation, NodeId, Refusal, Time, Timing, UnhashedTime};

use crate::TransferRequest;

/// The state of a leadership transfer on the old leader, with the request that waits for the
/// outcome (Ongaro's thesis, section 3.10).
#[derive(Clone, Hash, Default, Debug)]
pub struct LeadershipTransfer {
    transfer: Option<Transfer>,
    /// The start time of this leader's latest transfer. The target may be elected at any time from
    /// then on.
    began: Option<UnhashedTime>,
    /// The request that gets a response once the transfer fails or the next leader is known. `None`
    /// if the leader initiated the transfer.
    request: Option<TransferRequest>,
}

/// A leadership transfer in progress.
#[derive(Clone, Hash, Debug)]
struct Transfer {
    target: NodeId,
    /// The time at which the transfer times out.
    deadline: UnhashedTime,
    /// Whether the target was asked to campaign (`TimeoutNow` in Raft). The message may have been
    /// lost.
    is_campaign_requested: bool,
}

impl LeadershipTransfer {
    /// Handles a transfer request on the leader of `generation`. `target` is the transfer target,
    /// or the reason to reject the request. Completes the request immediately if the target is the
    /// leader itself.
    pub fn on_request<M>(
        &mut self,
        request: TransferRequest,
        generation: Generation,
        target: Result<NodeId, Refusal>,
        (now, timing): (Time, &Timing),
        effects: &mut Effects<M>,
    ) {
        if let Some(target) = request.begin(generation.node, generation, target, effects) {
            self.begin(target, now, timing);
            self.request = Some(request);
        }
    }

    /// Checks that a leader may start a transfer: no other transfer and no membership change is in
    /// progress. `is_membership_open` states that a membership entry is pending or uncommitted.
    ///
    /// # Errors
    /// Returns the reason to reject the request.
    pub const fn check_idle(
        &self,
        are_voters_changing: bool,
        is_membership_open: bool,
    ) -> Result<(), Refusal> {
        if self.is_in_progress() {
            return Err(TransferRequest::IN_PROGRESS);
        }
        if are_voters_changing {
            return Err(TransferRequest::CHANGING);
        }
        if is_membership_open {
            Err(TransferRequest::SETTLING)
        } else {
            Ok(())
        }
    }

    /// Starts a transfer to `target`, which must be elected within the minimum election timeout.
    pub fn begin(&mut self, target: NodeId, now: Time, timing: &Timing) {
        let deadline = UnhashedTime(now + timing.election_timeout_min);
        self.transfer = Some(Transfer {
            target,
            deadline,
            is_campaign_requested: false,
        });
        self.began = Some(UnhashedTime(now));
    }

    /// Starts a transfer to `target` on a leader whose removal from the voters is committed
    /// (Ongaro's thesis, section 4.2.2). Returns `true` if the leader must step down instead,
    /// because there is no target and no transfer in progress.
    pub fn retire(&mut self, target: Option<NodeId>, now: Time, timing: &Timing) -> bool {
        if self.is_in_progress() {
            return false;
        }
        if let Some(target) = target {
            self.begin(target, now, timing);
        }
        target.is_none()
    }

    /// Returns whether a transfer is in progress. The leader accepts no proposals during a
    /// transfer.
    pub const fn is_in_progress(&self) -> bool {
        self.transfer.is_some()
    }

    /// Returns the start time of this leader's latest transfer, even if that transfer failed. From
    /// that time on, the leader has no lease.
    pub fn began(&self) -> Option<Time> {
        self.began.map(|began| began.0)
    }

    /// Returns the time at which the current transfer times out, or [`Time::MAX`] if no transfer is
    /// in progress.
    pub fn deadline(&self) -> Time {
        self.transfer
            .as_ref()
            .map_or(Time::MAX, |transfer| transfer.deadline.0)
    }

    /// Makes [`ask`](Self::ask) return the target again. Call this method with each heartbeat,
    /// because the message may have been lost.
    pub const fn ask_again(&mut self) {
        if let Some(transfer) = &mut self.transfer {
            transfer.is_campaign_requested = false;
        }
    }

    /// Aborts the transfer if it has timed out or its target is no longer a voter. Returns whether
    /// the transfer was aborted.
    pub fn has_failed<M>(
        &mut self,
        now: Time,
        is_voter: impl FnOnce(NodeId) -> bool,
        effects: &mut Effects<M>,
    ) -> bool {
        let Some(transfer) = &self.transfer else {
            return false;
        };
        let reason = if !is_voter(transfer.target) {
            TransferRequest::LOST_VOTE
        } else if now >= transfer.deadline.0 {
            TransferRequest::NOT_TAKEN
        } else {
            return false;
        };
        self.transfer = None;
        if let Some(request) = self.request.take() {
            request.fail(reason, effects);
        }
        true
    }

    /// Returns the target if the leader should now make it campaign (`TimeoutNow` in Raft):
    /// `is_ready` reports that the target's log is up to date, and the message was not yet sent
    /// since the last heartbeat.
    pub fn ask(&mut self, is_ready: impl FnOnce(NodeId) -> bool) -> Option<NodeId> {
        let transfer = self.transfer.as_mut()?;
        if transfer.is_campaign_requested || !is_ready(transfer.target) {
            return None;
        }
        transfer.is_campaign_requested = true;
        Some(transfer.target)
    }

    /// Ends the transfer because this member lost leadership. The request stays pending until the
    /// next leader is known.
    pub const fn stop_leading(&mut self) {
        self.transfer = None;
        self.began = None;
    }

    /// Responds to the request of an ended transfer, now that the member `this` has learned that
    /// `leader` is the leader.
    pub fn on_leader<M>(&mut self, this: NodeId, leader: NodeId, effects: &mut Effects<M>) {
        if self.transfer.is_none()
            && let Some(request) = self.take_request()
        {
            request.end(this, leader, effects);
        }
    }

    /// Takes the pending request, to which the caller must respond.
    pub const fn take_request(&mut self) -> Option<TransferRequest> {
        self.request.take()
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{Incarnation, Outcome, ProposalId};

    use super::*;

    const THIS: NodeId = NodeId(1);
    const TARGET: NodeId = NodeId(2);

    /// Returns a requested transfer to `TARGET` that began at [`Time::ZERO`].
    fn requested() -> LeadershipTransfer {
        let request = ProposalId {
            node: NodeId(9),
            incarnation: Incarnation(9),
            sequence: 9,
        };
        let mut transfer = LeadershipTransfer::default();
        let mut effects = Effects::<()>::new();
        let request = TransferRequest::new(request, Some(TARGET));
        let generation = Generation::new(3, THIS);
        let timing = Timing::default();
        transfer.on_request(
            request,
            generation,
            Ok(TARGET),
            (Time::ZERO, &timing),
            &mut effects,
        );
        assert_eq!(
            effects.proposals.len(),
            1,
            "the request is accepted, but not complete"
        );
        transfer
    }

    fn outcomes(act: impl FnOnce(&mut Effects<()>)) -> Vec<Outcome> {
        let mut effects = Effects::new();
        act(&mut effects);
        effects
            .proposals
            .into_iter()
            .map(|(_, outcome)| outcome)
            .collect()
    }

    #[test]
    fn target_is_asked_when_ready_and_again_after_heartbeat() {
        let mut transfer = requested();
        assert_eq!(transfer.ask(|_| false), None);
        assert_eq!(transfer.ask(|target| target == TARGET), Some(TARGET));
        assert_eq!(transfer.ask(|_| true), None);
        transfer.ask_again();
        assert_eq!(transfer.ask(|_| true), Some(TARGET));
    }

    #[test]
    fn transfer_fails_on_timeout_or_when_target_loses_vote() {
        for (now, votes, reason) in [
            (requested().deadline(), true, TransferRequest::NOT_TAKEN),
            (Time::ZERO, false, TransferRequest::LOST_VOTE),
        ] {
            let mut transfer = requested();
            assert_eq!(
                outcomes(|effects| assert!(!transfer.has_failed(Time::ZERO, |_| true, effects))),
                []
            );
            let reported =
                outcomes(|effects| assert!(transfer.has_failed(now, |_| votes, effects)));
            assert_eq!(reported, [Outcome::Refused(reason)]);
            assert!(!transfer.is_in_progress() && transfer.deadline() == Time::MAX);
            assert_eq!(
                transfer.began(),
                Some(Time::ZERO),
                "the target may still be elected"
            );
        }
    }

    #[test]
    fn removed_leader_transfers_or_steps_down() {
        let mut transfer = LeadershipTransfer::default();
        let timing = Timing::default();
        assert!(transfer.retire(None, Time::ZERO, &timing));
        assert!(!transfer.retire(Some(TARGET), Time::ZERO, &timing));
        assert_eq!(transfer.ask(|_| true), Some(TARGET));
        assert!(
            !transfer.retire(None, Time::ZERO, &timing),
            "the leader waits for the target"
        );
    }

    #[test]
    fn check_idle_during_transfer_or_change_rejects() {
        let idle = LeadershipTransfer::default();
        let busy = requested();
        assert_eq!(idle.check_idle(false, false), Ok(()));
        assert_eq!(idle.check_idle(false, true), Err(TransferRequest::SETTLING));
        assert_eq!(idle.check_idle(true, true), Err(TransferRequest::CHANGING));
        assert_eq!(
            busy.check_idle(true, true),
            Err(TransferRequest::IN_PROGRESS)
        );
    }

    #[test]
    fn request_completes_once_next_leader_is_known() {
        let mut transfer = requested();
        assert_eq!(
            outcomes(|effects| transfer.on_leader(THIS, THIS, effects)),
            [],
            "the transfer is in progress"
        );
        transfer.stop_leading();
        transfer.stop_leading(); // after a failed campaign in between
        assert_eq!(transfer.began(), None);
        assert_eq!(
            outcomes(|effects| transfer.on_leader(THIS, TARGET, effects)),
            [Outcome::Completed]
        );
        assert_eq!(
            outcomes(|effects| transfer.on_leader(THIS, TARGET, effects)),
            []
        );
    }
}
