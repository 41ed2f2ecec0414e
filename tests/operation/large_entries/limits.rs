//! Members whose limits differ, as during a rolling change, and the problems of entries that are
//! not replicated.

use std::time::Duration;

use quorate::config::TcpConfig;
use quorate::health::ProblemKind;
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::{Error, Node, NodeConfig, NodeId};
use quorate_tests::engines::Needs;
use quorate_tests::links::Links;
use quorate_tests::selected::can_take;
use quorate_tests::thin_network::ThinNetwork;
use quorate_tests::wait::eventually;
use tokio::time::sleep;

use super::restricted::Restricted;
use super::{
    IDS, Sizes, command, inline_config, problem, settle, sizes, start_group, start_host,
    start_node, transfer_leadership,
};

/// The size of a command that fits into the frames of all members except member 1.
const LARGE: usize = 3 << 20;

const fn frame_bytes_max(id: u64) -> usize {
    if id == 1 { 2 << 20 } else { 4 << 20 }
}

/// Returns options that allow the largest command that fits into a frame of member `id`.
fn config_of(id: u64) -> NodeConfig {
    inline_config().command_bytes_max(frame_bytes_max(id) - 1024 - 14)
}

fn restricted(network: &LocalNetwork, id: u64) -> Restricted {
    Restricted::new(network, id, frame_bytes_max(id))
}

fn restricted_nodes(network: &LocalNetwork) -> [Node<Sizes>; 3] {
    IDS.map(|id| start_node(id, config_of(id), MemoryLog::new(), restricted(network, id)))
}

#[tokio::test(start_paused = true)]
async fn forwarded_entry_above_own_frame_limit_on_host_commits() {
    let test = "forwarded_entry_above_own_frame_limit_on_host_commits";
    if !can_take(test, Needs::Leader) {
        return;
    }
    let network = ThinNetwork::new(3, 1000);
    let hosts = IDS.map(|id| {
        let tcp = TcpConfig::default().frame_bytes_max(frame_bytes_max(id));
        start_host(id, config_of(id), network.transport(id).with_config(tcp))
    });
    let nodes = start_group(&hosts, 1);
    settle(&nodes).await;
    assert_eq!(nodes[1].propose(command(LARGE)).await, Ok(()));
    assert_eq!(nodes[2].propose(command(1)).await, Ok(()));
    assert_eq!(sizes(&nodes[2]).await, Ok(vec![LARGE, 1]));
}

#[tokio::test(start_paused = true)]
async fn forwarded_entry_above_send_limit_is_refused_with_remedy() {
    let test = "forwarded_entry_above_send_limit_is_refused_with_remedy";
    if !can_take(test, Needs::Leader) {
        return;
    }
    let network = LocalNetwork::new();
    let hosts = IDS.map(|id| start_host(id, config_of(id), restricted(&network, id)));
    for nodes in [
        restricted_nodes(&LocalNetwork::new()),
        start_group(&hosts, 1),
    ] {
        settle(&nodes).await;
        let result = nodes[1].propose(command(LARGE)).await;
        let Err(Error::Refused { reason }) = result else {
            panic!("{result:?}");
        };
        assert!(reason.contains("the leader, node 1,"), "{reason}");
        assert!(reason.contains("raise the frame limit"), "{reason}");
        let fitting = config_of(1).command_bytes_max;
        assert_eq!(nodes[1].propose(command(fitting)).await, Ok(()));
        assert_eq!(sizes(&nodes[2]).await, Ok(vec![fitting]));
    }
}

#[tokio::test(start_paused = true)]
async fn unsendable_entry_is_problem_of_sender_until_it_is_sent() {
    let test = "unsendable_entry_is_problem_of_sender_until_it_is_sent";
    if !can_take(test, Needs::LeadershipTransfer) {
        return;
    }
    let kind = ProblemKind::EntryTooLarge;
    let network = LocalNetwork::new();
    let nodes = restricted_nodes(&network);
    settle(&nodes).await;
    transfer_leadership(&nodes[1]).await;
    network.isolate(3);
    nodes[1].propose(command(LARGE)).await.unwrap();
    transfer_leadership(&nodes[0]).await;
    network.heal();
    for _ in 0..2 {
        sleep(Duration::from_secs(20)).await;
        let found = problem(&nodes[1], kind).await.unwrap();
        assert_eq!(found.node, Some(NodeId(1)));
        assert!(found.cause.contains("to node 3"), "{found:?}");
        assert!(found.cause.contains("its own transport"), "{found:?}");
    }
    transfer_leadership(&nodes[1]).await;
    eventually("the entry arrives", async || {
        sizes(&nodes[2]).await == Ok(vec![LARGE])
    })
    .await;
    eventually("the problem ends", async || {
        problem(&nodes[1], kind).await.is_none()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn commit_index_behind_log_is_problem_until_it_moves() {
    let kind = ProblemKind::CommitStalled;
    let links = Links::new(3);
    let nodes =
        IDS.map(|id| start_node(id, inline_config(), MemoryLog::new(), links.transport(id)));
    settle(&nodes).await;
    links.filter(2, 1 << 20);
    links.filter(3, 1 << 20);
    let write = tokio::spawn(nodes[0].propose(command(LARGE)));
    sleep(Duration::from_secs(2)).await;
    assert_eq!(problem(&nodes[1], kind).await, None);
    write.await.unwrap().unwrap_err();
    let found = eventually("the problem", async || problem(&nodes[1], kind).await).await;
    assert_eq!(found.node, Some(NodeId(1)));
    links.heal();
    eventually("the lost entry is sent again", async || {
        sizes(&nodes[1]).await == Ok(vec![LARGE])
    })
    .await;
    assert_eq!(problem(&nodes[1], kind).await, None);
}
