//! The upkeep of versions and addresses, and the steps of an admin request on the leader.

use std::time::Duration;

use quorate_consensus_api::{
    Engine, Entry, EntryKind, Error, Generation, Index, Membership, NodeId, ProposalId, ReadId,
    Time,
};
use quorate_mutation::mutated;

use crate::context::{Activity, Context};
use crate::format::admin_sequence::AdminSequence;
use crate::format::agreement::Agreement;
use crate::members::admin_requests::AdminRequests;
use crate::members::admin_requests::leader_side::too_long;
use crate::members::admin_requests::quorum_check::{MembershipRead, QuorumCheck, QuorumStatus};
use crate::members::steady::WatchedMembers;
use crate::message::admin_request::{AdminOutcome, AdminRequest};
use crate::origin::Origin;
use crate::requests::Requests;
use crate::requests::proposals::InternalProposal;

/// The work that the upkeep of addresses has for the engine.
#[derive(Debug)]
pub(crate) enum AddressWork {
    /// Begin the leadership transfer that has waited for an address update.
    ResumeTransfer,
    /// Record this membership, which has new addresses.
    Record(Membership),
}

/// An admin request that is ready for the engine.
#[derive(Debug)]
pub(crate) enum AdminStep {
    /// Change to this membership.
    Change(Membership),
    /// Transfer leadership to this voter, or to the least impaired voter.
    Transfer(Option<NodeId>),
}

impl<O: Clone> WatchedMembers<O> {
    /// Records a committed entry that is dispatched.
    #[inline]
    pub(crate) fn record_committed(&mut self, now: Time, entry: &Entry) {
        if entry.kind == EntryKind::Membership
            && let Ok(members) = Membership::decode(&entry.body)
        {
            self.record_membership(now, entry.index, members);
        }
        if !self.is_steady() {
            self.removal.record_committed(now, entry.index);
        }
    }

    /// Checks whether this node was removed. If so, fails the requests that wait for a leader.
    #[cold]
    pub(crate) fn check_removal<E: Engine, P, R>(
        &mut self,
        engine: &E,
        requests: &mut Requests<P, R>,
        cx: &mut Context,
    ) {
        if !E::CAPABILITIES.membership_change {
            return;
        }
        let effective = engine.membership();
        if let Some(removed) = self.removal.check(effective, cx) {
            requests.fail_queued(&Error::NoLeader {
                waited: Duration::ZERO,
                removed: Some(removed),
            });
        }
        self.request_promotion(effective, cx);
    }

    /// Exchanges versions with the other members, and proposes a new version or schema once all of
    /// them run it.
    #[cold]
    pub(crate) fn exchange_versions<P, R>(
        &mut self,
        applied: Index,
        effective: &Membership,
        requests: &mut Requests<P, R>,
        cx: &mut Context,
    ) {
        self.versions.expire_finalization(requests, cx);
        let is_bootstrapping = self.is_bootstrapping();
        let versions = &mut self.versions;
        if !is_bootstrapping {
            versions.broadcast_schema_digest(effective, cx);
        }
        let raised = versions.exchange(effective, is_bootstrapping, cx);
        let schema = versions.next_schema(raised, applied, effective, cx);
        if raised.is_some() || schema.is_some() {
            let version = raised.unwrap_or(versions.agreed);
            let id = Origin::proposed_id(&cx.identity);
            let agreement = Agreement {
                schema: schema.unwrap_or_default(),
                is_cluster_new: versions.is_cluster_new && raised.is_some(),
                ..Agreement::new(version, id)
            };
            let body = agreement.entry_body();
            requests
                .proposals
                .push_internal(cx.now, InternalProposal::Agreement, body);
        }
    }

    /// Requests missing peer addresses. On the leader, also keeps the addresses in the log up to
    /// date.
    #[cold]
    pub(crate) fn maintain_addresses<E: Engine>(
        &mut self,
        engine: &E,
        cx: &mut Context,
    ) -> Option<AddressWork> {
        if !E::CAPABILITIES.membership_change {
            return None;
        }
        let effective = engine.membership();
        let members = &mut **self;
        let peers = &mut members.peers;
        peers.discovery.discover(effective, cx);
        peers.unknown.review(effective, cx);
        let have_connections_changed =
            std::mem::take(&mut peers.discovery.have_connections_changed);
        peers.records.set_leadership(
            cx.now,
            cx.coordinates().then_some(cx.engine_status.generation),
            have_connections_changed,
        );
        if peers.records.resume_transfer() {
            members.admin.is_transferring = false;
            return Some(AddressWork::ResumeTransfer);
        }
        members
            .addresses_to_record(effective, cx)
            .map(AddressWork::Record)
    }

    /// Passes membership changes to the transport, and recomputes whether the members are steady.
    #[cold]
    pub(crate) fn end_round(&mut self, commit: Index, effective: &Membership, cx: &mut Context) {
        self.peers
            .update(cx.now, effective, commit, &mut cx.actions);
        self.review(effective, cx);
        self.drop_outdated_warnings(effective, cx);
    }

