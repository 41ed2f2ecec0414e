//! The methods of [`Replica`] that bootstrap or join a cluster, and establish its initial state and
//! its ID. The ID and the digest of the initial state together are the cluster's *origin*.
//!
//! A *store* is a node's disk, identified by a random ID. A *hello* identifies the sender's cluster
//! in a handshake. A *verdict* says which store the sender has recorded for the receiver. A
//! *lineage* is a prefix of the cluster ID, which a new cluster takes over from an earlier one.

use quorate_consensus_api::internal::Lineage;
use quorate_consensus_api::{ClusterId, Engine, Event, Index, Membership, NodeId, StoreId};

use crate::cluster_version::ClusterVersion;
use crate::context::outputs::ApplyWork;
use crate::log_field::log_field;
use crate::members::bootstrap::EngineStart;
use crate::members::bootstrap::decision::BootstrapDecision;
use crate::members::handshake::Relation;
use crate::message::hello::Hello;
use crate::message::peer_message::StoreVerdict;
use crate::origin::initial_state::InitialState;
use crate::origin::{Origin, SharedOrigin};
use crate::replica::Replica;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Returns the newest committed membership.
    pub(crate) fn committed_members(&self) -> &Membership {
        self.members.removal.committed_membership()
    }

    /// Makes the ID of the cluster that this node bootstraps begin with `lineage`. Call it before
    /// [`attach`](Self::attach).
    pub fn continue_lineage(&mut self, lineage: Option<Lineage>) {
        if let Some(bootstrap) = &mut self.members.bootstrap {
            bootstrap.lineage = lineage;
        }
    }

    /// Starts the bootstrap with the initial state `state`. With `None`, the log's snapshot is not
    /// compared.
    pub(crate) fn bootstrap_with(&mut self, state: Option<InitialState>) {
        if let Some(bootstrap) = &mut self.members.bootstrap {
            let continued = bootstrap.continuation.map(|it| it.initial_state());
            bootstrap.state = continued.or(state).unwrap_or(bootstrap.state);
        }
        self.continue_bootstrap();
    }

    /// Returns the ID of the cluster. Returns `None` until the node has bootstrapped or joined a
    /// cluster. A cluster that was bootstrapped without an ID gets one once all members have run.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cx.origin.get().map(|origin| origin.id)
    }

    /// Returns the cell that holds the cluster's origin once it is known.
    pub fn shared_origin(&self) -> SharedOrigin {
        self.cx.origin.shared.clone()
    }

    /// Withholds entry 1 from new members if the cluster was bootstrapped without an origin, and so
    /// may have an initial state. A snapshot is possible once the entries up to `applied` are
    /// dispatched.
    pub(crate) fn guard_first_entry(&mut self, applied: Index) {
        let has_initial_digest = self
            .cx
            .origin
            .get()
            .is_some_and(|origin| origin.initial.is_some());
        let has_joined = self.engine.membership().members().next().is_some()
            || self.cx.engine_status.last > Index::ZERO;
        if !has_initial_digest && has_joined && self.log.compacted == Index::ZERO {
            self.apply.queue.guard_first_entry(applied);
        }
    }

    /// Writes the origin to the log once it is known.
    #[cold]
    pub(crate) fn store_origin(&mut self) {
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
        if let Some(op) = self.cx.origin.next_write() {
            self.effects.write(op);
            self.log.take_writes(&mut self.effects, &mut self.cx.origin);
            self.transfers.await_origin(self.log.writes.last_queued());
        }
    }

    /// Sets the cluster ID from a committed entry, unless the cluster already has an ID.
    pub(crate) fn cluster_id_committed(&mut self, id: ClusterId) {
        self.cx
            .origin
            .shared
            .get_or_init(|| Origin { id, initial: None });
    }

    /// Continues the bootstrap, if one is in progress. The node can vote only after the initial
    /// state is durable.
    #[cold]
    pub(crate) fn continue_bootstrap(&mut self) {
        let Some(decision) = self.members.continue_bootstrap(&mut self.cx) else {
            return;
        };
        let Some(bootstrap) = &mut self.members.bootstrap else {
            return;
        };
        if let Some(origin) = decision.origin {
            self.cx.origin.shared.get_or_init(|| origin);
        }
        if bootstrap.state.index <= self.apply.snapshot {
            return self.become_member(decision.members);
        }
        self.out.apply.extend([
            ApplyWork::Bootstrapped(decision.members.clone()),
            ApplyWork::Snapshot,
        ]);
        bootstrap.saving = Some(decision);
    }

    /// Returns whether the snapshot of the initial state is being written.
    pub fn is_saving_initial_state(&self) -> bool {
        self.members
            .bootstrap
            .as_ref()
            .is_some_and(|bootstrap| bootstrap.saving.is_some())
    }

    /// Handles the result of writing the initial state: the index of the durable snapshot, or the
    /// cause of the failure.
    pub(crate) fn initial_state_saved(&mut self, index: Result<Index, String>) {
        let saving = self
            .members
            .bootstrap
            .as_ref()
            .and_then(|bootstrap| bootstrap.saving.clone());
        let Some(BootstrapDecision { members, .. }) = saving else {
            return;
        };
        let index = match index {
            Ok(index) => index,
            Err(cause) => return self.stop(initial_state_error(&cause)),
        };
        self.apply.queue.mark_applied_upto(index);
        self.apply.queue.skip_to(index);
        self.apply.snapshot = index;
        self.log.commit = index;
        self.become_member(members);
        self.guard_first_entry(Index::ZERO);
    }

    /// Ends the bootstrap, and starts the engine with `members`. With an empty membership, the node
    /// waits to be added.
    pub(crate) fn become_member(&mut self, members: Membership) {
        let Some(bootstrap) = self.members.bootstrap.take() else {
            return;
        };
        let EngineStart {
            setup,
            summary,
            writes,
        } = bootstrap.into_setup(&members, self.apply.snapshot, self.cx.now);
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
        let node = log_field(self.cx.identity.node);
        let cluster_id = self.cluster_id().map(tracing::field::display);
        if members.voters().is_empty() {
            self.members.versions.is_cluster_new = false;
            tracing::info!(
                node,
                cluster_id,
                "joins a cluster that is bootstrapped already"
            );
        } else {
            tracing::info!(
                node,
                cluster_id,
                "all initial members are known: the cluster is bootstrapped"
            );
        }
        self.members.removal.begin(members.clone());
        self.members.before_log.set_initial_members(members.clone());
        self.out.apply.push(ApplyWork::Bootstrapped(members));
        self.step(Event::Applied(self.apply.queue.applied()));
    }

    /// Handles a peer's hello and its optional verdict. Returns the result of the handshake.
    pub(crate) fn hello_received(
        &mut self,
        peer: NodeId,
        store: StoreId,
        hello: Option<Hello>,
        verdict: Option<StoreVerdict>,
    ) -> Relation {
        if self.members.is_bootstrapping() {
            return Relation::Undecided;
        }
        let effective = self.engine.membership();
        let was_known = self.members.is_of_cluster(peer, store, effective, &self.cx);
        let relation = self
            .members
            .handshake(peer, store, hello, verdict, effective, &mut self.cx);
        if relation == Relation::Undecided
            && hello.is_some_and(|hello| hello.is_empty && hello.initial.is_none())
        {
            // An empty node sends no other message, so only this check detects a member that has
            // lost its data.
            self.members.admits(peer, store, effective, &mut self.cx);
        }
        self.store_origin();
        if relation == Relation::SameCluster && !was_known {
            self.record_store(peer, store);
            if self.cx.engine_status.leader == Some(self.cx.identity.node) {
                // The peer has dropped all messages that it received before the handshake.
                self.step(Event::Connected(peer));
            }
        }
        relation
    }

    /// Handles a peer's verdict, which says whether the peer has recorded `asked` as this node's
    /// store. `store` is the peer's own store.
    pub(crate) fn verdict_received(
        &mut self,
        peer: NodeId,
        store: StoreId,
        asked: StoreId,
        verdict: StoreVerdict,
        hello: Hello,
    ) {
        if asked != self.cx.identity.store {
            return; // for an earlier store, or for a copy of this node
        }
        if !self.members.is_bootstrapping() {
            let relation = self.hello_received(peer, store, Some(hello), Some(verdict));
            return self.members.verdict_for_member(
                peer,
                store,
                verdict,
                relation,
                self.engine.membership(),
                &mut self.cx,
            );
        }
        if self.members.verdict_in_bootstrap(
            peer,
            store,
            verdict,
            hello,
            self.engine.membership(),
            &mut self.cx,
        ) {
            if let Some(origin) = hello.origin {
                self.cx.origin.shared.get_or_init(|| origin);
            }
            self.become_member(Membership::default());
        }
    }
}

/// Returns the error message for an initial state that could not be written as a snapshot.
pub(crate) fn initial_state_error(cause: &str) -> String {
    format!("the state that the cluster is to begin with cannot be kept: {cause}")
}
