//! Restarts of nodes over TCP, with logs in files.

use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::storage::LogStorage;
use quorate::{Error, Node, NodeConfig};
use quorate_tests::wait::eventually;

use crate::harness::ledger::{Ledger, ledgers, number};

pub(crate) async fn node_after_short_downtime_catches_up_from_log<E: Engine>() {
    let mut cluster = ledgers::<E>(1..=3)
        .on_files()
        .on_tcp()
        .start(Ledger::default);
    cluster.node(1).propose(number(1)).await.unwrap();
    let [leader, stopped] = cluster.roles().await;
    cluster.stop(stopped).await;
    for count in 2..=300 {
        cluster
            .node(leader)
            .propose((count, vec![7; 5000]))
            .await
            .unwrap();
    }
    cluster.start(stopped);
    assert_eq!(
        cluster.node(stopped).read(|ledger| ledger.0.len()).await,
        Ok(300)
    );
    assert_eq!(
        cluster.node(stopped).status().snapshot.0,
        0,
        "a short absence needs no snapshot"
    );
}

/// Returns a configuration that takes a snapshot every 50 entries and retains 1,000 bytes of log.
fn frequent_snapshots() -> NodeConfig {
    NodeConfig::default()
        .snapshot_every_entries(50)
        .keep_bytes(1000)
}

pub(crate) async fn node_after_long_downtime_gets_snapshot<E: Engine>() {
    let setup = ledgers::<E>(1..=3)
        .config(frequent_snapshots())
        .on_files()
        .on_tcp();
    let mut cluster = setup.start(Ledger::default);
    cluster.node(1).propose(number(0)).await.unwrap();
    let [leader, stopped] = cluster.roles().await;
    cluster.stop(stopped).await;
    for count in 1..=400 {
        cluster
            .node(leader)
            .propose((count, vec![7; 3000]))
            .await
            .unwrap();
    }
    let has_snapshot = |node: &Node<Ledger>| node.status().snapshot.0 >= 300;
    eventually("the running nodes take snapshots", async || {
        cluster.nodes().iter().all(has_snapshot)
    })
    .await;
    cluster.start(stopped);
    assert_eq!(
        cluster.node(stopped).read(|ledger| ledger.0.len()).await,
        Ok(401)
    );
    eventually("the status shows the snapshot", async || {
        has_snapshot(cluster.node(stopped))
    })
    .await;
    cluster.node(stopped).propose(number(401)).await.unwrap();
    // The received snapshot survives a restart.
    cluster.restart_all().await;
    let all: Vec<u64> = (0..=401).collect();
    assert_eq!(
        cluster.node(stopped).read(|ledger| ledger.0.clone()).await,
        Ok(all)
    );
}

pub(crate) async fn log_is_compacted_after_snapshots<E: Engine>() {
    let setup = ledgers::<E>(1..=3)
        .config(frequent_snapshots())
        .on_files()
        .on_tcp();
    let mut cluster = setup.start(Ledger::default);
    for count in 0..400 {
        cluster
            .node(1)
            .propose((count, vec![7; 1000]))
            .await
            .unwrap();
    }
    eventually("a snapshot", async || {
        cluster.node(1).status().snapshot.0 >= 300
    })
    .await;
    cluster.stop_all().await;
    // A restart must read only the entries after the latest snapshots.
    let recovered = setup.log(1).attach(&identity::<E>(1)).unwrap();
    assert!(
        recovered.outline.compacted.0 >= 150,
        "compacted up to {}",
        recovered.outline.compacted
    );
    let snapshots = std::fs::read_dir(setup.directory(1).join("snapshots"))
        .unwrap()
        .count();
    // `IDENTITY`, the newest snapshot, and the snapshot before the retained entries. The stop may
    // have interrupted the compaction after a further snapshot.
    assert!(snapshots <= 4, "{snapshots} snapshot files are left");
}

pub(crate) async fn snapshot_on_request_is_taken_on_that_node_only<E: Engine>() {
    let setup = ledgers::<E>(1..=3)
        .config(NodeConfig::default().snapshot_every_bytes(0))
        .on_files()
        .on_tcp();
    let mut cluster = setup.start(Ledger::default);
    for count in 0..20 {
        cluster
            .node(count % 3 + 1)
            .propose(number(count))
            .await
            .unwrap();
    }
    let (written, _) = cluster.node(1).propose_indexed(number(20)).await.unwrap();
    let node = cluster.node(2).clone();
    node.read(|_| ()).await.unwrap();
    let upto = node.take_snapshot().await.unwrap();
    assert!(
        upto >= written,
        "the snapshot ends at {upto}, before {written}"
    );
    cluster.node(3).propose(number(21)).await.unwrap();
    node.read(|_| ()).await.unwrap();
    let newest = node.take_snapshot().await.unwrap();
    assert!(newest > upto);
    cluster.stop_all().await;
    assert!(matches!(
        node.take_snapshot().await,
        Err(Error::Stopped { .. })
    ));
    drop(node);
    let snapshot = |id: u64| {
        setup
            .log(id)
            .attach(&identity::<E>(id))
            .unwrap()
            .outline
            .snapshot
            .unwrap_or_default()
            .index
    };
    assert_eq!(
        [1, 2, 3].map(snapshot),
        [Index::ZERO, newest, Index::ZERO],
        "only node 2 has a snapshot"
    );
    cluster.restart_all().await;
    let all: Vec<u64> = (0..=21).collect();
    assert_eq!(
        cluster.node(2).read(|ledger| ledger.0.clone()).await,
        Ok(all)
    );
}

fn identity<E: Engine>(node: u64) -> quorate::storage::Identity {
    quorate::storage::Identity {
        cluster: quorate::runtime::ClusterName::new("ledger").unwrap(),
        node: node.into(),
        engine: E::NAME,
        store: quorate::runtime::StoreId::default(),
        incarnation: quorate::transport::Incarnation::default(),
    }
}

pub(crate) async fn initial_members_differing_from_log_cause_warning<E: Engine>() {
    let mut setup = ledgers::<E>([1]).on_files();
    let node = setup.start_node(1, Ledger::default());
    node.propose(number(1)).await.unwrap();
    node.shutdown().await;
    setup.members = vec![1, 2, 3];
    let node = setup.start_node(1, Ledger::default());
    assert_eq!(
        node.propose(number(2)).await,
        Ok(2),
        "the membership in the log takes precedence"
    );
    let warnings = node.status().warnings;
    assert!(
        warnings
            .iter()
            .any(|note| note.contains("differ from those in the log (1)")),
        "{warnings:?}"
    );
    node.shutdown().await;
}
