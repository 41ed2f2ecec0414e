//! Real nodes with arbitrary false gossip: no acknowledged write is lost, replicas do not diverge,
//! and each term has at most one leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate::runtime::Role;
use quorate::{Node, NodeId, Raft};
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, TcpNetwork};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::autopilot::task::Task;
use crate::datagram::JoinRequest;
use crate::machine::{Machine, MachineId};
use crate::policy::Policy;
use crate::profile::{Departure, Profile};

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn false_gossip_causes_no_data_loss_divergence_or_second_leader() {
    // Node 4 joins. No node runs at the last two addresses.
    let network = TcpNetwork::new(1..=6);
    let addresses = [1, 2, 3, 4, 5, 6].map(|id| network.address(id).to_string());
    let _reserved_ports = [5, 6].map(|id| network.listen(id));
    let peers: Vec<_> = (1..=4).map(|id| (id, network.address(id))).collect();
    let setup = ClusterSetup::<Raft>::new("gossip", 1..=3).on_files();
    let setup = setup.transports(move |id| network.listen(id).with_peers(id, &peers));
    let mut nodes: Vec<_> = (1..=4)
        .map(|id| setup.start_node(id, <Jobs>::default()))
        .collect();
    let assigned = watch::Sender::new(Ok(true));
    while nodes[0].add_learner(4, &addresses[3]).await.is_err() {}
    let (gossip_sender, gossip_receiver) = watch::channel(Vec::new());
    let (commands, mut command_receiver) = mpsc::channel(8);
    tokio::spawn(async move { while command_receiver.recv().await.is_some() {} });
    let policy = Policy {
        voters: 3,
        replace_after: Some(Duration::from_secs(1)),
        follows_moves: true,
        rejoins_if_empty: false,
    };
    let follow = |node: &Node<Jobs>| {
        let (requests, request_receiver) = mpsc::channel(8);
        tokio::spawn(
            Task::new(
                node.of_any_engine(),
                gossip_receiver.clone(),
                commands.clone(),
                policy,
            )
            .run(request_receiver, assigned.subscribe()),
        );
        requests
    };
    let mut requests: Vec<_> = nodes.iter().map(follow).collect();

    let mut rng = StdRng::seed_from_u64(3);
    let mut acknowledged = Vec::new();
    let mut leaders = BTreeMap::new();
    for round in 0..150 {
        gossip_sender.send_replace(false_gossip(&mut rng, &addresses));
        let node = rng.random_bool(0.5).then(|| rng.random_range(1..6));
        let address = rng.random_range(0..6);
        let request = JoinRequest {
            machine: MachineId(9),
            node,
            address: addresses[address].clone(),
            last_node: 0,
            rejoins: None,
        };
        let _ = requests[round % 4].try_send((([127, 0, 0, 1], 9).into(), request));
        // Stop a node for a while, so that false gossip about it can affect the autopilot.
        let stopped_index = round / 50;
        if round % 50 == 10 {
            nodes[stopped_index].shutdown().await;
        } else if round % 50 == 45 {
            nodes[stopped_index] = setup.start_node(stopped_index as u64 + 1, <Jobs>::default());
            requests[stopped_index] = follow(&nodes[stopped_index]);
        }
        let write = nodes[rng.random_range(0..4)].propose(Command::Add(round as u64));
        if let Ok(Ok((len, _))) = timeout(Duration::from_millis(100), write).await {
            acknowledged.push((len - 1, round as u64));
        }
        for status in nodes
            .iter()
            .map(Node::status)
            .filter(|it| it.role == Role::Leader && it.stopped.is_none())
        {
            assert_eq!(
                *leaders
                    .entry(status.generation.round)
                    .or_insert(status.node),
                status.node
            );
        }
        sleep(Duration::from_millis(40)).await;
    }
    gossip_sender.send_replace(Vec::new());
    let mut readers = nodes.iter().cycle();
    let read = async || {
        readers
            .next()
            .unwrap()
            .read(|jobs| jobs.numbers.clone())
            .await
    };
    let history = eventually("a read at any node", read).await;
    assert!(
        !acknowledged.is_empty()
            && acknowledged
                .iter()
                .all(|(at, command)| history[*at] == *command)
    );
    assert_replicas_agree(&nodes, &history).await;
    let warnings: Vec<String> = nodes
        .iter()
        .flat_map(|node| node.status().warnings)
        .collect();
    assert!(
        warnings.iter().any(|note| note.contains("suspected")),
        "no node has received the false gossip"
    );
}

/// Asserts that no running node has applied a command that differs from `history`.
async fn assert_replicas_agree(nodes: &[Node<Jobs>], history: &[u64]) {
    for node in nodes {
        let level = quorate::ReadLevel::AtLeast(quorate::machine::Index::ZERO);
        let Ok(local_history) = node.read_at(level, |jobs| jobs.numbers.clone()).await else {
            continue;
        };
        assert!(
            local_history
                .iter()
                .zip(history)
                .all(|(local, agreed)| local == agreed),
            "replicas diverged: {local_history:?}, {history:?}"
        );
    }
}
