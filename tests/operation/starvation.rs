//! A node's own proposals and reads beside clients that exhaust its request budget and keep its
//! queue filled. The clusters run in virtual time.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all};
use quorate::runtime::EngineChoice;
use quorate::{Node, NodeConfig, ReadLevel, StateMachine};
use quorate_node::internal::NodeInternals;
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::links::Links;
use quorate_tests::selected::Selected;
use quorate_tests::sum::Sum;
use quorate_tests::virtual_clock::{VirtualClock, inline_config};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, NodeBuilder};
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::sleep;

type Builder<S, E> =
    NodeBuilder<S, E, quorate::local::MemoryLog, quorate_tests::links::LinkedTransport>;

/// Returns options with a request budget of seven small commands, and an entry for each command.
fn config() -> NodeConfig {
    inline_config()
        .request_timeout(Duration::from_secs(30))
        .request_bytes_max(1 << 10)
        .command_bytes_max(1 << 10)
        .entry_bytes_max(0)
}

/// Starts three nodes with a round trip of 10 ms. `adjust` may change the builder of each node.
fn start<S: StateMachine + Clone, E: EngineChoice>(
    machine: &S,
    adjust: impl Fn(u64, Builder<S, E>) -> Builder<S, E>,
) -> [Node<S>; 3] {
    let links = Links::with_round_trip(3, Duration::from_millis(10));
    let setup = ClusterSetup::<E>::new("starvation", 1..=3)
        .config(config())
        .transports(move |id| links.transport(id));
    let clock = VirtualClock::begin();
    [1, 2, 3].map(|id| {
        let builder = setup.builder(id, machine.clone()).clock(clock.clone());
        adjust(id, builder).start().unwrap()
    })
}

/// Waits until the nodes have committed the entries of their start.
async fn settled<S: StateMachine>(nodes: [Node<S>; 3]) -> [Node<S>; 3] {
    nodes[0].read(|_| ()).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    nodes
}

async fn sums() -> [Node<Sum>; 3] {
    settled(start::<_, Selected>(&Sum(0), |_, builder| builder)).await
}

/// Commands of clients that keep a node busy for more than 10 s. Dropping them cancels them.
struct Backlog(Vec<BoxFuture<'static, ()>>);

impl Backlog {
    fn on<S: StateMachine>(node: &Node<S>, command: impl Fn() -> S::Command) -> Self {
        let propose = |_| node.propose(command()).map(drop).boxed();
        Self((0..10_000).map(propose).collect())
    }

    /// Asserts that at least half of the commands still wait.
    #[track_caller]
    fn assert_remains(mut self) {
        let middle = self.0.swap_remove(self.0.len() / 2);
        assert!(
            middle.now_or_never().is_none(),
            "the request has waited for the clients"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn upgrade_and_labels_under_backlog_are_recorded() {
    let jobs: Jobs = Jobs {
        version: 1,
        ..Jobs::default()
    };
    let nodes = start::<_, Selected>(&jobs, |_, builder| builder.config(config().zone("a")));
    let backlog = Backlog::on(&nodes[0], || Command::Add(0));
    nodes[1].propose(Command::Pop).await.unwrap();
    eventually("the labels of node 1", async || {
        let members = nodes[1].members_with_labels(ReadLevel::Linearizable).await;
        members.is_ok_and(|members| !members[0].labels.is_empty())
    })
    .await;
    backlog.assert_remains();
}

#[tokio::test(start_paused = true)]
async fn comparison_under_backlog_is_proposed() {
    let nodes = sums().await;
    let backlog = Backlog::on(&nodes[0], || 1);
    nodes[0].begin_comparison().await.unwrap();
    backlog.assert_remains();
}

#[tokio::test(start_paused = true)]
async fn internal_command_under_backlog_precedes_queued_commands() {
    let nodes = sums().await;
    let _backlog = Backlog::on(&nodes[0], || 1);
    let (_, commands_before) = nodes[0].propose_internal(0).await.unwrap();
    assert_eq!(commands_before, 0);
}

#[tokio::test(start_paused = true)]
async fn client_command_under_internal_backlog_gets_its_turn() {
    let nodes = sums().await;
    // With more futures, `join_all` would not poll all of them at once.
    let internal = join_all((0..30).map(|_| nodes[0].propose_internal(1)));
    let (_, commands_before) = join(internal, async { nodes[0].propose(0).await }).await;
    assert_eq!(commands_before, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn members_under_backlog_are_read() {
    let nodes = sums().await;
    let backlog = Backlog::on(&nodes[0], || 1);
    nodes[0].members().await.unwrap();
    backlog.assert_remains();
}

#[tokio::test(start_paused = true)]
async fn comparison_marker_under_backlog_is_written() {
    let nodes = sums().await;
    let marker = [7; 16];
    let _digest = nodes[0].prepare_digest(marker).await.unwrap();
    let backlog = Backlog::on(&nodes[0], || 1);
    let padding = Bytes::copy_from_slice(&marker);
    nodes[0].propose_noop_or_marker(padding).await.unwrap();
    backlog.assert_remains();
}

#[tokio::test(start_paused = true)]
async fn outbox_under_backlog_is_delivered() {
    let jobs: Jobs = Jobs::default();
    let nodes = settled(start::<_, Selected>(&jobs, |_, builder| builder)).await;
    let leader = nodes[0].wait_for_leader().await.unwrap();
    let node = &nodes[leader.0 as usize - 1];
    node.propose(Command::Emit(7)).await.unwrap();
    let backlog = Backlog::on(node, || Command::Add(0));
    let (sender, mut events) = unbounded_channel();
    let deliver = node.deliver_outbox(|delivery| std::future::ready(sender.send(delivery.event)));
    tokio::select! {
        error = deliver => panic!("{error}"),
        event = events.recv() => assert_eq!(event, Some(7)),
    }
    backlog.assert_remains();
}

/// Only the leader proposes timers and time ticks.
#[cfg(feature = "multi-paxos")]
#[tokio::test(start_paused = true)]
async fn multi_paxos_leader_with_window_full_of_forwards_proposes() {
    let options = quorate::config::MultiPaxosConfig::default().window_entries_max(2);
    let nodes = start::<_, quorate::MultiPaxos>(&Sum(0), |_, builder| {
        builder.engine_options(options.clone())
    });
    let nodes = settled(nodes).await;
    let leader = nodes[0].wait_for_leader().await.unwrap();
    let followers = nodes.iter().filter(|node| node.id() != leader);
    let backlogs: Vec<_> = followers.map(|node| Backlog::on(node, || 1)).collect();
    sleep(Duration::from_secs(1)).await;
    nodes[leader.0 as usize - 1].propose(0).await.unwrap();
    backlogs.into_iter().for_each(Backlog::assert_remains);
}
