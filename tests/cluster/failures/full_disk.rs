//! Full disks: requests are refused without effect, no node stops, and service resumes when space is freed.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::engine::Engine;
use quorate::local::LocalNetwork;
use quorate::{Error, FileLog, Node, NodeConfig, NodeId, Status};
use storage_file::disk::RealFolder;
use storage_file::faulty::FaultPlan;
use tokio::time::timeout;

use crate::harness::ledger::{Ledger, member, number, single_node};
use tests::stop;

/// Opens a file log whose free disk space `plan` controls.
fn log_on(plan: &FaultPlan, dir: &Path, segment_bytes: u64) -> FileLog {
    let directory = Arc::new(RealFolder::open(dir).unwrap());
    let config = FileLogConfig::default().segment_bytes(segment_bytes);
    FileLog::open_in_with_config(plan.over(directory), config).unwrap()
}

async fn write_until_accepted(node: &Node<Ledger>, value: u64) {
    loop {
        match node.propose(number(value)).await {
            Ok(_) => return,
            Err(error) => assert_eq!(error, Error::StorageFull),
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Proposes large commands until the disk is full. Returns the number of acknowledged commands.
async fn fill(node: &Node<Ledger>) -> u64 {
    for count in 0..10_000 {
        match node.propose((count, vec![7; 4000])).await {
            Ok(_) => {}
            Err(error) => {
                assert_eq!(error, Error::StorageFull, "a full disk is reported before anything is lost");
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
    assert_eq!(node.read(|ledger| ledger.0.len()).await.unwrap() as u64, answered + 1, "reads continue");
    plan.set_room(None);
    write_until_accepted(&node, 1_000_000).await;
    let written = node.read(|ledger| ledger.0.clone()).await.unwrap();
    node.shutdown().await;
    let node = start();
    assert_eq!(node.read(|ledger| ledger.0.clone()).await.unwrap(), written);
    node.shutdown().await;
}

/// A 3-node cluster in which a follower has a full disk.
struct Trio {
    nodes: [Node<Ledger>; 3],
    network: LocalNetwork,
    /// The fault plan of the full disk.
    plan: FaultPlan,
    /// The positions in `nodes` of the leader, the node with the full disk, and the third node.
    roles: [usize; 3],
    _dir: tempfile::TempDir,
}

impl Trio {
    async fn start<E: Engine>() -> Self {
        let (dir, network) = (tempfile::tempdir().unwrap(), LocalNetwork::new());
        let plans = [(); 3].map(|()| FaultPlan::default());
        let nodes = [1, 2, 3].map(|id| {
            // A log learns that its disk is full when a thread preallocates the next segment. That must happen before the current segment
            // is full, also on a loaded machine.
            let log = log_on(&plans[id as usize - 1], &dir.path().join(id.to_string()), 512 << 10);
            member::<E, _>(&network, id, log, &NodeConfig::default())
        });
        let leader = nodes[0].wait_for_leader().await.unwrap().0 as usize - 1;
        let roles = [leader, (leader + 1) % 3, (leader + 2) % 3];
        let plan = plans[roles[1]].clone();
        plan.set_room(Some(1 << 20));
        for count in 0..1000 {
            nodes[leader].propose((count, vec![7; 4000])).await.unwrap();
            wait_for_follower(&nodes[roles[1]]).await;
        }
        Self { nodes, network, plan, roles, _dir: dir }
    }
}

/// Waits until the follower has written all committed entries, or refuses entries. The entries in flight at that time must fit into a
/// quarter of a segment.
async fn wait_for_follower(follower: &Node<Ledger>) {
    let mut status = follower.watch();
    let refuses = |status: &Status| status.notes.iter().any(|note| note.contains("the reserve included"));
    tokio::select! {
        biased;
        refusing = status.wait_for(refuses) => drop(refusing.unwrap()),
        read = follower.read(|_| ()) => read.unwrap(),
    }
}

pub(crate) async fn full_disk_on_follower_does_not_stop_cluster<E: Engine>() {
    let Trio { nodes, plan, roles: [_, full, _], .. } = &Trio::start::<E>().await;
    let refused = nodes[*full].propose(number(1)).await;
    assert_eq!(refused, Err(Error::StorageFull));
    plan.set_room(None);
    write_until_accepted(&nodes[*full], 2).await;
    assert_eq!(nodes[*full].read(|ledger| ledger.0.len()).await, Ok(1001));
    stop(nodes.clone()).await;
}

/// Replicated entries must not use up the space that is reserved for votes.
pub(crate) async fn member_with_full_disk_still_votes<E: Engine>() {
    let Trio { nodes, network, plan, roles: [leader, full, third], .. } = &Trio::start::<E>().await;
    network.isolate(*leader as u64 + 1);
    let mut status = nodes[*third].watch();
    let elected = status.wait_for(|status| status.leader == Some(NodeId(*third as u64 + 1)));
    timeout(Duration::from_secs(30), elected).await.expect("two of three are a majority").unwrap();
    plan.set_room(None);
    write_until_accepted(&nodes[*full], 2).await;
    assert_eq!(nodes[*third].read(|ledger| ledger.0.len()).await, Ok(1001));
    stop(nodes.clone()).await;
}
