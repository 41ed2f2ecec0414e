//! Upgrades that take effect only when the operator finalizes them.

use std::io::Cursor;

use quorate::admin::{NewCluster, UnsafeRecovery};
use quorate::backup::restore_backup;
use quorate::engine::Engine;
use quorate::{Error, FileLog, Node, NodeId, StateMachine};
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};
use tokio::time::sleep;

use super::{add, add_as_before, add_urgent, first, on_files, second, version_0, version_1};
use crate::services::site::{Site, numbers};

/// Describes three members with `manual_finalize`.
pub(super) fn manual<E>() -> ClusterSetup<E, FileLog> {
    let mut setup = on_files();
    setup.config.manual_finalize = true;
    setup
}

/// Replaces the program of one member after the other.
pub(super) async fn restart_all<E: Engine, Old: StateMachine, New: StateMachine + Default>(
    setup: &ClusterSetup<E, FileLog>,
    nodes: impl IntoIterator<Item = Node<Old>>,
) -> Vec<Node<New>> {
    let mut restarted = Vec::new();
    for node in nodes {
        node.shutdown().await;
        restarted.push(setup.start_node(node.id().0, New::default()));
    }
    restarted
}

/// Waits until all members run version 1, and then for as long as they would need to agree on it by
/// themselves.
pub(super) async fn await_automatic_agreement<S: StateMachine>(node: &Node<S>) {
    eventually("all members serve with version 1", async || {
        node.read(|_| ()).await.is_ok() && node.health().await.can_finalize(1).is_ok()
    })
    .await;
    sleep(on_files::<()>().config.election_timeout_max).await;
}

async fn assert_awaits_finalize(node: &Node<second::Jobs>) {
    eventually("the advice to finalize", async || {
        match node.propose(add_urgent("early")).await {
            Err(Error::Refused { reason }) => reason.contains("run `quorate upgrade finalize`"),
            Err(Error::NoLeader { .. }) => false,
            other => panic!("the command was not refused: {other:?}"),
        }
    })
    .await;
    assert_eq!(node.upgrade().agreed.machine, 0);
}

async fn assert_finalize_is_refused<S: StateMachine>(node: &Node<S>, fragment: &str) {
    eventually(fragment, async || match node.finalize_upgrade(1).await {
        Err(Error::Refused { reason }) => reason.contains(fragment),
        Err(Error::NoLeader { .. }) => false,
        other => panic!("the call was not refused: {other:?}"),
    })
    .await;
}

/// Finalizes version 1. Retries, because a member may be slow to respond on a loaded machine.
pub(super) async fn finalize<S: StateMachine>(node: &Node<S>) {
    eventually("the finalization", async || node.finalize_upgrade(1).await).await;
}

pub(super) async fn finalize_on_any_member_ends_rollback_and_is_idempotent<E: Engine>() {
    // The option arrives together with the new version.
    let mut setup = on_files::<E>();
    let old: [_; 3] = setup.start(first::Jobs::default).into_nodes();
    assert_eq!(old[0].propose(add("a")).await, Ok(1));
    setup.config.manual_finalize = true;
    let nodes = restart_all::<_, _, second::Jobs>(&setup, old).await;
    await_automatic_agreement(&nodes[0]).await;
    for node in &nodes {
        assert_awaits_finalize(node).await;
    }
    assert_eq!(nodes[0].health().await.agreed_version(), Some(0));

    finalize(&nodes[2]).await;
    for (node, count) in nodes.iter().zip(2..) {
        assert_eq!(node.propose(add_urgent("b")).await, Ok(count));
    }
    // A restarted member learns of the agreement only from its log.
    let mut nodes = restart_all::<_, _, second::Jobs>(&setup, nodes).await;
    assert_eq!(nodes[2].propose(add_urgent("c")).await, Ok(5));

    let last = nodes.remove(2);
    last.take_snapshot().await.unwrap();
    last.shutdown().await;
    assert!(setup.builder(3, first::Jobs::default()).start().is_err());
    finalize(&nodes[0]).await;
    stop(nodes).await;
}

pub(super) async fn one_member_with_manual_finalize_holds_back_the_others<E: Engine>() {
    let mut setup = on_files::<E>();
    let [one, two, three] = setup.start(first::Jobs::default).into_nodes();
    assert_eq!(one.propose(add("a")).await, Ok(1));
    let mut nodes = restart_all::<_, _, second::Jobs>(&setup, [one, two]).await;
    three.shutdown().await;
    // One of the others leads, or is the first voter.
    nodes[0].wait_for_leader().await.unwrap();
    setup.config.manual_finalize = true;
    nodes.push(version_1(&setup, 3));
    await_automatic_agreement(&nodes[0]).await;
    for node in &nodes {
        assert_awaits_finalize(node).await;
        assert_eq!(node.upgrade().behind, []);
    }
    finalize(&nodes[1]).await;
    assert_eq!(nodes[2].propose(add_urgent("b")).await, Ok(2));
    stop(nodes).await;
}

