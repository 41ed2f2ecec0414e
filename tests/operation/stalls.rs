//! State machines that block without an error: each stall is a problem of its member.

use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use quorate::engine::Engine;
use quorate::health::{Problem, ProblemKind};
use quorate::machine::{Failure, Snapshot};
use quorate::{ApplyContext, Node, NodeConfig, NodeId, StateMachine};
use quorate_tests::selected::Selected;
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, TestCluster};

/// A call into the state machine.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    Apply,
    WriteSnapshot,
    Restore,
}

/// A state machine without a state, in which a chosen call blocks. Clones share the choice.
#[derive(Clone, Default)]
struct Blocking(Arc<Mutex<Option<Call>>>);

impl Blocking {
    fn block(&self, call: Option<Call>) {
        *self.0.lock().unwrap() = call;
    }

    fn enter(&self, call: Call) {
        while *self.0.lock().unwrap() == Some(call) {
            thread::sleep(Duration::from_millis(5));
        }
    }
}

impl StateMachine for Blocking {
    type Command = ();
    type Response = ();
    type Snapshot = Self;

    fn apply(&mut self, _: ApplyContext, (): ()) {
        self.enter(Call::Apply);
    }

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(&mut self, _: &mut dyn Read) -> Result<(), Failure> {
        self.enter(Call::Restore);
        Ok(())
    }

    fn proofread(_: u32, _: &mut dyn Read) -> Result<(), Failure> {
        Ok(())
    }
}

impl Snapshot for Blocking {
    fn write_to(self, _: &mut dyn Write) -> io::Result<()> {
        self.enter(Call::WriteSnapshot);
        Ok(())
    }
}

/// Returns options with a snapshot after a few entries, and without retained entries.
fn short_logs() -> NodeConfig {
    NodeConfig::default()
        .snapshot_every_bytes(1 << 10)
        .keep_bytes(0)
        .keep_bytes_max(0)
        .health_timeout(Duration::from_millis(100))
}

fn start(members: u64, config: NodeConfig) -> (TestCluster<Blocking>, [Blocking; 3]) {
    let machines: [Blocking; 3] = Default::default();
    let shared = machines.clone();
    let cluster = ClusterSetup::<Selected>::new("stalls", 1..=members)
        .config(config)
        .start_with(move |setup, id| setup.builder(id, shared[id as usize - 1].clone()));
    (cluster.unwrap(), machines)
}

async fn problems<S: StateMachine>(observer: &Node<S>, kind: ProblemKind) -> Vec<Problem> {
    let mut problems = observer.health().await.problems;
    problems.retain(|problem| problem.kind == kind);
    problems
}

/// Writes through `writer` until `member` alone has a problem of `kind`. Returns its cause.
async fn write_until_problem<S: StateMachine>(
    writer: &Node<S>,
    command: impl Fn() -> S::Command,
    member: u64,
    kind: ProblemKind,
) -> String {
    eventually(kind.name(), async || {
        // The response may wait for the state machine.
        drop(writer.propose_batch((0..50).map(|_| command())));
        match &problems(writer, kind).await[..] {
            [only] if only.node == Some(NodeId(member)) => Ok(only.cause.clone()),
            other => Err(other.to_vec()),
        }
    })
    .await
}

async fn wait_until_cleared<S: StateMachine>(observer: &Node<S>, kind: ProblemKind) {
    eventually("the end of the problem", async || {
        problems(observer, kind).await.is_empty()
    })
    .await;
}

#[tokio::test]
async fn snapshot_that_hangs_is_a_problem_until_it_ends() {
    let (cluster, machines) = start(3, short_logs());
    let writer = cluster.node(1);
    eventually("a write", async || writer.propose(()).await).await;
    machines[1].block(Some(Call::WriteSnapshot));
    let cause = write_until_problem(writer, || (), 2, ProblemKind::SnapshotFailed).await;
    assert!(cause.contains("taking a snapshot for"), "{cause}");
    machines[1].block(None);
    wait_until_cleared(writer, ProblemKind::SnapshotFailed).await;
}

