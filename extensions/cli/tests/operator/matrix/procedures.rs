//! The procedures of the matrix, as the manual describes them.

use std::fs;
use std::io::Cursor;

use quorate::admin::EngineKind;
use quorate::backup::OpenBackup;
use quorate::config::RecoveryMode;
use quorate::engine::Engine;
use quorate::internal::{Destination, RestoreSource};
use quorate::offline::{DatabaseCopy, NewMember, Survivor, Until};
use quorate::{MultiPaxos, NodeId, Raft};
use quorate_partitions::Map;
use quorate_tests::copy_directory;
use quorate_tests::files::flip_in_segment;
use quorate_tests::wait::eventually;

use super::cluster::{CellCluster, Place};
use super::engine_change::change_engine;
use super::service::{Operation, State};
use super::workload::{Workload, execute, read};

const IDS: [u64; 3] = [1, 2, 3];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Procedure {
    Restart,
    Quarantine,
    /// Truncates the only remaining log, and recovers from it.
    Truncation,
    LostLog,
    /// For a state in memory, the snapshots are lost.
    LostDatabase,
    OlderDatabase,
    NewMember,
    BackupAndRestore,
    Recovery,
    EngineChange,
    RollingUpgrade,
}

/// The text of the error with which a procedure was refused.
type Refusal = String;

fn refusal(error: impl ToString) -> Refusal {
    error.to_string()
}

impl Procedure {
    /// Runs the procedure on `cluster`, which may become a new cluster.
    pub(super) async fn run<S: State>(
        self,
        cluster: &mut CellCluster<S>,
        workload: &mut Workload,
    ) -> Result<(), Refusal> {
        match self {
            Self::Restart => {
                cluster.stop(IDS).await;
                cluster.start(IDS).await;
            }
            Self::Quarantine => {
                stop_and_damage(cluster, 3).await;
                cluster
                    .try_start(3, RecoveryMode::Quarantine)
                    .await
                    .unwrap();
            }
            Self::Truncation => {
                // The log of a host cannot be truncated before a compaction that has removed a
                // segment. The restart ends a compaction that still waits for a lagging member.
                cluster.stop([1]).await;
                cluster.start([1]).await;
                stop_and_damage(cluster, 1).await;
                cluster.stop(IDS).await;
                truncate(cluster, 1).await;
                recover_node(cluster).await?;
            }
            Self::LostLog => lose_log(cluster).await?,
            Self::LostDatabase => {
                cluster.stop([3]).await;
                let snapshots = cluster.log_directory(3).join("snapshots");
                fs::remove_dir_all(if S::IS_ON_DISK {
                    cluster.state_directory(3)
                } else {
                    snapshots
                })
                .unwrap();
                cluster
                    .try_start(3, RecoveryMode::Strict)
                    .await
                    .map_err(refusal)?;
            }
            Self::OlderDatabase => put_back_older_database(cluster, workload).await,
            Self::NewMember if cluster.place == Place::Partition => {
                cluster.start([4]).await;
                let partitions = cluster.partitions(1);
                eventually("the host is added", async || {
                    partitions.add_host(4, "").await
                })
                .await;
                partitions
                    .move_replica(Map::FIRST_GROUP, 3, 4)
                    .await
                    .unwrap();
            }
            Self::NewMember => {
                cluster.start([4]).await;
                add(cluster, 4).await;
            }
            Self::BackupAndRestore => {
                restore(cluster, &back_up(cluster).await, cluster.engine).await;
            }
            Self::Recovery if cluster.place == Place::Partition => {
                recover_partitions(cluster).await;
            }
            Self::Recovery => {
                cluster.stop(IDS).await;
                recover_node(cluster).await?;
            }
            Self::EngineChange => change_engine(cluster).await?,
            Self::RollingUpgrade => {
                cluster.version = 1;
                for id in IDS {
                    cluster.stop([id]).await;
                    cluster.start([id]).await;
                    cluster.wait_until_voter(id).await;
                    workload.add(cluster).await;
                }
            }
        }
        Ok(())
    }
}

/// Stops member `id`, and damages an entry that follows all commands of the workload. Asserts that
/// the member refuses its log.
async fn stop_and_damage<S: State>(cluster: &mut CellCluster<S>, id: u64) {
    for text in ["the damaged entry", "a later entry"] {
        execute(cluster, || Operation::Mark(text.to_owned())).await;
        cluster.wait_until_voter(id).await;
        read(cluster, id).await;
    }
    cluster.stop([id]).await;
    flip_in_segment(&cluster.log_directory(id), b"the damaged entry");
    let refused = refusal(
        cluster
            .try_start(id, RecoveryMode::Strict)
            .await
            .unwrap_err(),
    );
    assert!(refused.contains("is damaged"), "{refused}");
}

async fn truncate<S: State>(cluster: &CellCluster<S>, id: u64) {
    let command = format!("log truncate {}", cluster.log_directory(id).display());
    let (_, shown) = crate::quorate("", &command).await;
    let store = shown
        .split("--accept-loss-of ")
        .nth(1)
        .and_then(|rest| rest.get(..32));
    let (code, output) = crate::quorate(
        "",
        &format!("{command} --accept-loss-of {}", store.expect(&shown)),
    )
    .await;
    assert_eq!(code, 0, "{output}");
}

