//! Creates a [`Replica`] from its recovered log and its newest snapshot, and connects it with its
//! [`Applier`].

use std::sync::Arc;

use quorate_consensus_api::internal::Lineage;
use quorate_consensus_api::internal::has_conflict;
use quorate_consensus_api::{
    Effects, Engine, Event, Failure, Generation, Identity, Index, LogSummary, Membership, NodeId,
    Op, Recovered, Setup, SnapshotMark, StartError, StateMachine, Time,
};

use crate::applier::AnyApplier;
use crate::applier::Applier;
use crate::apply::Apply;
use crate::cluster_version::ClusterVersion;
use crate::commit_check::{CommitChecks, conflict_error};
use crate::config::NodeConfig;
use crate::context::Context;
use crate::context::outputs::Outputs;
use crate::context::stored_origin::{StoredOrigin, is_rolled_back};
use crate::frame_limit::FrameLimit;
use crate::health_checks::HealthChecks;
use crate::health_checks::commit_watch::CommitWatch;
use crate::large_frames::LargeFrames;
use crate::leadership::placement::Placement;
use crate::leadership::succession::Succession;
use crate::log::LogState;
use crate::log::watermark_timer::WatermarkTimer;
use crate::log_time::LogClock;
use crate::members::Members;
use crate::members::bootstrap::Bootstrap;
use crate::members::joining::initial_state_error;
use crate::members::learners::LearnerReports;
use crate::members::steady::WatchedMembers;
use crate::members::unsupported_peers::UnsupportedPeers;
use crate::origin::age::ClusterAge;
use crate::origin::continuation::ClusterContinuation;
use crate::origin::initial_state::InitialState;
use crate::origin::restoration::Restoration;
use crate::replica::{Buffers, Replica};
use crate::requests::Requests;
use crate::requests::stage::StageObserver;
use crate::rollback::{RollbackGuard, rollback_error};
use crate::scheduled::Scheduled;
use crate::service_schema::ProgramSchema;
use crate::transfer::SnapshotTransfers;

