//! [`Bootstrap`]: the initial members of a cluster exchange their store IDs before anything is
//! committed.
//!
//! A member is identified by its node ID and its store. A node that restarts with another store has
//! lost its votes and acknowledgements, so it must not count. Therefore the first membership
//! records the store of each initial member. Until a node knows all of them, it cannot vote, and
//! its engine gets no events.
//!
//! **Invariant:** a new store can vote only after **every** other initial member has responded to
//! *this store*, and none of them has recorded another store for the same node ID.
//!
//! This is sufficient. Suppose that a quorum acknowledges an entry, and its member A loses its
//! store. Any other member B of that quorum can vote, so B has recorded A's old store. A's new
//! store cannot vote without a response from B, sent after that store was created. B's response
//! names the lost store.
//!
//! A majority is not sufficient. A majority that bootstraps without the third member is
//! indistinguishable from a node with a lost store plus a member that was offline all along.

pub(crate) mod decision;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::internal::Lineage;
use quorate_consensus_api::{
    Generation, Identity, Index, LogSummary, Membership, NodeId, Op, Setup, SnapshotMark, StoreId,
    Time, WriteSeq,
};
use quorate_mutation::mutated;
use quorate_text::program_name;

use self::decision::BootstrapDecision;
use crate::context::Context;
use crate::context::warnings::Topic;
use crate::members::handshake::other_cluster;
use crate::members::readmission::rejoins_if_empty;
use crate::members::{Members, names};
use crate::message::hello::Hello;
use crate::message::peer_message::{PeerMessage, StoreVerdict};
use crate::origin::Origin;
use crate::origin::continuation::ClusterContinuation;
use crate::origin::initial_state::InitialState;
use crate::origin::restoration::Restoration;

/// The state of an initial member that does not know the stores of all other initial members yet.
#[derive(Debug)]
pub(crate) struct Bootstrap<O> {
    /// The setup with which the engine is created again after the bootstrap.
    setup: Setup<O>,
    /// The log summary, with the initial membership.
    summary: LogSummary,
    /// The digest of this node's initial state.
    pub(super) state: InitialState,
    /// The lineage that the cluster ID continues.
    pub(super) lineage: Option<Lineage>,
    /// The cluster that this log continues after a change of engine.
    pub(crate) continuation: Option<ClusterContinuation>,
    /// Set if a restore or a recovery has created this log.
    pub(super) restoration: Option<Restoration>,
    /// The write of `restoration`, until it is durable.
    pub(super) restoration_write: Option<WriteSeq>,
    /// The other initial members that have responded to this store.
    responded: BTreeMap<NodeId, Response>,
    /// Whether all other initial members have responded with the same state.
    pub(super) is_ready: bool,
    /// Set while the snapshot of the initial state is being written.
    pub(super) saving: Option<BootstrapDecision>,
    /// A member that reports the cluster as already bootstrapped.
    bootstrapped_by: Option<NodeId>,
    /// A node whose list of initial members differs: its list lacks this node, or this node's list
    /// lacks that node.
    differs: Option<NodeId>,
    /// An initial member that runs a cluster which began with another state than this restored log.
    pub(super) unrestored: Option<NodeId>,
    /// The time of the next round of queries.
    query_at: Time,
    query_interval: Duration,
    /// The time of the next warning about missing members.
    warn_at: Time,
    /// The text of the last warning.
    last_warning: String,
}

/// The data with which a node starts its engine after the bootstrap.
pub(crate) struct EngineStart<O> {
    pub(crate) setup: Setup<O>,
    /// The log summary, with `writes` applied.
    pub(crate) summary: LogSummary,
    /// The log writes that record the bootstrap.
    pub(crate) writes: Vec<Op>,
}

/// The reason why a node ends its bootstrap without becoming an initial member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BootstrapExit {
    /// A running cluster has added or readmitted this store.
    Admitted,
    /// A running cluster has recorded another store, which this empty store is to replace.
    Rejoins,
}

/// The response of an initial member.
#[derive(Debug)]
struct Response {
    store: StoreId,
    hello: Hello,
}

