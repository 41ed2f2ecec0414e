//! [`AdminRequests`]: forwards this node's admin requests to the leader, and tracks them until
//! their outcome arrives.
//!
//! An admin request has a `ProposalId` with an [`AdminSequence`]. The engine puts that ID into the
//! entries that it writes for the request. So a later leader that completes the change knows which
//! node to respond to.
//!
//! A change may take as long as a new member needs to catch up, so a missing response is not a
//! failure. The node periodically resends the request under the same ID, and the leader
//! deduplicates it.

pub(crate) mod leader_side;
pub(crate) mod quorum_check;

use std::collections::BTreeMap;

use quorate_consensus_api::{
    Capabilities, EngineStatus, Error, Generation, Index, Membership, NodeId, ProposalId, Refusal,
    Role, Time,
};

use crate::context::Context;
use crate::context::outputs::Action;
use crate::context::retry_timer::RetryTimer;
use crate::format::admin_sequence::AdminSequence;
use crate::members::Members;
use crate::members::admin_dedup::AdminDedup;
use crate::members::admin_requests::leader_side::too_long;
use crate::members::admin_requests::quorum_check::QuorumChecks;
use crate::message::admin_request::{AdminOutcome, AdminRequest};
use crate::message::peer_message::PeerMessage;
use crate::requests::proposals::{NODE_STOPPED, TIMED_OUT};

/// Maximum number of pending admin requests on a node.
const PENDING_MAX: usize = 64;

/// The admin requests of this node that wait for their outcome, and the leader's state for the
/// requests of all nodes.
#[derive(Debug)]
pub(crate) struct AdminRequests {
    /// The number of the last request of this incarnation.
    sequence: u64,
    /// This node's requests, by the sequence number of their `ProposalId`.
    pending: BTreeMap<u64, PendingRequest>,
    /// The requests that other nodes have forwarded to this node.
    dedup: AdminDedup,
    /// The requests that this leader has accepted but not yet passed to the engine.
    pub(crate) checks: QuorumChecks,
    /// Backoff after a temporary rejection.
    backoff: RetryTimer,
    /// While this node has no leader: the time at which forwarded requests fail with an unknown
    /// outcome. Otherwise [`Time::MAX`].
    leaderless_deadline: Time,
    /// Whether this leader is transferring leadership before it stops.
    pub(crate) is_transferring: bool,
    /// The end of the last leadership transfer's timeout. A new leader before this time is
    /// attributed to the transfer.
    pub(crate) transfer_deadline: Time,
}

/// An admin request of this node that has no outcome yet.
#[derive(Debug)]
struct PendingRequest {
    /// The driver's ID for the request, which is returned with the outcome.
    ticket: u64,
    request: AdminRequest,
    /// Whether the quorum check is skipped.
    is_forced: bool,
    /// The generation whose leader the request was forwarded to. Only that leader can report the
    /// outcome.
    forwarded_to: Option<Generation>,
    /// Whether the leader has changed since. The new leader completes the change if it is in its
    /// log. Otherwise no response arrives.
    orphaned: bool,
    /// The time at which to resend the request, in case the request or the response was lost.
    resend_at: Time,
    /// The deadline for finding a leader.
    leader_deadline: Time,
    /// The deadline for the outcome.
    outcome_deadline: Time,
    /// The upper limit of `outcome_deadline`.
    outcome_deadline_max: Time,
}

impl AdminRequests {
    pub(crate) fn new() -> Self {
        Self {
            sequence: 0,
            pending: BTreeMap::new(),
            dedup: AdminDedup::default(),
            checks: QuorumChecks::default(),
            backoff: RetryTimer::default(),
            leaderless_deadline: Time::MAX,
            is_transferring: false,
            transfer_deadline: Time::ZERO,
        }
    }