/// The inputs to [`Replica::new`] besides the recovered log. `O` is the type of the engine's
/// options.
#[derive(Debug)]
pub struct ReplicaSetup<O> {
    /// The node's identity.
    pub identity: Identity,
    /// The membership to bootstrap the cluster with. A membership in the log takes precedence.
    pub initial_members: Membership,
    /// The newest snapshot, which the state machine was restored from.
    pub snapshot: Option<SnapshotMark>,
    /// The current time.
    pub now: Time,
    /// The seed of all randomness.
    pub seed: u64,
    /// Options of the node.
    pub config: NodeConfig,
    /// Options of the engine.
    pub engine: O,
    /// Whether the replica belongs to a host, in a group other than 0. The host then chooses the
    /// first candidate, and owns the log.
    pub is_hosted: bool,
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Returns a replica in the state that its storage holds. Call [`attach`](Self::attach) next.
    ///
    /// # Errors
    /// [`StartError`] if the log does not match the snapshot or the options.
    pub fn new(setup: ReplicaSetup<E::Options>, recovered: Recovered) -> Result<Self, StartError> {
        let ReplicaSetup {
            identity,
            initial_members,
            snapshot,
            now,
            seed,
            config,
            engine,
            is_hosted,
        } = setup;
        let config = Arc::new(config);
        let Recovered {
            outline: mut summary,
            mut warnings,
            is_substitute,
            ..
        } = recovered;
        let node = identity.node;
        let mut effects = Effects::new();
        let setup = Setup {
            node,
            founders: initial_members.clone(),
            now,
            seed,
            timing: config.timing(),
            flow: config.flow(),
            options: engine,
        };
        check_marks(node, &summary)?;
        let continuation = ClusterContinuation::in_log(&summary);
        let restoration = Restoration::in_log(&summary);
        let origin = StoredOrigin::recover(&mut summary, node)?;
        begin_after_snapshot(&mut summary, snapshot.as_ref(), &mut effects);
        let snapshot = snapshot.map(|mark| with_logged_stores(mark, &summary));
        // A log that has a cluster ID has completed its bootstrap.
        let bootstrap = Bootstrap::of(&identity, &setup, &summary, snapshot.as_ref(), restoration);
        let mut bootstrap = bootstrap.filter(|_| origin.get().is_none()).map(Box::new);
        let recorded_age = origin.age().or(continuation.map(|it| it.age));
        let age = recorded_age.or(age_of_log(&summary, bootstrap.is_some(), is_substitute));
        continue_cluster(continuation, bootstrap.as_deref_mut(), &origin);
        check_restored_members(node, bootstrap.as_deref(), &initial_members)?;
        match &bootstrap {
            Some(bootstrap) => summary = bootstrap.summary().clone(),
            None => write_initial_members(&mut summary, &initial_members, &mut effects),
        }
        warn_of_other_members(&summary, &initial_members, &mut warnings);
        let placement_warning = config.placement_warning(E::CAPABILITIES.leadership_transfer);
        warnings.extend(placement_warning.map(str::to_owned));
        let SnapshotIndexes { logged, restored } =
            check_snapshot(node, &summary, snapshot.as_ref())?;
        let engine = E::recover(setup, &summary)?;
        let members = Members::recover(
            &identity,
            &config,
            &initial_members,
            &summary,
            is_substitute,
            snapshot.as_ref(),
            bootstrap,
        )
        .with_age(age);
        let status = engine.standing();
        let mut replica = Self {
            log: LogState::new(&config, status.commit, summary.compacted),
            apply: Apply::recover(&config, &summary, restored),
            requests: Requests::new(&identity, &config),
            scheduled: Scheduled::default(),
            comparisons: None,
            placement: Placement::new(&config, E::CAPABILITIES.leadership_transfer),
            succession: Succession::default(),
            health: HealthChecks::default(),
            log_clock: LogClock::default(),
            transfers: SnapshotTransfers::new(config.election_timeout_min),
            members: WatchedMembers::new(members),
            rollback: RollbackGuard::new(&engine, identity.store, restored, summary.lost_tail),
            tail_recovery: None,
            commit_checks: CommitChecks::default(),
            watermark_timer: WatermarkTimer::default(),
            unsupported_peers: UnsupportedPeers::default(),
            large_frames: LargeFrames::default(),
            frame_limit: FrameLimit::default(),
            commit_watch: CommitWatch::default(),
            learner_reports: LearnerReports::default(),
            defers_commit_notice: false,
            stopped: None,
            buffers: Buffers::default(),
            out: Outputs::default(),
            cx: Context {
                is_hosted,
                ..Context::new(identity, origin, config, E::CAPABILITIES, status, now)
            },
            engine,
            effects,
        };
        replica.cx.warn_of_all(warnings);
        replica.begin_tail_recovery(&summary);
        replica.report_restored_state(snapshot, logged, restored);
        replica.store_origin();
        Ok(replica)
    }

    /// Informs the engine of its store, and that the state machine was restored from `snapshot` and
    /// has applied the entries up to `restored`. `logged` is the snapshot index that the log
    /// records.
    fn report_restored_state(
        &mut self,
        snapshot: Option<SnapshotMark>,
        logged: Index,
        restored: Index,
    ) {
        self.set_machine_version(0); // also sets the level that the engine needs
        self.report_own_store();
        if let Some(mark) = snapshot
            && mark.index > logged
        {
            // The snapshot was complete, but the node stopped before the log recorded it.
            let from = self.cx.identity.node;
            self.step(Event::SnapshotReceived {
                from,
                mark: mark.clone(),
            });
            self.out.apply.clear(); // the state machine has already restored the snapshot
            // The engine has kept the log if it is certain that the log has the snapshot's entries.
            let keep_from = self.log.compacted().next();
            if (keep_from..=self.cx.engine_status.commit).contains(&mark.index) {
                self.apply.hold_behind(mark.clone());
                self.step(Event::SnapshotTaken { mark, keep_from });
            }
        }
        self.step(Event::Applied(restored));
    }

