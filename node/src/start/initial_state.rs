//! Restores a starting node's newest snapshot, or saves the initial state of a cluster with a single member.

use consensus_api::{Engine, Failure, NodeId, SnapshotMark, SnapshotStorage, StartError, StateMachine};
use replica::{Applier, ApplyWork, Replica};
use tokio::sync::watch;

use crate::worker::fallback_runtime::FallbackRuntime;
use crate::worker::{restore, write_snapshot};

/// Writes the snapshot of the initial state, if this node is the only initial member. Such a node waits for no peer, so its initial state
/// is durable when `start` returns.
pub(super) fn save_initial_state<S: StateMachine, E: Engine, P, R>(
    replica: &mut Replica<E, P, R>,
    applier: &mut Applier<S>,
    snapshots: &dyn SnapshotStorage,
    fallback: &FallbackRuntime,
) -> Result<(), StartError> {
    if !replica.is_saving_initial_state() {
        return Ok(());
    }
    for work in std::mem::take(&mut replica.direct_outputs().apply) {
        if let ApplyWork::Bootstrapped(members) = work {
            applier.bootstrapped(members);
        }
    }
    let (_owner, owned) = watch::channel(());
    let saved = applier
        .snapshot()
        .and_then(|point| Ok(fallback.within(|| write_snapshot(point, snapshots, owned))??));
    replica.snapshot_taken(replica.now(), saved.map_err(|failure| failure.0));
    let node = replica.identity().node;
    replica.stopped().map_or(Ok(()), |cause| Err(StartError::Log { node, problem: cause.to_owned() }))
}

/// Restores the newest snapshot, if there is one.
pub(super) fn restore_newest<S: StateMachine>(
    applier: &mut Applier<S>,
    snapshots: &dyn SnapshotStorage,
    node: NodeId,
    fallback: &FallbackRuntime,
) -> Result<Option<SnapshotMark>, StartError> {
    let timed_out = |failure: Failure| StartError::Log { node, problem: failure.0 };
    let Some(newest) = fallback.wait(|| snapshots.latest()).map_err(timed_out)?? else { return Ok(None) };
    let mark = newest.mark().clone();
    let problem = |failure: Failure| StartError::Log {
        node,
        problem: format!("the snapshot of entry {} cannot be restored: {failure}", mark.index),
    };
    restore(applier, snapshots, &mark, fallback).map_err(problem)?;
    Ok(Some(mark))
}