pub(super) async fn finalize_with_old_or_absent_member_is_refused<E: Engine>() {
    let setup = manual::<E>();
    let one = version_1(&setup, 1);
    let two = version_1(&setup, 2);
    let three = version_0(&setup, 3);
    assert_finalize_is_refused(&one, "node 3 runs version 0; upgrade it first").await;
    assert_finalize_is_refused(&three, "node 3 runs version 0").await;
    three.shutdown().await;
    assert_finalize_is_refused(&two, "node 3 has not reported which version it runs").await;
    let mut nodes = vec![one, two, version_1(&setup, 3)];
    // On leaderless Paxos, the level for membership changes waits for the finalization too.
    if E::CAPABILITIES.leader {
        let learner = version_0(&setup, 4);
        eventually("a learner", async || nodes[0].add_learner(4, "").await).await;
        assert_finalize_is_refused(&nodes[1], "node 4 runs version 0").await;
        learner.shutdown().await;
        nodes.push(version_1(&setup, 4));
    }
    await_automatic_agreement(&nodes[0]).await;
    assert_awaits_finalize(&nodes[0]).await;
    finalize(nodes.last().unwrap()).await;
    assert_eq!(nodes[0].propose(add_urgent("a")).await, Ok(1));
    stop(nodes).await;
}

pub(super) async fn new_cluster_with_manual_finalize_begins_at_own_version<E: Engine>() {
    let setup = manual::<E>();
    let nodes = [1, 2, 3].map(|id| version_1(&setup, id));
    assert_eq!(nodes[1].propose(add_as_before("a")).await, Ok(1));
    assert_eq!(nodes[2].propose(add_urgent("b")).await, Ok(2));
    stop(nodes).await;
}

pub(super) async fn restored_or_recovered_cluster_awaits_finalize<E: Engine>() {
    let mut setup = manual::<E>();
    setup.members = vec![1];
    let old = version_0(&setup, 1);
    old.propose(add("a")).await.unwrap();
    old.shutdown().await;
    let upgraded = version_1(&setup, 1);
    let mut backup = Vec::new();
    upgraded.backup(&mut backup).await.unwrap();
    upgraded.shutdown().await;
    let new_cluster = |name: &str, id| NewCluster {
        name: name.to_owned(),
        members: vec![NodeId(id)],
    };

    // The old program restores the backup of the new program.
    let log = (NodeId(2), setup.log(2));
    let restored = new_cluster("restored", 2);
    restore_backup::<E, _>(
        "jobs",
        Cursor::new(backup),
        &restored,
        log,
        first::Jobs::default(),
    )
    .await
    .unwrap();
    let survivor = UnsafeRecovery::<E, _>::open("jobs", 1, setup.log(1))
        .await
        .unwrap();
    let log = (NodeId(3), setup.log(3));
    let recovered = new_cluster("recovered", 3);
    survivor
        .unsafe_bootstrap(&recovered, log, survivor.store(), second::Jobs::default())
        .await
        .unwrap();

    for (name, id) in [("restored", 2), ("recovered", 3)] {
        let node = version_1(&setup.other_cluster(name, [id]), id);
        await_automatic_agreement(&node).await;
        assert_awaits_finalize(&node).await;
        finalize(&node).await;
        assert_eq!(node.propose(add_urgent("b")).await, Ok(2));
        node.shutdown().await;
    }
}

pub(super) async fn state_on_disk_rolls_back_after_checkpoint_of_new_program<E: Engine>() {
    let mut site = Site::new(&[1]);
    site.setup.config.manual_finalize = true;
    for (round, version) in (0..).zip([0, 1, 0]) {
        site = site.with_version(version);
        let node = site.start::<E>(1).await;
        if version == 1 {
            await_automatic_agreement(&node).await;
        }
        node.propose(Command::Add(round)).await.unwrap();
        node.take_snapshot().await.unwrap();
        node.shutdown().await;
        assert_eq!(*site.probe(1).batch_versions.lock().unwrap(), [0]);
    }
    let site = site.with_version(1);
    let node = site.start::<E>(1).await;
    finalize(&node).await;
    node.propose(Command::Pop).await.unwrap();
    assert_eq!(numbers(&node).await, [0, 1]);
    node.shutdown().await;
}

pub(super) async fn groups_that_await_finalize_quiesce_and_finalize_separately<E: Engine>() {
    let setup = manual::<E>().for_hosts_on_files();
    for version in [0, 1] {
        let hosts = [1, 2, 3].map(|id| setup.start_host(id));
        let groups = [7, 8].map(|group| {
            hosts.each_ref().map(|host| {
                let jobs = Jobs::<false> {
                    version,
                    ..Jobs::default()
                };
                host.group(group, [1, 2, 3], jobs).start().unwrap()
            })
        });
        for members in &groups {
            members[0].propose(Command::Add(1)).await.unwrap();
        }
        if version == 1 {
            await_automatic_agreement(&groups[1][0]).await;
            eventually("all groups quiesce", async || {
                !E::CAPABILITIES.leader || hosts.iter().all(|host| host.status().quiescent == 2)
            })
            .await;
            finalize(&groups[0][1]).await;
            groups[0][2].propose(Command::Pop).await.unwrap();
            let held = groups[1][2].propose(Command::Pop).await;
            assert!(matches!(held, Err(Error::Refused { .. })), "{held:?}");
        }
        for host in hosts {
            host.shutdown().await;
        }
    }
}