impl<O: Clone> Bootstrap<O> {
    /// Returns `Some` if the node has to bootstrap: its log is empty, and it is an initial member
    /// that does not know all initial stores.
    pub(crate) fn of(
        identity: &Identity,
        setup: &Setup<O>,
        summary: &LogSummary,
        snapshot: Option<&SnapshotMark>,
        restoration: Option<Restoration>,
    ) -> Option<Self> {
        let first_mark = summary.snapshot.clone().unwrap_or_else(|| SnapshotMark {
            membership: setup.founders.clone(),
            ..SnapshotMark::default()
        });
        let is_new = summary.hard_state.is_none()
            && summary.runs().is_empty()
            && snapshot.is_none_or(|snapshot| snapshot.index == first_mark.index);
        let initial = &first_mark.membership;
        let knows_all = initial
            .voters()
            .iter()
            .all(|member| initial.store(*member).is_some());
        if !is_new || knows_all || !initial.is_voter(identity.node) {
            return None;
        }
        let mut summary = summary.clone();
        let state = InitialState {
            index: first_mark.index,
            ..InitialState::BLANK
        };
        summary.snapshot = Some(first_mark);
        let warn_at = setup.now + setup.timing.election_timeout_max;
        Some(Self {
            query_at: setup.now,
            setup: setup.clone(),
            summary,
            state,
            lineage: None,
            continuation: None,
            restoration,
            restoration_write: None,
            responded: BTreeMap::new(),
            is_ready: false,
            saving: None,
            bootstrapped_by: None,
            differs: None,
            unrestored: None,
            query_interval: setup.timing.heartbeat,
            warn_at,
            last_warning: String::new(),
        })
    }

    pub(crate) const fn summary(&self) -> &LogSummary {
        &self.summary
    }

    /// Ends the bootstrap with the membership `members`. The log begins after the snapshot at
    /// `index`.
    pub(crate) fn into_setup(
        self,
        members: &Membership,
        index: Index,
        now: Time,
    ) -> EngineStart<O> {
        let Self {
            setup, mut summary, ..
        } = self;
        let generation = summary
            .snapshot
            .as_ref()
            .map_or(Generation::ZERO, |mark| mark.generation);
        let mut writes = vec![Op::SnapshotMark(SnapshotMark {
            index,
            generation,
            membership: members.clone(),
        })];
        if index > Index::ZERO {
            writes.push(Op::Compact {
                upto: index,
                generation,
            });
        }
        for op in &writes {
            summary.replay(op);
        }
        EngineStart {
            setup: Setup {
                founders: members.clone(),
                now,
                ..setup
            },
            summary,
            writes,
        }
    }

    /// Returns the initial membership, which may lack store IDs.
    pub(super) fn initial(&self) -> Membership {
        self.summary
            .snapshot
            .as_ref()
            .map_or_default(|mark| mark.membership.clone())
    }

    /// Returns the other initial members that have not responded.
    pub(crate) fn missing(&self) -> Vec<NodeId> {
        let me = self.setup.node;
        let is_missing = |member: &NodeId| *member != me && !self.responded.contains_key(member);
        self.initial()
            .voters()
            .iter()
            .copied()
            .filter(is_missing)
            .collect()
    }

    /// Returns the members that have not responded or, once all have responded, the members that
    /// are not ready.
    fn waits_for(&self) -> Vec<NodeId> {
        if self.is_ready {
            self.unready().collect()
        } else {
            self.missing()
        }
    }