    /// Returns whether an admin request of this node is in progress, or this leader is checking the
    /// quorum for a request.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_transferring || !self.pending.is_empty() || !self.checks.is_empty()
    }

    /// Returns whether an equal request is pending.
    pub(crate) fn waits_for(&self, request: &AdminRequest) -> bool {
        self.pending
            .values()
            .any(|pending| pending.request == *request)
    }

    fn next_sequence(&mut self, is_forced: bool) -> u64 {
        self.sequence += 1;
        AdminSequence::Request {
            number: self.sequence,
            is_forced,
        }
        .encode()
    }

    pub(crate) fn is_admin_request(proposal: ProposalId) -> bool {
        AdminSequence::decode(proposal.sequence).is_some()
    }

    pub(crate) fn next_deadline(&self) -> Time {
        let deadlines = self
            .pending
            .values()
            .map(|pending| match pending.forwarded_to {
                Some(_) => pending
                    .outcome_deadline
                    .min(pending.resend_at)
                    .min(self.leaderless_deadline),
                None => pending.leader_deadline.min(self.backoff.ends_at()),
            });
        deadlines.fold(self.checks.next_deadline(), Time::min)
    }

    /// Schedules a retry under a new ID, after a backoff. Call it only for a request that certainly
    /// did not take effect.
    fn retry(&mut self, sequence: u64, not_before: Time) {
        if let Some(pending) = self.pending.remove(&sequence) {
            let sequence = self.next_sequence(pending.is_forced);
            self.pending.insert(
                sequence,
                PendingRequest {
                    forwarded_to: None,
                    orphaned: false,
                    ..pending
                },
            );
            self.backoff = RetryTimer::until(not_before);
        }
    }
}

impl AdminRequests {
    /// Accepts an admin request, unless the engine does not support it or too many are pending.
    /// `ticket` is returned with the outcome.
    pub(crate) fn submit(
        &mut self,
        request: AdminRequest,
        is_forced: bool,
        ticket: u64,
        effective: &Membership,
        cx: &mut Context,
    ) {
        let refusal = if let Some(what) = unsupported(&request, cx.capabilities) {
            Some(Refusal::Unsupported(what).to_string())
        } else if let AdminRequest::Replace { membership } = &request
            && let Some(reason) = too_long(effective, membership, cx)
        {
            Some(reason)
        } else if self.has_capacity() {
            None
        } else {
            Some("too many admin requests wait already; ask again later".to_owned())
        };
        match refusal {
            Some(reason) => cx
                .actions
                .push(Action::AnswerAdmin(ticket, Err(Error::Refused { reason }))),
            None => self.queue(request, is_forced, ticket, cx),
        }
    }

    /// Returns whether another request may be queued.
    pub(crate) fn has_capacity(&self) -> bool {
        self.pending.len() < PENDING_MAX
    }

    /// Queues a request without checking it. The caller ensures that there is capacity.
    pub(crate) fn queue(
        &mut self,
        request: AdminRequest,
        is_forced: bool,
        ticket: u64,
        cx: &Context,
    ) {
        debug_assert!(
            self.has_capacity(),
            "more admin requests wait than a node may have"
        );
        let timeout = match request {
            AdminRequest::Transfer { .. } => cx.config.request_timeout,
            _ => cx.config.membership_timeout,
        };
        let pending = PendingRequest {
            ticket,
            request,
            is_forced,
            forwarded_to: None,
            orphaned: false,
            resend_at: Time::MAX,
            leader_deadline: cx.now + cx.config.request_timeout,
            outcome_deadline: cx.now + timeout,
            outcome_deadline_max: cx.now + timeout,
        };
        let sequence = self.next_sequence(is_forced);
        self.pending.insert(sequence, pending);
    }

    /// Fails the requests that have timed out, and resends those without a response. `removed` is
    /// the index of the entry that removed this node, if any. Returns the sequence numbers of the
    /// requests that still have to be forwarded to the leader.
    pub(crate) fn advance(
        &mut self,
        effective: &Membership,
        removed: Option<Index>,
        cx: &mut Context,
    ) -> Vec<u64> {
        if self.pending.is_empty() {
            return Vec::new(); // the common case
        }
        self.update_deadlines(effective, cx);
        self.fail_timed_out(removed, cx);
        self.resend(cx);
        if !self.backoff.is_over(cx.now) {
            return Vec::new();
        }
        let unforwarded = self
            .pending
            .iter()
            .filter(|(_, pending)| pending.forwarded_to.is_none());
        unforwarded.map(|(sequence, _)| *sequence).collect()
    }

