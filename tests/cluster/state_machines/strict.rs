//! The strict checks of a local cluster: mistakes that stop it, and correct programs that do not.

use std::collections::{HashMap, HashSet};

use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::{ApplyContext, Node, StateMachine, local, snapshot_with_serde};
use serde::{Deserialize, Serialize};

use super::diverged::stop_cause;

quorate_tests::on_every_engine! { on_engine:
    hash_order_stops_all_nodes_at_its_first_command,
    list_in_hash_order_stops_all_nodes,
    field_that_snapshot_lacks_stops_all_nodes,
    hash_containers_in_state_and_responses_stop_nothing,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Command {
    /// Adds ten jobs.
    Add(u64),
    /// Removes the first 25 jobs in hash order.
    TakeAny,
    /// Lists the jobs in hash order.
    Sort,
    /// Responds with the number of such commands, which no snapshot has.
    Count,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Queue {
    jobs: HashMap<u64, HashSet<u64>>,
    sorted: Vec<u64>,
    #[serde(skip)]
    count: u64,
}

impl StateMachine for Queue {
    type Command = Command;
    type Response = HashSet<u64>;

    fn apply(&mut self, _: ApplyContext, command: Command) -> HashSet<u64> {
        match command {
            Command::Add(job) => {
                let jobs = (10 * job..10 * job + 10).map(|job| (job, (0..job % 4).collect()));
                self.jobs.extend(jobs);
                return self.jobs.keys().copied().collect();
            }
            Command::TakeAny => self.jobs.extract_if(|_, _| true).take(25).for_each(drop),
            Command::Sort => self.sorted = self.jobs.keys().copied().collect(),
            Command::Count => self.count += 1,
        }
        [self.count].into()
    }

    snapshot_with_serde!();
}

async fn with_jobs<E: Engine>() -> [Node<Queue>; 3] {
    let nodes = local::cluster_on::<E, _, 3>(Queue::default).unwrap();
    for job in 0..5 {
        nodes[0].propose(Command::Add(job)).await.unwrap();
    }
    nodes
}

/// Proposes `command` until the node stops. Checks that all nodes stop with a cause that contains
/// `expected(index)`, for the index of the first command.
async fn assert_all_stop<E: Engine>(command: Command, expected: impl Fn(Index) -> String) {
    let nodes = with_jobs::<E>().await;
    // The node may stop before it responds.
    let index = match nodes[0].propose_indexed(command).await {
        Ok((index, _)) => Some(index),
        Err(error) if error.may_have_happened() => None,
        Err(error) => panic!("{error}"),
    };
    // The last node restores its snapshot again at its eighth command.
    for _ in 0..10 {
        if matches!(command, Command::Count) && nodes[0].propose(command).await.is_err() {
            break;
        }
    }
    for node in &nodes {
        let cause = stop_cause(node).await;
        let (first, last) = index.map_or((Index(1), node.status().last), |index| (index, index));
        let is_named = (first.0..=last.0).any(|index| cause.contains(&expected(Index(index))));
        assert!(is_named, "{cause}");
    }
}

async fn hash_order_stops_all_nodes_at_its_first_command<E: Engine>() {
    let expected = |index| format!("different states after command {index}.0");
    assert_all_stop::<E>(Command::TakeAny, expected).await;
}

async fn list_in_hash_order_stops_all_nodes<E: Engine>() {
    let expected = |index| format!("a list in different orders after command {index}.0");
    assert_all_stop::<E>(Command::Sort, expected).await;
}

async fn field_that_snapshot_lacks_stops_all_nodes<E: Engine>() {
    let expected = |_| "Node 3 has restored its snapshot after entry".to_owned();
    assert_all_stop::<E>(Command::Count, expected).await;
}

async fn hash_containers_in_state_and_responses_stop_nothing<E: Engine>() {
    let nodes = with_jobs::<E>().await;
    for node in nodes.iter().cycle().take(9) {
        node.propose(Command::Add(7)).await.unwrap();
    }
    assert!(nodes.iter().all(|node| node.status().stopped.is_none()));
}