    /// Returns the warning that explains why this node cannot vote yet, with the remedy.
    /// `mismatched` have a different initial state.
    pub(super) fn warning_text(&self, mismatched: &[NodeId]) -> String {
        let initial_ids = names(self.initial().voters());
        if !mismatched.is_empty() && self.continuation.is_some() {
            return format!(
                "the change of engine is not complete: this node and the members {} were not given the same logs; stop all members, \
                copy their directories again, and repeat `{} change-engine` on each",
                names(mismatched),
                program_name()
            );
        }
        if let others @ [_, ..] = mismatched {
            return format!(
                "the cluster is not bootstrapped: this node was given another state than the initial members {}; give all the same \
                state or restore the same backup on all, or let the member with the right state bootstrap the cluster alone and add the \
                others; if equal states have different snapshots, implement `Snapshot::write_canonical`",
                names(others)
            );
        }
        if self.is_ready {
            let unready = names(&self.waits_for());
            return format!(
                "the cluster is not bootstrapped yet: the initial members {unready} have no response from all others; their status says which \
                members they wait for"
            );
        }
        let (missing, pronoun) = match &self.missing()[..] {
            [only] => (format!("node {only} has"), "it"),
            several => (format!("nodes {} have", names(several)), "them"),
        };
        if let Some(other) = self.differs {
            return format!(
                "node {other} was given other initial members than this node ({initial_ids}): start all of them with the same list, or, if \
                the others have bootstrapped the cluster without this one, add it there"
            );
        }
        if let Some(other) = self.bootstrapped_by.or_else(|| self.ready_member()) {
            return format!(
                "node {other} has a response from all its initial members, and {missing} not answered this node, which was given the \
                members {initial_ids}: if the others were given another list, start this node with theirs; else start {pronoun}"
            );
        }
        format!(
            "the cluster is not bootstrapped yet: all initial members must have connected once, and {missing} not answered; start \
            {pronoun}, or bootstrap with fewer members and add the rest later"
        )
    }

    /// Returns the time until which the listed peers may respond, if this node is the only initial
    /// member of a restored cluster.
    pub(super) fn lone_restore_wait(&self) -> Option<Time> {
        let is_restored =
            self.summary.snapshot_index() > Index::ZERO && self.continuation.is_none();
        let is_alone = self.initial().voters().len() == 1;
        (is_restored && is_alone).then(|| self.setup.now + self.setup.timing.election_timeout_max)
    }

    /// Returns why a restored log waits, once that has lasted an election timeout. A health check
    /// cannot tell, because it takes a log with entries for that of a running cluster.
    pub(super) fn cause_of_restored_wait(&self) -> Option<String> {
        let is_restored = self.summary.snapshot_index() > Index::ZERO;
        let is_waiting = !self.last_warning.is_empty() && !self.waits_for().is_empty();
        (is_restored && is_waiting).then(|| self.warning_text(&[]))
    }

    pub(crate) fn deadline(&self) -> Time {
        if self.saving.is_some() {
            Time::MAX
        } else {
            self.query_at.min(self.warn_at)
        }
    }

    /// Records a response to this store. Only initial members count, not members that were added
    /// later.
    fn record_response(&mut self, member: NodeId, store: StoreId, hello: Hello) {
        if self.initial().is_voter(member) {
            self.differs = self.differs.filter(|other| *other != member); // the node was restarted
            self.unrestored = self.unrestored.filter(|other| *other != member);
            self.responded.insert(member, Response { store, hello });
        }
    }

    /// Returns the initial membership with all store IDs, once they are known.
    fn complete(&self, own_store: StoreId) -> Option<Membership> {
        let mut knows_all = self.missing().is_empty();
        knows_all |= mutated("node/bootstrap-without-all-members") && !self.responded.is_empty();
        if !knows_all {
            return None;
        }
        let mut members = self.initial();
        for (node, response) in &self.responded {
            members = members.with_store(*node, response.store).ok()?;
        }
        members.with_store(self.setup.node, own_store).ok()
    }
}

