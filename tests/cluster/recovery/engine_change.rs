//! Migration of a cluster's data from one engine to another, and back.

use std::path::Path;

use quorate::admin::change_engine;
use quorate::engine::{AutoEngine, DefaultEngine, Engine};
use quorate::local::LocalNetwork;
use quorate::machine::Index;
use quorate::{FileLog, MultiPaxos, Node, NodeConfig, Raft};

use crate::harness::ledger::{Ledger, member, number};
use tests::nodes::local_node;
use tests::stop;

fn start<E: Engine>(dir: &Path) -> [Node<Ledger>; 3] {
    let network = LocalNetwork::new();
    let log = |id: u64| FileLog::open(dir.join(id.to_string())).unwrap();
    [1, 2, 3].map(|id| member::<E, _>(&network, id, log(id), &NodeConfig::default()))
}

/// Writes `numbers`, takes a snapshot on node 1, and stops all nodes. Returns the index of the last write.
async fn write_and_stop(nodes: [Node<Ledger>; 3], numbers: std::ops::Range<u64>) -> Index {
    let mut last = Index::ZERO;
    for count in numbers {
        last = nodes[count as usize % 3].propose_indexed(number(count)).await.unwrap().0;
    }
    nodes[0].read(|_| ()).await.unwrap();
    assert!(nodes[0].take_snapshot().await.unwrap() >= last);
    stop(nodes).await;
    last
}

async fn migrate_all<Old: Engine, New: Engine>(from: &Path, to: &Path) -> Index {
    let mut covered = Index::ZERO;
    for member in 1..=3_u64 {
        let old = FileLog::open(from.join("1")).unwrap();
        let new = FileLog::open(to.join(member.to_string())).unwrap();
        let moved = change_engine::<Old, New>("ledger", (1.into(), old), (member.into(), new)).await;
        covered = moved.unwrap();
    }
    covered
}

async fn assert_all_contain(nodes: &[Node<Ledger>; 3], upto: u64) {
    let all: Vec<u64> = (0..upto).collect();
    for node in nodes {
        assert_eq!(node.read(|ledger| ledger.0.clone()).await, Ok(all.clone()));
    }
}

#[tokio::test]
async fn change_engine_to_multi_paxos_and_back_keeps_data() {
    let [raft, paxos, again] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let written = write_and_stop(start::<Raft>(raft.path()), 0..40).await;
    let covered = migrate_all::<Raft, MultiPaxos>(raft.path(), paxos.path()).await;
    assert!(covered >= written);

    let nodes = start::<MultiPaxos>(paxos.path());
    assert_all_contain(&nodes, 40).await;
    let later = write_and_stop(nodes, 40..80).await;
    assert!(later > covered, "indexes continue");
    // The migrated data survives a restart.
    let nodes = start::<MultiPaxos>(paxos.path());
    assert_all_contain(&nodes, 80).await;
    write_and_stop(nodes, 80..81).await;
    migrate_all::<MultiPaxos, Raft>(paxos.path(), again.path()).await;

    let nodes = start::<Raft>(again.path());
    assert_all_contain(&nodes, 81).await;
    write_and_stop(nodes, 81..100).await;
    let nodes = start::<Raft>(again.path());
    assert_all_contain(&nodes, 100).await;
}

#[tokio::test]
async fn auto_engine_on_existing_log_keeps_its_engine() {
    assert_ne!(DefaultEngine::NAME, Raft::NAME, "the test needs another default engine than Raft");
    let dir = tempfile::tempdir().unwrap();
    write_and_stop(start::<Raft>(dir.path()), 0..10).await;
    let network = LocalNetwork::new();
    let start = |id: u64, directory: &str| {
        let log = FileLog::open(dir.path().join(directory)).unwrap();
        local_node(&network, "ledger", id, &[1, 2, 3], Ledger::default())
            .storage(log)
            .engine::<AutoEngine>()
            .start()
    };
    let nodes = [1, 2, 3].map(|id| start(id, &id.to_string()).unwrap());
    nodes.iter().for_each(|node| assert_eq!(node.status().engine, Raft::NAME));
    assert_all_contain(&nodes, 10).await;
    let new = start(1, "new").unwrap();
    assert_eq!(new.status().engine, DefaultEngine::NAME, "a new log is the default engine's");
}

#[tokio::test]
async fn change_engine_on_unsuitable_log_fails_with_reason() {
    let [raft, paxos] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    write_and_stop(start::<Raft>(raft.path()), 0..3).await;
    let log = |dir: &Path| FileLog::open(dir.join("1")).unwrap();
    let message = |error: quorate::StartError| error.to_string();
    let new = (1.into(), log(paxos.path()));
    let wrong = change_engine::<MultiPaxos, Raft>("ledger", (1.into(), log(raft.path())), new).await;
    assert!(message(wrong.unwrap_err()).contains("belongs to engine raft, not multi-paxos"));
    let empty = tempfile::tempdir().unwrap();
    let new = (1.into(), log(paxos.path()));
    let nothing = change_engine::<Raft, MultiPaxos>("ledger", (1.into(), log(empty.path())), new).await;
    assert!(message(nothing.unwrap_err()).contains("no snapshot"));
    for expected in [true, false] {
        let (old, new) = ((1.into(), log(raft.path())), (1.into(), log(paxos.path())));
        let moved = change_engine::<Raft, MultiPaxos>("ledger", old, new).await;
        assert_eq!(moved.is_ok(), expected, "{moved:?}: a log that is not empty is left alone");
    }
}
