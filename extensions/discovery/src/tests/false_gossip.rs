//! Real nodes with arbitrary false gossip: no acknowledged write is lost, replicas do not diverge, and each term has at most 1 leader.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::runtime::Role;
use quorate::{ApplyContext, FileLog, Node, NodeId, Raft, StateMachine, Tcp};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::autopilot::Policy;
use crate::autopilot::task::Task;
use crate::datagram::JoinRequest;
use crate::machine::{Machine, MachineId};
use crate::profile::{Departure, Profile};

/// A state machine that records all commands in order.
#[derive(Clone, Default, Serialize, Deserialize)]
struct History(Vec<u64>);

impl StateMachine for History {
    type Command = u64;
    type Response = usize;

    fn apply(&mut self, _: ApplyContext, command: u64) -> usize {
        self.0.push(command);
        self.0.len() - 1
    }

    quorate::snapshot_with_serde!(nonblocking);
}

/// Starts node `id`. Nodes 1 to 3 are the initial members, and node 4 joins.
async fn start(id: u64, addresses: &[String], directory: &Path) -> Node<History> {
    let peers: Vec<(u64, String)> = (1..=4).zip(addresses.iter().cloned()).collect();
    let log = FileLog::open_with_config(
        directory.join(id.to_string()),
        FileLogConfig::default().segment_bytes(1 << 20),
    );
    let builder =
        Node::builder("gossip", id, if id <= 3 { vec![1, 2, 3] } else { vec![id] }, History::default());
    let builder =
        builder.engine::<Raft>().storage(log.unwrap()).transport(Tcp::bind(id, &peers).await.unwrap());
    if id <= 3 { builder } else { builder.join() }.start().unwrap()
}

/// Returns random machine reports, with arbitrary nodes and states at any of `addresses`.
pub(super) fn false_gossip(rng: &mut StdRng, addresses: &[String]) -> Vec<Machine> {
    let count = rng.random_range(0..8);
    let mut machine = |_| Machine {
        id: MachineId(rng.random_range(0..5)),
        address: addresses[rng.random_range(0..addresses.len())].clone(),
        node: rng.random_bool(0.9).then(|| NodeId(rng.random_range(1..6))),
        suspected_for: rng.random_bool(0.5).then_some(Duration::from_secs(9999)),
        has_left: rng.random_bool(0.1),
        endpoint: ([127, 0, 0, 1], 9).into(),
        started_at: 0,
        cluster: Some(rng.random_range(0..2)),
        profile: Some(Arc::new(Profile {
            zone: Some(rng.random_range(0..3).to_string()),
            departure: rng.random_bool(0.05).then_some(Departure::Stopping),
            demotes: true,
            ..Profile::new(3, rng.random_range(1..=3))
        })),
    };
    (0..count).map(&mut machine).collect()
}

/// Retries a linearizable read on each node until a read succeeds, and returns the history.
async fn read(nodes: &[Node<History>]) -> Vec<u64> {
    for node in nodes.iter().cycle() {
        if let Ok(history) = node.read(|history| history.0.clone()).await {
            return history;
        }
        sleep(Duration::from_millis(50)).await;
    }
    unreachable!()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn false_gossip_causes_no_data_loss_divergence_or_second_leader() {
    let addresses = tests::ports::free_ports::<6>().map(|port| format!("127.0.0.1:{port}"));
    // No node runs at the last 2 addresses.
    let _reserved_ports = (TcpListener::bind(&addresses[4]).await, TcpListener::bind(&addresses[5]).await);
    let (directory, mut nodes) = (tempfile::tempdir().unwrap(), Vec::new());
    let assigned = watch::Sender::new(Ok(true));
    for id in 1..=4 {
        nodes.push(start(id, &addresses, directory.path()).await);
    }
    while nodes[0].add_learner(4, &addresses[3]).await.is_err() {}
    let ((gossip_sender, gossip_receiver), (commands, mut command_receiver)) =
        (watch::channel(Vec::new()), mpsc::channel(8));
    tokio::spawn(async move { while command_receiver.recv().await.is_some() {} });
    let policy = Policy { voters: 3, replace_after: Some(Duration::from_secs(1)), follows_moves: true };
    let follow = |node: &Node<History>| {
        let (requests, request_receiver) = mpsc::channel(8);
        tokio::spawn(
            Task::new(node.of_any_engine(), gossip_receiver.clone(), commands.clone(), policy)
                .run(request_receiver, assigned.subscribe()),
        );
        requests
    };
    let mut requests: Vec<_> = nodes.iter().map(follow).collect();

    let mut rng = StdRng::seed_from_u64(3);
    let (mut acknowledged, mut leaders) = (Vec::new(), BTreeMap::new());
    for round in 0..150 {
        gossip_sender.send_replace(false_gossip(&mut rng, &addresses));
        let (node, address) = (rng.random_bool(0.5).then(|| rng.random_range(1..6)), rng.random_range(0..6));
        let request =
            JoinRequest { machine: MachineId(9), node, address: addresses[address].clone(), last_node: 0 };
        let _ = requests[round % 4].try_send((([127, 0, 0, 1], 9).into(), request));
        // Stop a node for a while, so that false gossip about it can affect the autopilot.
        let stopped_index = round / 50;
        if round % 50 == 10 {
            nodes[stopped_index].shutdown().await;
        } else if round % 50 == 45 {
            nodes[stopped_index] = start(stopped_index as u64 + 1, &addresses, directory.path()).await;
            requests[stopped_index] = follow(&nodes[stopped_index]);
        }
        let write = nodes[rng.random_range(0..4)].propose(round as u64);
        if let Ok(Ok(at)) = timeout(Duration::from_millis(100), write).await {
            acknowledged.push((at, round as u64));
        }
        for status in
            nodes.iter().map(Node::status).filter(|it| it.role == Role::Leader && it.stopped.is_none())
        {
            assert_eq!(*leaders.entry(status.generation.round).or_insert(status.node), status.node);
        }
        sleep(Duration::from_millis(40)).await;
    }
    gossip_sender.send_replace(Vec::new());
    let history = timeout(Duration::from_secs(90), read(&nodes)).await.expect("the cluster did not recover");
    assert!(!acknowledged.is_empty() && acknowledged.iter().all(|(at, command)| history[*at] == *command));
    for node in &nodes {
        let level = quorate::ReadLevel::AtLeast(quorate::machine::Index::ZERO);
        let Ok(local_history) = node.read_at(level, |history| history.0.clone()).await else { continue };
        assert!(
            local_history.iter().zip(&history).all(|(local_history, agreed)| local_history == agreed),
            "replicas diverged: {local_history:?}, {history:?}"
        );
    }
    let warnings: Vec<String> = nodes.iter().flat_map(|node| node.status().notes).collect();
    assert!(warnings.iter().any(|note| note.contains("suspected")), "no node has received the false gossip");
}
