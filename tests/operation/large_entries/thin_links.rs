//! Entries that take longer than an election timeout to send.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::FutureExt;
use futures::future::try_join_all;
use quorate::Node;
use quorate::local::MemoryLog;
use quorate_tests::engines::Needs;
use quorate_tests::faulty_log::{DiskFaults, FaultyLog};
use quorate_tests::selected::{self, can_take};
use quorate_tests::thin_network::ThinNetwork;
use tokio::time::sleep;

use super::{
    IDS, Sizes, command, inline_config, settle, sizes, start_group, start_host, start_node,
};

/// The size of a command that takes 2.3 s at 24 Mbit/s.
pub(super) const LARGE: usize = 7_000_000;

pub(super) async fn cluster(network: &ThinNetwork) -> [Node<Sizes>; 3] {
    let nodes =
        IDS.map(|id| start_node(id, inline_config(), MemoryLog::new(), network.transport(id)));
    settle(&nodes).await;
    nodes
}

/// Proposes a command through each of two members. Asserts that the commands commit without an
/// election, and that the third member does not receive them again and again.
async fn assert_commits(network: &ThinNetwork, nodes: &[Node<Sizes>; 3], bytes: usize) {
    let generation = nodes[0].status().generation;
    // Without a leader, a member may also request a chosen entry from the member that did not
    // propose it.
    let copies = if selected::capabilities().leader {
        1
    } else {
        2
    };
    for node in &nodes[..2] {
        let before = network.bytes_received(3);
        assert_eq!(node.propose(command(bytes)).await, Ok(()));
        sleep(Duration::from_secs(10)).await;
        let received = network.bytes_received(3) - before;
        assert!(received < copies * bytes + bytes / 2, "{received} bytes");
    }
    for node in nodes {
        assert_eq!(sizes(node).await, Ok(vec![bytes; 2]));
        assert_eq!(node.status().generation, generation);
    }
}

#[tokio::test(start_paused = true)]
async fn large_command_on_thin_link_commits_without_election() {
    for (megabits_per_second, bytes) in [(24, LARGE), (5, 1_000_000)] {
        let network = ThinNetwork::new(3, megabits_per_second);
        assert_commits(&network, &cluster(&network).await, bytes).await;
    }
}

#[tokio::test(start_paused = true)]
async fn large_command_between_hosts_commits_without_election() {
    let network = ThinNetwork::new(3, 24);
    let hosts = IDS.map(|id| start_host(id, inline_config(), network.transport(id)));
    let nodes = start_group(&hosts, 1);
    settle(&nodes).await;
    assert_commits(&network, &nodes, LARGE).await;
}

#[tokio::test(start_paused = true)]
async fn large_entry_in_transit_blocks_no_other_group() {
    let network = ThinNetwork::new(3, 24);
    let hosts = IDS.map(|id| start_host(id, inline_config(), network.transport(id)));
    let [busy, other] = [1, 2].map(|group| start_group(&hosts, group));
    settle(&busy).await;
    settle(&other).await;
    let before = network.bytes_received(2);
    let large = tokio::spawn(busy[0].propose(command(LARGE)));
    sleep(Duration::from_millis(200)).await;
    for count in 1..=10 {
        assert_eq!(other[0].propose(command(1)).await, Ok(()));
        assert_eq!(sizes(&other[1]).await, Ok(vec![1; count]));
    }
    assert!(network.bytes_received(2) - before < LARGE);
    assert_eq!(large.await.unwrap(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn small_and_large_commands_of_one_handle_keep_their_order() {
    let network = ThinNetwork::new(3, 24);
    let nodes = cluster(&network).await;
    let proposed = vec![200_000, 300_000, 1, 1_500_000, 2, 3, 400_000, 4];
    let mut writes = Vec::new();
    for bytes in &proposed {
        let write = tokio::spawn(nodes[1].propose(command(*bytes)));
        writes.push(write.map(Result::unwrap));
        sleep(Duration::from_millis(1)).await;
    }
    try_join_all(writes).await.unwrap();
    assert_eq!(sizes(&nodes[1]).await, Ok(proposed));
}

#[tokio::test(start_paused = true)]
async fn large_entry_that_waits_for_disk_is_not_sent_again() {
    let network = ThinNetwork::new(3, 1000);
    let faults = IDS.map(|_| Arc::new(DiskFaults::default()));
    let nodes = IDS.map(|id| {
        let log = FaultyLog(MemoryLog::new(), faults[id as usize - 1].clone());
        start_node(id, inline_config(), log, network.transport(id))
    });
    settle(&nodes).await;
    // Leaderless Paxos then needs no promise, which would wait for the disks.
    nodes[0].propose(command(1)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let set_hung = |is_hung| {
        for disk in &faults[1..] {
            disk.is_hung.store(is_hung, Relaxed);
        }
    };
    set_hung(true);
    let write = tokio::spawn(nodes[0].propose(command(1_000_000)));
    sleep(Duration::from_millis(800)).await;
    let received = network.bytes_received(3);
    set_hung(false);
    assert_eq!(write.await.unwrap(), Ok(()));
    assert!((1_000_000..2_000_000).contains(&received), "{received}");
}

/// The commands fill the window, so the last ones share large frames. The peers need more than an
/// election timeout for the small frames before those.
#[tokio::test(start_paused = true)]
async fn backlog_of_small_commands_on_thin_link_is_sent_once() {
    const BYTES: usize = 16 << 10;
    const COUNT: usize = 700;
    let test = "backlog_of_small_commands_on_thin_link_is_sent_once";
    if !can_take(test, Needs::Leader) {
        return;
    }
    let network = ThinNetwork::new(3, 24);
    let nodes = cluster(&network).await;
    let before = network.bytes_received(3);
    let mut writes = Vec::new();
    for _ in 0..COUNT {
        let write = tokio::spawn(nodes[0].propose(command(BYTES)));
        writes.push(write.map(Result::unwrap));
        sleep(Duration::from_millis(1)).await;
    }
    try_join_all(writes).await.unwrap();
    sleep(Duration::from_secs(10)).await;
    let received = network.bytes_received(3) - before;
    assert!(received < COUNT * BYTES * 105 / 100, "{received} bytes");
}
