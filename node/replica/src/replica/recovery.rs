//! Creates a [`Replica`] from its recovered log and its newest snapshot.
//!
//! A snapshot's *mark* names its last entry, and the membership as of that entry. A *generation* is
//! a term or a ballot. A *store* is a node's disk, identified by a random ID. A *host* is a process
//! that runs replicas of many consensus *groups*.

use std::sync::Arc;

use quorate_consensus_api::{
    Effects, Engine, Event, Generation, Identity, Index, LogSummary, Membership, NodeId, Op,
    Recovered, Setup, SnapshotMark, StartError, Time,
};

use crate::apply::Apply;
use crate::config::NodeConfig;
use crate::context::Context;
use crate::context::outputs::Outputs;
use crate::context::stored_origin::{StoredOrigin, is_rolled_back};
use crate::frame_limit::FrameLimit;
use crate::health_checks::commit_watch::CommitWatch;
use crate::large_frames::transit::EntriesInTransit;
use crate::leadership::placement::PlacementState;
use crate::leadership::succession::Succession;
use crate::log::LogState;
use crate::log_time::LogClock;
use crate::members::Members;
use crate::members::bootstrap::Bootstrap;
use crate::members::steady::WatchedMembers;
use crate::members::unsupported_peers::UnsupportedPeers;
use crate::origin::continuation::ClusterContinuation;
use crate::replica::{Buffers, Replica};
use crate::requests::Requests;
use crate::rollback::{RollbackGuard, rollback_error};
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
        if is_rolled_back(&summary) {
            return Err(rollback_error(node));
        }
        let continuation = ClusterContinuation::in_log(&summary);
        let origin = StoredOrigin::recover(&mut summary, node)?;
        begin_after_snapshot(&mut summary, snapshot.as_ref(), &mut effects);
        let snapshot = snapshot.map(|mark| with_logged_stores(mark, &summary));
        // A log that has a cluster ID has completed its bootstrap.
        let bootstrap = Bootstrap::of(&identity, &setup, &summary, snapshot.as_ref());
        let mut bootstrap = bootstrap.filter(|_| origin.get().is_none()).map(Box::new);
        continue_cluster(continuation, bootstrap.as_deref_mut(), &origin);
        match &bootstrap {
            Some(bootstrap) => summary = bootstrap.summary().clone(),
            None => write_initial_members(&mut summary, &initial_members, &mut effects),
        }
        warn_of_other_members(&summary, &initial_members, &mut warnings);
        if let Some(warning) = config.placement_warning(E::CAPABILITIES.leadership_transfer) {
            warnings.push(warning.to_owned());
        }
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
        );
        let mut replica = Self {
            log: LogState::new(&config, engine.standing().commit, summary.compacted),
            apply: Apply::recover(&config, &summary, restored),
            requests: Requests::new(&identity, &config),
            scheduled: None,
            placement: PlacementState::of(&config, E::CAPABILITIES.leadership_transfer),
            succession: Succession::default(),
            health: None,
            log_clock: LogClock::default(),
            transfers: SnapshotTransfers::new(config.election_timeout_min),
            members: WatchedMembers::new(members),
            rollback: RollbackGuard::new(&engine, identity.store, restored),
            unsupported_peers: UnsupportedPeers::new(),
            pending_probes: Vec::new(),
            transit: EntriesInTransit::default(),
            frame_limit: FrameLimit::default(),
            commit_watch: CommitWatch::default(),
            report_applied_at: Time::ZERO,
            defers_commit_notice: false,
            stopped: None,
            buffers: Buffers::default(),
            out: Outputs::default(),
            cx: Context {
                is_hosted,
                ..Context::new(
                    identity,
                    origin,
                    config,
                    E::CAPABILITIES,
                    engine.standing(),
                    now,
                )
            },
            engine,
            effects,
        };
        for warning in warnings {
            replica.cx.warn(warning);
        }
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
            self.step(Event::SnapshotReceived { from, mark });
            self.out.apply.clear(); // the state machine has already restored the snapshot
        }
        self.step(Event::Applied(restored));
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
