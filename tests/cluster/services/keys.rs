//! Commands with idempotency keys.

use std::io::Cursor;
use std::time::Duration;

use futures::future::join_all;
use quorate::admin::NewCluster;
use quorate::backup::restore_backup;
use quorate::changes::ChangePosition;
use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::offline::{NewMember, Survivor, Until, replay, restore_until};
use quorate::runtime::{IdempotencyKey, KeyedError, KeyedResponse};
use quorate::{
    ApplyContext, Error, Node, NodeConfig, NodeId, ReadLevel, StateMachine, snapshot_with_serde,
};
use quorate_tests::jobs::{Command, Jobs, Response};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};
use serde::{Deserialize, Serialize};

use super::site::{Site, numbers};

trait Service: StateMachine<Command = Command, Response = Response> {}

impl<S: StateMachine<Command = Command, Response = Response>> Service for S {}

fn key(number: u64) -> IdempotencyKey {
    IdempotencyKey::new(format!("ключ {number}")).unwrap()
}

/// Proposes a command until the result is final. Any attempt may time out on a loaded machine.
async fn settle<S: Service>(
    node: &Node<S>,
    key: IdempotencyKey,
    command: Command,
) -> Result<KeyedResponse<Response>, KeyedError> {
    let attempt = async || match node.propose_with_key(key.clone(), command.clone()).await {
        Err(KeyedError::Request(error)) if !error.was_applied() => Err(error),
        settled => Ok(settled),
    };
    eventually("a final result", attempt).await
}

/// Adds `number` under its own key, and returns the length of the list that the response has.
async fn add<S: Service>(node: &Node<S>, number: u64) -> usize {
    let added = settle(node, key(number), Command::Add(number)).await;
    added.unwrap().response.0
}

/// Asserts that `number` was added before, as the element at `position`.
async fn assert_replayed<S: Service>(node: &Node<S>, number: u64, position: usize) {
    let retry = settle(node, key(number), Command::Add(number)).await;
    let retry = retry.unwrap();
    assert_eq!((retry.response.0, retry.is_replayed), (position, true));
}

/// Waits until the first key is refused for `reason`.
async fn assert_refused<S: Service>(node: &Node<S>, reason: &str) {
    eventually("the refusal", async || {
        match node.propose_with_key(key(1), Command::Add(1)).await {
            Err(KeyedError::Request(Error::Refused { reason: found }))
                if found.contains(reason) =>
            {
                Ok(())
            }
            other => Err(other),
        }
    })
    .await;
}

pub(crate) async fn retries_on_all_members_apply_once_and_share_response<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", [1, 2, 3]).on_files();
    let mut cluster = setup.start(<Jobs>::default);
    let nodes = cluster.nodes();
    eventually("a read", async || nodes[0].read(|_| ()).await).await;
    let attempts = nodes.iter().chain(nodes).map(|node| add(node, 1));
    assert_eq!(join_all(attempts).await, [1; 6]);
    let reused = settle(&nodes[1], key(1), Command::Add(2)).await;
    assert_eq!(reused, Err(KeyedError::KeyReused));

    // The fingerprint replaces the command in the comparison.
    let request = key(2).with_fingerprint("request");
    let first = settle(&nodes[0], request.clone(), Command::Add(2)).await;
    let retry = settle(&nodes[1], request, Command::Add(3)).await.unwrap();
    assert_eq!(retry.response, first.unwrap().response);
    let other = settle(&nodes[1], key(2).with_fingerprint("other"), Command::Add(2)).await;
    assert_eq!(other, Err(KeyedError::KeyReused));
    for node in nodes {
        let read = async || {
            let level = ReadLevel::AtLeast(retry.index);
            node.read_at(level, |jobs| jobs.numbers.clone()).await
        };
        assert_eq!(eventually("a read", read).await, [1, 2]);
        let upgrade = node.upgrade();
        assert_eq!((upgrade.own, upgrade.behind), (upgrade.agreed, vec![]));
    }

    // Node 1 restarts from a snapshot and node 2 from its log. Node 3 is no longer needed.
    nodes[0].take_snapshot().await.unwrap();
    cluster.stop_all().await;
    for id in [1, 2] {
        cluster.start(id);
    }
    for node in cluster.nodes() {
        assert_replayed(node, 1, 1).await;
    }
    let large = Command::Add(2 << 20);
    let _first = settle(cluster.node(1), key(3), large.clone()).await;
    let retry = settle(cluster.node(2), key(3), large).await;
    assert!(matches!(retry, Err(KeyedError::Request(error)) if error.was_applied()));
    let count = async || cluster.node(1).read(|jobs| jobs.numbers.len()).await;
    assert_eq!(eventually("a read", count).await, 3);
    cluster.stop_all().await;
}