impl<O: Clone> Members<O> {
    /// Continues the bootstrap, if one is in progress. Returns the decision once it is made.
    pub(crate) fn continue_bootstrap(&mut self, cx: &mut Context) -> Option<BootstrapDecision> {
        let must_wait = self.awaits_listed_peers(cx);
        let bootstrap = self
            .bootstrap
            .as_mut()
            .filter(|bootstrap| bootstrap.saving.is_none())?;
        let mismatched = bootstrap.with_other_state();
        // A *substitute* store replaces a damaged store, and a host does not know which groups its
        // damaged log contained. A substitute store does not respond, so all responders are new
        // stores.
        let are_all_new = !bootstrap.responded.is_empty() && bootstrap.bootstrapped_by.is_none();
        if cx.is_hosted && are_all_new && bootstrap.missing().is_empty() {
            self.stores.clear_substitute();
        }
        let is_substitute = self.stores.is_substitute();
        // A restart must not change a proposal on which a peer has decided.
        let is_durable = bootstrap.restoration_write.is_none();
        let initial = if mismatched.is_empty() && !is_substitute && is_durable {
            bootstrap.complete(cx.identity.store)
        } else {
            None
        };
        let was_ready = bootstrap.is_ready;
        bootstrap.is_ready = initial.is_some() && bootstrap.are_all_bootstrapping();
        let initial = initial.filter(|_| !must_wait);
        let decision = initial.and_then(|members| bootstrap.decision(&cx.identity, members));
        if bootstrap.is_ready && !was_ready {
            let responded: Vec<_> = bootstrap
                .responded
                .iter()
                .map(|(member, response)| (*member, response.store))
                .collect();
            for (member, asked) in responded {
                self.send_hello(
                    member,
                    &PeerMessage::StoreVerdict {
                        asked,
                        verdict: StoreVerdict::Bootstrapping,
                    },
                    cx,
                );
            }
        }
        if decision.is_none() {
            self.retry_bootstrap(cx);
        }
        decision
    }

    /// Queries the other initial members again, and warns the operator about the wait.
    fn retry_bootstrap(&mut self, cx: &mut Context) {
        let is_substitute = self.stores.is_substitute();
        let obstacle = self.bootstrap_obstacle(cx);
        let Some(bootstrap) = &mut self.bootstrap else {
            return;
        };
        let mut asked = Vec::new();
        if bootstrap.query_at <= cx.now {
            bootstrap.query_at = cx.now + bootstrap.query_interval;
            asked = bootstrap.waits_for();
        }
        if bootstrap.warn_at <= cx.now {
            bootstrap.warn_at = cx.now + bootstrap.setup.timing.election_timeout_max;
            // Members that have responded may have completed the bootstrap by now. They report that
            // when queried.
            asked.extend(bootstrap.responded.keys());
            let warning = obstacle.unwrap_or_else(|| bootstrap.warning_text(&[]));
            if bootstrap.last_warning != warning && self.stores.own_refusal().is_none() {
                bootstrap.last_warning.clone_from(&warning);
                let warning = if is_substitute {
                    damaged_log_warning(&bootstrap.missing())
                } else {
                    warning
                };
                cx.warn_about(Topic::Bootstrap, &warning);
            }
        }
        for member in asked {
            self.query_store(member, cx);
        }
    }

    /// Asks `member` which store it has recorded for this node.
    pub(crate) fn query_store(&self, member: NodeId, cx: &mut Context) {
        self.send_hello(member, &PeerMessage::StoreQuery, cx);
    }

    /// Responds to a store query from node `from`. `as_of` is the last entry that this node has
    /// reached.
    pub(crate) fn store_queried(
        &mut self,
        from: NodeId,
        store: StoreId,
        effective: &Membership,
        as_of: Index,
        cx: &mut Context,
    ) {
        let mut queries_back = false;
        let verdict = match &mut self.bootstrap {
            // A cluster existed, so a node that tries to bootstrap has lost its data.
            Some(_) if self.stores.is_substitute() => return,
            Some(bootstrap) if bootstrap.initial().is_voter(from) => {
                if bootstrap
                    .responded
                    .get(&from)
                    .is_some_and(|response| response.store != store)
                {
                    // The member has another store now, and has to respond again.
                    bootstrap.responded.remove(&from);
                }
                queries_back = !bootstrap.responded.contains_key(&from);
                StoreVerdict::Bootstrapping
            }
            // A learner that has changed its engine too asks again.
            Some(bootstrap) if bootstrap.initial().contains(from) => return,
            Some(bootstrap) => {
                bootstrap.differs = Some(from);
                StoreVerdict::Unknown { as_of: Index::ZERO }
            }
            // This node is itself waiting to be added, and knows no members.
            None if effective.members().next().is_none() => {
                return self.send_hello(from, &PeerMessage::Hello, cx);
            }
            None => match effective.store(from) {
                Some(known) => StoreVerdict::KnownBy(known),
                None if effective.is_voter(from) => StoreVerdict::KnownBy(StoreId::default()),
                None if effective.contains(from) => StoreVerdict::Awaited,
                // The removal may never be committed, and this node must not guess the member's
                // store.
                None if self.removal.knows(from) => {
                    return self.send_hello(from, &PeerMessage::Hello, cx);
                }
                None => StoreVerdict::Unknown { as_of },
            },
        };
        // Query before responding, so that the other node responds to this node before it can vote.
        // Otherwise it could commit an entry with a third member and stop, and this node could
        // never replace it in the quorum.
        if queries_back {
            self.send_hello(from, &PeerMessage::StoreQuery, cx);
        }
        self.send_hello(
            from,
            &PeerMessage::StoreVerdict {
                asked: store,
                verdict,
            },
            cx,
        );
    }

