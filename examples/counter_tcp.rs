//! A replicated counter with TCP and a log in files, which takes two more calls on the builder. The
//! count survives a restart of all nodes.
//!
//! Here the three nodes share a process, and the system chooses their ports. A service runs a node
//! on each machine, with `Tcp::bind(me, &peers)` and the same list of addresses everywhere.
//! `key_value.rs` does that.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;

use quorate::{ApplyContext, FileLog, Node, StateMachine, Tcp, snapshot_with_serde};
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

async fn start(directory: &Path) -> Result<Vec<Node<Counter>>, Box<dyn Error>> {
    let mut listeners = BTreeMap::new();
    for id in 1..=3 {
        listeners.insert(id, Tcp::listen("127.0.0.1:0").await?);
    }
    let peers: Vec<_> = listeners
        .iter()
        .map(|(id, listener)| (*id, listener.local_addr()))
        .collect();
    let mut nodes = Vec::new();
    for (id, listener) in listeners {
        let node = Node::builder("counter", id, 1..=3, Counter::default())
            .engine::<Engine>()
            .storage(FileLog::open(directory.join(format!("node-{id}")))?)
            .transport(listener.with_peers(id, &peers))
            .start()?;
        nodes.push(node);
    }
    Ok(nodes)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let nodes = start(directory.path()).await?;
    println!("engine {}", nodes[0].status().engine);
    println!("node 1 adds 2: {}", nodes[0].propose(2).await?);
    println!("node 2 adds 40: {}", nodes[1].propose(40).await?);
    println!("node 3 reads {}", nodes[2].read(|counter| counter.0).await?);
    for node in &nodes {
        node.shutdown().await;
    }
    let nodes = start(directory.path()).await?;
    println!(
        "after a restart node 3 reads {}",
        nodes[2].read(|counter| counter.0).await?
    );
    Ok(())
}
