//! Migration of a cluster's data from one engine to another, and back.

use quorate::admin::change_engine;
use quorate::engine::{AutoEngine, DefaultEngine, Engine};
use quorate::machine::Index;
use quorate::{FileLog, MultiPaxos, Node, Raft};
use quorate_tests::{ClusterSetup, stop};

use crate::harness::ledger::{Ledger, ledgers, number};

fn on_files<E>() -> ClusterSetup<E, FileLog> {
    ledgers(1..=3).on_files()
}

fn start<E: Engine>(setup: &ClusterSetup<E, FileLog>) -> [Node<Ledger>; 3] {
    setup.start(Ledger::default).into_nodes()
}

/// Writes `numbers`, takes a snapshot on node 1, and stops all nodes. Returns the index of the last
/// write.
async fn write_and_stop(nodes: [Node<Ledger>; 3], numbers: std::ops::Range<u64>) -> Index {
    let mut last = Index::ZERO;
    for count in numbers {
        last = nodes[count as usize % 3]
            .propose_indexed(number(count))
            .await
            .unwrap()
            .0;
    }
    nodes[0].read(|_| ()).await.unwrap();
    assert!(nodes[0].take_snapshot().await.unwrap() >= last);
    stop(nodes).await;
    last
}

async fn migrate_all<Old: Engine, New: Engine>(
    from: &ClusterSetup<Old, FileLog>,
    to: &ClusterSetup<New, FileLog>,
) -> Index {
    let mut covered = Index::ZERO;
    for member in 1..=3_u64 {
        let moved = change_engine::<Old, New>(
            "ledger",
            (1.into(), from.log(1)),
            (member.into(), to.log(member)),
        )
        .await;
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
    let [raft, again] = [(); 2].map(|()| on_files::<Raft>());
    let paxos = on_files::<MultiPaxos>();
    let written = write_and_stop(start(&raft), 0..40).await;
    let covered = migrate_all(&raft, &paxos).await;
    assert!(covered >= written);

    let nodes = start(&paxos);
    assert_all_contain(&nodes, 40).await;
    let later = write_and_stop(nodes, 40..80).await;
    assert!(later > covered, "indexes continue");
    // The migrated data survives a restart.
    let nodes = start(&paxos);
    assert_all_contain(&nodes, 80).await;
    write_and_stop(nodes, 80..81).await;
    migrate_all(&paxos, &again).await;

    let nodes = start(&again);
    assert_all_contain(&nodes, 81).await;
    write_and_stop(nodes, 81..100).await;
    let nodes = start(&again);
    assert_all_contain(&nodes, 100).await;
}

#[tokio::test]
async fn auto_engine_on_existing_log_keeps_its_engine() {
    assert_ne!(
        DefaultEngine::NAME,
        Raft::NAME,
        "the test needs another default engine than Raft"
    );
    let setup = on_files::<Raft>();
    write_and_stop(start(&setup), 0..10).await;
    let start = |id, directory: &str| {
        setup
            .builder_on(id, Ledger::default(), setup.log(directory))
            .engine::<AutoEngine>()
            .start()
    };
    let nodes = [1, 2, 3].map(|id| start(id, &id.to_string()).unwrap());
    nodes
        .iter()
        .for_each(|node| assert_eq!(node.status().engine, Raft::NAME));
    assert_all_contain(&nodes, 10).await;
    let new = start(1, "new").unwrap();
    assert_eq!(
        new.status().engine,
        DefaultEngine::NAME,
        "a new log is the default engine's"
    );
}

#[tokio::test]
async fn change_engine_on_unsuitable_log_fails_with_reason() {
    let raft = on_files::<Raft>();
    let paxos = on_files::<MultiPaxos>();
    write_and_stop(start(&raft), 0..3).await;
    let message = |error: quorate::StartError| error.to_string();
    let new = (1.into(), paxos.log(1));
    let wrong = change_engine::<MultiPaxos, Raft>("ledger", (1.into(), raft.log(1)), new).await;
    assert!(message(wrong.unwrap_err()).contains("belongs to engine raft, not multi-paxos"));
    let new = (1.into(), paxos.log(1));
    let nothing =
        change_engine::<Raft, MultiPaxos>("ledger", (1.into(), raft.log("empty")), new).await;
    assert!(message(nothing.unwrap_err()).contains("no snapshot"));
    for expected in [true, false] {
        let old = (1.into(), raft.log(1));
        let new = (1.into(), paxos.log(1));
        let moved = change_engine::<Raft, MultiPaxos>("ledger", old, new).await;
        assert_eq!(
            moved.is_ok(),
            expected,
            "{moved:?}: a log that is not empty is left alone"
        );
    }
}