    /// Fails the requests whose deadline for a leader or for an outcome has passed.
    fn fail_timed_out(&mut self, removed: Option<Index>, cx: &mut Context) {
        let no_leader = Error::NoLeader {
            waited: cx.config.request_timeout,
            removed,
        };
        let is_cut_off = cx.now >= self.leaderless_deadline;
        self.pending.retain(|_, pending| {
            let is_late = match pending.forwarded_to {
                Some(_) => is_cut_off || cx.now >= pending.outcome_deadline,
                None => cx.now >= pending.leader_deadline,
            };
            if is_late {
                let reason = match pending.orphaned {
                    true => LEADER_LOST,
                    false if is_cut_off && cx.capabilities.leader => CUT_OFF,
                    false if is_cut_off => QUORUM_LOST,
                    false => TIMED_OUT,
                };
                cx.actions.push(Action::AnswerAdmin(
                    pending.ticket,
                    Err(pending.error(reason, &no_leader)),
                ));
            }
            !is_late
        });
    }

    /// Resends the requests that the current leader has not responded to. The request or the
    /// response may have been lost.
    fn resend(&mut self, cx: &mut Context) {
        let EngineStatus {
            generation, leader, ..
        } = cx.engine_status;
        for (sequence, pending) in &mut self.pending {
            if pending.forwarded_to.is_some() && cx.now >= pending.resend_at {
                pending.resend_at = cx.now + cx.config.election_timeout_max;
                if let Some(leader) = leader
                    && leader != cx.identity.node
                    && pending.forwarded_to == Some(generation)
                {
                    pending.send(leader, *sequence, cx);
                }
            }
        }
    }

    /// Shortens the deadlines of requests whose leader was deposed. A deposed leader reports no
    /// outcome. The new leader reports it only if the change reached the log, which shows as a
    /// joint membership. Once the membership is not joint, a request waits for another request
    /// timeout.
    fn update_deadlines(&mut self, effective: &Membership, cx: &Context) {
        let engine_status = cx.engine_status;
        // A candidate may know the last leader, but has no contact with it.
        let has_leader = cx.has_leader() && engine_status.role != Role::Candidate;
        let give_up_at = cx.now + cx.config.request_timeout;
        self.leaderless_deadline = if has_leader {
            Time::MAX
        } else {
            self.leaderless_deadline.min(give_up_at)
        };
        if engine_status.leader.is_none() {
            return;
        }
        let is_joint = effective.is_joint();
        for pending in self.pending.values_mut() {
            if pending
                .forwarded_to
                .is_some_and(|forwarded_to| forwarded_to < engine_status.generation)
                && (is_joint || !pending.orphaned)
            {
                pending.outcome_deadline = give_up_at.min(pending.outcome_deadline_max);
                pending.orphaned = true;
            }
        }
    }

    /// Forwards a request to the leader. If this node is the leader, returns the request instead.
    pub(crate) fn forward_to_leader(
        &mut self,
        sequence: u64,
        cx: &mut Context,
    ) -> Option<AdminRequest> {
        let leader = cx.engine_status.leader?;
        let pending = self.pending.get_mut(&sequence)?;
        pending.forwarded_to = Some(cx.engine_status.generation);
        pending.resend_at = cx.now + cx.config.election_timeout_max;
        if leader == cx.identity.node {
            return Some(pending.request.clone());
        }
        pending.send(leader, sequence, cx);
        None
    }

    /// Completes a request of this incarnation with `outcome`, or schedules its retry.
    fn complete(&mut self, sequence: u64, outcome: AdminOutcome, cx: &mut Context) {
        let result = match outcome {
            AdminOutcome::Done => Ok(()),
            AdminOutcome::NotTaken => {
                return self.retry(sequence, cx.now + cx.config.heartbeat / 4);
            }
            AdminOutcome::Refused(refusal) => Err(refusal.into()),
            AdminOutcome::Unknown if cx.capabilities.leader => {
                Err(Error::outcome_unknown(LEADER_LOST))
            }
            AdminOutcome::Unknown => Err(Error::outcome_unknown(QUORUM_LOST)),
        };
        if let Some(pending) = self.pending.remove(&sequence) {
            cx.actions.push(Action::AnswerAdmin(pending.ticket, result));
        }
    }

    /// Fails all admin requests, because the node is stopping.
    pub(crate) fn fail(&mut self, error: &Error, cx: &mut Context) {
        self.checks.take_all();
        for pending in std::mem::take(&mut self.pending).into_values() {
            cx.actions.push(Action::AnswerAdmin(
                pending.ticket,
                Err(pending.error(NODE_STOPPED, error)),
            ));
        }
    }
}