    /// Connects this replica with the applier of its node. Call it before any other method, after
    /// the applier has restored the newest snapshot. `keeps_snapshots` says whether the node's
    /// storage supports snapshots.
    ///
    /// # Errors
    /// [`StartError`] if the snapshot or the state machine's data belongs to another cluster than
    /// the log, or if the only initial member cannot write its initial state.
    pub fn attach<S: StateMachine>(
        &mut self,
        applier: &mut Applier<S>,
        keeps_snapshots: bool,
    ) -> Result<(), StartError> {
        self.attach_erased(applier.erased_mut(), keeps_snapshots)
    }

    /// Connects this replica with an applier like [`attach`](Self::attach).
    pub fn attach_erased(
        &mut self,
        applier: &mut AnyApplier,
        keeps_snapshots: bool,
    ) -> Result<(), StartError> {
        let node = self.identity().node;
        applier
            .share_origin(&self.shared_origin())
            .map_err(|Failure(problem)| StartError::Log { node, problem })?;
        applier.set_initial_members(self.members.removal.committed_membership());
        self.set_machine_version(applier.supported_version().machine);
        self.version_agreed(applier.cluster_version());
        let is_only_voter = self.engine().membership().voters() == [node];
        // The state that was passed to the builder needs a digest only if no snapshot, entry or
        // earlier start has replaced or checked it.
        let has_initial_state = applier.has_initial_state() && !applier.has_stored_cluster_id();
        let initial = if has_initial_state {
            match applier.initial_state(keeps_snapshots) {
                Ok(state) => {
                    self.members.before_log.set_initial(&state);
                    Some(state)
                }
                // The only voter has to save the state as a snapshot during this start, so report
                // the failure now.
                Err(Failure(cause))
                    if keeps_snapshots && is_only_voter && self.is_bootstrapping() =>
                {
                    return Err(StartError::Log {
                        node,
                        problem: initial_state_error(&cause),
                    });
                }
                Err(_) => Some(InitialState::UNWRITABLE),
            }
        } else {
            None
        };
        if self.is_bootstrapping() {
            self.members.versions.is_cluster_new = has_initial_state;
            // Initial members compare their states, also a state that was restored from a backup.
            // The only voter compares nothing.
            if initial.is_none() && !is_only_voter {
                self.members.bootstrap_with(Some(applier.restored_state()));
            } else {
                self.members.bootstrap_with(initial);
            }
            if let Some(restoration) = self.members.restoration() {
                applier.await_start(restoration.end);
            }
            self.continue_bootstrap();
        } else if keeps_snapshots && initial.is_none_or(|state| state.index > Index::ZERO) {
            // The state may hold data that no entry contains, so a new member may need a snapshot
            // instead of entry 1.
            self.guard_first_entry(applier.machine().applied().unwrap_or_default());
        }
        Ok(())
    }

    /// Makes the ID of the cluster that this node bootstraps begin with `lineage`. Call it before
    /// [`attach`](Self::attach).
    pub fn continue_lineage(&mut self, lineage: Option<Lineage>) {
        self.members.continue_lineage(lineage);
    }

    /// Makes the state machine wait for a peer's snapshot, because this node's state at `damaged`
    /// cannot be used. Call it before [`attach`](Self::attach). The replica must have been created
    /// with the snapshot mark that its log records.
    pub fn fetch_state(&mut self, damaged: Index) {
        self.transfers.fetch_state(damaged, &mut self.apply);
    }

    /// Sets the state machine version that this node runs. The default is 0.
    pub fn set_machine_version(&mut self, machine: u32) {
        self.members.versions.own = ClusterVersion::with_machine(machine);
    }

    /// Sets the schema of this node's program, which is unknown until then. `applier` knows the
    /// agreed schema.
    pub fn set_schema(&mut self, schema: Arc<ProgramSchema>, applier: &AnyApplier) {
        let versions = &mut self.members.versions;
        versions.set_schemas(schema, applier.agreed_schema());
    }

