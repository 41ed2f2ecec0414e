//! The continuous comparison of replicas: states that differ, and equal states that look different.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use quorate::disk::OnDisk;
use quorate::engine::Engine;
use quorate::health::{Problem, ProblemKind, Severity};
use quorate::machine::Index;
use quorate::{
    ApplyContext, Error, FileLog, Node, NodeConfig, ReadLevel, StateMachine, snapshot_with_serde,
};
use quorate_tests::counters::Counters;
use quorate_tests::jobs::{Command, DiskJobs};
use quorate_tests::nodes::{wait_for_agreed_version, wait_until_stopped};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, TestCluster};
use serde::{Deserialize, Serialize};

quorate_tests::on_every_engine! { on_engine:
    damaged_database_stops_and_stays_out_of_service_until_it_is_replaced,
    cluster_without_majority_refuses_requests_until_a_node_is_trusted,
    copy_of_damaged_database_gets_no_vote,
    hand_written_snapshots_that_differ_are_only_reported,
}

/// Returns a cluster on files that compares its replicas after `interval`.
fn setup<E: Engine>(interval: Duration) -> ClusterSetup<E, FileLog> {
    let config = NodeConfig::default().compare_interval_min(interval);
    ClusterSetup::new("diverged", 1..=3)
        .config(config)
        .on_files()
}

const SOON: Duration = Duration::from_millis(200);
/// No round begins by itself within a test.
const LATE: Duration = Duration::from_hours(1);

fn on_disk<E: Engine>(setup: &ClusterSetup<E, FileLog>) -> TestCluster<OnDisk<DiskJobs>> {
    let start = |setup: &ClusterSetup<E, FileLog>, id| {
        let open = |path: &_| DiskJobs::open(path, &Arc::default());
        let state = OnDisk::open(setup.directory(format!("state-{id}")), open);
        setup.builder(id, state.unwrap())
    };
    setup.start_with(start).unwrap()
}

pub(super) async fn stop_cause<S: StateMachine>(node: &Node<S>) -> String {
    wait_until_stopped(node).await.stopped.unwrap().to_string()
}

async fn history(node: &Node<OnDisk<DiskJobs>>) -> Result<u64, Error> {
    node.read(|state| state.jobs().history).await
}

async fn difference<S: StateMachine>(node: &Node<S>) -> Option<Problem> {
    let mut problems = node.health().await.problems.into_iter();
    problems.find(|problem| problem.kind == ProblemKind::Diverged)
}

async fn damaged_database_stops_and_stays_out_of_service_until_it_is_replaced<E: Engine>() {
    let setup = setup::<E>(SOON);
    let mut cluster = on_disk(&setup);
    wait_for_agreed_version(cluster.nodes()).await;
    cluster.node(2).read(|state| state.damage()).await.unwrap();
    cluster.node(1).propose(Command::Add(1)).await.unwrap();
    let cause = stop_cause(cluster.node(2)).await;
    assert!(
        cause.contains("one on nodes 1, 3; another on node 2") && cause.contains("--trust 1"),
        "{cause}"
    );
    let problem = eventually("the problem", async || difference(cluster.node(3)).await).await;
    assert_eq!(problem.severity, Severity::Error);

    cluster.stop(2).await;
    cluster.start(2);
    let wrong = cluster.node(2);
    let local = wrong.read_at(ReadLevel::AtLeast(Index::ZERO), |_| ()).await;
    assert!(matches!(local, Err(Error::Lagging { .. })), "{local:?}");
    assert!(wrong.propose(Command::Add(2)).await.is_err());
    let backup = wrong.backup_local(Vec::new()).await.unwrap_err();
    assert!(backup.to_string().contains("differs from"), "{backup}");
    eventually("the refusal", async || {
        matches!(wrong.trust_state().await, Err(Error::Refused { .. }))
    })
    .await;

    eventually("the repair", async || cluster.node(1).trust_state().await).await;
    let repaired = eventually("the copy", async || history(wrong).await).await;
    assert_eq!(Ok(repaired), history(cluster.node(1)).await);
    assert_eq!(difference(wrong).await, None);
    assert_eq!(cluster.node(1).trust_state().await, Ok(false));
}

/// Hands out its jobs in hash order.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Queue(HashSet<u64>);

impl StateMachine for Queue {
    /// Adds this many jobs, and then takes half of all jobs.
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, count: u64) {
        self.0.extend(0..count);
        let taken = self.0.extract_if(|_| true).take(count as usize / 2);
        taken.for_each(drop);
    }

    snapshot_with_serde!();
}

async fn jobs(node: &Node<Queue>) -> Result<BTreeSet<u64>, Error> {
    node.read(|queue| queue.0.clone().into_iter().collect())
        .await
}

