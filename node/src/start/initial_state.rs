//! Restores a starting node's newest snapshot, or saves the initial state of a cluster with a
//! single member.

use quorate_consensus_api::{
    Engine, Failure, Index, Membership, NodeId, SnapshotMark, SnapshotStorage, StartError,
};
use quorate_replica::internal::{AnyApplier, ClusterContinuation};
use quorate_replica::{ApplyWork, Replica};
use tokio::sync::watch;

use crate::disk::archive::Checkpoint;
use crate::handle::shared::ServiceType;
use crate::recovery::restore::deferred_replay;
use crate::start::reconcile::is_database_outdated;
use crate::start::schema::refusal;
use crate::start_checks::refuse;
use crate::starting_machine::StartingMachine;
use crate::worker::fallback_runtime::FallbackRuntime;
use crate::worker::{restore, write_snapshot};

/// Writes the snapshot of the initial state, if this node is the only initial member. Such a node
/// waits for no peer, so its initial state is durable when `start` returns.
pub(super) fn save_initial_state<E: Engine, P, R>(
    replica: &mut Replica<E, P, R>,
    applier: &mut AnyApplier,
    snapshots: &dyn SnapshotStorage,
    fallback: &FallbackRuntime,
) -> Result<(), StartError> {
    if !replica.is_saving_initial_state() {
        return Ok(());
    }
    let node = replica.identity().node;
    for work in std::mem::take(&mut replica.direct_outputs().apply) {
        if let ApplyWork::Bootstrapped(members) = work {
            applier
                .bootstrapped(members)
                .map_err(|failure| refuse(node, failure.0))?;
        }
    }
    let (_owner, owned) = watch::channel(());
    let saved = if applier.database().is_some() {
        fallback.within(|| write_snapshot(applier.snapshot_of(Checkpoint), snapshots, owned))
    } else {
        applier
            .snapshot()
            .and_then(|point| fallback.within(|| write_snapshot(point, snapshots, owned)))
    };
    let saved = saved.and_then(|written| {
        let (mark, _bytes) = written?;
        Ok(mark)
    });
    replica.snapshot_taken(replica.now(), saved.map_err(|failure| failure.0));
    match replica.stopped() {
        Some(cause) => Err(StartError::Log {
            node,
            problem: cause.to_string(),
        }),
        None => Ok(()),
    }
}

/// The applier of a starting node, and the snapshot that the node's replica starts from.
pub(super) struct RecoveredApplier {
    pub(super) applier: Box<AnyApplier>,
    pub(super) snapshot: Option<SnapshotMark>,
    /// The expected size of the next snapshot in bytes, or 0 if no snapshot was restored.
    pub(super) snapshot_bytes: u64,
}

/// Opens the applier of a starting node. The applier restores the newest snapshot, unless its
/// database is [outdated](is_database_outdated).
pub(super) fn recover_applier(
    (machine, service): (Box<dyn StartingMachine>, &ServiceType),
    members: &Membership,
    continuation: Option<ClusterContinuation>,
    snapshots: &dyn SnapshotStorage,
    node: NodeId,
    fallback: &FallbackRuntime,
) -> Result<RecoveredApplier, StartError> {
    let unusable = |Failure(problem)| StartError::Log { node, problem };
    let (machine, newest) = match fallback.wait(|| snapshots.latest()).map_err(unusable)?? {
        Some(newest) if deferred_replay::is_deferred(&*newest, fallback) => {
            let mark = SnapshotMark {
                membership: members.clone(),
                ..newest.mark().clone()
            };
            let (machine, saved) = deferred_replay::complete(
                (machine, service),
                newest,
                snapshots,
                &mark,
                continuation,
                node,
                fallback,
            )?;
            (machine, Some(saved))
        }
        newest => (machine, newest),
    };
    let mut applier = machine
        .open(members.clone())
        .map_err(unusable)?
        .into_applier();
    let snapshot = newest.as_ref().map(|newest| newest.mark().clone());
    let snapshot_bytes = match newest {
        Some(newest) if !is_database_outdated(&applier, &*newest, node, fallback)? => {
            let mark = newest.mark();
            let problem = |failure| {
                format!(
                    "the snapshot of entry {} cannot be restored: {failure}",
                    mark.index
                )
            };
            let restored = restore(&mut applier, snapshots, mark, fallback);
            restored.map_err(|failure| refusal(&applier, node, Failure(problem(failure))))?
        }
        _ => 0,
    };
    applier
        .check_database(snapshot.as_ref().map_or(Index::ZERO, |mark| mark.index))
        .map_err(unusable)?;
    Ok(RecoveredApplier {
        applier,
        snapshot,
        snapshot_bytes,
    })
}
