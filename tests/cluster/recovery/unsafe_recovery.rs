//! Unsafe recovery: a majority of disks is lost permanently, and a new cluster is bootstrapped from
//! a surviving disk.

use std::time::Duration;

use quorate::admin::{NewCluster, UnsafeRecovery};
use quorate::engine::Engine;
use quorate::runtime::StoreId;
use quorate::{FileLog, Node, NodeConfig, NodeId};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};

use crate::harness::ledger::{Ledger, number};

const OLD: &str = "ledger";
const NEW: &str = "ledger-anew";

/// Describes the old cluster, in which some entries are in a snapshot and some only in the log.
fn old_cluster<E>() -> ClusterSetup<E, FileLog> {
    ClusterSetup::new(OLD, 1..=3)
        .config(NodeConfig::default().snapshot_every_entries(20))
        .on_files()
}

/// Starts node `id` of the new cluster, in the directory `new-ID`.
fn start_new<E: Engine>(new: &ClusterSetup<E, FileLog>, id: u64) -> Node<Ledger> {
    new.builder_on(id, Ledger::default(), new.log(format!("new-{id}")))
        .start()
        .unwrap()
}

/// Writes `numbers` on three members and stops them. Returns the ledger's contents.
async fn write_and_stop<E: Engine>(
    old: &ClusterSetup<E, FileLog>,
    numbers: std::ops::Range<u64>,
) -> Vec<u64> {
    let nodes = [1, 2, 3].map(|id| old.start_node(id, Ledger::default()));
    for count in numbers {
        nodes[count as usize % 3]
            .propose(number(count))
            .await
            .unwrap();
    }
    let all = nodes[0].read(|ledger| ledger.0.clone()).await.unwrap();
    // A follower's disk may lag briefly. After a linearizable read it holds all entries.
    for node in &nodes {
        while node
            .read_at(quorate::ReadLevel::Linearizable, |_| ())
            .await
            .is_err()
        {}
    }
    stop(nodes).await;
    all
}

async fn survivor<E: Engine>(
    old: &ClusterSetup<E, FileLog>,
    id: u64,
) -> UnsafeRecovery<E, FileLog> {
    UnsafeRecovery::<E, _>::open(OLD, id, old.log(id))
        .await
        .unwrap()
}

/// Bootstraps a directory `new-ID` for each of `members` from the disk of node 1.
async fn bootstrap<E: Engine>(old: &ClusterSetup<E, FileLog>, members: &[u64]) {
    let survivor = survivor(old, 1).await;
    let members: Vec<NodeId> = members.iter().copied().map(NodeId).collect();
    for node in &members {
        let new = NewCluster {
            name: NEW.to_owned(),
            members: members.clone(),
        };
        let to = (*node, old.log(format!("new-{node}")));
        survivor
            .unsafe_bootstrap(&new, to, survivor.store(), Ledger::default())
            .await
            .unwrap();
    }
}

pub(crate) async fn cluster_bootstrapped_from_survivor_keeps_its_data<E: Engine>() {
    let old = old_cluster::<E>();
    let written = write_and_stop(&old, 0..50).await;
    assert_eq!(written, (0..50).collect::<Vec<_>>());
    bootstrap(&old, &[1, 2, 3]).await;
    let new = old.other_cluster(NEW, 1..=3);
    let start_new_cluster = || [1, 2, 3].map(|id| start_new(&new, id));
    let nodes = start_new_cluster();
    for (node, count) in nodes.iter().zip(50..) {
        node.propose(number(count)).await.unwrap();
    }
    assert_contents_and_stop(nodes, 53).await;
    assert_contents_and_stop(start_new_cluster(), 53).await;
    assert_eq!(
        survivor(&old, 1).await.membership().voters().len(),
        3,
        "the old log is as it was"
    );
}

async fn assert_contents_and_stop(nodes: [Node<Ledger>; 3], upto: u64) {
    for node in &nodes {
        assert_eq!(
            node.read(|ledger| ledger.0.clone()).await,
            Ok((0..upto).collect())
        );
    }
    stop(nodes).await;
}

