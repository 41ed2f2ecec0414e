//! Large commands on thin links, while other members propose too.

use std::time::Duration;

use futures::future::{join, try_join_all};
use quorate::health::ProblemKind;
use quorate::local::MemoryLog;
use quorate::{Error, Node};
use quorate_tests::selected;
use quorate_tests::thin_network::ThinNetwork;
use quorate_tests::wait::eventually;
use quorate_tests::watched::Watched;
use tokio::time::{Instant, sleep};

use super::thin_links::{LARGE, cluster};
use super::{
    IDS, Sizes, command, inline_config, problem, settle, sizes, start_group, start_host, start_node,
};

/// Proposes small commands through `node` for 4 s, and returns their number.
async fn write_small(node: &Node<Sizes>) -> Result<usize, Error> {
    let end = Instant::now() + Duration::from_secs(4);
    let mut count = 0;
    while Instant::now() < end {
        sleep(Duration::from_millis(70)).await;
        node.propose(command(1)).await?;
        count += 1;
    }
    Ok(count)
}

/// Asserts that a large command of the first node commits, and so do the small commands that all
/// nodes propose before, during and after its transfer.
async fn assert_all_commit(nodes: &[Node<Sizes>; 3]) {
    let large = async {
        sleep(Duration::from_millis(250)).await;
        nodes[0].propose(command(LARGE)).await
    };
    let (large, small) = join(large, try_join_all(nodes.iter().map(write_small))).await;
    assert_eq!(large, Ok(()));
    let count: usize = small.unwrap().iter().sum();
    let applied = sizes(&nodes[0]).await.unwrap();
    assert_eq!(applied.iter().sum::<usize>(), LARGE + count);
}

#[tokio::test(start_paused = true)]
async fn large_command_among_small_commands_commits() {
    assert_all_commit(&cluster(&ThinNetwork::new(3, 24)).await).await;
}

#[tokio::test(start_paused = true)]
async fn large_command_among_small_commands_on_hosts_commits() {
    let network = ThinNetwork::new(3, 24);
    let hosts = IDS.map(|id| start_host(id, inline_config(), network.transport(id)));
    let nodes = start_group(&hosts, 1);
    settle(&nodes).await;
    assert_all_commit(&nodes).await;
}

#[tokio::test(start_paused = true)]
async fn large_command_among_small_commands_on_one_connection_commits() {
    let network = ThinNetwork::new(3, 24);
    let nodes = IDS.map(|id| {
        // This wrapper does not forward `send_large`.
        let transport = Watched(network.transport(id), |_, _: &_| {});
        start_node(id, inline_config(), MemoryLog::new(), transport)
    });
    settle(&nodes).await;
    assert_all_commit(&nodes).await;
}

/// The third member is down, so both proposers need each other.
#[tokio::test(start_paused = true)]
async fn large_and_small_command_at_same_instant_commit() {
    let nodes = cluster(&ThinNetwork::new(3, 24)).await;
    nodes[0].propose(command(1)).await.unwrap();
    nodes[2].shutdown().await;
    sleep(Duration::from_secs(3)).await;
    let large = nodes[0].propose(command(LARGE));
    let small = nodes[1].propose(command(2));
    assert_eq!(join(large, small).await, (Ok(()), Ok(())));
}

#[tokio::test(start_paused = true)]
async fn large_command_of_stopped_member_blocks_no_other_member() {
    let nodes = cluster(&ThinNetwork::new(3, 5)).await;
    let _large = tokio::spawn(nodes[0].propose(command(LARGE)));
    sleep(Duration::from_millis(500)).await;
    nodes[0].shutdown().await;
    assert_eq!(nodes[1].propose(command(1)).await, Ok(()));
}

/// The command takes 11 s at 5 Mbit/s.
#[tokio::test(start_paused = true)]
async fn transfer_beyond_deadline_is_problem_until_it_commits() {
    let kind = ProblemKind::CommitStalled;
    let nodes = cluster(&ThinNetwork::new(3, 5)).await;
    let large = tokio::spawn(nodes[0].propose(command(LARGE)));
    sleep(Duration::from_millis(500)).await;
    let (queued, _) = join(nodes[0].propose(command(1)), nodes[1].propose(command(1))).await;
    assert!(large.await.unwrap().unwrap_err().may_have_happened());
    if !selected::capabilities().leader {
        assert!(matches!(queued, Err(Error::Lagging { .. })), "{queued:?}");
    }
    let found = problem(&nodes[1], kind).await.unwrap();
    assert_eq!(found.node, Some(nodes[0].id()));
    eventually("the command commits", async || {
        let applied = sizes(&nodes[1]).await;
        applied.is_ok_and(|applied| applied.contains(&LARGE))
    })
    .await;
    assert_eq!(problem(&nodes[1], kind).await, None);
}