    /// Returns the time at which the upkeep has work.
    #[cold]
    pub(crate) fn next_deadline(&self, cx: &Context) -> Time {
        let if_awake = |deadline| {
            if cx.activity == Activity::Awake {
                deadline
            } else {
                Time::MAX
            }
        };
        let timers = [
            // The initial members are queried again, or a warning about the missing members is due.
            self.bootstrap
                .as_ref()
                .map_or(Time::MAX, |bootstrap| bootstrap.deadline()),
            // An admin request reaches its deadline, or is sent again.
            self.admin.next_deadline(),
            // Addresses are requested or recorded, or the transport forgets a removed member.
            if_awake(self.peers.next_deadline()),
            // This node checks whether it was removed, or requests its promotion.
            self.removal.next_deadline(),
            // Members are queried for their versions, or the wait for their versions or command
            // schemas ends.
            if_awake(self.versions.next_deadline()),
        ];
        timers.into_iter().min().unwrap_or(Time::MAX)
    }

    /// Returns whether to begin an admin request that another node forwarded to the leader of
    /// `generation`.
    pub(crate) fn accept_forwarded_request(
        &mut self,
        generation: Generation,
        id: ProposalId,
        effective: &Membership,
        cx: &mut Context,
    ) -> bool {
        if !AdminRequests::is_admin_request(id) || !self.is_new_request(id, effective, cx) {
            return false;
        }
        if cx.leads_in(generation) {
            return true;
        }
        if cx.has_led(generation) {
            // As for a forwarded proposal, report `NotTaken` only if this incarnation is certain
            // that the request was never accepted.
            self.end_request(id, AdminOutcome::NotTaken, effective, cx);
        }
        false
    }

    /// Passes the result of the read `id` to the admin request that waits for it, if any. `index`
    /// is `None` for a rejection.
    pub(crate) fn admin_read_ended(&mut self, now: Time, id: ReadId, index: Option<Index>) {
        if self.admin.checks.awaits_read(id) {
            let result = index.map_or(MembershipRead::Rejected, MembershipRead::Confirmed);
            self.admin.checks.end_read(id, result, now);
        }
    }

    /// Returns the step for the engine once the new quorum of a request is confirmed. Each call
    /// applies the request to the current membership, which may change during the wait.
    pub(crate) fn continue_request<E: Engine>(
        &mut self,
        check: QuorumCheck,
        commit: Index,
        next_dispatched: Index,
        engine: &E,
        cx: &mut Context,
    ) -> Option<AdminStep> {
        let id = check.id;
        let effective = engine.membership();
        let is_forced =
            AdminSequence::decode(id.sequence).is_some_and(AdminSequence::skips_quorum_check);
        let is_current = matches!(check.read, MembershipRead::Confirmed(index) if index <= commit);
        let outcome = match check.request.apply(effective) {
            _ if E::CAPABILITIES.leader && !cx.leads_in(check.generation) => AdminOutcome::NotTaken,
            _ if !is_current && check.has_read_failed(cx) => AdminOutcome::NotTaken,
            _ if !is_current => {
                let checks = &mut self.admin.checks;
                if checks.keep(check, effective, effective, cx) {
                    return None;
                }
                AdminOutcome::NotTaken
            }
            Ok(Some(_)) if !self.may_change::<E>() => {
                self.outcome_before_agreement(next_dispatched, engine, cx)
            }
            Ok(Some(next)) => {
                let next = self.peers.with_moves(next, effective, cx);
                let status = match too_long(effective, &next, cx) {
                    Some(reason) => QuorumStatus::Failed(AdminOutcome::Refused(reason.into())),
                    None if is_forced => QuorumStatus::Confirmed,
                    None => check.status(engine, &next, cx),
                };
                match status {
                    QuorumStatus::Confirmed => return Some(AdminStep::Change(next)),
                    QuorumStatus::Pending => {
                        if self.admin.checks.keep(check, effective, &next, cx) {
                            return None;
                        }
                        AdminOutcome::NotTaken
                    }
                    QuorumStatus::Failed(outcome) => outcome,
                }
            }
            Ok(None) => {
                let to = if let AdminRequest::Transfer { to } = check.request {
                    to
                } else {
                    None
                };
                return Some(AdminStep::Transfer(to));
            }
            Err(reason) => AdminOutcome::Refused(reason.into()),
        };
        self.end_request(id, outcome, effective, cx);
        None
    }

    /// Records that this leader hands over before a stop. Returns whether to begin the transfer
    /// now.
    pub(crate) fn begin_hand_over<E: Engine>(&mut self, cx: &Context) -> bool {
        let mut can = E::CAPABILITIES.leadership_transfer;
        can &= !mutated("node/leaves-without-handing-over");
        // The engine would refuse a second transfer, and that refusal would end the wait for the
        // first.
        if can && cx.leads() && !self.admin.is_transferring {
            self.admin.is_transferring = true;
            return !self.peers.records.defer_transfer();
        }
        false
    }
}
