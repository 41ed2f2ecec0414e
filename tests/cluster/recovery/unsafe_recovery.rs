//! Unsafe recovery: a majority of disks is lost permanently, and a new cluster is bootstrapped from a surviving disk.

use std::path::Path;
use std::time::Duration;

use quorate::admin::{NewCluster, UnsafeRecovery};
use quorate::engine::Engine;
use quorate::local::LocalNetwork;
use quorate::runtime::StoreId;
use quorate::{FileLog, Node, NodeConfig, NodeId};

use crate::harness::ledger::{Ledger, number};
use tests::nodes::local_node;
use tests::stop;

const OLD: &str = "ledger";
const NEW: &str = "ledger-anew";

/// Returns a configuration under which some entries are in a snapshot and some only in the log.
fn config() -> NodeConfig {
    NodeConfig::default().snapshot_every_entries(20)
}

fn log(dir: &Path, name: &str) -> FileLog {
    FileLog::open(dir.join(name)).unwrap()
}

/// Starts a member of the old cluster.
fn old<E: Engine>(network: &LocalNetwork, dir: &Path, id: u64) -> Node<Ledger> {
    start::<E>(network, OLD, id, &[1, 2, 3], log(dir, &id.to_string()))
}

fn start<E: Engine>(
    network: &LocalNetwork,
    cluster: &str,
    id: u64,
    members: &[u64],
    log: FileLog,
) -> Node<Ledger> {
    let node = local_node(network, cluster, id, members, Ledger::default()).storage(log);
    node.engine::<E>().config(config()).start().unwrap()
}

/// Writes `numbers` on 3 members and stops them. Returns the ledger's contents.
async fn write_and_stop<E: Engine>(dir: &Path, numbers: std::ops::Range<u64>) -> Vec<u64> {
    let network = LocalNetwork::new();
    let nodes = [1, 2, 3].map(|id| old::<E>(&network, dir, id));
    for count in numbers {
        nodes[count as usize % 3].propose(number(count)).await.unwrap();
    }
    let all = nodes[0].read(|ledger| ledger.0.clone()).await.unwrap();
    // A follower's disk may lag briefly. After a linearizable read it holds all entries.
    for node in &nodes {
        while node.read_at(quorate::ReadLevel::Linearizable, |_| ()).await.is_err() {}
    }
    stop(nodes).await;
    all
}

async fn survivor<E: Engine>(dir: &Path, id: u64) -> UnsafeRecovery<E, FileLog> {
    UnsafeRecovery::<E, _>::open(OLD, id, log(dir, &id.to_string())).await.unwrap()
}

/// Bootstraps a directory `new-ID` for each of `members` from the disk of node 1.
async fn bootstrap<E: Engine>(dir: &Path, members: &[u64]) {
    let survivor = survivor::<E>(dir, 1).await;
    let members: Vec<NodeId> = members.iter().copied().map(NodeId).collect();
    for node in &members {
        let new = NewCluster { name: NEW.to_owned(), members: members.clone() };
        let to = (*node, log(dir, &format!("new-{node}")));
        survivor.unsafe_bootstrap(&new, to, survivor.store(), Ledger::default()).await.unwrap();
    }
}

pub(crate) async fn cluster_bootstrapped_from_survivor_keeps_its_data<E: Engine>() {
    let dir = tempfile::tempdir().unwrap();
    let written = write_and_stop::<E>(dir.path(), 0..50).await;
    assert_eq!(written, (0..50).collect::<Vec<_>>());
    bootstrap::<E>(dir.path(), &[1, 2, 3]).await;
    let network = LocalNetwork::new();
    let start_new_cluster = |network: &LocalNetwork| {
        [1, 2, 3].map(|id| start::<E>(network, NEW, id, &[1, 2, 3], log(dir.path(), &format!("new-{id}"))))
    };
    let nodes = start_new_cluster(&network);
    for (node, count) in nodes.iter().zip(50..) {
        node.propose(number(count)).await.unwrap();
    }
    assert_contents_and_stop(nodes, 53).await;
    assert_contents_and_stop(start_new_cluster(&network), 53).await;
    assert_eq!(survivor::<E>(dir.path(), 1).await.membership().voters().len(), 3, "the old log is as it was");
}

async fn assert_contents_and_stop(nodes: [Node<Ledger>; 3], upto: u64) {
    for node in &nodes {
        assert_eq!(node.read(|ledger| ledger.0.clone()).await, Ok((0..upto).collect()));
    }
    stop(nodes).await;
}

