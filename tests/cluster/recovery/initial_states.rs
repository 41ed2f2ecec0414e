//! All replicas start from the same state, whether it comes from memory, from a database or from a
//! backup.

use std::collections::HashMap;
use std::io::{Cursor, Read};
use std::sync::{Arc, Mutex};

use futures::future::join_all;
use quorate::admin::NewCluster;
use quorate::backup::{restore_backup, write_backup};
use quorate::engine::Engine;
use quorate::machine::{Failure, Index, SerdeSnapshot};
use quorate::runtime::{ClusterId, ClusterName};
use quorate::{ApplyContext, Node, NodeConfig, NodeId, StateMachine, snapshot_with_serde};
use quorate_tests::nodes::{wait_for_agreed_version, wait_for_warning, wait_until_stopped};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};
use serde::{Deserialize, Serialize};

use crate::harness::ledger::{Ledger, number};

const DIFFERS: &str = "was given another state than the initial members";

#[derive(Clone, Serialize, Deserialize)]
struct Accounts(HashMap<String, u64>);

impl StateMachine for Accounts {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: ApplyContext, (): ()) {}

    snapshot_with_serde!();
}

/// A state machine with its own durable storage, simulated by memory that outlives the node.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<Tables>>);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Tables {
    applied: Index,
    rows: Vec<u64>,
    cluster: Option<ClusterId>,
}

impl Database {
    fn with_rows(rows: &[u64]) -> Self {
        Self(Arc::new(Mutex::new(Tables {
            rows: rows.to_vec(),
            ..Tables::default()
        })))
    }

    fn rows(&self) -> Vec<u64> {
        self.0.lock().unwrap().rows.clone()
    }
}

impl StateMachine for Database {
    type Command = u64;
    type Response = ();
    type Snapshot = SerdeSnapshot<Tables>;

    fn apply(&mut self, at: ApplyContext, row: u64) {
        let mut tables = self.0.lock().unwrap();
        tables.applied = at.index;
        tables.rows.push(row);
    }

    fn applied(&self) -> Option<Index> {
        Some(self.0.lock().unwrap().applied)
    }

    fn cluster_id(&self) -> Option<ClusterId> {
        self.0.lock().unwrap().cluster
    }

    fn set_cluster_id(&mut self, id: Option<ClusterId>) -> Result<(), Failure> {
        self.0.lock().unwrap().cluster = id;
        Ok(())
    }

    fn snapshot(&self) -> Self::Snapshot {
        SerdeSnapshot(self.0.lock().unwrap().clone())
    }

    fn restore(&mut self, from: &mut dyn Read) -> Result<(), Failure> {
        *self.0.lock().unwrap() = Self::Snapshot::read_from(from)?;
        Ok(())
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }
}

/// Describes a cluster without automatic snapshots, with the initial members 1 to 3.
fn without_snapshots<E>() -> ClusterSetup<E> {
    ClusterSetup::new("given", 1..=3).config(NodeConfig::default().snapshot_every_bytes(0))
}

async fn assert_no_bootstrap<S: StateMachine>(nodes: [Node<S>; 3]) {
    join_all(nodes.iter().map(|node| wait_for_warning(node, DIFFERS))).await;
    assert!(
        nodes
            .iter()
            .all(|node| node.cluster_id().is_none()
                && node.status().applied == node.status().snapshot)
    );
    stop(nodes).await;
}

pub(crate) async fn given_state_without_automatic_snapshots_reaches_a_new_member<E: Engine>() {
    let setup = without_snapshots::<E>();
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, Ledger(vec![7])));
    nodes[0].propose(number(8)).await.unwrap();
    let joined = setup.start_node(4, Ledger::default());
    nodes[0].add_learner(4, "").await.unwrap();
    assert_eq!(joined.read(|ledger| ledger.0.clone()).await, Ok(vec![7, 8]));
    stop(nodes.into_iter().chain([joined])).await;
}

pub(crate) async fn existing_database_reaches_a_new_member<E: Engine>() {
    let setup = without_snapshots::<E>();
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, Database::with_rows(&[7])));
    nodes[0].propose(8).await.unwrap();
    let joined = setup.start_node(4, Database::default());
    nodes[0].add_learner(4, "").await.unwrap();
    assert_eq!(joined.read(Database::rows).await, Ok(vec![7, 8]));
    assert_eq!(
        joined.read(Database::cluster_id).await,
        Ok(nodes[0].cluster_id())
    );
    stop(nodes.into_iter().chain([joined])).await;
}

pub(crate) async fn database_on_one_initial_member_only_prevents_the_bootstrap<E: Engine>() {
    let setup = without_snapshots::<E>();
    let rows = |id| if id == 1 { &[7][..] } else { &[] };
    assert_no_bootstrap([1, 2, 3].map(|id| setup.start_node(id, Database::with_rows(rows(id)))))
        .await;
}

