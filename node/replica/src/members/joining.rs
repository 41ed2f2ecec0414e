//! The steps by which a node bootstraps or joins a cluster, and establishes its initial state and
//! its origin.

use bytes::Bytes;
use quorate_consensus_api::internal::Lineage;
use quorate_consensus_api::{Engine, Index, LogTime, Membership, NodeId, Role, StoreId, WriteSeq};

use crate::context::Context;
use crate::log_field::log_field;
use crate::members::bootstrap::Bootstrap;
use crate::members::handshake::Relation;
use crate::members::steady::WatchedMembers;
use crate::message::hello::Hello;
use crate::message::peer_message::StoreVerdict;
use crate::origin::initial_state::InitialState;
use crate::origin::restoration::Restoration;

/// The next step of a bootstrap that has decided on its members.
#[derive(Debug)]
pub(crate) enum BootstrapStep {
    /// Write the initial state as a snapshot with these members.
    SaveState(Membership),
    /// Start the engine with these members.
    StartEngine(Membership),
}

impl<O: Clone> WatchedMembers<O> {
    /// Makes the ID of the cluster that this node bootstraps begin with `lineage`.
    pub(crate) fn continue_lineage(&mut self, lineage: Option<Lineage>) {
        if let Some(bootstrap) = &mut self.bootstrap {
            bootstrap.lineage = lineage;
        }
    }

    /// Sets the initial state of the bootstrap. With `None`, the log's snapshot is not compared.
    pub(crate) fn bootstrap_with(&mut self, state: Option<InitialState>) {
        if let Some(bootstrap) = &mut self.bootstrap {
            let continued = bootstrap.continuation.map(|it| it.initial_state());
            bootstrap.state = continued.or(state).unwrap_or(bootstrap.state);
            if let Some(restoration) = bootstrap.restoration {
                bootstrap.state = bootstrap.state.moved_to(restoration.start);
            }
        }
    }

    /// Records the time `wall` of the first start of a restored log. Returns the hard state that
    /// must be durable before this node is ready. The only voter needs none.
    pub(crate) fn start_restored_log(&mut self, wall: LogTime) -> Option<Bytes> {
        let bootstrap = self.bootstrap.as_mut()?;
        let restoration = bootstrap.restoration.filter(|it| !it.is_started)?;
        let restoration = bootstrap.restoration.insert(restoration.started_at(wall));
        let hard_state = restoration.hard_state();
        (bootstrap.initial().voters().len() > 1).then_some(hard_state)
    }

    /// Returns the write that the bootstrap waits for, if there is a bootstrap.
    pub(crate) fn restoration_write(&mut self) -> Option<&mut Option<WriteSeq>> {
        Some(&mut self.bootstrap.as_mut()?.restoration_write)
    }

    /// Returns the restoration of this log, during its bootstrap.
    pub(crate) fn restoration(&self) -> Option<Restoration> {
        self.bootstrap.as_ref()?.restoration
    }

    /// Continues the bootstrap, if one is in progress. The node can vote only after the initial
    /// state is durable. `snapshot` is the last index of the newest snapshot.
    #[cold]
    pub(crate) fn next_bootstrap_step(
        &mut self,
        snapshot: Index,
        cx: &mut Context,
    ) -> Option<BootstrapStep> {
        let decision = self.continue_bootstrap(cx)?;
        let age = self.bootstrap.as_ref()?.agreed_age(self.offered_age());
        self.versions.set_age(age);
        let bootstrap = self.bootstrap.as_mut()?;
        if let Some(origin) = decision.origin {
            cx.origin.shared.get_or_init(|| origin);
        }
        if bootstrap.state.index <= snapshot {
            return Some(BootstrapStep::StartEngine(decision.members));
        }
        let members = decision.members.clone();
        bootstrap.saving = Some(decision);
        Some(BootstrapStep::SaveState(members))
    }

    /// Returns the initial members, while the snapshot of the initial state is being written.
    pub(crate) fn saving_initial_state(&self) -> Option<&Membership> {
        Some(&self.bootstrap.as_ref()?.saving.as_ref()?.members)
    }

    /// Records that the bootstrap has started the engine with `members`.
    pub(crate) fn engine_started(&mut self, members: &Membership, cx: &mut Context) {
        let node = log_field(cx.identity.node);
        let cluster_id = cx
            .origin
            .get()
            .map(|origin| tracing::field::display(origin.id));
        if members.voters().is_empty() {
            self.versions.cluster_found();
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
        self.query_listed_peers(members, cx);
        self.removal.begin(members.clone());
        self.before_log.set_initial_members(members.clone());
    }

    /// Handles a peer's hello and its optional verdict, after the bootstrap. Returns the result of
    /// the handshake.
    pub(crate) fn hello_received(
        &mut self,
        peer: NodeId,
        store: StoreId,
        hello: Option<Hello>,
        verdict: Option<StoreVerdict>,
        effective: &Membership,
        cx: &mut Context,
    ) -> Relation {
        let relation = self.handshake(peer, store, hello, verdict, effective, cx);
        if relation == Relation::Undecided
            && hello.is_some_and(|hello| hello.is_empty && hello.initial.is_none())
        {
            // An empty node sends no other message, so only this check detects a member that has
            // lost its data.
            self.admits(peer, store, effective, cx);
        }
        relation
    }

    /// Returns whether this node is a leader or peer, and has to record the store of a member whose
    /// store is not in the membership yet.
    pub(crate) fn should_record_store<E: Engine>(
        &self,
        member: NodeId,
        store: StoreId,
        engine: &E,
        cx: &Context,
    ) -> bool {
        let members = engine.membership();
        let proposes = matches!(cx.engine_status.role, Role::Leader | Role::Peer);
        if !proposes || members.store(member).is_some() || !self.may_change::<E>() {
            return false; // the common case
        }
        let records_stores = members.store(cx.identity.node).is_some();
        members.contains(member) && records_stores && store != StoreId::default()
    }

    /// Ends the bootstrap, and returns it.
    pub(crate) fn take_bootstrap(&mut self) -> Option<Box<Bootstrap<O>>> {
        self.bootstrap.take()
    }
}

/// Returns the error message for an initial state that could not be written as a snapshot.
pub(crate) fn initial_state_error(cause: &str) -> String {
    format!("the state that the cluster is to begin with cannot be kept: {cause}")
}