    /// Replaces the options with an equal value that the groups of a host share, to save memory.
    pub fn share_config(&mut self, config: Arc<NodeConfig>) {
        self.apply.queue.share_config(config.clone());
        self.cx.config = config;
    }

    /// Sets the address at which other nodes reach this node.
    pub fn advertise(&mut self, address: Option<String>) {
        self.members.peers.records.own = address;
    }

    /// Sets the functions that learn of each change of a request's stage.
    pub fn observe_stages(&mut self, proposals: StageObserver<P>, reads: StageObserver<R>) {
        self.requests.proposals.observer = proposals;
        self.requests.reads.observer = reads;
    }

    /// Makes this replica respond to health queries. The driver must then call
    /// [`advance_health`](Self::advance_health).
    pub const fn enable_health_checks(&mut self, now: Time) {
        self.cx.health_enabled_at = Some(now);
    }

    /// Sets the size in bytes of the largest frame that the transport sends.
    pub const fn set_send_bytes_max(&mut self, bytes_max: usize) {
        self.frame_limit.set_bytes_max(bytes_max);
    }
}

/// Refuses a log in which an earlier run has recorded a conflict or a rollback.
fn check_marks(node: NodeId, summary: &LogSummary) -> Result<(), StartError> {
    if summary.hard_state.as_deref().is_some_and(has_conflict) {
        return Err(conflict_error(node));
    }
    if is_rolled_back(summary) {
        return Err(rollback_error(node));
    }
    Ok(())
}

/// Returns the age of the cluster for a log that records none. Returns `None` for an empty log that
/// waits to join a cluster.
fn age_of_log(summary: &LogSummary, bootstraps: bool, is_substitute: bool) -> Option<ClusterAge> {
    let is_unused = summary.hard_state.is_none() && summary.runs().is_empty();
    let first_mark = summary.snapshot.as_ref();
    match first_mark.filter(|mark| mark.index > Index::ZERO) {
        // A restored learner, or a crash between the snapshot of the initial state and the origin.
        Some(mark) if is_unused && mark.generation == Generation::ZERO => Some(ClusterAge::New),
        None if summary.runs().is_empty() => {
            (bootstraps && !is_substitute).then_some(ClusterAge::New)
        }
        // Only data from before cluster IDs lacks the origin.
        _ => Some(ClusterAge::Mixed),
    }
}

/// Lets a log that a change of engine has created continue its cluster. A learner takes no part in
/// the bootstrap, so it has the origin at once.
fn continue_cluster<O>(
    continuation: Option<ClusterContinuation>,
    bootstrap: Option<&mut Bootstrap<O>>,
    origin: &StoredOrigin,
) {
    match (continuation, bootstrap) {
        (_, Some(bootstrap)) => bootstrap.continuation = continuation,
        (Some(continuation), None) => {
            origin.shared.get_or_init(|| continuation.origin());
        }
        (None, None) => {}
    }
}

/// Returns `mark` with the members' store IDs. The snapshot of a backup has none, so the bootstrap
/// records them in the log at the same index.
fn with_logged_stores(mark: SnapshotMark, summary: &LogSummary) -> SnapshotMark {
    match &summary.snapshot {
        Some(logged) if logged.index == mark.index && mark.generation == Generation::ZERO => {
            logged.clone()
        }
        _ => mark,
    }
}

/// Writes the initial membership at index 0 of a new log. From then on the log is the source of the
/// membership.
fn write_initial_members<M>(
    summary: &mut LogSummary,
    initial_members: &Membership,
    effects: &mut Effects<M>,
) {
    if summary.snapshot.is_none() {
        let mark = SnapshotMark {
            membership: initial_members.clone(),
            ..SnapshotMark::default()
        };
        effects.write(Op::SnapshotMark(mark.clone()));
        summary.snapshot = Some(mark);
    }
}