#[tokio::test]
async fn long_snapshot_without_log_growth_is_no_problem() {
    let (cluster, machines) = start(1, short_logs());
    let node = cluster.node(1);
    eventually("a write", async || node.propose(()).await).await;
    machines[0].block(Some(Call::WriteSnapshot));
    let snapshot = tokio::time::timeout(Duration::from_secs(1), node.take_snapshot());
    assert!(snapshot.await.is_err());
    assert_eq!(problems(node, ProblemKind::SnapshotFailed).await, []);
    machines[0].block(None);
}

#[tokio::test]
async fn restore_that_hangs_is_a_problem_until_it_ends() {
    let (cluster, machines) = start(3, short_logs());
    eventually("a write", async || cluster.node(3).propose(()).await).await;
    machines[2].block(Some(Call::Restore));
    cluster.network.isolate(3);
    let writer = cluster.node(1);
    eventually("the compaction of entries that node 3 lacks", async || {
        let _ = writer.propose_batch([(); 50]).await;
        let needed = cluster.node(3).status().last.0;
        [1, 2].map(|id| cluster.node(id).status().snapshot.0 > needed + 20) == [true; 2]
    })
    .await;
    cluster.network.heal();
    let cause = write_until_problem(writer, || (), 3, ProblemKind::SnapshotFailed).await;
    assert!(cause.contains("restoring a snapshot for"), "{cause}");
    machines[2].block(None);
    wait_until_cleared(writer, ProblemKind::SnapshotFailed).await;
}

/// A checkpoint blocks the state machine, so the log grows by entries that are never dispatched.
#[cfg(feature = "file")]
#[tokio::test]
async fn checkpoint_that_hangs_is_a_problem_until_it_ends() {
    use std::sync::atomic::Ordering::SeqCst;

    use quorate::disk::OnDisk;
    use quorate_tests::jobs::{Command, DiskJobs, Probe};

    let setup = ClusterSetup::<Selected>::new("stalls", [1])
        .config(short_logs().apply_bytes_max(1))
        .on_files();
    let probe = Arc::<Probe>::default();
    let shared = probe.clone();
    let open = move |directory: &std::path::Path| <DiskJobs>::open(directory, &shared);
    let node = setup.start_node(1, OnDisk::open(setup.directory("state"), open).unwrap());
    eventually("a write", async || node.propose(Command::Add(0)).await).await;
    probe.blocks_flushes.store(true, SeqCst);
    write_until_problem(&node, || Command::Add(0), 1, ProblemKind::SnapshotFailed).await;
    probe.blocks_flushes.store(false, SeqCst);
    wait_until_cleared(&node, ProblemKind::SnapshotFailed).await;
    node.shutdown().await;
}

/// Blocks `apply` on the leader, and then on another member.
async fn assert_apply_lag_names_its_member(nodes: &[Node<Blocking>], machines: &[Blocking]) {
    eventually("a write", async || nodes[0].propose(()).await).await;
    let leader = nodes[0].wait_for_leader().await.unwrap().0 as usize - 1;
    let writer = &nodes[(leader + 2) % 3];
    for blocked in [leader, (leader + 1) % 3] {
        machines[blocked].block(Some(Call::Apply));
        let member = nodes[blocked].id().0;
        write_until_problem(writer, || (), member, ProblemKind::ApplyLag).await;
        machines[blocked].block(None);
        wait_until_cleared(writer, ProblemKind::ApplyLag).await;
    }
}

#[tokio::test]
async fn apply_that_hangs_is_apply_lag_of_its_member() {
    let (cluster, machines) = start(3, NodeConfig::default());
    assert_apply_lag_names_its_member(cluster.nodes(), &machines).await;
}

async fn apply_that_hangs_in_hosted_group_is_apply_lag_of_its_member<E: Engine>() {
    let setup = ClusterSetup::<E>::new("stalls", 1..=3).for_hosts();
    let hosts = [1, 2, 3].map(|id| setup.start_host(id));
    let machines: [Blocking; 3] = Default::default();
    let nodes = [0, 1, 2].map(|at| {
        let group = hosts[at].group(1, 1..=3, machines[at].clone());
        group.start().unwrap()
    });
    assert_apply_lag_names_its_member(&nodes, &machines).await;
}

quorate_tests::on_every_engine! { quorate_tests::each: async
    apply_that_hangs_in_hosted_group_is_apply_lag_of_its_member,
}
