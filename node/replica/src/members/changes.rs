//! The methods of [`Replica`] for membership changes, version agreements, address upkeep and
//! leadership transfers.
//!
//! A *ticket* stands for a pending request, and is returned with its result. A *generation* is a
//! term or a ballot. The members are *steady* while their upkeep has no work and no timer.

use std::sync::Arc;
use std::time::Duration;

use quorate_consensus_api::{
    Engine, Error, Event, Generation, Index, Membership, NodeId, PeerConnection, ProposalId,
    ReadId, Time,
};
use quorate_mutation::mutated;
use quorate_serde_check::PayloadSchema;

use crate::cluster_version::ClusterVersion;
use crate::config::NodeConfig;
use crate::format::admin_sequence::AdminSequence;
use crate::members::admin_requests::AdminRequests;
use crate::members::admin_requests::leader_side::too_long;
use crate::members::admin_requests::quorum_check::{MembershipRead, QuorumCheck, QuorumStatus};
use crate::message::admin_request::{AdminOutcome, AdminRequest};
use crate::message::peer_message::PeerMessage;
use crate::origin::Origin;
use crate::placement_status::MoveReason;
use crate::replica::Replica;
use crate::requests::proposals::InternalProposal;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Sets the state machine version that this node runs. The default is 0.
    pub fn set_machine_version(&mut self, machine: u32) {
        self.members.versions.own = ClusterVersion::with_machine(machine);
    }

    /// Sets the schema of this node's commands, which is unknown until then.
    pub fn set_command_form(&mut self, schema: PayloadSchema) {
        self.members.versions.schemas.set_own(Arc::new(schema));
    }

    /// Replaces the options and the command schema with equal values that the groups of a host
    /// share, to save memory.
    pub fn share_config(&mut self, config: Arc<NodeConfig>, schema: Arc<PayloadSchema>) {
        self.apply.queue.share_config(config.clone());
        self.cx.config = config;
        self.members.versions.schemas.set_own(schema);
    }

    /// Sets the address at which other nodes reach this node.
    pub fn advertise(&mut self, address: Option<String>) {
        self.members.peers.records.own = address;
    }

    /// Reports the transport's current connections after a change.
    pub fn connections_changed(&mut self, now: Time, connections: &[PeerConnection]) {
        self.members
            .peers
            .discovery
            .connections_changed(now, connections);
    }

    /// Checks whether this node was removed. If so, fails the requests that wait for a leader.
    #[cold]
    pub(crate) fn check_removal(&mut self) {
        if !E::CAPABILITIES.membership_change {
            return;
        }
        let effective = self.engine.membership();
        if let Some(removed) = self.members.removal.check(effective, &mut self.cx) {
            self.requests.fail_queued(&Error::NoLeader {
                waited: Duration::ZERO,
                removed: Some(removed),
            });
        }
        self.members.request_promotion(effective, &self.cx);
    }

    /// Exchanges versions with the other members, and proposes a new version once all of them run
    /// it.
    #[cold]
    pub(crate) fn exchange_versions(&mut self) {
        self.expire_finalization();
        let is_bootstrapping = self.members.is_bootstrapping();
        let effective = self.engine.membership();
        let versions = &mut self.members.versions;
        if !is_bootstrapping {
            versions.broadcast_schema_digest(effective, &mut self.cx);
        }
        if let Some(version) = versions.exchange(effective, is_bootstrapping, &mut self.cx) {
            let body = version.agreement(Origin::proposed_id(&self.cx.identity));
            self.requests
                .proposals
                .push_internal(self.cx.now, InternalProposal::Agreement, body);
        }
    }

    /// Requests missing peer addresses. On the leader, also keeps the addresses in the log up to
    /// date.
    #[cold]
    pub(crate) fn maintain_addresses(&mut self) {
        if !E::CAPABILITIES.membership_change {
            return;
        }
        let effective = self.engine.membership();
        let members = &mut *self.members;
        let cx = &mut self.cx;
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
            return self.hand_over(self.cx.now);
        }
        if let Some(membership) = members.addresses_to_record(effective, cx) {
            let proposal = cx.proposal(AdminSequence::AddressUpdate.encode());
            self.step(Event::ChangeMembership {
                proposal,
                membership,
            });
        }
    }

    /// Passes membership changes to the transport, and recomputes whether the members are steady.
    #[cold]
    pub(crate) fn review_members(&mut self) {
        let effective = self.engine.membership();
        self.members.peers.update(
            self.cx.now,
            effective,
            self.log.commit,
            &mut self.cx.actions,
        );
        self.members.review(effective, &self.cx);
    }

    /// Submits an admin request. `ticket` is returned with the outcome in
    /// [`Action::AnswerAdmin`](crate::Action::AnswerAdmin).
    pub fn administer(&mut self, now: Time, request: AdminRequest, ticket: u64) {
        self.cx.now = now;
        self.members.admin.submit(
            request,
            false,
            ticket,
            self.engine.membership(),
            &mut self.cx,
        );
    }

    /// Submits an admin request like [`administer`](Self::administer), but skips the check that a
    /// quorum of the new voters is reachable.
    pub fn force(&mut self, now: Time, request: AdminRequest, ticket: u64) {
        self.cx.now = now;
        self.members.admin.submit(
            request,
            true,
            ticket,
            self.engine.membership(),
            &mut self.cx,
        );
    }

    /// Continues the quorum checks, forwards admin requests to the leader, and fails the requests
    /// that have timed out.
    #[cold]
    pub(crate) fn run_admin_requests(&mut self) {
        for check in self.members.admin.checks.take_all() {
            self.continue_admin_request(check);
        }
        let removed = self.removal().map(|removal| removal.at);
        for sequence in self
            .members
            .admin
            .advance(self.engine.membership(), removed, &mut self.cx)
        {
            if let Some(request) = self.members.admin.forward_to_leader(sequence, &mut self.cx) {
                self.begin_admin_request(self.cx.proposal(sequence), &request);
            }
        }
    }

    /// Handles an admin request that another node forwarded to the leader of `generation`.
    pub(crate) fn handle_forwarded_admin_request(
        &mut self,
        generation: Generation,
        id: ProposalId,
        request: &AdminRequest,
    ) {
        let effective = self.engine.membership();
        if !AdminRequests::is_admin_request(id)
            || !self.members.is_new_request(id, effective, &mut self.cx)
        {
            return;
        }
        if self.cx.leads_in(generation) {
            self.begin_admin_request(id, request);
        } else if self.cx.has_led(generation) {
            // As for a forwarded proposal, report `NotTaken` only if this incarnation is certain
            // that the request was never accepted.
            self.members
                .end_request(id, AdminOutcome::NotTaken, effective, &mut self.cx);
        }
    }

    /// Starts the quorum check of a request on the leader.
    fn begin_admin_request(&mut self, id: ProposalId, request: &AdminRequest) {
        let read_id = self.requests.reads.allocate_id();
        let read = match request {
            AdminRequest::Transfer { .. } => MembershipRead::Confirmed(Index::ZERO),
            _ => MembershipRead::Pending(read_id),
        };
        let checks = &self.members.admin.checks;
        self.continue_admin_request(checks.begin(id, request.clone(), read, &self.cx));
        if self.members.admin.checks.awaits_read(read_id) {
            self.step(Event::Read(read_id));
        }
    }

    /// Passes the result of the read `id` to the admin request that waits for it, if any. `index`
    /// is `None` for a rejection.
    pub(crate) fn admin_read_ended(&mut self, id: ReadId, index: Option<Index>) {
        if self.members.admin.checks.awaits_read(id) {
            let result = index.map_or(MembershipRead::Rejected, MembershipRead::Confirmed);
            self.members.admin.checks.end_read(id, result, self.cx.now);
        }
    }

    /// Passes a request to the engine once its new quorum is confirmed. Each call applies the
    /// request to the current membership, which may change during the wait.
    fn continue_admin_request(&mut self, check: QuorumCheck) {
        let id = check.id;
        let effective = self.engine.membership();
        let is_forced =
            AdminSequence::decode(id.sequence).is_some_and(AdminSequence::skips_quorum_check);
        let is_current =
            matches!(check.read, MembershipRead::Confirmed(index) if index <= self.log.commit);
        let outcome = match check.request.apply(effective) {
            _ if E::CAPABILITIES.leader && !self.cx.leads_in(check.generation) => {
                AdminOutcome::NotTaken
            }
            _ if !is_current && check.has_read_failed(&self.cx) => AdminOutcome::NotTaken,
            _ if !is_current => {
                let checks = &mut self.members.admin.checks;
                if checks.keep(check, effective, effective, &mut self.cx) {
                    return;
                }
                AdminOutcome::NotTaken
            }
            Ok(Some(_)) if !self.may_change_members() => self.outcome_before_agreement(),
            Ok(Some(next)) => {
                let next = self.members.peers.with_moves(next, effective, &self.cx);
                let status = match too_long(effective, &next, &self.cx) {
                    Some(reason) => QuorumStatus::Failed(AdminOutcome::Refused(reason.into())),
                    None if is_forced => QuorumStatus::Confirmed,
                    None => check.status(&self.engine, &next, &self.cx),
                };
                match status {
                    QuorumStatus::Confirmed => {
                        self.await_applied_reports(&next);
                        return self.step(Event::ChangeMembership {
                            proposal: id,
                            membership: next,
                        });
                    }
                    QuorumStatus::Pending => {
                        if self
                            .members
                            .admin
                            .checks
                            .keep(check, effective, &next, &mut self.cx)
                        {
                            return;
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
                if let Some(placement) = &mut self.placement
                    && !self.members.admin.is_transferring
                    && to.is_none_or(|to| to != self.cx.identity.node && effective.is_voter(to))
                {
                    placement.announce(to, MoveReason::Operator, &mut self.cx);
                }
                return self.transfer_leadership(id, to);
            }
            Err(reason) => AdminOutcome::Refused(reason.into()),
        };
        self.members
            .end_request(id, outcome, effective, &mut self.cx);
    }

    /// Makes the engine wait for the state machines of the new voters in `next`. Only the members
    /// of a cluster with an ID send reports.
    fn await_applied_reports(&mut self, next: &Membership) {
        for &voter in next.voters() {
            if self.cx.origin.get().is_some() && !self.engine.membership().is_voter(voter) {
                self.learner_applied(voter, Index::ZERO);
            }
        }
    }

    /// Passes the applied index of a learner to the leader's engine.
    pub(crate) fn learner_applied(&mut self, learner: NodeId, applied: Index) {
        if mutated("node/promoted-before-applied") {
            return;
        }
        if self.cx.leads() || Self::CHANGES_LEADERLESS {
            self.engine.record_applied(learner, applied);
        }
    }

    /// Sends the applied index to `peer`, if this node is a learner and `peer` is its leader. Each
    /// report follows a message of the leader, so a lost report needs no timer, and a quiescent
    /// group sends no reports. Without a leader, any member may execute the promotion.
    #[cold]
    pub(crate) fn report_applied(&mut self, peer: NodeId) {
        if self.cx.engine_status.leader != Some(peer) && !Self::CHANGES_LEADERLESS {
            return;
        }
        self.report_applied_at = self.cx.now + self.cx.config.heartbeat / 2;
        let me = self.cx.identity.node;
        let members = self.engine.membership();
        if members.is_voter(me) || self.cx.origin.get().is_none() {
            return;
        }
        let applied = self.apply.queue.applied();
        if !Self::CHANGES_LEADERLESS {
            return self.cx.send(peer, PeerMessage::Applied(applied));
        }
        if members.contains(me) {
            for member in members.members().filter(|member| *member != me) {
                self.cx.send(member, PeerMessage::Applied(applied));
            }
            self.learner_applied(me, applied);
        }
    }

    /// Starts a leadership transfer if this node is the leader. Call it before a graceful stop.
    /// [`is_quiet`](Self::is_quiet) returns `false` during the transfer, for at most one election
    /// timeout.
    pub fn hand_over(&mut self, now: Time) {
        self.cx.now = now;
        let mut can = E::CAPABILITIES.leadership_transfer;
        can &= !mutated("node/leaves-without-handing-over");
        if let Some(placement) = &mut self.placement {
            placement.stop();
        }
        // The engine would refuse a second transfer, and that refusal would end the wait for the
        // first.
        if can && self.cx.leads() && !self.members.admin.is_transferring {
            self.members.admin.is_transferring = true;
            if !self.members.peers.records.defer_transfer() {
                self.transfer_leadership_to(None);
            }
        }
    }

    /// Transfers leadership to `to`, or to the least impaired voter.
    pub(crate) fn transfer_leadership_to(&mut self, to: Option<NodeId>) {
        self.transfer_leadership(self.cx.proposal(AdminSequence::OwnTransfer.encode()), to);
    }

    fn transfer_leadership(&mut self, proposal: ProposalId, to: Option<NodeId>) {
        self.members.admin.transfer_deadline = self.cx.now + self.cx.config.election_timeout_max;
        self.order_successors();
        self.step(Event::TransferLeadership { proposal, to });
    }
}