    /// Handles a peer's verdict during the bootstrap, which says what the peer has recorded as this
    /// node's store. Returns `Some` if the node should stop bootstrapping and wait to be added.
    pub(crate) fn verdict_in_bootstrap(
        &mut self,
        from: NodeId,
        store: StoreId,
        verdict: StoreVerdict,
        hello: Hello,
        effective: &Membership,
        cx: &mut Context,
    ) -> Option<BootstrapExit> {
        let bootstrap = self
            .bootstrap
            .as_mut()
            .filter(|bootstrap| bootstrap.saving.is_none())?;
        let own_store = cx.identity.store;
        let is_known = verdict.accepts(cx.identity.store);
        // A restored log may continue only the cluster that began with the same state.
        let is_restored = bootstrap.summary.snapshot_index() > Index::ZERO;
        let is_foreign = |origin: &Origin| {
            is_restored
                && origin
                    .initial
                    .is_none_or(|initial| !bootstrap.has_state(&initial))
        };
        let foreign = hello.origin.filter(is_foreign);
        match verdict {
            StoreVerdict::Bootstrapping => bootstrap.record_response(from, store, hello),
            StoreVerdict::Awaited if foreign.is_some() => {
                cx.warn(other_cluster(from, None, foreign.map(|origin| origin.id)));
            }
            StoreVerdict::KnownBy(known) if known == own_store && self.stores.is_substitute() => {
                return Some(BootstrapExit::Admitted);
            }
            StoreVerdict::KnownBy(_) if is_known => {
                bootstrap.bootstrapped_by = Some(from);
                bootstrap.record_response(from, store, hello);
            }
            StoreVerdict::KnownBy(_) if rejoins_if_empty(cx) && !is_restored => {
                return Some(BootstrapExit::Rejoins);
            }
            StoreVerdict::KnownBy(known) => {
                if foreign.is_some() && bootstrap.initial().is_voter(from) {
                    bootstrap.unrestored = Some(from);
                }
                self.own_store_refused(from, store, known, effective, cx);
            }
            StoreVerdict::Awaited => return Some(BootstrapExit::Admitted),
            // The sender is also bootstrapping, or knows of no committed entry in its cluster.
            StoreVerdict::Unknown { as_of: Index::ZERO } => bootstrap.differs = Some(from),
            StoreVerdict::Unknown { .. } => {
                self.own_store_refused(from, store, StoreId::default(), effective, cx);
            }
            // Sent only to a node that rejects stores, which a bootstrapping node never does.
            StoreVerdict::KnownSince { .. } => {}
        }
        None
    }
}

/// Returns the warning for a node whose log was damaged. `missing` are the members that could
/// supply the log but have not responded.
fn damaged_log_warning(missing: &[NodeId]) -> String {
    if missing.is_empty() {
        "the log of this node was damaged, and there is no other member that could supply its entries; the \
         files were set aside: keep them, because the data before the damage can be saved"
            .to_owned()
    } else {
        format!(
            "the log of this node was damaged, and node {}, which could readmit it, has not \
             answered; start it",
            names(missing)
        )
    }
}