/// Starts an unused log after the snapshot of an initial state. This repairs a crash between
/// writing that snapshot and writing the log. It also moves the log of a recovery behind a database
/// that was ahead of the survivor's log.
fn begin_after_snapshot<M>(
    summary: &mut LogSummary,
    snapshot: Option<&SnapshotMark>,
    effects: &mut Effects<M>,
) {
    let Some(mark) = snapshot else { return };
    // No leader has written an initial state, so its snapshot has generation zero.
    let is_initial =
        |mark: &SnapshotMark| mark.index > Index::ZERO && mark.generation == Generation::ZERO;
    let is_unused = summary.hard_state.is_none() && summary.runs().is_empty();
    let begins_earlier = match &summary.snapshot {
        Some(logged) => is_unused && is_initial(logged) && logged.index < mark.index,
        None => *summary == LogSummary::default(),
    };
    if is_initial(mark) && begins_earlier {
        for op in [
            Op::SnapshotMark(mark.clone()),
            Op::Compact {
                upto: mark.index,
                generation: mark.generation,
            },
        ] {
            summary.replay(&op);
            effects.write(op);
        }
    }
}

/// The last index of the newest snapshot, according to the log and to the snapshot itself. An index
/// is zero if there is no snapshot.
struct SnapshotIndexes {
    /// The snapshot index that the log records.
    logged: Index,
    /// The index of the snapshot that the state machine was restored from.
    restored: Index,
}

/// Fails if `snapshot` is older than the snapshot that the log records. Returns both indexes.
fn check_snapshot(
    node: NodeId,
    summary: &LogSummary,
    snapshot: Option<&SnapshotMark>,
) -> Result<SnapshotIndexes, StartError> {
    let logged = summary
        .snapshot
        .as_ref()
        .map_or(Index::ZERO, |mark| mark.index);
    let restored = snapshot.map_or(Index::ZERO, |mark| mark.index);
    if restored < logged {
        return Err(StartError::snapshot_missing(node, logged, restored));
    }
    Ok(SnapshotIndexes { logged, restored })
}

/// Refuses the first start of a restored log with a member that the restore has not named. If each
/// of these members was restored alone, each would bootstrap its own cluster.
fn check_restored_members<O: Clone>(
    node: NodeId,
    bootstrap: Option<&Bootstrap<O>>,
    given: &Membership,
) -> Result<(), StartError> {
    // A change of engine keeps the members, which may have changed since the list was written.
    let restored = bootstrap
        .filter(|bootstrap| bootstrap.continuation.is_none())
        .and_then(|bootstrap| bootstrap.summary().snapshot.as_ref());
    let Some(restored) = restored.filter(|mark| mark.index > Index::ZERO) else {
        return Ok(());
    };
    let restored = &restored.membership;
    if given.members().all(|member| restored.contains(member)) {
        return Ok(());
    }
    let list = |members: &Membership| {
        let ids: Vec<_> = members.voters().iter().map(NodeId::to_string).collect();
        ids.join(",")
    };
    let (restored, given) = (list(restored), list(given));
    let problem = format!(
        "it was restored for the initial members {restored}, but the node is given the members {given}; \
         restore the same source into an empty directory on each of them, with the initial members {given}. \
         Or give this node only the members {restored}, and add the others with empty directories"
    );
    Err(StartError::Log { node, problem })
}

/// Adds a warning if the configured initial members differ from the membership in the log.
fn warn_of_other_members(
    summary: &LogSummary,
    initial_members: &Membership,
    warnings: &mut Vec<String>,
) {
    let newest = summary
        .memberships()
        .last()
        .and_then(|entry| Membership::decode(&entry.body).ok());
    let in_log = newest.or_else(|| {
        summary
            .snapshot
            .as_ref()
            .map(|mark| mark.membership.clone())
    });
    let ids = |membership: &Membership| {
        let mut members: Vec<_> = membership.members().collect();
        members.sort_unstable();
        members
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(", ")
    };
    // A node that waits to be added was given no members.
    if let Some(in_log) = in_log
        && !initial_members.voters().is_empty()
        && ids(&in_log) != ids(initial_members)
    {
        warnings.push(format!(
            "the members given ({}) differ from those in the log ({}); the node uses the members in the log",
            ids(initial_members),
            ids(&in_log)
        ));
    }
}
