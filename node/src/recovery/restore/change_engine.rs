//! [`change_engine`]: migrates a stopped cluster to another engine through a snapshot.

use std::sync::Arc;

use quorate_consensus_api::{
    ChangePosition, ClusterName, Engine, Index, LogStorage, Membership, NodeId, SnapshotMark,
    SnapshotReader, StartError,
};
use quorate_replica::internal::{ClusterContinuation, SnapshotHeader, StoredOrigin};

use crate::recovery::history::base::read_snapshot;
use crate::recovery::restore::new_log::{NewLog, SourceEnd, cluster_name, identity};
use crate::recovery::restore::snapshot_copy::copy_snapshot;
use crate::start_checks::{is_checkpoint, refuse};
use crate::worker::block_on::{block_on, run_on_thread};
use crate::worker::fallback_runtime::FallbackRuntime;

/// Moves a stopped cluster to another engine, and keeps its name and its members.
///
/// Initializes the log `new` for the engine `New`, from the newest snapshot in the log `old` of the
/// engine `Old`. Each log is paired with the ID of its node. The old log is only read. Returns the
/// snapshot's last index.
///
/// **Entries after that snapshot are lost.** So stop the clients, and then call `read_barrier` and
/// `take_snapshot` on one node. All members of the new cluster must start from that snapshot. The
/// cluster ID, the members, the sessions, log time and the log indexes carry over.
///
/// This function is for a custom engine or storage. For data directories, use the command
/// `quorate change-engine` or `quorate::offline::change_member_engine`, which lose no write.
///
/// # Errors
/// [`StartError`] if a log belongs to another node or cannot be read or written, if there is no
/// snapshot, if the state is on disk, if a membership change was in progress, or if the new log is
/// not empty. After an interrupted attempt, empty the new log's directory before you retry.
pub async fn change_engine<Old: Engine, New: Engine>(
    cluster: &str,
    old: (NodeId, impl LogStorage),
    new: (NodeId, impl LogStorage),
) -> Result<Index, StartError> {
    let cluster = cluster_name(cluster)?;
    let (old_node, old) = old;
    let (node, new) = new;
    let moved = run_on_thread(move || copy::<Old, New>(cluster, old_node, old, node, new)).await;
    moved.map_err(|failure| refuse(node, failure.0))?
}

/// Copies the snapshot. Runs on its own thread, because opening and closing a log block.
fn copy<Old: Engine, New: Engine>(
    cluster: ClusterName,
    old_node: NodeId,
    mut old: impl LogStorage,
    node: NodeId,
    new: impl LogStorage,
) -> Result<Index, StartError> {
    let refuse = |node, problem: &str| refuse(node, problem.to_owned());
    let mut recovered = old.attach(&identity(&cluster, old_node, Old::NAME))?;
    let age = StoredOrigin::recover(&mut recovered.outline, old_node)?.age();
    let Some(snapshot) = block_on(old.snapshots().latest())? else {
        return Err(refuse(
            old_node,
            "it holds no snapshot to take along; run it until it has taken one",
        ));
    };
    if is_checkpoint(&*snapshot, old_node, &FallbackRuntime::not_needed())? {
        return Err(refuse(
            old_node,
            "its state is on disk; restore a backup on the new engine instead",
        ));
    }
    let membership = members_without_stores(snapshot.mark()).ok_or_else(|| {
        refuse(
            old_node,
            "a membership change is in progress; let it end first",
        )
    })?;
    let snapshot = Arc::<dyn SnapshotReader>::from(snapshot);
    let header = SnapshotHeader::read_from(&mut read_snapshot(snapshot.clone(), 0));
    let header = header.map_err(|failure| refuse(old_node, &failure.0))?;
    let index = snapshot.mark().index;
    let new_log = NewLog {
        cluster,
        node,
        engine: New::NAME,
        membership,
        continuation: Some(ClusterContinuation::of_snapshot(
            header.cluster_id(),
            index,
            header.time,
            age.unwrap_or_default(),
        )),
    };
    let end = SourceEnd {
        position: ChangePosition::after_entry(index),
        time: header.time,
    };
    let mut state = read_snapshot(snapshot, 0);
    copy_snapshot(&mut state, (index, end), &new_log, new, None)
        .map_err(|error| error.into_start_error(node))?;
    Ok(index)
}

/// Returns the snapshot's members and addresses without their store IDs, because the stores are
/// new. Returns `None` during a membership change.
fn members_without_stores(mark: &SnapshotMark) -> Option<Membership> {
    let old = &mark.membership;
    let is_change_complete = !old.is_joint()
        || old
            .effective_from()
            .is_some_and(|first| first <= mark.index.next());
    if !is_change_complete {
        return None;
    }
    let old = old.clone().without_outgoing();
    let voters = old.voters().iter().copied();
    let learners = old.learners().iter().copied();
    let mut new = Membership::new(voters, std::iter::empty(), learners).ok()?;
    for member in old.members() {
        if let Some(address) = old.address(member) {
            new = new.with_address(member, address).ok()?;
        }
    }
    Some(new)
}