async fn add<S: State>(cluster: &CellCluster<S>, id: u64) {
    eventually("the learner is added", async || {
        cluster.node(1).add_learner(id, "").await
    })
    .await;
    eventually("the learner is promoted", async || {
        cluster.node(1).promote(id).await
    })
    .await;
}

/// A host of partitions returns by itself. Any other member is removed, and added again with empty
/// directories.
async fn lose_log<S: State>(cluster: &mut CellCluster<S>) -> Result<(), Refusal> {
    cluster.stop([3]).await;
    fs::remove_dir_all(cluster.log_directory(3)).unwrap();
    let started = cluster.try_start(3, RecoveryMode::Strict).await;
    if cluster.place == Place::Partition {
        return started.map_err(refusal);
    }
    assert_eq!(started.is_err(), S::IS_ON_DISK, "{started:?}");
    cluster.stop([3]).await;
    eventually("the member is removed", async || {
        cluster.node(1).remove(3).await
    })
    .await;
    fs::remove_dir_all(cluster.setup.directory(3)).unwrap();
    cluster.start([3]).await;
    add(cluster, 3).await;
    Ok(())
}

async fn put_back_older_database<S: State>(cluster: &mut CellCluster<S>, workload: &mut Workload) {
    let state = cluster.state_directory(3);
    let older = cluster.setup.directory("older");
    copy_directory(&state, &older);
    workload.add(cluster).await;
    cluster.take_snapshot(3).await;
    cluster.stop([3]).await;
    fs::remove_dir_all(&state).unwrap();
    copy_directory(&older, &state);
    cluster.start([3]).await;
}

pub(super) async fn back_up<S: State>(cluster: &CellCluster<S>) -> Vec<u8> {
    let mut backup = Vec::new();
    match &cluster.members[&1].partitions {
        Some(partitions) => drop(partitions.backup(&mut backup).await.unwrap()),
        None => drop(cluster.node(1).backup(&mut backup).await.unwrap()),
    }
    backup
}

fn new_member<S: State>(new: &CellCluster<S>, id: u64) -> NewMember {
    fs::create_dir_all(new.setup.directory(id)).unwrap();
    NewMember::new(
        new.setup.name,
        NodeId(id),
        IDS.map(NodeId),
        new.log_directory(id),
    )
}

/// Replaces `cluster` by a restored cluster. The backup of a group is restored as nodes.
pub(super) async fn restore<S: State>(
    cluster: &mut CellCluster<S>,
    backup: &[u8],
    engine: EngineKind,
) {
    cluster.stop(cluster.ids()).await;
    if cluster.place == Place::Partition {
        *cluster = CellCluster::new("restored", Place::Partition, engine, 1);
        cluster.start(IDS).await;
        cluster.partitions(1).ready().await.unwrap();
        cluster
            .partitions(1)
            .restore(Cursor::new(backup))
            .await
            .unwrap();
        return;
    }
    *cluster = CellCluster::new("restored", Place::Node, engine, 1);
    for id in IDS {
        let opened = OpenBackup::open(Cursor::new(backup.to_vec())).await;
        let source = RestoreSource::backup("backup".to_owned(), opened).unwrap();
        let member = new_member(cluster, id);
        let destination = Destination::begin(&member.directory, None).unwrap();
        let restoring = source.restore_deferred(Until::End, destination, engine, &member);
        restoring.await.unwrap();
    }
    cluster.start(IDS).await;
}

/// Replaces the stopped `cluster` by a cluster from the directories of member 1.
async fn recover_node<S: State>(cluster: &mut CellCluster<S>) -> Result<(), Refusal> {
    let survivor = Survivor::open(cluster.log_directory(1))
        .await
        .map_err(refusal)?;
    let new = CellCluster::new("recovered", Place::Node, cluster.engine, 1);
    let store = survivor.log().store();
    for id in IDS {
        let database = S::IS_ON_DISK
            .then(|| DatabaseCopy::new(cluster.state_directory(1), new.state_directory(id)));
        let member = new_member(&new, id);
        survivor
            .unsafe_bootstrap_deferred(&member, &store.to_string(), database.as_ref())
            .await
            .unwrap();
    }
    drop(survivor);
    *cluster = new;
    cluster.start(IDS).await;
    Ok(())
}

async fn recover_partitions<S: State>(cluster: &mut CellCluster<S>) {
    cluster.wait_until_voter(1).await;
    cluster.stop([2, 3]).await;
    let partitions = cluster.partitions(1).clone();
    let plan = eventually("a plan", async || partitions.plan_recovery([2, 3]).await).await;
    partitions.unsafe_recover(&plan).await.unwrap();
    for (old, new) in [(2, 4), (3, 5)] {
        cluster.start([new]).await;
        eventually("the host is replaced", async || {
            partitions.replace_host(old, new, "").await
        })
        .await;
    }
}

/// Returns the engine to which the matrix changes a cluster.
pub(super) fn other_engine(engine: EngineKind) -> EngineKind {
    if engine.name == Raft::NAME {
        EngineKind::of::<MultiPaxos>()
    } else {
        EngineKind::of::<Raft>()
    }
}
