//! A job that only the leader runs, with fencing. The job publishes the count to a dashboard
//! outside the cluster.
//!
//! A deposed leader may not have noticed yet, and its last request may arrive late. So each request
//! carries the leader's term, and the dashboard rejects an old term.
//!
//! The job may skip a count. For a side effect that must not be lost use `quorate::outbox`, and for
//! a command at a given time use `StateMachine::next_timer`.

use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate::engine::Generation;
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::runtime::Role;
use quorate::{ApplyContext, Node, Raft, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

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

/// The external system. Rejects a count from a term older than the latest term that it has seen.
/// In a database, the term would be a column and a condition of each update.
#[derive(Default)]
struct Dashboard(Mutex<Published>);

#[derive(Clone, Copy, Default)]
struct Published {
    /// The fencing token.
    term: Generation,
    count: u64,
}

impl Dashboard {
    fn publish(&self, term: Generation, count: u64) -> Result<(), String> {
        let mut shown = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if term < shown.term {
            return Err(format!(
                "term {term} is stale, the current term is {}",
                shown.term
            ));
        }
        *shown = Published { term, count };
        Ok(())
    }

    /// Waits until the dashboard shows `count`. Returns the term in which the count was published.
    async fn wait_for_count(&self, count: u64) -> Generation {
        loop {
            let shown = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if shown.count == count {
                return shown.term;
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Runs `job` whenever this node is the leader, and cancels the job when the node's term ends.
async fn run_while_leading<J: Future>(node: Node<Counter>, job: impl Fn(Generation) -> J) {
    let mut status = node.watch();
    loop {
        let leads = status.wait_for(|status| status.role == Role::Leader).await;
        let Ok(term) = leads.map(|status| status.generation) else {
            return;
        }; // the node has stopped
        tokio::select! {
            _ = job(term) => {}
            _ = status.wait_for(|status| status.role != Role::Leader || status.generation != term) => {}
        }
    }
}

/// Publishes the count periodically. The read is linearizable, but a new leader may publish a newer
/// count before this request arrives.
async fn publish(node: Node<Counter>, dashboard: Arc<Dashboard>, term: Generation) {
    loop {
        if let Ok(count) = node.read(|counter| counter.0).await {
            dashboard
                .publish(term, count)
                .unwrap_or_else(|refusal| println!("refused: {refusal}"));
        }
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let network = LocalNetwork::new();
    let dashboard = Arc::new(Dashboard::default());
    let mut nodes = Vec::new();
    for id in 1..=3_u64 {
        let node = Node::builder("counter", id, 1..=3_u64, Counter::default())
            .engine::<Raft>()
            .storage(MemoryLog::new())
            .transport(network.transport(id))
            .start()?;
        let member = node.clone();
        let dashboard = dashboard.clone();
        tokio::spawn(run_while_leading(node.clone(), move |term| {
            publish(member.clone(), dashboard.clone(), term)
        }));
        nodes.push(node);
    }
    nodes[0].propose(2).await?;
    let first = dashboard.wait_for_count(2).await;
    println!("node {} publishes 2 in term {}", first.node, first.round);

    // Partitions the leader. A delayed request of that leader arrives further below.
    network.isolate(first.node);
    let other = if first.node == nodes[0].id() {
        &nodes[1]
    } else {
        &nodes[0]
    };
    other
        .watch()
        .wait_for(|status| status.leader.is_some_and(|leader| leader != first.node))
        .await?;
    other.propose(40).await?;
    let second = dashboard.wait_for_count(42).await;
    println!("node {} publishes 42 in term {}", second.node, second.round);
    let late = dashboard.publish(first, 2);
    println!("the late request of node {}: {late:?}", first.node);
    assert!(late.is_err());
    Ok(())
}

#[test]
fn late_request_of_deposed_leader_is_rejected() -> Result<(), Box<dyn Error>> {
    main()
}