pub(crate) async fn recovered_cluster_grows_and_refuses_former_members<E: Engine>() {
    let dir = tempfile::tempdir().unwrap();
    write_and_stop::<E>(dir.path(), 0..30).await;
    bootstrap::<E>(dir.path(), &[1]).await;
    let network = LocalNetwork::new();
    let one = start::<E>(&network, NEW, 1, &[1], log(dir.path(), "new-1"));
    assert_eq!(one.propose(number(30)).await, Ok(31));
    let mut joined = Vec::new();
    for id in [4, 5] {
        let joining = start::<E>(&network, NEW, id, &[], log(dir.path(), &format!("new-{id}")));
        one.add_learner(id, "").await.unwrap();
        one.promote(id).await.unwrap();
        assert_eq!(joining.read(|ledger| ledger.0.len()).await, Ok(31));
        joined.push(joining);
    }
    assert_eq!(one.members().await.unwrap().voters(), [1, 4, 5].map(NodeId));
    // Two members of the old cluster return.
    let old_members = [2, 3].map(|id| old::<E>(&network, dir.path(), id));
    // They are a majority of the old cluster, so they can commit. A new cluster name cannot prevent that.
    while old_members[0].propose(number(1000)).await.is_err() {}
    for count in 31..40 {
        one.propose(number(count)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(
        one.members().await.unwrap().voters(),
        [1, 4, 5].map(NodeId),
        "the old members do not affect the new cluster"
    );
    let refused = |node: &Node<Ledger>| {
        node.status().notes.iter().any(|note| note.contains("of cluster") && note.contains(NEW))
    };
    tests::wait_while(|| !old_members.iter().any(refused)).await; // the status lags briefly
    assert_eq!(one.read(|ledger| ledger.0.clone()).await, Ok((0..40).collect()));
    one.shutdown().await;
}

pub(crate) async fn survivor_with_longer_log_compares_greater<E: Engine>() {
    let dir = tempfile::tempdir().unwrap();
    write_and_stop::<E>(dir.path(), 0..30).await;
    {
        // Node 3 misses the remaining writes.
        let network = LocalNetwork::new();
        let nodes = [1, 2].map(|id| old::<E>(&network, dir.path(), id));
        for count in 30..60 {
            nodes[0].propose(number(count)).await.unwrap();
        }
        stop(nodes).await;
    }
    let (first, third) = (survivor::<E>(dir.path(), 1).await, survivor::<E>(dir.path(), 3).await);
    assert!(first.compare(&third).is_gt() && third.compare(&first).is_lt());
    assert!(first.last() > third.last());
    let summary = third.to_string();
    let store = third.store().to_string();
    for expected in ["node 3 of cluster ledger", &store, "is lost, and it is unknown", "must never run again"]
    {
        assert!(summary.contains(expected), "{summary}");
    }
    // The caller must accept the data loss by passing the `StoreId` of this disk.
    let new = NewCluster { name: NEW.to_owned(), members: vec![NodeId(3)] };
    let to = || (NodeId(3), log(dir.path(), "new-3"));
    let message = |error: Result<Ledger, quorate::StartError>| error.err().unwrap().to_string();
    for wrong_store in [StoreId::default(), first.store()] {
        let refused = message(third.unsafe_bootstrap(&new, to(), wrong_store, Ledger::default()).await);
        assert!(refused.contains("not accepted for its disk") && refused.contains(&store), "{refused}");
    }
    let same = NewCluster { name: OLD.to_owned(), ..new.clone() };
    let refused = message(third.unsafe_bootstrap(&same, to(), third.store(), Ledger::default()).await);
    assert!(refused.contains("needs another name"), "{refused}");
    let non_member = NewCluster { members: vec![NodeId(1)], ..new.clone() };
    let refused = message(third.unsafe_bootstrap(&non_member, to(), third.store(), Ledger::default()).await);
    assert!(refused.contains("not among the members"), "{refused}");
    assert!(!dir.path().join("new-3/IDENTITY").exists(), "nothing was begun");
    let ledger = third.unsafe_bootstrap(&new, to(), third.store(), Ledger::default()).await.unwrap();
    assert!(ledger.0.starts_with(&(0..30).collect::<Vec<_>>()), "{:?}", ledger.0);
    let refused = message(third.unsafe_bootstrap(&new, to(), third.store(), Ledger::default()).await);
    assert!(refused.contains("not empty"), "{refused}");
}
