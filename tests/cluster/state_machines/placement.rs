//! Placement of a state machine: inline on the node's task while it applies quickly, otherwise on a
//! thread.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use quorate::config::ApplyOn;
use quorate::engine::Engine;
use quorate::{ApplyContext, Node, NodeConfig, StateMachine, snapshot_with_serde};
use quorate_tests::lone_node;
use quorate_tests::wait::eventually;
use serde::{Deserialize, Serialize};

/// A state machine that counts commands. Each command is a number of milliseconds to sleep.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sleeper(u64);

/// The counts at which [`Sleeper`] reports that it may block.
const BLOCKING: Range<u64> = 1 << 40..(1 << 40) + 1000;

impl StateMachine for Sleeper {
    type Command = u64;
    /// The count, and the ID of the thread that applied the command.
    type Response = (u64, String);

    fn apply(&mut self, _: ApplyContext, ms: u64) -> (u64, String) {
        thread::sleep(Duration::from_millis(ms));
        self.0 += 1;
        (self.0, format!("{:?}", thread::current().id()))
    }

    fn may_block(&self) -> bool {
        BLOCKING.contains(&self.0)
    }

    snapshot_with_serde!();
}

fn start<E: Engine>(sleeper: Sleeper, config: NodeConfig) -> Node<Sleeper> {
    lone_node("sleeper", sleeper)
        .engine::<E>()
        .config(config)
        .start()
        .unwrap()
}

/// Returns a configuration with this heartbeat interval. An inline batch may take half of the
/// interval.
fn with_heartbeat(heartbeat: Duration) -> NodeConfig {
    let config = NodeConfig::default()
        .heartbeat(heartbeat)
        .request_timeout(heartbeat * 100);
    config
        .election_timeout_min(heartbeat * 2)
        .election_timeout_max(heartbeat * 2)
}

/// Applies a command that takes `ms`. Returns whether it ran on this thread, which is the runtime's
/// only thread.
async fn runs_inline(node: &Node<Sleeper>, ms: u64) -> bool {
    node.propose(ms).await.unwrap().1 == format!("{:?}", thread::current().id())
}

pub(crate) async fn nonblocking_machine_slow_batch_moves_to_thread<E: Engine>() {
    let node = start::<E>(Sleeper(0), with_heartbeat(Duration::from_secs(2)));
    assert!(
        runs_inline(&node, 0).await,
        "the first command runs on the node's task"
    );
    assert!(
        runs_inline(&node, 10).await,
        "a short batch changes nothing"
    );
    assert!(runs_inline(&node, 1100).await);
    for _ in 0..1000 {
        assert!(!runs_inline(&node, 0).await);
    }
    node.take_snapshot().await.unwrap();
    assert_eq!(node.read(|sleeper| sleeper.0).await, Ok(1003));
}

pub(crate) async fn nonblocking_machine_after_one_slow_batch_returns_inline<E: Engine>() {
    let config = with_heartbeat(Duration::from_millis(20)).request_timeout(Duration::from_mins(1));
    let node = start::<E>(Sleeper(0), config);
    eventually("the move to a thread", async || {
        !runs_inline(&node, 11).await
    })
    .await;
    eventually("the return", async || runs_inline(&node, 0).await).await;
}

pub(crate) async fn nonblocking_machine_may_block_moves_to_thread_permanently<E: Engine>() {
    let node = start::<E>(
        Sleeper(BLOCKING.start - 1),
        with_heartbeat(Duration::from_secs(2)),
    );
    assert!(runs_inline(&node, 0).await);
    for _ in BLOCKING.start..BLOCKING.end + 1000 {
        assert!(!runs_inline(&node, 0).await);
    }
}

pub(crate) async fn machine_with_apply_on_thread_stays_on_thread<E: Engine>() {
    let node = start::<E>(
        Sleeper(0),
        NodeConfig::default().apply_on(Some(ApplyOn::Thread)),
    );
    let (_, first) = node.propose(0).await.unwrap();
    assert_ne!(first, format!("{:?}", thread::current().id()));
    for count in 2..3000 {
        assert_eq!(node.propose(0).await, Ok((count, first.clone())));
    }
}

pub(crate) async fn inline_machine_during_snapshot_applies_inline<E: Engine>() {
    let config = NodeConfig::default()
        .apply_on(Some(ApplyOn::Inline))
        .snapshot_every_entries(10);
    let node = start::<E>(Sleeper(0), config);
    let here = format!("{:?}", thread::current().id());
    let mut written = 0;
    while written < 50 || node.status().snapshot.0 == 0 {
        let (count, thread) = node.propose(0).await.unwrap();
        assert_eq!(thread, here, "command {count}");
        written = count;
    }
    node.shutdown().await;
}
