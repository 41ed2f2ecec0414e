//! The outbox, the timers, the sessions, the idempotency keys and the internal commands of a service.

#[cfg(feature = "client")]
mod internal_commands;
mod keys;
mod outbox;
mod outbox_batches;
mod sessions;
mod tasks;
mod timers;

use std::path::Path;
use std::time::Duration;

use quorate::disk::OnDisk;
use quorate::health::{Problem, ProblemKind};
use quorate::{Host, Node, NodeConfig, StateMachine};
use quorate_node::internal::NodeInternals;
use quorate_tests::links::Links;
use quorate_tests::selected::Selected;
use quorate_tests::virtual_clock::{VirtualClock, inline_config};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, lone_node};

use tasks::{DiskTasks, Tasks};

/// The round trip between members. Without it, a timer in a loop would stop virtual time.
const ROUND_TRIP: Duration = Duration::from_millis(40);

/// Starts three nodes in virtual time, and waits until they serve.
async fn start_nodes() -> ([Node<Tasks>; 3], Links) {
    start_nodes_with(|_| inline_config()).await
}

/// Starts three nodes like [`start_nodes`]. `config` returns the options for a node ID.
async fn start_nodes_with(config: impl Fn(u64) -> NodeConfig) -> ([Node<Tasks>; 3], Links) {
    let links = Links::with_round_trip(3, ROUND_TRIP);
    let clock = VirtualClock::begin();
    let setup = ClusterSetup::<Selected>::new("tasks", 1..=3);
    let nodes = [1, 2, 3].map(|id| {
        let builder = setup.builder(id, Tasks::default()).clock(clock.clone());
        let builder = builder.config(config(id));
        builder.transport(links.transport(id)).start().unwrap()
    });
    nodes[0].read(|_| ()).await.unwrap();
    (nodes, links)
}

/// Starts three hosts in virtual time.
fn start_hosts() -> [Host<Selected>; 3] {
    let links = Links::with_round_trip(3, ROUND_TRIP);
    let clock = VirtualClock::begin();
    let setup = ClusterSetup::<Selected>::new("tasks", 1..=3)
        .config(inline_config())
        .for_hosts();
    [1, 2, 3].map(|id| {
        let builder = setup.host_builder(id).clock(clock.clone());
        builder.transport(links.transport(id)).start().unwrap()
    })
}

/// Starts `group` on all `hosts`, and waits until it serves.
async fn start_group(hosts: &[Host<Selected>; 3], group: u32) -> [Node<Tasks>; 3] {
    let start = |host: &Host<Selected>| {
        let builder = host.group(group, [1, 2, 3], Tasks::default());
        builder.start().unwrap()
    };
    let nodes = hosts.each_ref().map(start);
    nodes[0].read(|_| ()).await.unwrap();
    nodes
}

/// Starts a node with a state on disk. Its threads need real time, so its timeouts are short.
fn start_on_disk(directory: &Path) -> Node<OnDisk<DiskTasks>> {
    let database = DiskTasks::default();
    let state = OnDisk::open(directory, move |_| Ok(database.clone())).unwrap();
    let config = NodeConfig::default()
        .heartbeat(Duration::from_millis(10))
        .election_timeout_min(Duration::from_millis(50))
        .election_timeout_max(Duration::from_millis(100))
        .request_timeout(Duration::from_millis(200));
    lone_node("tasks", state).config(config).start().unwrap()
}

/// Returns the problems of this kind that a health check of `node` finds.
async fn problems<S: StateMachine>(node: &Node<S>, kind: ProblemKind) -> Vec<Problem> {
    let mut problems = node.health().await.problems;
    problems.retain(|problem| problem.kind == kind);
    problems
}

/// Waits until each of `nodes` finds `count` problems of this kind.
async fn wait_for_problems<S: StateMachine>(nodes: &[Node<S>], kind: ProblemKind, count: usize) {
    for node in nodes {
        let what = format!("{count} problems of the kind {kind:?}");
        eventually(&what, async || problems(node, kind).await.len() == count).await;
    }
}

/// Returns the samples of a metric of `node`, as the status page exports them.
#[allow(clippy::cast_sign_loss, reason = "no metric is negative")]
async fn samples<S: StateMachine>(node: &Node<S>, name: &str) -> Vec<u64> {
    let families = node.metric_families().await.unwrap();
    let family = families.iter().find(|family| family.name == name).unwrap();
    let values = family
        .samples
        .iter()
        .map(|sample| sample.value.number() as u64);
    values.collect()
}

/// Returns the values of a metric without labels on `nodes`, in ascending order.
async fn values(nodes: &[Node<Tasks>; 3], name: &str) -> [u64; 3] {
    let mut values = [0; 3];
    for (value, node) in values.iter_mut().zip(nodes) {
        *value = samples(node, name).await[0];
    }
    values.sort_unstable();
    values
}
