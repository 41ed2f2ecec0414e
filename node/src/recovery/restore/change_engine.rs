//! [`change_engine`]: migrates a stopped cluster to another engine through a snapshot.

use std::future::poll_fn;

use bytes::Bytes;
use quorate_consensus_api::{
    Batch, ClusterName, Engine, EngineName, Generation, Identity, Incarnation, Index, LogStorage,
    LogSummary, Membership, NodeId, Op, SNAPSHOT_CHUNK_BYTES_MAX, SnapshotMark, StartError,
    StoreId, WriteSeq,
};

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
/// members, the sessions, log time and the log indexes carry over.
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
    let cluster = ClusterName::new(cluster).ok_or(StartError::ClusterName {
        name: cluster.to_owned(),
    })?;
    let (old_node, old) = old;
    let (node, new) = new;
    let moved =
        run_on_thread(move || block_on(copy::<Old, New>(cluster, old_node, old, node, new))).await;
    moved.map_err(|failure| refuse(node, failure.0))?
}

/// Copies the snapshot. Runs on its own thread, because opening and closing a log block.
async fn copy<Old: Engine, New: Engine>(
    cluster: ClusterName,
    old_node: NodeId,
    mut old: impl LogStorage,
    node: NodeId,
    mut new: impl LogStorage,
) -> Result<Index, StartError> {
    let refuse = |node, problem: &str| refuse(node, problem.to_owned());
    old.attach(&identity(&cluster, old_node, Old::NAME))?;
    let Some(snapshot) = old.snapshots().latest().await? else {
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
    attach_empty(&cluster, node, New::NAME, &mut new).await?;
    // Generation zero is below every generation of the new engine.
    let mark = SnapshotMark {
        index: snapshot.mark().index,
        generation: Generation::ZERO,
        membership,
    };
    let mut copy = new.snapshots().begin(&mark).await?;
    while copy.len() < snapshot.len() {
        copy.append(
            snapshot
                .read_at(copy.len(), SNAPSHOT_CHUNK_BYTES_MAX)
                .await?,
        )
        .await?;
    }
    copy.finish().await?;
    begin_after_snapshot(&mut new, mark).await
}

/// Attaches `new` as the log of `node`. Fails unless the log is empty.
pub(crate) async fn attach_empty(
    cluster: &ClusterName,
    node: NodeId,
    engine: EngineName,
    new: &mut impl LogStorage,
) -> Result<(), StartError> {
    // An interrupted attempt may have left a snapshot without a log. The node would start from that
    // snapshot.
    if new.attach(&identity(cluster, node, engine))?.outline == LogSummary::default()
        && new.snapshots().latest().await?.is_none()
    {
        return Ok(());
    }
    Err(refuse(
        node,
        "it is not empty; choose an empty directory".to_owned(),
    ))
}

/// Initializes a new log to follow a snapshot that is already stored. Returns the snapshot's last
/// index.
pub(crate) async fn begin_after_snapshot(
    new: &mut impl LogStorage,
    mark: SnapshotMark,
) -> Result<Index, StartError> {
    begin_with(new, mark, None).await
}

/// Initializes a new log like [`begin_after_snapshot`], with an optional hard state.
pub(crate) async fn begin_with(
    new: &mut impl LogStorage,
    mark: SnapshotMark,
    hard_state: Option<Bytes>,
) -> Result<Index, StartError> {
    let upto = mark.index;
    let generation = mark.generation;
    let batch: Batch = [Op::SnapshotMark(mark), Op::Compact { upto, generation }]
        .into_iter()
        .chain(hard_state.map(Op::HardState))
        .collect();
    new.submit(WriteSeq(1), batch)?;
    while poll_fn(|cx| new.poll_durable(cx)).await? < WriteSeq(1) {}
    Ok(upto)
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

/// Returns the identity of a node whose log is not open yet.
pub(crate) fn identity(cluster: &ClusterName, node: NodeId, engine: EngineName) -> Identity {
    let store = StoreId::default();
    let incarnation = Incarnation::default();
    Identity {
        cluster: cluster.clone(),
        node,
        engine,
        store,
        incarnation,
    }
}
