//! The hosts' own work while clients exhaust the budgets, or while a state machine blocks.

use std::sync::mpsc;
use std::time::Duration;

use ::quorate_tests::ClusterSetup;
use ::quorate_tests::wait::eventually;
use futures::FutureExt;
use quorate::Raft;
use quorate_consensus_api::Payload;
use quorate_consensus_api::health::ProblemKind;
use quorate_node::{ApplyOn, NodeConfig, ReadLevel};
use tokio::sync::oneshot;

use super::table::{Append, Table};
use super::world::{ClusterSpec, TestEngine, World};
use crate::shard::request::{ShardCommand, command_bytes};
use crate::{HostState, Map, Partitions, PartitionsConfig, PlannerConfig};

/// A timeout that does not expire even on a slow machine.
const LONG: Duration = Duration::from_secs(300);

#[test]
fn split_under_backlog_of_clients_completes() {
    for engine in [TestEngine::Raft, TestEngine::MultiPaxos, TestEngine::Paxos] {
        let spec = ClusterSpec {
            group_config: |_, config| config.request_bytes_max(4 << 10).command_bytes_max(4 << 10),
            ..ClusterSpec::quiet(3)
        };
        let mut world = World::filled(engine, 1, spec);
        let leader = world.leader_of(Map::FIRST_GROUP);
        let has_waited_for_clients = world.run_ok_on(leader, async |actor| {
            let replica = actor.partitions.context().replica(Map::FIRST_GROUP);
            let replica = replica.unwrap().typed::<Table>();
            // Each command takes more than half of the budget.
            let command = command_bytes(&Append(vec![vec![b'a'; 3000].into()], 1)).unwrap();
            let propose = |_| replica.propose(ShardCommand::decode(command.clone()).unwrap());
            let mut backlog: Vec<_> = (0..3000).map(propose).collect();
            actor.partitions.split("m").await?;
            Ok(backlog.pop().unwrap().now_or_never().is_some())
        });
        assert!(!has_waited_for_clients);
    }
}

/// Starts two hosts with a single replica of a single partition. The first host of the result has
/// that replica, whose state machine blocks until the sender is dropped.
async fn with_blocked_replica(
    config: PartitionsConfig,
) -> ([Partitions<Table>; 2], mpsc::Sender<()>) {
    let groups = NodeConfig::default()
        .request_timeout(LONG)
        .apply_on(Some(ApplyOn::Thread));
    let setup = ClusterSetup::<Raft>::new("table", 1..=2)
        .config(groups)
        .for_hosts();
    let mut all = [1, 2].map(|id| {
        let builder = Partitions::open(&setup.start_host(id)).hosts([1, 2]);
        let config = config.clone().founding_timeout(LONG);
        builder.by_hash(1).copies(1).config(config).start().unwrap()
    });
    all[0].ready().await.unwrap();
    all[1].ready().await.unwrap();
    all.sort_by_key(|partitions| partitions.context().replica(Map::FIRST_GROUP).is_none());
    let replica = all[0].context().replica(Map::FIRST_GROUP).unwrap();
    let (release, released) = mpsc::channel();
    let (entered, has_entered) = oneshot::channel();
    let block = move |_: &_| {
        entered.send(()).unwrap();
        released.recv()
    };
    let replica = replica.typed::<Table>();
    tokio::spawn(async move { replica.read_at(ReadLevel::Linearizable, block).await });
    has_entered.await.unwrap();
    (all, release)
}

/// Starts a write, which waits for the blocked state machine.
fn begin_write(partitions: &Partitions<Table>) {
    let partitions = partitions.clone();
    tokio::spawn(async move { partitions.propose(Append(vec!["a".into()], 1)).await });
}

#[tokio::test]
async fn host_with_served_budget_exhausted_still_sends_its_report() {
    let config = PartitionsConfig::default()
        .request_deadline(LONG)
        .served_bytes_max(1);
    let ([busy, other], _release) = with_blocked_replica(config).await;
    let replica = busy.context().replica(Map::FIRST_GROUP).unwrap();
    let commit = replica.status().commit;
    begin_write(&other);
    eventually("the write runs", async || replica.status().commit > commit).await;
    eventually("a report of the busy host", async || {
        other.report().await.unwrap().host(busy.id()).unwrap().state == HostState::Up
    })
    .await;
}

#[tokio::test]
async fn partition_with_blocked_state_machine_is_apply_lag_of_its_host() {
    let config = PartitionsConfig::default()
        .request_deadline(Duration::from_secs(2))
        .planner(PlannerConfig::default().interval(Duration::from_millis(200)));
    let ([blocked, other], release) = with_blocked_replica(config).await;
    let lagging = async || {
        let problems = other.context().map_replica().health().await.problems;
        let lag = problems
            .into_iter()
            .find(|it| it.kind == ProblemKind::ApplyLag && it.subject == "partitions");
        lag?.node
    };
    eventually("the lag", async || {
        begin_write(&blocked);
        lagging().await == Some(blocked.id())
    })
    .await;
    drop(release);
    eventually("the end of the lag", async || lagging().await.is_none()).await;
}
