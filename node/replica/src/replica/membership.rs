//! Routes the bootstrap, admin requests and leadership transfers between the members, the engine
//! and the other parts.

use quorate_consensus_api::{
    ClusterId, Engine, Event, Generation, Index, LogTime, Membership, NodeId, Op, PeerConnection,
    ProposalId, StoreId, Time,
};

use crate::cluster_version::ClusterVersion;
use crate::context::outputs::ApplyWork;
use crate::format::admin_sequence::AdminSequence;
use crate::members::admin_requests::quorum_check::{MembershipRead, QuorumCheck};
use crate::members::bootstrap::EngineStart;
use crate::members::changes::{AddressWork, AdminStep};
use crate::members::joining::{BootstrapStep, initial_state_error};
use crate::members::leaderless::changes_leaderless;
use crate::members::learners::await_applied_reports;
use crate::message::admin_request::AdminRequest;
use crate::origin::Origin;
use crate::origin::age::ClusterAge;
use crate::replica::Replica;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Makes a restored log begin after the time `wall` of its first start. Call it before
    /// [`attach`](Self::attach).
    pub fn start_restored_log(&mut self, wall: LogTime) {
        let Some(hard_state) = self.members.start_restored_log(wall) else {
            return;
        };
        self.effects.write(Op::HardState(hard_state));
        self.log.take_writes(&mut self.effects, &mut self.cx.origin);
        if let Some(write) = self.members.restoration_write() {
            *write = Some(self.log.writes.last_queued());
        }
    }

    /// Continues the bootstrap, if one is in progress.
    #[cold]
    pub(super) fn continue_bootstrap(&mut self) {
        if let Some(write) = self.members.restoration_write() {
            write.take_if(|seq| self.log.writes.is_durable(*seq));
        }
        match self
            .members
            .next_bootstrap_step(self.apply.snapshot(), &mut self.cx)
        {
            Some(BootstrapStep::SaveState(members)) => self
                .out
                .apply
                .extend([ApplyWork::Bootstrapped(members), ApplyWork::Snapshot]),
            Some(BootstrapStep::StartEngine(members)) => self.become_member(members),
            None => {}
        }
    }

    /// Handles the result of writing the initial state: the index of the durable snapshot, or the
    /// cause of the failure.
    pub(super) fn initial_state_saved(&mut self, index: Result<Index, String>) {
        let Some(members) = self.members.saving_initial_state().cloned() else {
            return;
        };
        let index = match index {
            Ok(index) => index,
            Err(cause) => return self.stop(initial_state_error(&cause)),
        };
        self.apply.begin_after(index);
        self.log.begin_after(index);
        self.become_member(members);
        self.guard_first_entry(Index::ZERO);
    }

    /// Withholds entry 1 from new members, if they may lack the initial state.
    pub(super) fn guard_first_entry(&mut self, applied: Index) {
        self.apply
            .guard_first_entry(applied, self.engine.membership(), &self.log, &self.cx);
    }

    /// Ends the bootstrap, and starts the engine with `members`. With an empty membership, the node
    /// waits to be added.
    pub(super) fn become_member(&mut self, members: Membership) {
        let Some(bootstrap) = self.members.take_bootstrap() else {
            return;
        };
        let EngineStart {
            setup,
            summary,
            writes,
        } = bootstrap.into_setup(&members, self.apply.snapshot(), self.cx.now);
        match E::recover(setup, &summary) {
            Ok(engine) => self.engine = engine,
            Err(error) => return self.stop(error.to_string()),
        }
        for op in writes {
            self.effects.write(op);
        }
        self.store_origin();
        self.report_own_store();
        if self.cx.is_hosted {
            self.engine.campaign_early(self.cx.now, false);
        }
        self.members.engine_started(&members, &mut self.cx);
        self.out.apply.push(ApplyWork::Bootstrapped(members));
        self.step(Event::Applied(self.apply.queue.applied()));
    }

    /// Tells a new engine on which store it runs. A leaderless engine has no election that the
    /// replica could withhold, so the engine itself must not act for a lost store.
    pub(super) fn report_own_store(&mut self) {
        if changes_leaderless::<E>() {
            let member = self.cx.identity.node;
            let store = self.cx.identity.store;
            self.step(Event::StoreMet { member, store });
        }
    }

    /// Writes the origin to the log once it is known, and again once the cluster is upgraded.
    #[cold]
    pub(super) fn store_origin(&mut self) {
        if self.members.is_bootstrapping() {
            return;
        }
        if self
            .cx
            .origin
            .get()
            .is_some_and(|origin| origin.initial.is_some())
        {
            self.members.versions.agree(ClusterVersion::BOOTSTRAPPED);
        }
        if self.cx.origin.get().is_some() && self.members.versions.age().is_none() {
            // No hello had the origin, so the cluster began without an ID.
            self.members.versions.set_age(ClusterAge::Mixed);
        }
        let is_first = self.cx.origin.age().is_none();
        // The last write of a stopped node may be the record of a rollback.
        if self.stopped.is_none()
            && let Some(age) = self.members.versions.age()
            && let Some(op) = self.cx.origin.next_write(age)
        {
            self.effects.write(op);
            self.log.take_writes(&mut self.effects, &mut self.cx.origin);
            if is_first {
                self.transfers.await_origin(self.log.writes.last_queued());
            }
        }
    }

    /// Sets the cluster ID from a committed entry, unless the cluster already has an ID.
    pub(super) fn cluster_id_committed(&mut self, id: ClusterId) {
        self.cx
            .origin
            .shared
            .get_or_init(|| Origin { id, initial: None });
    }

    /// On a leader or peer, records the store of a member whose store is not in the membership yet.
    pub(super) fn record_store(&mut self, member: NodeId, store: StoreId) {
        if self
            .members
            .should_record_store(member, store, &self.engine, &self.cx)
        {
            self.step(Event::StoreMet { member, store });
        }
    }

    /// Reports the transport's current connections after a change.
    pub fn connections_changed(&mut self, now: Time, connections: &[PeerConnection]) {
        self.members
            .peers
            .discovery
            .connections_changed(now, connections);
    }

    /// Updates the contacts of a member of a leaderless engine.
    pub(super) fn review_contacts(&mut self) {
        if changes_leaderless::<E>() {
            let cannot_write = |voter| {
                self.succession
                    .cannot_write(voter, || self.impairment(), &self.cx)
            };
            let contacts = self.members.contacts(&self.engine, cannot_write, &self.cx);
            self.members.set_contacts(contacts, &mut self.cx);
        }
    }

    /// Checks whether this node was removed.
    #[cold]
    pub(super) fn check_removal(&mut self) {
        self.members
            .check_removal(&self.engine, &mut self.requests, &mut self.cx);
    }

    /// Exchanges versions with the other members.
    #[cold]
    pub(super) fn exchange_versions(&mut self) {
        let versions = &mut self.members.versions;
        if versions.is_upgraded_without_schema(self.engine.membership(), &self.cx) {
            versions.set_age(ClusterAge::Upgraded);
            self.store_origin();
        }
        self.members.exchange_versions(
            self.apply.queue.applied(),
            self.engine.membership(),
            &mut self.requests,
            &mut self.cx,
        );
    }

    /// Proposes the agreement on version `machine` of the state machine, once. The caller must have
    /// checked that all members run that version.
    pub fn finalize_upgrade(&mut self, now: Time, machine: u32) {
        self.members
            .versions
            .finalize(now, machine, &mut self.requests, &self.cx);
    }

    /// Lets this member agree on the versions of the state machine up to `machine`, and on no later
    /// version, whatever `manual_finalize` says. The limit never falls, and `None` sets no limit.
    pub fn allow_version(&mut self, machine: Option<u32>) {
        self.members.versions.allow(machine);
    }

    /// Keeps the members' addresses up to date.
    #[cold]
    pub(super) fn maintain_addresses(&mut self) {
        match self.members.maintain_addresses(&self.engine, &mut self.cx) {
            Some(AddressWork::ResumeTransfer) => self.hand_over(self.cx.now),
            Some(AddressWork::Record(membership)) => {
                let proposal = self.cx.proposal(AdminSequence::AddressUpdate.encode());
                self.step(Event::ChangeMembership {
                    proposal,
                    membership,
                });
            }
            None => {}
        }
    }

    /// Ends the upkeep of the members in this round.
    #[cold]
    pub(super) fn review_members(&mut self) {
        self.members
            .end_round(self.log.commit(), self.engine.membership(), &mut self.cx);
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
    pub(super) fn run_admin_requests(&mut self) {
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
    pub(super) fn handle_forwarded_admin_request(
        &mut self,
        generation: Generation,
        id: ProposalId,
        request: &AdminRequest,
    ) {
        if self.members.accept_forwarded_request(
            generation,
            id,
            self.engine.membership(),
            &mut self.cx,
        ) {
            self.begin_admin_request(id, request);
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

    /// Passes a request to the engine once its new quorum is confirmed.
    fn continue_admin_request(&mut self, check: QuorumCheck) {
        let proposal = check.id;
        let next = self.apply.queue.next();
        match self.members.continue_request(
            check,
            self.log.commit(),
            next,
            &self.engine,
            &mut self.cx,
        ) {
            Some(AdminStep::Change(membership)) => {
                await_applied_reports(&membership, &mut self.engine, &self.cx);
                self.step(Event::ChangeMembership {
                    proposal,
                    membership,
                });
            }
            Some(AdminStep::Transfer(to)) => {
                if !self.members.admin.is_transferring {
                    self.placement.record_operator_transfer(
                        to,
                        self.engine.membership(),
                        &mut self.cx,
                    );
                }
                self.transfer_leadership(proposal, to);
            }
            None => {}
        }
    }

    /// Starts a leadership transfer if this node is the leader. Call it before a graceful stop.
    /// [`is_quiet`](Self::is_quiet) returns `false` during the transfer, for at most one election
    /// timeout.
    pub fn hand_over(&mut self, now: Time) {
        self.cx.now = now;
        self.placement.stop();
        if self.members.begin_hand_over::<E>(&self.cx) {
            self.transfer_leadership_to(None);
        }
    }

    /// Begins a transfer to `to`, or to the least impaired voter. Returns `false` if the engine
    /// refuses the transfer.
    pub(super) fn try_transfer(&mut self, to: Option<NodeId>) -> bool {
        self.members.admin.is_transferring = true;
        self.transfer_leadership_to(to);
        // An engine that refuses the transfer does so at once, which clears the flag.
        self.members.admin.is_transferring
    }

    /// Transfers leadership to `to`, or to the least impaired voter.
    pub(super) fn transfer_leadership_to(&mut self, to: Option<NodeId>) {
        self.transfer_leadership(self.cx.proposal(AdminSequence::OwnTransfer.encode()), to);
    }

    fn transfer_leadership(&mut self, proposal: ProposalId, to: Option<NodeId>) {
        self.members.admin.transfer_deadline = self.cx.now + self.cx.config.election_timeout_max;
        self.ranking().order_successors(&mut self.engine);
        self.step(Event::TransferLeadership { proposal, to });
    }
}
