//! Full disks: requests are refused without effect, no node stops, and service resumes when space
//! is freed.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::engine::Engine;
use quorate::{Error, FileLog, Node, NodeConfig, NodeId, Status};
use quorate_storage_file::disk::RealFolder;
use quorate_storage_file::internal::faulty::FaultPlan;
use quorate_tests::TestCluster;
use quorate_tests::wait::eventually;
use tokio::time::timeout;

use crate::harness::ledger::{Ledger, ledgers, number, single_node};

/// Opens a file log whose free disk space `plan` controls.
fn log_on(plan: &FaultPlan, dir: &Path, segment_bytes: u64) -> FileLog {
    let directory = Arc::new(RealFolder::open(dir).unwrap());
    let config = FileLogConfig::default().segment_bytes(segment_bytes);
    FileLog::open_in_with_config(plan.over(directory), config).unwrap()
}

async fn write_until_accepted(node: &Node<Ledger>, value: u64) {
    eventually("the disk accepts a write", async || {
        node.propose(number(value))
            .await
            .inspect_err(|error| assert_eq!(*error, Error::StorageFull))
    })
    .await;
}

/// Proposes large commands until the disk is full. Returns the number of acknowledged commands.
async fn fill(node: &Node<Ledger>) -> u64 {
    for count in 0..10_000 {
        match node.propose((count, vec![7; 4000])).await {
            Ok(_) => {}
            Err(error) => {
                assert_eq!(
                    error,
                    Error::StorageFull,
                    "a full disk is reported before anything is lost"
                );
                return count;
            }
        }
    }
    panic!("the disk is never full");
}

pub(crate) async fn full_disk_refuses_writes_until_space_is_freed<E: Engine>() {
    let dir = tempfile::tempdir().unwrap();
    let plan = FaultPlan::default();
    let start = || single_node::<E>(log_on(&plan, dir.path(), 64 << 10), &NodeConfig::default());
    let node = start();
    node.propose(number(0)).await.unwrap();
    plan.set_room(Some(1 << 20));
    let answered = fill(&node).await;
    assert!(answered > 100, "{answered}");
    assert_eq!(
        node.read(|ledger| ledger.0.len()).await.unwrap() as u64,
        answered + 1,
        "reads continue"
    );
    plan.set_room(None);
    write_until_accepted(&node, 1_000_000).await;
    let written = node.read(|ledger| ledger.0.clone()).await.unwrap();
    node.shutdown().await;
    let node = start();
    assert_eq!(node.read(|ledger| ledger.0.clone()).await.unwrap(), written);
    node.shutdown().await;
}

/// Starts three nodes, and fills the disk of a follower. Returns the cluster, the fault plan of
/// that disk, and the IDs of the leader, the node with the full disk and the third node.
async fn with_full_follower<E: Engine>() -> (TestCluster<Ledger>, FaultPlan, [u64; 3]) {
    let plans = [(); 3].map(|()| FaultPlan::default());
    let disks = plans.clone();
    let cluster = ledgers::<E>(1..=3).start_with(move |setup, id| {
        // A log learns that its disk is full when a thread preallocates the next segment. That must
        // happen before the current segment is full, also on a loaded machine.
        let log = log_on(&disks[id as usize - 1], &setup.directory(id), 512 << 10);
        setup.builder_on(id, Ledger::default(), log)
    });
    let cluster = cluster.unwrap();
    let [leader, full, third] = cluster.roles().await;
    let plan = plans[full as usize - 1].clone();
    plan.set_room(Some(1 << 20));
    for count in 0..1000 {
        cluster
            .node(leader)
            .propose((count, vec![7; 4000]))
            .await
            .unwrap();
        wait_for_follower(cluster.node(full)).await;
    }
    (cluster, plan, [leader, full, third])
}

/// Waits until the follower has written all committed entries, or refuses entries. The entries in
/// flight at that time must fit into a quarter of a segment.
async fn wait_for_follower(follower: &Node<Ledger>) {
    let mut status = follower.watch();
    let refuses = |status: &Status| {
        status
            .warnings
            .iter()
            .any(|note| note.contains("the reserve included"))
    };
    tokio::select! {
        biased;
        refusing = status.wait_for(refuses) => drop(refusing.unwrap()),
        read = follower.read(|_| ()) => read.unwrap(),
    }
}

pub(crate) async fn full_disk_on_follower_does_not_stop_cluster<E: Engine>() {
    let (mut cluster, plan, [_, full, _]) = with_full_follower::<E>().await;
    let refused = cluster.node(full).propose(number(1)).await;
    assert_eq!(refused, Err(Error::StorageFull));
    plan.set_room(None);
    write_until_accepted(cluster.node(full), 2).await;
    assert_eq!(
        cluster.node(full).read(|ledger| ledger.0.len()).await,
        Ok(1001)
    );
    cluster.stop_all().await;
}

/// Replicated entries must not use up the space that is reserved for votes.
pub(crate) async fn member_with_full_disk_still_votes<E: Engine>() {
    let (mut cluster, plan, [leader, full, third]) = with_full_follower::<E>().await;
    cluster.network.isolate(leader);
    let mut status = cluster.node(third).watch();
    let elected = status.wait_for(|status| status.leader == Some(NodeId(third)));
    timeout(Duration::from_secs(30), elected)
        .await
        .expect("two of three are a majority")
        .unwrap();
    plan.set_room(None);
    write_until_accepted(cluster.node(full), 2).await;
    assert_eq!(
        cluster.node(third).read(|ledger| ledger.0.len()).await,
        Ok(1001)
    );
    cluster.stop_all().await;
}
