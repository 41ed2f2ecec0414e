//! Large entries on thin links, and between members with different limits, in virtual time.

mod competition;
mod contact;
mod limits;
mod restricted;
mod thin_links;

use std::time::Duration;

use quorate::health::{Problem, ProblemKind};
use quorate::machine::Raw;
use quorate::storage::LogStorage;
use quorate::transport::Transport;
use quorate::{ApplyContext, Host, Node, NodeConfig, NodeId, StateMachine, snapshot_with_serde};
use quorate_tests::ClusterSetup;
use quorate_tests::selected::{self, Selected};
use quorate_tests::virtual_clock::{VirtualClock, inline_config};
use quorate_tests::wait::eventually;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const IDS: [u64; 3] = [1, 2, 3];

/// A state machine that lists the sizes of its commands.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Sizes(Vec<usize>);

impl StateMachine for Sizes {
    type Command = Raw;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, command: Raw) {
        self.0.push(command.0.len());
    }

    snapshot_with_serde!(nonblocking);
}

fn command(bytes: usize) -> Raw {
    Raw(vec![7; bytes].into())
}

fn setup() -> ClusterSetup<Selected> {
    ClusterSetup::new("large", IDS)
}

fn start_node(
    id: u64,
    config: NodeConfig,
    log: impl LogStorage,
    transport: impl Transport,
) -> Node<Sizes> {
    let builder = setup().config(config).builder_on(id, Sizes::default(), log);
    let builder = builder.transport(transport).clock(VirtualClock::begin());
    builder.start().unwrap()
}

fn start_host(id: u64, config: NodeConfig, transport: impl Transport) -> Host<Selected> {
    let builder = setup().config(config).for_hosts().host_builder(id);
    let builder = builder.transport(transport).clock(VirtualClock::begin());
    builder.start().unwrap()
}

fn start_group(hosts: &[Host<Selected>; 3], group: u32) -> [Node<Sizes>; 3] {
    hosts
        .each_ref()
        .map(|host| host.group(group, IDS, Sizes::default()).start().unwrap())
}

/// Makes the first node the leader, if the engine has a leader, and waits until the cluster is
/// idle. The groups of a host are then quiescent.
async fn settle(nodes: &[Node<Sizes>; 3]) {
    eventually("a first read", async || sizes(&nodes[0]).await).await;
    if selected::capabilities().leader {
        transfer_leadership(&nodes[0]).await;
    }
    sleep(Duration::from_secs(10)).await;
}

async fn transfer_leadership(to: &Node<Sizes>) {
    let id: NodeId = to.id();
    eventually("a transfer of leadership", async || {
        to.status().leader == Some(id) || to.transfer_leadership(Some(id)).await.is_ok()
    })
    .await;
}

async fn sizes(node: &Node<Sizes>) -> Result<Vec<usize>, quorate::Error> {
    node.read(|sizes| sizes.0.clone()).await
}

async fn problem(node: &Node<Sizes>, kind: ProblemKind) -> Option<Problem> {
    let problems = node.health().await.problems;
    problems.into_iter().find(|problem| problem.kind == kind)
}