pub(crate) async fn recovered_cluster_grows_and_refuses_former_members<E: Engine>() {
    let old = old_cluster::<E>();
    write_and_stop(&old, 0..30).await;
    bootstrap(&old, &[1]).await;
    let new = old.other_cluster(NEW, [1]);
    let one = start_new(&new, 1);
    assert_eq!(one.propose(number(30)).await, Ok(31));
    let mut joined = Vec::new();
    for id in [4, 5] {
        let joining = start_new(&new, id);
        one.add_learner(id, "").await.unwrap();
        one.promote(id).await.unwrap();
        assert_eq!(joining.read(|ledger| ledger.0.len()).await, Ok(31));
        joined.push(joining);
    }
    assert_eq!(one.members().await.unwrap().voters(), [1, 4, 5].map(NodeId));
    // Two members of the old cluster return.
    let old_members = [2, 3].map(|id| old.start_node(id, Ledger::default()));
    // They are a majority of the old cluster, so they can commit. A new cluster name cannot prevent
    // that.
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
        node.status()
            .warnings
            .iter()
            .any(|note| note.contains("of cluster") && note.contains(NEW))
    };
    eventually("an old member reports the refusal", async || {
        old_members.iter().any(refused)
    })
    .await;
    assert_eq!(
        one.read(|ledger| ledger.0.clone()).await,
        Ok((0..40).collect())
    );
    one.shutdown().await;
}

pub(crate) async fn survivor_with_longer_log_compares_greater<E: Engine>() {
    let old = old_cluster::<E>();
    write_and_stop(&old, 0..30).await;
    {
        // Node 3 misses the remaining writes.
        let nodes = [1, 2].map(|id| old.start_node(id, Ledger::default()));
        for count in 30..60 {
            nodes[0].propose(number(count)).await.unwrap();
        }
        stop(nodes).await;
    }
    let first = survivor(&old, 1).await;
    let third = survivor(&old, 3).await;
    assert!(first.compare(&third).is_gt() && third.compare(&first).is_lt());
    assert!(first.last() > third.last());
    let summary = third.to_string();
    let store = third.store().to_string();
    for expected in [
        "node 3 of cluster ledger",
        &store,
        "is lost, and it is unknown",
        "must never run again",
    ] {
        assert!(summary.contains(expected), "{summary}");
    }
    // The caller must accept the data loss by passing the `StoreId` of this disk.
    let new = NewCluster {
        name: NEW.to_owned(),
        members: vec![NodeId(3)],
    };
    let to = || (NodeId(3), old.log("new-3"));
    let message = |error: Result<Ledger, quorate::StartError>| error.err().unwrap().to_string();
    for wrong_store in [StoreId::default(), first.store()] {
        let refused = message(
            third
                .unsafe_bootstrap(&new, to(), wrong_store, Ledger::default())
                .await,
        );
        assert!(
            refused.contains("not accepted for its disk") && refused.contains(&store),
            "{refused}"
        );
    }
    let same = NewCluster {
        name: OLD.to_owned(),
        ..new.clone()
    };
    let refused = message(
        third
            .unsafe_bootstrap(&same, to(), third.store(), Ledger::default())
            .await,
    );
    assert!(refused.contains("needs another name"), "{refused}");
    let non_member = NewCluster {
        members: vec![NodeId(1)],
        ..new.clone()
    };
    let refused = message(
        third
            .unsafe_bootstrap(&non_member, to(), third.store(), Ledger::default())
            .await,
    );
    assert!(refused.contains("not among the members"), "{refused}");
    assert!(
        !old.directory("new-3").join("IDENTITY").exists(),
        "nothing was begun"
    );
    let ledger = third
        .unsafe_bootstrap(&new, to(), third.store(), Ledger::default())
        .await
        .unwrap();
    assert!(
        ledger.0.starts_with(&(0..30).collect::<Vec<_>>()),
        "{:?}",
        ledger.0
    );
    let refused = message(
        third
            .unsafe_bootstrap(&new, to(), third.store(), Ledger::default())
            .await,
    );
    assert!(refused.contains("not empty"), "{refused}");
}