async fn wait_for_dispute(cluster: &TestCluster<Queue>) {
    for node in cluster.nodes() {
        let reason = eventually("the refusal", async || match jobs(node).await {
            Err(Error::Refused { reason }) => Some(reason),
            _ => None,
        })
        .await;
        assert!(reason.contains("compare --trust ID"), "{reason}");
        let refused = node.propose(0).await;
        assert!(matches!(refused, Err(Error::Refused { .. })), "{refused:?}");
        assert!(node.backup(Vec::new()).await.is_err());
        eventually("the members", async || node.members().await).await;
    }
}

/// Trusts node 2, and checks that all nodes then serve one state.
async fn end_dispute(cluster: &TestCluster<Queue>) {
    eventually("the repair", async || cluster.node(2).trust_state().await).await;
    let trusted = eventually("the trusted node", async || jobs(cluster.node(2)).await).await;
    assert_eq!(trusted.len(), 100);
    for node in cluster.nodes() {
        let copied = eventually("the copy", async || jobs(node).await).await;
        assert_eq!(copied, trusted);
        eventually("a write", async || node.propose(0).await).await;
    }
}

async fn cluster_without_majority_refuses_requests_until_a_node_is_trusted<E: Engine>() {
    let setup = setup::<E>(SOON);
    let mut cluster = setup.start(Queue::default);
    cluster.node(1).propose(200).await.unwrap();
    wait_for_dispute(&cluster).await;
    cluster.restart_all().await;
    wait_for_dispute(&cluster).await;
    end_dispute(&cluster).await;
}

/// `data/<commit>` has the logs that this commit wrote: the snapshots of a dispute, and its entries.
/// To write the data of a new format, run this test with `QUORATE_WRITE_DATA=<directory>`.
#[cfg(feature = "raft")]
#[tokio::test]
async fn stored_dispute_of_every_format_still_refuses_requests() {
    use quorate::config::FileLogConfig;
    use quorate_tests::copy_directory;

    let small = |interval| {
        let config = NodeConfig::default()
            .compare_interval_min(interval)
            .snapshot_every_entries(4);
        let setup = ClusterSetup::<quorate::Raft>::new("diverged", 1..=3).config(config);
        setup.logs(|path| {
            let config = FileLogConfig::default().segment_bytes(8 << 10);
            FileLog::open_with_config(path, config.files_renumbered(true)).unwrap()
        })
    };
    let written = small(SOON);
    let mut cluster = written.start(Queue::default);
    cluster.node(1).propose(200).await.unwrap();
    wait_for_dispute(&cluster).await;
    let disputed = cluster.node(1).status().applied;
    eventually("the snapshots", async || {
        let mut nodes = cluster.nodes().iter();
        nodes.all(|node| node.status().snapshot > disputed)
    })
    .await;
    cluster.stop_all().await;
    let current =
        std::env::var_os("QUORATE_WRITE_DATA").map_or(written.directory("data"), Into::into);
    for id in ["1", "2", "3"] {
        copy_directory(&written.directory(id), &current.join(id));
    }
    let stored = quorate_tests::root().join("tests/cluster/state_machines/data/0ed7b016");
    for data in [current, stored] {
        let setup = small(LATE);
        for id in ["1", "2", "3"] {
            copy_directory(&data.join(id), &setup.directory(id));
        }
        let cluster = setup.start(Queue::default);
        wait_for_dispute(&cluster).await;
        end_dispute(&cluster).await;
    }
}

async fn copy_of_damaged_database_gets_no_vote<E: Engine>() {
    let setup = setup::<E>(LATE);
    let mut cluster = on_disk(&setup);
    wait_for_agreed_version(cluster.nodes()).await;
    cluster.node(1).propose(Command::Add(1)).await.unwrap();
    cluster.add_voter(4, 1).await;

    cluster.start(5);
    let (leader, learner) = (cluster.node(1), cluster.node(5));
    let damage = learner.read_at(ReadLevel::AtLeast(Index::ZERO), |state| state.damage());
    damage.await.unwrap();
    leader.add_learner(5, "").await.unwrap();
    let cause = tokio::select! {
        cause = stop_cause(learner) => cause,
        Ok(()) = leader.promote(5) => panic!("the learner was promoted"),
    };
    assert!(cause.contains("another on node 5"), "{cause}");
    assert!(!leader.status().membership.is_voter(5.into()));
}

async fn hand_written_snapshots_that_differ_are_only_reported<E: Engine>() {
    let setup = setup::<E>(SOON);
    let mut cluster = setup.start(|| Counters::new(None));
    let mut causes = BTreeSet::new();
    // The cause names its round. Two rounds without a majority would begin a dispute.
    for key in 0.. {
        cluster.node(1).propose(key % 100).await.unwrap();
        if let Some(problem) = difference(cluster.node(2)).await {
            assert!(problem.cause.contains("different bytes"), "{problem}");
            assert_eq!(problem.severity, Severity::Error);
            causes.insert(problem.cause);
        }
        if causes.len() > 8 {
            break;
        }
    }
    cluster.add_voter(4, 1).await;
    for node in cluster.nodes() {
        node.propose(1).await.unwrap();
    }
}
