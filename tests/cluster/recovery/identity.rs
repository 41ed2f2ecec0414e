//! Cluster IDs: directories, snapshots and sessions from an earlier cluster of the same name are
//! refused.

use std::io::Cursor;

use bytes::Bytes;
use quorate::admin::{NewCluster, UnsafeRecovery};
use quorate::backup::restore_backup;
use quorate::engine::Engine;
use quorate::local::MemoryLog;
use quorate::machine::{Payload, SessionId};
use quorate::runtime::{ClusterId, SessionAnswer};
use quorate::storage::SessionOp;
use quorate::{Error, FileLog, Node, NodeConfig, NodeId};
use quorate_tests::nodes::wait_for_warning;
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};

use crate::harness::ledger::{Ledger, in_memory, ledgers, number};

/// Starts node `id` on the log in `directory`.
fn start<E: Engine>(setup: &ClusterSetup<E, FileLog>, id: u64, directory: &str) -> Node<Ledger> {
    setup
        .builder_on(id, Ledger::default(), setup.log(directory))
        .start()
        .unwrap()
}

async fn write(node: &Node<Ledger>, numbers: std::ops::Range<u64>) {
    for value in numbers {
        node.propose(number(value)).await.unwrap();
    }
}

async fn numbers(node: &Node<Ledger>) -> Vec<u64> {
    node.read(|ledger| ledger.0.clone()).await.unwrap()
}

async fn id_of(node: &Node<Ledger>) -> ClusterId {
    numbers(node).await;
    node.cluster_id().unwrap()
}

/// Checks that a node of an earlier cluster, which `new` has added as node 2, is refused and keeps
/// its own data.
async fn assert_refused(new: &Node<Ledger>, old: &Node<Ledger>, old_numbers: &[u64]) {
    let ids = [new, old].map(|node| node.cluster_id().unwrap().to_string());
    assert_ne!(ids[0], ids[1]);
    for node in [new, old] {
        let refusal = wait_for_warning(node, "belongs to another cluster").await;
        assert!(
            ids.iter().all(|id| refusal.contains(id)) && refusal.contains("empty directory"),
            "{refusal}"
        );
    }
    assert!(new.promote(2).await.is_err());
    assert_eq!(new.members().await.unwrap().store(NodeId(2)), None);
    let old_state = old
        .read_at(
            quorate::ReadLevel::AtLeast(quorate::machine::Index::ZERO),
            |ledger| ledger.0.clone(),
        )
        .await;
    assert_eq!(old_state.as_deref(), Ok(old_numbers));
}

pub(crate) async fn cluster_id_is_equal_on_all_members_and_differs_between_clusters<E: Engine>() {
    let [first, second] = [(); 2].map(|()| in_memory::<E>(&NodeConfig::default()));
    let id = id_of(&first[0]).await;
    assert_eq!([id_of(&first[1]).await, id_of(&first[2]).await], [id; 2]);
    assert_ne!(id_of(&second[0]).await, id);
    stop(first.into_iter().chain(second)).await;
}

pub(crate) async fn directory_of_an_earlier_cluster_is_refused_with_both_ids<E: Engine>() {
    let setup = ledgers::<E>([1]).on_files();
    let [one, two] = [(1, "old-1"), (2, "2")].map(|(id, name)| start(&setup, id, name));
    one.add_learner(2, "").await.unwrap();
    write(&one, 1..4).await;
    let old_id = id_of(&two).await;
    two.take_snapshot().await.unwrap();
    stop([two, one]).await;

    let one = start(&setup, 1, "new-1");
    write(&one, 101..113).await;
    let two = start(&setup, 2, "2");
    assert_eq!(
        two.cluster_id(),
        Some(old_id),
        "the ID is known from the start"
    );
    one.add_learner(2, "").await.unwrap();
    assert_refused(&one, &two, &[1, 2, 3]).await;

    two.shutdown().await;
    let two = start(&setup, 2, "empty-2");
    assert_eq!(
        numbers(&two).await,
        (101..113).collect::<Vec<_>>(),
        "the remedy works"
    );
    assert_eq!(two.cluster_id(), one.cluster_id());
    stop([two, one]).await;
}

pub(crate) async fn replica_of_a_deleted_group_is_refused_when_its_number_is_reused<E: Engine>() {
    let setup = ClusterSetup::<E>::new("tenants", [1, 2]).for_hosts();
    let hosts = [1, 2].map(|id| setup.start_host(id));
    let create = || hosts[0].group(7, [1], Ledger::default()).start().unwrap();
    let join = || {
        hosts[1]
            .group(7, [2], Ledger::default())
            .join()
            .start()
            .unwrap()
    };
    let one = create();
    let two = join();
    one.add_learner(2, "").await.unwrap();
    write(&one, 1..4).await;
    numbers(&two).await;
    two.take_snapshot().await.unwrap();
    stop([two, one]).await;
    hosts[0].remove(7).await.unwrap();

    let one = create();
    write(&one, 101..113).await;
    let two = join();
    one.add_learner(2, "").await.unwrap();
    assert_refused(&one, &two, &[1, 2, 3]).await;
}

