//! The metrics of client sessions.

use std::time::Duration;

use futures::future::join_all;
use quorate::machine::Payload;
use quorate::runtime::SessionAnswer;
use quorate_consensus_api::SessionOp;
use quorate_tests::lone_node;
use quorate_tests::virtual_clock::{VirtualClock, inline_config};
use tokio::time::sleep;

use super::samples;
use super::tasks::{Command, Tasks};

/// The capacity of the session table.
const SESSIONS_MAX: u64 = 65_536;

#[tokio::test(start_paused = true)]
async fn session_metrics_follow_responses_expiry_and_eviction() {
    let builder = lone_node("tasks", Tasks::default()).clock(VirtualClock::begin());
    let node = builder.config(inline_config()).start().unwrap();
    let metrics = async || {
        // A read waits for the applied index, which follows the statistics.
        node.read(|_| ()).await.unwrap();
        [
            samples(&node, "quorate_sessions").await,
            samples(&node, "quorate_session_cached_bytes").await,
            samples(&node, "quorate_sessions_removed_total").await,
        ]
        .concat()
    };
    let Ok((_, SessionAnswer::Opened(session))) = node.open_session(1000).await else {
        panic!("no session");
    };
    let op = SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 1,
    };
    let command = Command::Emit.into_bytes().unwrap();
    node.propose_in_session(op, command).await.unwrap();
    assert_eq!(metrics().await, [1, 65, 0, 0]);

    sleep(Duration::from_secs(2)).await;
    node.open_session(3_600_000).await.unwrap();
    assert_eq!(metrics().await, [1, 0, 1, 0]);

    // Small batches stay on the node's task, and so in virtual time.
    for _ in 0..SESSIONS_MAX / 256 {
        join_all((0..256).map(|_| node.open_session(3_600_000))).await;
    }
    assert_eq!(metrics().await, [SESSIONS_MAX, 0, 1, 1]);
}