pub(crate) async fn states_with_the_same_bytes_in_another_order_prevent_the_bootstrap<E: Engine>() {
    let setup = without_snapshots::<E>();
    let accounts =
        |alice, bob| Accounts([("alice".to_owned(), alice), ("bob".to_owned(), bob)].into());
    let states = [
        (1, accounts(7, 5)),
        (2, accounts(7, 5)),
        (3, accounts(5, 7)),
    ];
    assert_no_bootstrap(states.map(|(id, state)| setup.start_node(id, state))).await;
}

pub(crate) async fn equal_states_in_another_hash_order_bootstrap<E: Engine>() {
    let setup = without_snapshots::<E>();
    let accounts = || {
        Accounts(
            (0..100)
                .map(|number| (number.to_string(), number))
                .collect(),
        )
    };
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, accounts()));
    assert_eq!(nodes[0].read(|accounts| accounts.0.len()).await, Ok(100));
    stop(nodes).await;
}

pub(crate) async fn different_backups_prevent_the_bootstrap<E: Engine>() {
    let setup = ClusterSetup::<E>::new("given", 1..=3).on_files();
    let cluster = NewCluster {
        name: "given".to_owned(),
        members: [1, 2, 3].map(NodeId).into(),
    };
    for (id, state) in [(1, 5), (2, 5), (3, 6)] {
        let mut backup = Vec::new();
        write_backup(
            ClusterName::new("source").unwrap(),
            &Ledger(vec![state]),
            &mut backup,
        )
        .unwrap();
        let to = (NodeId(id), setup.log(id));
        restore_backup::<E, _>(
            "source",
            Cursor::new(backup),
            &cluster,
            to,
            Ledger::default(),
        )
        .await
        .unwrap();
    }
    assert_no_bootstrap(setup.start(Ledger::default).into_nodes()).await;
}

pub(crate) async fn new_member_with_a_state_in_a_cluster_that_began_empty_stops<E: Engine>() {
    let setup = without_snapshots::<E>();
    let nodes = [1, 2, 3].map(|id| setup.start_node(id, Ledger::default()));
    let joined = setup.start_node(4, Ledger(vec![7]));
    nodes[0].add_learner(4, "").await.unwrap();
    let status = wait_until_stopped(&joined).await;
    assert_eq!(
        status.stopped,
        Some(quorate::runtime::Incompatibility::UnexpectedInitialState.into())
    );
    assert_eq!(status.applied, Index::ZERO);
    stop(nodes).await;
}

pub(crate) async fn new_disk_of_a_listed_member_gets_nothing_until_it_is_added_again<E: Engine>() {
    let setup = without_snapshots::<E>();
    let [one, two, three] = [1, 2, 3].map(|id| setup.start_node(id, Ledger(vec![7])));
    three.read(|_| ()).await.unwrap();
    wait_for_agreed_version([&one, &two]).await;
    three.shutdown().await;
    let three = setup
        .builder(3, Ledger::default())
        .config(NodeConfig::default())
        .join()
        .start()
        .unwrap();
    while one.propose(number(8)).await.is_err() {}
    wait_for_warning(&three, "is known by another disk").await;
    assert_eq!(
        (three.status().last, three.cluster_id()),
        (Index::ZERO, None)
    );
    one.remove(3).await.unwrap();
    one.add_learner(3, "").await.unwrap();
    let expected = one.read(|ledger| ledger.0.clone()).await.unwrap();
    // With Paxos, the node may learn of the removal before it learns that it was added again.
    let read = async || three.read(|ledger| ledger.0.clone()).await;
    assert_eq!(eventually("a read on the new disk", read).await, expected);
    stop([one, two, three]).await;
}

pub(crate) async fn database_of_another_cluster_is_refused_with_both_ids<E: Engine>() {
    let setup = ClusterSetup::<E>::new("given", [1]).on_files();
    let start = |name: &str, database: &Database| {
        setup
            .builder_on(1, database.clone(), setup.log(name))
            .start()
    };
    let own = Database::default();
    let other = Database::default();
    let mut ids = Vec::new();
    for (name, database, rows) in [("own", &own, 1..4), ("other", &other, 8..9)] {
        let node = start(name, database).unwrap();
        for row in rows {
            node.propose(row).await.unwrap();
        }
        ids.push(node.cluster_id().unwrap().to_string());
        node.shutdown().await;
    }
    let refusal = start("own", &other).unwrap_err().to_string();
    assert!(ids.iter().all(|id| refusal.contains(id)), "{refusal}");
    let node = start("own", &own).unwrap();
    assert_eq!(node.read(Database::rows).await, Ok(vec![1, 2, 3]));
    node.shutdown().await;
}