pub(crate) async fn keys_on_disk_survive_transfer_power_failure_and_restore<E: Engine>() {
    let mut site = Site::new(&[1, 2, 3]);
    site.setup.config.keep_bytes_max = 0;
    let mut nodes = site.start_all::<E>().await;
    assert_eq!(add(&nodes[0], 1).await, 1);
    nodes.pop().unwrap().shutdown().await;
    assert_eq!(add(&nodes[1], 2).await, 2);
    // Node 3 falls behind the logs of the others.
    let padding = || (0..5000).map(|_| Command::Delivered(u64::MAX >> 1));
    for _ in 0..2 {
        eventually("padding", async || nodes[0].propose_batch(padding()).await).await;
    }
    for node in &nodes {
        numbers(node).await;
        node.take_snapshot().await.unwrap();
    }
    nodes.push(site.start::<E>(3).await);
    assert_replayed(&nodes[2], 2, 2).await;
    assert!(site.has_received_database(3));
    assert_eq!(add(&nodes[2], 3).await, 3);
    let mut backup = Vec::new();
    nodes[2].backup(&mut backup).await.unwrap();
    assert_eq!(add(&nodes[2], 4).await, 4);
    // The databases lose all commits since their last flush.
    stop(nodes).await;
    let nodes = site.start_all::<E>().await;
    for node in &nodes {
        for number in 1..=4 {
            assert_replayed(node, number, number as usize).await;
        }
    }
    stop(nodes).await;

    let mut site = Site::new(&[1, 2]);
    site.setup.name = "new";
    let new = NewCluster {
        name: "new".to_owned(),
        members: vec![NodeId(1), NodeId(2)],
    };
    for id in [1, 2] {
        let to = (NodeId(id), site.setup.log(id));
        let backup = Cursor::new(backup.clone());
        let restored = restore_backup::<E, _>("jobs", backup, &new, to, site.state(id));
        restored.await.unwrap();
    }
    let nodes = site.start_all::<E>().await;
    assert_replayed(&nodes[0], 3, 3).await;
    // The backup has neither the last command nor its key.
    assert_eq!(add(&nodes[1], 4).await, 4);
    assert_eq!(numbers(&nodes[0]).await, [1, 2, 3, 4]);
    stop(nodes).await;
}

pub(crate) async fn changes_replay_and_recovery_omit_retries_of_keys<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", [1]).on_files();
    let node = setup.start_node(1, <Jobs>::default());
    for number in [1, 1, 2, 1, 3] {
        add(&node, number).await;
    }
    let mut stream = node.changes(ChangePosition::START);
    let mut changes = Vec::new();
    for number in 1..=3 {
        let change = stream.next().await.unwrap();
        assert_eq!(change.command, Command::Add(number));
        changes.push(change);
    }
    node.shutdown().await;
    let mut replay = replay(setup.directory(1)).open(<Jobs>::default()).unwrap();
    for change in &changes {
        assert_eq!(replay.step().unwrap().unwrap().position, change.position);
    }
    assert_eq!(replay.step().unwrap(), None);
    drop(replay);

    let until = Until::Position(changes[2].position);
    let survivor = Survivor::open(setup.directory(1)).await.unwrap();
    let loss = survivor.loss(until).unwrap().to_string();
    assert!(loss.contains("a command with an idempotency key"), "{loss}");
    let engine = survivor.engine();
    let member = NewMember::new("new", NodeId(2), [], setup.directory(2));
    let restored = restore_until(survivor, until, engine, &member, <Jobs>::default());
    restored.await.unwrap();
    let node = setup
        .other_cluster("new", [2])
        .start_node(2, <Jobs>::default());
    assert_replayed(&node, 2, 2).await;
    assert_eq!(add(&node, 3).await, 3);
    let numbers = node.read(|jobs| jobs.numbers.clone()).await;
    assert_eq!(numbers.unwrap(), [1, 2, 3]);
    node.shutdown().await;
}