impl PendingRequest {
    /// Returns the error for a request without an outcome: `OutcomeUnknown` with `reason` if it was
    /// forwarded, and `otherwise` if not.
    fn error(&self, reason: &'static str, otherwise: &Error) -> Error {
        if self.forwarded_to.is_some() {
            Error::outcome_unknown(reason)
        } else {
            otherwise.clone()
        }
    }

    fn send(&self, leader: NodeId, sequence: u64, cx: &mut Context) {
        let generation = cx.engine_status.generation;
        let incarnation = cx.identity.incarnation;
        let request = self.request.clone();
        cx.send(
            leader,
            PeerMessage::AdminRequest {
                generation,
                incarnation,
                sequence,
                request,
            },
        );
    }
}

impl<O> Members<O> {
    /// Routes the outcome of a request of this incarnation to the leadership transfer, the address
    /// records or the pending request.
    pub(crate) fn admin_request_ended(
        &mut self,
        sequence: u64,
        outcome: AdminOutcome,
        cx: &mut Context,
    ) {
        match AdminSequence::decode(sequence) {
            Some(AdminSequence::OwnTransfer) => self.admin.is_transferring = false,
            Some(AdminSequence::AddressUpdate) => self.peers.records.handle_outcome(&outcome, cx),
            _ => self.admin.complete(sequence, outcome, cx),
        }
    }
}

/// Returns the name of the operation that `request` needs, if the engine does not support it.
fn unsupported(request: &AdminRequest, capabilities: Capabilities) -> Option<&'static str> {
    match request {
        AdminRequest::Transfer { .. } => {
            (!capabilities.leadership_transfer).then_some("a transfer of leadership")
        }
        _ => (!capabilities.membership_change).then_some("a change of membership"),
    }
}

/// Reason for an unknown outcome: the leader changed.
const LEADER_LOST: &str =
    "the leader that began the change lost leadership; check the current members";
/// Reason for an unknown outcome: this node has had no leader for a request timeout.
const CUT_OFF: &str = "this node has no leader to ask for the outcome; check the current members";
/// Reason for an unknown outcome on a leaderless engine.
const QUORUM_LOST: &str =
    "this node lost contact with a quorum during the change; check the current members";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::context::tests::context;

    /// Returns a node that has forwarded a request to the leader, with the request's sequence
    /// number.
    fn forwarded() -> (AdminRequests, u64, Context) {
        let mut requests = AdminRequests::new();
        let mut cx = context(2);
        requests.queue(AdminRequest::Promote { node: NodeId(3) }, false, 7, &cx);
        let sequence = requests.advance(&Membership::default(), None, &mut cx)[0];
        assert_eq!(requests.forward_to_leader(sequence, &mut cx), None);
        (requests, sequence, cx)
    }

    /// Leaders of other releases read these bits.
    #[test]
    fn sequence_numbers_match_golden_values() {
        let mut requests = AdminRequests::new();
        assert_eq!(requests.next_sequence(false), 0x8000_0000_0000_0001);
        assert_eq!(requests.next_sequence(true), 0xc000_0000_0000_0002);
    }

    #[test]
    fn request_not_taken_is_retried_under_new_id() {
        let (mut requests, sequence, mut cx) = forwarded();
        requests.complete(sequence, AdminOutcome::NotTaken, &mut cx);
        assert!(
            requests
                .advance(&Membership::default(), None, &mut cx)
                .is_empty(),
            "after a backoff"
        );
        cx.now = cx.now + cx.config.heartbeat;
        let [again] = requests.advance(&Membership::default(), None, &mut cx)[..] else {
            panic!("expected one request")
        };
        assert_ne!(again, sequence);
        requests.complete(again, AdminOutcome::Done, &mut cx);
        assert_eq!(cx.actions, [Action::AnswerAdmin(7, Ok(()))]);
    }

    #[test]
    fn forwarded_request_without_leader_has_unknown_outcome() {
        let (mut requests, _, mut cx) = forwarded();
        cx.engine_status.leader = None;
        requests.advance(&Membership::default(), None, &mut cx);
        assert_eq!(
            requests.next_deadline(),
            cx.now + cx.config.election_timeout_max
        );
        cx.now = cx.now + cx.config.request_timeout;
        requests.advance(&Membership::default(), None, &mut cx);
        let unknown = Err(Error::outcome_unknown(CUT_OFF));
        assert_eq!(cx.actions, [Action::AnswerAdmin(7, unknown)]);
    }
}