pub(crate) async fn removed_member_with_its_own_directory_is_added_again<E: Engine>() {
    let setup = ledgers::<E>([1]).on_files();
    let [one, two] = [1, 2].map(|id| setup.start_node(id, Ledger::default()));
    one.add_learner(2, "").await.unwrap();
    write(&one, 1..3).await;
    numbers(&two).await;
    two.shutdown().await;
    one.remove(2).await.unwrap();
    write(&one, 3..5).await;
    let two = start(&setup, 2, "2");
    one.add_learner(2, "").await.unwrap();
    eventually("node 2 catches up", async || {
        two.status().applied >= one.status().applied
    })
    .await;
    assert_eq!(numbers(&two).await, [1, 2, 3, 4]);
    stop([two, one]).await;
}

async fn open_session(node: &Node<Ledger>) -> SessionId {
    match node.open_session(600_000).await.unwrap().1 {
        SessionAnswer::Opened(session) => session,
        other => panic!("{other:?}"),
    }
}

async fn execute(
    node: &Node<Ledger>,
    session: SessionId,
    sequence: u64,
    value: u64,
) -> Result<(), Error> {
    let command: Bytes = number(value).into_bytes().unwrap();
    node.propose_in_session(
        SessionOp::Command {
            session,
            sequence,
            acknowledged: 0,
        },
        command,
    )
    .await
    .map(drop)
}

pub(crate) async fn session_opened_after_a_backup_is_unknown_to_the_restored_cluster<E: Engine>() {
    let setup = ledgers::<E>([1]).on_files();
    let old = start(&setup, 1, "old");
    let backed_up_session = open_session(&old).await;
    let mut backup = Vec::new();
    let mut stale = Vec::new();
    old.backup(&mut backup).await.unwrap();
    for _ in 0..8 {
        stale.push(open_session(&old).await);
    }
    let old_id = id_of(&old).await;
    old.shutdown().await;

    let cluster = NewCluster {
        name: "restored".to_owned(),
        members: vec![NodeId(1)],
    };
    let to = (NodeId(1), setup.log("new"));
    restore_backup::<E, _>(
        "ledger",
        Cursor::new(backup),
        &cluster,
        to,
        Ledger::default(),
    )
    .await
    .unwrap();
    let new = start(&setup.other_cluster("restored", [1]), 1, "new");
    assert_ne!(id_of(&new).await, old_id);
    let mut positions = Vec::new();
    for value in 0..8 {
        let session = open_session(&new).await;
        execute(&new, session, 1, value).await.unwrap();
        positions.push(session.index);
    }
    assert!(
        stale.iter().all(|session| session.index < positions[0]),
        "a log position is used again"
    );
    for session in stale {
        assert_eq!(
            execute(&new, session, 1, 100).await,
            Err(Error::SessionExpired { session })
        );
    }
    assert_eq!(
        execute(&new, backed_up_session, 1, 8).await,
        Ok(()),
        "a session in the backup continues"
    );
    assert_eq!(numbers(&new).await, (0..9).collect::<Vec<_>>());
    new.shutdown().await;
}

pub(crate) async fn unsafe_recovery_keeps_the_commands_of_sessions_and_draws_a_new_id<E: Engine>() {
    let setup = ledgers::<E>([1]).on_files();
    let old = start(&setup, 1, "old");
    let session = open_session(&old).await;
    execute(&old, session, 1, 5).await.unwrap();
    let old_id = id_of(&old).await;
    old.shutdown().await;

    let survivor = UnsafeRecovery::<E, _>::open("ledger", 1, setup.log("old"))
        .await
        .unwrap();
    let cluster = NewCluster {
        name: "recovered".to_owned(),
        members: vec![NodeId(1)],
    };
    let to = (NodeId(1), setup.log("new"));
    survivor
        .unsafe_bootstrap(&cluster, to, survivor.store(), Ledger::default())
        .await
        .unwrap();
    let new = start(&setup.other_cluster("recovered", [1]), 1, "new");
    execute(&new, session, 1, 5).await.unwrap();
    assert_eq!(numbers(&new).await, [5]);
    assert_ne!(id_of(&new).await, old_id);
    new.shutdown().await;
}

pub(crate) async fn restored_directory_added_to_another_cluster_is_refused<E: Engine>() {
    let setup = ledgers::<E>([1]).on_files();
    let mut backup = Vec::new();
    quorate::backup::write_backup(
        quorate::runtime::ClusterName::new("source").unwrap(),
        &Ledger(vec![9]),
        &mut backup,
    )
    .unwrap();
    let cluster = NewCluster {
        name: "ledger".to_owned(),
        members: vec![NodeId(1), NodeId(2)],
    };
    let to = (NodeId(2), setup.log("2"));
    restore_backup::<E, _>(
        "source",
        Cursor::new(backup),
        &cluster,
        to,
        Ledger::default(),
    )
    .await
    .unwrap();
    let one = setup
        .builder_on(1, Ledger::default(), MemoryLog::new())
        .start()
        .unwrap();
    one.add_learner(2, "").await.unwrap();
    let two = start(&setup, 2, "2");
    let refusal = wait_for_warning(&two, "belongs to another cluster").await;
    assert!(
        refusal.contains(&id_of(&one).await.to_string()),
        "{refusal}"
    );
    assert_eq!(two.cluster_id(), None);
    stop([two, one]).await;
}