pub(crate) async fn first_key_needs_neither_all_members_nor_finalize<E: Engine>() {
    let setup = ClusterSetup::<E>::new("jobs", [1, 2, 3])
        .config(NodeConfig::default().manual_finalize(true))
        .on_files();
    let mut cluster = setup.start(<Jobs>::default);
    for node in cluster.nodes() {
        let is_agreed = async || {
            (node.upgrade().agreed.core == 2)
                .then_some(())
                .ok_or("level 1")
        };
        eventually("the agreement", is_agreed).await;
    }
    cluster.stop_all().await;
    let mut cluster = setup.start(|| Jobs::<false> {
        version: 1,
        ..Jobs::default()
    });
    cluster.stop(3).await;
    assert_eq!(add(cluster.node(1), 1).await, 1);
    assert!(cluster.node(1).upgrade().awaits_finalize);
    cluster.stop_all().await;
}

pub(crate) async fn keys_of_quiescent_groups_are_separate<E: Engine>() {
    let config = NodeConfig::default().heartbeat(Duration::from_millis(20));
    let setup = ClusterSetup::<E>::new("jobs", [1, 2, 3])
        .config(config)
        .for_hosts();
    let hosts = [1, 2, 3].map(|id| setup.start_host(id));
    let groups = [1, 2, 3].map(|group| {
        let builders = hosts
            .each_ref()
            .map(|host| host.group(group, [1, 2, 3], <Jobs>::default()));
        builders.map(|builder| builder.start().unwrap())
    });
    let are_quiescent = async || {
        !E::CAPABILITIES.leader
            || hosts
                .iter()
                .all(|host| host.status().quiescent == groups.len())
    };
    eventually("all groups quiesce", are_quiescent).await;
    for (number, members) in (0..).zip(&groups) {
        let command = Command::Add(number);
        let first = settle(&members[0], key(0), command.clone()).await.unwrap();
        let retry = settle(&members[1], key(0), command).await.unwrap();
        assert_eq!((retry.response, retry.is_replayed), (first.response, true));
    }
    eventually("all groups quiesce again", are_quiescent).await;
    for host in hosts {
        host.shutdown().await;
    }
}

/// A state machine that claims to persist its own state.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Persistent;

impl StateMachine for Persistent {
    type Command = Command;
    type Response = Response;

    fn apply(&mut self, _: ApplyContext, _: Command) -> Response {
        Response::default()
    }

    fn applied(&self) -> Option<Index> {
        Some(Index::ZERO)
    }

    snapshot_with_serde!();
}

pub(crate) async fn key_for_persistent_machine_is_refused<E: Engine>() {
    let node = ClusterSetup::<E>::new("jobs", [1]).start_node(1, Persistent);
    assert_refused(&node, "implement `DiskStateMachine`").await;
    node.shutdown().await;
}

#[test]
fn key_of_invalid_length_is_refused() {
    for (len, is_valid) in [(0, false), (1, true), (255, true), (256, false)] {
        match IdempotencyKey::new(vec![0; len]) {
            Ok(_) => assert!(is_valid, "{len}"),
            Err(error) => assert!(!is_valid && matches!(error, Error::Refused { .. })),
        }
    }
}

pub(crate) async fn first_key_keeps_order_of_calls<E: Engine>() {
    let config = NodeConfig::default().request_timeout(Duration::from_secs(20));
    let setup = ClusterSetup::<E>::new("jobs", [1, 2, 3]).config(config);
    // The members cannot agree on keys before the other two have started.
    let node = setup.start_node(1, <Jobs>::default());
    let first = node.propose_with_key(key(1), Command::Add(1));
    let second = node.propose(Command::Add(2));
    let others = [2, 3].map(|id| setup.start_node(id, <Jobs>::default()));
    // The later call does not depend on anybody polling the first call.
    assert_eq!(second.await.unwrap().0, 2);
    assert_eq!(first.await.unwrap().response.0, 1);
    join_all(others.iter().chain([&node]).map(Node::shutdown)).await;
}
