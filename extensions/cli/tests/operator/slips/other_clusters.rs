//! Nodes that were each restored alone, and that list each other as peers.

use quorate::health::{ProblemKind, Severity};
use quorate::{FileLog, Node, NodeConfig, Raft};
use quorate_tests::TcpNetwork;
use quorate_tests::jobs::Jobs;
use quorate_tests::stop;
use quorate_tests::wait::eventually;

use super::{NUMBERS, Sources};
use crate::until::{expect, numbers};

/// Restores the nodes 1 and 2, each as the only initial member, into `new-ID`.
async fn restore_each_alone() -> Sources {
    let sources = Sources::new::<Jobs>().await;
    for id in [1, 2] {
        let restore = sources.restore("backup", &sources.path(&format!("new-{id}")));
        expect(&format!("{restore} --id {id}"), 0, "Done: ").await;
    }
    sources
}

fn join(sources: &Sources, directory: &str, id: u64, network: &TcpNetwork) -> Node<Jobs> {
    Node::builder("new", id, [1, 2], Jobs::default())
        .engine::<Raft>()
        .storage(FileLog::open(sources.path(directory).join("log")).unwrap())
        .transport(network.transport(id))
        .join()
        .start()
        .unwrap()
}

/// Restores both nodes, and starts only node 1.
async fn start_first() -> (Sources, TcpNetwork, Node<Jobs>) {
    let sources = restore_each_alone().await;
    let network = TcpNetwork::new([1, 2]);
    let first = join(&sources, "new-1", 1, &network);
    (sources, network, first)
}

async fn add_second(first: &Node<Jobs>, network: &TcpNetwork) {
    let address = network.address(2).to_string();
    eventually("a learner", async || first.add_learner(2, &address).await).await;
}

async fn wait_for_mismatch(node: &Node<Jobs>, is_expected: bool) {
    eventually("a change of the problem", async || {
        let problems = node.health().await.problems;
        let is_found = problems
            .iter()
            .any(|it| (it.kind, it.severity) == (ProblemKind::ClusterMismatch, Severity::Error));
        (is_found == is_expected).then_some(()).ok_or(problems)
    })
    .await;
}

/// Replaces `second` by a node with an empty directory, as the problem says, and adds that node.
async fn apply_remedy(sources: &Sources, [first, second]: [Node<Jobs>; 2], network: &TcpNetwork) {
    stop([second]).await;
    let second = join(sources, "empty", 2, network);
    wait_for_mismatch(&first, false).await;
    assert_eq!(numbers(&first).await, NUMBERS);
    add_second(&first, network).await;
    assert_eq!(numbers(&second).await, NUMBERS);
    stop([first, second]).await;
}

#[tokio::test]
async fn restored_node_that_is_added_to_running_cluster_stays_apart() {
    let (sources, network, first) = start_first().await;
    add_second(&first, &network).await;
    // Nothing proves that both restores have the same state.
    let second = join(&sources, "new-2", 2, &network);
    wait_for_mismatch(&second, true).await;
    assert_eq!(second.cluster_id(), None);
    stop([second]).await;
    let second = join(&sources, "empty", 2, &network);
    eventually("the state", async || second.status().applied.0 > 0).await;
    assert_eq!(numbers(&second).await, NUMBERS);
    stop([first, second]).await;
}

#[tokio::test]
async fn restored_node_that_meets_running_cluster_does_not_bootstrap() {
    let (sources, network, first) = start_first().await;
    assert_eq!(numbers(&first).await, NUMBERS);
    let second = join(&sources, "new-2", 2, &network);
    wait_for_mismatch(&first, true).await;
    wait_for_mismatch(&second, true).await;
    // Without a response, the node would bootstrap after an election timeout.
    tokio::time::sleep(NodeConfig::default().election_timeout_max * 3 / 2).await;
    assert_eq!(second.cluster_id(), None);
    assert_eq!(numbers(&first).await, NUMBERS, "the first cluster serves");
    apply_remedy(&sources, [first, second], &network).await;
}

#[tokio::test]
async fn restored_nodes_that_start_together_report_each_other() {
    let sources = restore_each_alone().await;
    let network = TcpNetwork::new([1, 2]);
    let nodes = [1, 2].map(|id| join(&sources, &format!("new-{id}"), id, &network));
    for node in &nodes {
        wait_for_mismatch(node, true).await;
    }
    apply_remedy(&sources, nodes, &network).await;
}

#[tokio::test]
async fn clusters_that_bootstrapped_apart_report_each_other() {
    let sources = restore_each_alone().await;
    for id in [1, 2] {
        let node = join(&sources, &format!("new-{id}"), id, &TcpNetwork::new([id]));
        assert_eq!(numbers(&node).await, NUMBERS);
        stop([node]).await;
    }
    let network = TcpNetwork::new([1, 2]);
    let nodes = [1, 2].map(|id| join(&sources, &format!("new-{id}"), id, &network));
    for node in &nodes {
        wait_for_mismatch(node, true).await;
    }
    apply_remedy(&sources, nodes, &network).await;
}
