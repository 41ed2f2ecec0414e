//! Where a state machine runs: on the node's task while it is quick, otherwise on a thread.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use quorate::{ApplyContext, ApplyOn, Engine, Node, NodeConfig, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use tests::nodes::lone_node;
use tokio::time::timeout;

use crate::endings::PATIENCE;

/// Counts its commands. Each says for how many milliseconds it takes.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sleeper(u64);

/// The counts at which it may block.
const BLOCKING: Range<u64> = 1 << 40..(1 << 40) + 1000;

impl StateMachine for Sleeper {
    type Command = u64;
    /// The count, and the thread that did it.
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
    lone_node("sleeper", sleeper).engine::<E>().config(config).start().unwrap()
}

/// Applies quick commands until one runs on this thread, which is the runtime's only one. Returns their number.
async fn comes_here(node: &Node<Sleeper>) -> u64 {
    let here = format!("{:?}", thread::current().id());
    timeout(PATIENCE, async {
        loop {
            match node.propose(0).await.unwrap() {
                (count, thread) if thread == here => return count,
                _ => {}
            }
        }
    })
    .await
    .expect("a quick state machine comes to the node's task")
}

pub(crate) async fn a_quick_state_machine_runs_on_the_task_until_a_command_is_slow<E: Engine>() {
    let node = start::<E>(Sleeper(0), NodeConfig::default());
    let here = format!("{:?}", thread::current().id());
    let (_, first) = node.propose(0).await.unwrap();
    assert_ne!(first, here, "it has yet to prove quick");
    let mut count = comes_here(&node).await;
    for _ in 0..3 {
        let slow = node.propose(10).await.unwrap();
        let next = node.propose(10).await.unwrap();
        assert_eq!((slow.0, next.0), (count + 1, count + 2));
        assert_ne!(next.1, here, "only one slow command keeps the runtime waiting");
        // Also a snapshot and reads find the state in order, wherever it is.
        node.take_snapshot().await.unwrap();
        assert_eq!(node.read(|sleeper| sleeper.0).await, Ok(count + 2));
        count = comes_here(&node).await;
        node.take_snapshot().await.unwrap();
        assert_eq!(node.read(|sleeper| sleeper.0).await, Ok(count));
    }
}

pub(crate) async fn a_state_machine_stays_on_its_thread_if_that_is_set<E: Engine>() {
    let node = start::<E>(Sleeper(0), NodeConfig::default().apply_on(Some(ApplyOn::Thread)));
    let (_, first) = node.propose(0).await.unwrap();
    assert_ne!(first, format!("{:?}", thread::current().id()));
    for count in 2..3000 {
        assert_eq!(node.propose(0).await, Ok((count, first.clone())));
    }
}

pub(crate) async fn a_state_machine_is_on_a_thread_while_it_says_that_it_may_block<E: Engine>() {
    let node = start::<E>(Sleeper(BLOCKING.start - 1), NodeConfig::default());
    let here = format!("{:?}", thread::current().id());
    for _ in BLOCKING {
        assert_ne!(node.propose(0).await.unwrap().1, here);
    }
    comes_here(&node).await;
}

/// Unless the state machine may block, for a later command could wait for an earlier one's client; or unless its commands are slow.
pub(crate) async fn from_a_thread_the_clients_of_an_entry_are_answered_together<E: Engine>() {
    for (count, last_ms, are_together) in [(0, 0, true), (BLOCKING.start - 1, 0, false), (0, 5, false)] {
        let node = start::<E>(Sleeper(count), NodeConfig::default());
        if last_ms > 0 || !are_together {
            node.propose(last_ms).await.unwrap();
        }
        let mut writes: FuturesOrdered<_> =
            [0, 0, 0, 0, 1500].map(|ms| node.propose(ms)).into_iter().collect();
        let first = writes.next().await.unwrap().unwrap();
        // Tasks that are answered together wake in the same turn.
        let ready = writes.by_ref().ready_chunks(4).next().await.unwrap();
        assert_eq!(ready.len() == 4, are_together, "{}", E::NAME);
        let rest = ready.into_iter().chain(writes.collect::<Vec<_>>().await).map(|write| write.unwrap().0);
        assert!(rest.eq(first.0 + 1..=first.0 + 4), "each has its own answer");
    }
}

pub(crate) async fn a_snapshot_takes_no_command_along_to_its_thread<E: Engine>() {
    let config = NodeConfig::default().apply_on(Some(ApplyOn::Inline)).snapshot_every_entries(10);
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
