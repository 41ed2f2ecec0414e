//! A counter on three nodes in one process. Any node accepts writes and linearizable reads.

use std::error::Error;

use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

/// Raft, unless this crate has the feature `multi-paxos` or `paxos` enabled.
type Engine = quorate::engine_by_feature!();

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
        self.0 = self.0.saturating_add(add);
        self.0
    }

    snapshot_with_serde!(nonblocking);
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let [a, b, c] = quorate::local::cluster_on::<Engine, _, 3>(Counter::default)?;
    println!("engine {}", a.status().engine);
    println!("a adds 2: {}", a.propose(2).await?);
    println!("b adds 40: {}", b.propose(40).await?);
    println!("c reads {}", c.read(|counter| counter.0).await?);
    Ok(())
}
