//! Tests of `change-engine`. The matrix checks sessions, timers and the outbox.

mod merge;
mod refusals;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate::disk::OnDisk;
use quorate::engine::AutoEngine;
use quorate::{
    FileLog, MultiPaxos, Node, NodeId, Paxos, Raft, ReadLevel, StartError, StateMachine,
};
use quorate_tests::jobs::{Command, DiskJobs, Jobs};
use quorate_tests::nodes::wait_for_warning;
use quorate_tests::sum::{Sum, count_to, read_sum};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, copy_directory, stop};

use crate::quorate;

const ENGINES: [&str; 3] = ["raft", "multi-paxos", "paxos"];

/// The directories of a cluster with the initial members 1 to 3.
struct Machines(ClusterSetup<AutoEngine>);

impl Machines {
    fn new() -> Self {
        Self(ClusterSetup::new("orders", 1..=3))
    }

    fn path(&self, name: impl ToString) -> PathBuf {
        self.0.directory(name.to_string())
    }

    fn try_start<S: StateMachine>(
        &self,
        id: u64,
        directory: &Path,
        engine: &str,
        machine: S,
    ) -> Result<Node<S>, StartError> {
        let config = self.0.config.clone().label("rack", id.to_string());
        let builder = self.0.builder_on(id, machine, FileLog::open(directory)?);
        let builder = builder.config(config);
        match engine {
            "raft" => builder.engine::<Raft>().start(),
            "multi-paxos" => builder.engine::<MultiPaxos>().start(),
            _ => builder.engine::<Paxos>().start(),
        }
    }

    fn start<S: StateMachine + Default>(&self, id: u64, engine: &str) -> Node<S> {
        let started = self.try_start(id, &self.path(id), engine, S::default());
        started.unwrap()
    }

    fn start_all(&self, engine: &str) -> [Node<Sum>; 3] {
        [1, 2, 3].map(|id| self.start(id, engine))
    }

    /// Runs a cluster until all members have the sum 1, and stops it.
    async fn stopped(engine: &str) -> Self {
        let machines = Self::new();
        let nodes = machines.start_all(engine);
        for node in &nodes {
            count_to(node, 1).await;
        }
        stop(nodes).await;
        machines
    }

    /// Runs the command with the directories of these `names`.
    async fn change(&self, names: &str, engine: &str) -> (i32, String) {
        let path = |name| self.path(name).display().to_string();
        let paths: Vec<_> = names.split(' ').map(path).collect();
        let command = format!("change-engine {} --engine {engine}", paths.join(" "));
        quorate("", &command).await
    }

    /// Changes the members `ids`, each with the directories of the members 1 to 3.
    async fn change_each(&self, ids: impl IntoIterator<Item = u64>, engine: &str) {
        for id in ids {
            let (code, output) = self.change(&format!("{id} 1 2 3"), engine).await;
            assert_eq!(code, 0, "{output}");
        }
    }

    async fn assert_refused(&self, names: &str, engine: &str, expected: &str) {
        let (code, output) = self.change(names, engine).await;
        assert!(code == 1 && output.contains(expected), "{output}");
    }

    /// Asserts that all members serve on `engine`, and have the `sum`.
    async fn assert_serves(&self, engine: &str, sum: u64) {
        let nodes = self.start_all(engine);
        for node in &nodes {
            assert_eq!(read_sum(node).await, sum, "{engine}");
        }
        stop(nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_engine_with_lagging_member_keeps_every_write() {
    let machines = Machines::new();
    let mut cluster_id = None;
    let mut sum = 0;
    for (old, new) in ENGINES.into_iter().zip(["multi-paxos", "paxos", "raft"]) {
        let [first, second, third] = machines.start_all(old);
        assert_eq!(read_sum(&first).await, sum);
        let id = first.cluster_id();
        assert_eq!(*cluster_id.get_or_insert(id), id, "the ID is kept");
        count_to(&first, sum + 2).await;
        first.take_snapshot().await.unwrap();
        stop([first]).await;
        count_to(&second, sum + 70).await;
        sum = read_sum(&second).await;
        stop([second, third]).await;
        machines.change_each(1..=3, new).await;
    }
    machines.assert_serves("raft", sum).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn change_engine_keeps_learner_and_labels() {
    let machines = Machines::new();
    let start = |engine| [1, 2, 3, 4].map(|id| machines.start::<Jobs<true>>(id, engine));
    let read = async |node: &Node<Jobs<true>>| {
        eventually("a read", async || node.read(Jobs::clone).await).await
    };
    let mut nodes = start("raft");
    eventually("a learner", async || nodes[0].add_learner(4, "").await).await;
    let before = eventually("all labels", async || {
        let (_, members) = read(&nodes[3]).await.members.pop()?;
        let labelled = members.iter().filter(|it| !it.labels.is_empty());
        (labelled.count() == 4).then_some(members)
    })
    .await;
    for engine in ["multi-paxos", "paxos", "raft"] {
        let seen = read(&nodes[0]).await.members.len();
        stop(nodes).await;
        // Each member needs the logs of the voters only.
        machines.change_each(1..=4, engine).await;
        nodes = start(engine);
        let add = async || nodes[3].propose(Command::Add(1)).await;
        eventually("a write through the learner", add).await;
        for (_, members) in &read(&nodes[3]).await.members[seen - 1..] {
            assert_eq!(*members, before, "{engine}");
        }
        eventually("the store of the learner", async || {
            nodes[0].members().await.ok()?.store(NodeId(4))
        })
        .await;
    }
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn change_engine_with_outdated_copies_serves_only_after_repetition() {
    let machines = Machines::new();
    let start = |id: u64, engine| {
        let state = machines.path(format!("state-{id}"));
        let open = |directory: &Path| <DiskJobs>::open(directory, &Arc::default());
        let machine = OnDisk::open(state, open).unwrap();
        let started = machines.try_start(id, &machines.path(id), engine, machine);
        started.unwrap()
    };
    let read = async |node: &Node<OnDisk<DiskJobs>>| {
        let query = async || node.query(ReadLevel::Linearizable, ()).await;
        eventually("a read", query).await
    };
    let nodes = [1, 2, 3].map(|id| start(id, "paxos"));
    eventually("a write", async || nodes[0].propose(Command::Add(1)).await).await;
    // After the labels and a membership change, no member has a further entry to propose.
    eventually("all labels", async || {
        let members = nodes[0].members_with_labels(ReadLevel::Linearizable).await;
        members.is_ok_and(|members| members.iter().all(|it| !it.labels.is_empty()))
    })
    .await;
    eventually("a learner", async || nodes[0].add_learner(4, "").await).await;
    stop(nodes).await;
    for id in [2, 3] {
        copy_directory(&machines.path(id), &machines.path(format!("outdated-{id}")));
    }
    let nodes = [2, 3].map(|id| start(id, "paxos"));
    eventually("a write", async || nodes[0].propose(Command::Add(2)).await).await;
    let numbers = read(&nodes[0]).await;
    stop(nodes).await;

    let (code, output) = machines.change("1 outdated-2 outdated-3", "raft").await;
    assert_eq!(code, 0, "{output}");
    let outdated = "two logs of node 2 differ";
    machines
        .assert_refused("2 1 outdated-2 3", "raft", outdated)
        .await;
    machines.change_each(2..=3, "raft").await;
    let nodes = [1, 2, 3].map(|id| start(id, "raft"));
    for node in &nodes {
        wait_for_warning(node, "were not given the same logs").await;
        assert_eq!(node.cluster_id(), None);
    }
    stop(nodes).await;

    machines.change_each(1..=3, "raft").await;
    let nodes = [1, 2, 3].map(|id| start(id, "raft"));
    for node in &nodes {
        assert_eq!(read(node).await, numbers);
    }
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn change_engine_back_before_first_start_keeps_data() {
    let machines = Machines::stopped("raft").await;
    machines.change_each([1], "paxos").await;
    machines.change_each(1..=3, "raft").await;
    machines.assert_serves("raft", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn change_engine_repeated_with_cluster_name_checks_only_the_name() {
    let machines = Machines::stopped("raft").await;
    machines.change_each([1], "paxos").await;
    let other = "paxos --cluster other";
    machines
        .assert_refused("1 2 3", other, "belongs to cluster orders")
        .await;
    machines.change_each(1..=3, "paxos --cluster orders").await;
    machines.assert_serves("paxos", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn change_engine_after_interruption_completes() {
    let machines = Machines::stopped("raft").await;
    let move_files = |from: &Path, to: &Path, count: usize| {
        fs::create_dir_all(to).unwrap();
        let names = fs::read_dir(from)
            .unwrap()
            .map(|it| it.unwrap().file_name());
        let mut names: Vec<_> = names.map(|name| name.into_string().unwrap()).collect();
        names.retain(|name| name != "LOCK" && !name.starts_with("engine-change"));
        for name in names.iter().take(count) {
            fs::rename(from.join(name), to.join(name)).unwrap();
        }
    };
    // Node 1 was writing its new log.
    let partial = machines.path("1/engine-change.partial");
    fs::create_dir(&partial).unwrap();
    fs::write(partial.join("IDENTITY"), "cut off").unwrap();
    machines.change_each(1..=3, "paxos").await;
    // Node 2 was moving the old files out, and node 3 the new files in.
    let [second, third] = [2, 3].map(|id| machines.path(id));
    let replaced = second.join("engine-change.next/replaced");
    move_files(&second, &second.join("engine-change.next"), usize::MAX);
    fs::rename(second.join("engine-change.old"), &replaced).unwrap();
    move_files(&replaced, &second, 2);
    move_files(&third, &third.join("engine-change.next"), 2);
    for id in [2, 3] {
        for engine in ["raft", "paxos"] {
            let started = machines.try_start(id, &machines.path(id), engine, Sum::default());
            let error = started.unwrap_err().to_string();
            assert!(
                error.contains("change of engine was interrupted"),
                "{error}"
            );
        }
    }
    machines
        .assert_refused("2 1 3", "paxos", "was interrupted")
        .await;
    machines.change_each([3, 2], "paxos").await;
    machines.assert_serves("paxos", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_log_or_wiped_disk_after_change_of_engine_is_refused() {
    let machines = Machines::stopped("raft").await;
    machines.change_each(1..=3, "paxos").await;
    for (directory, expected) in [
        ("3", "belongs to engine paxos, not raft"),
        ("3/engine-change.old", "copied or moved"),
    ] {
        let started = machines.try_start(3, &machines.path(directory), "raft", Sum::default());
        let error = started.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    machines.assert_serves("paxos", 1).await;
    machines
        .assert_refused("1 2 3", "paxos", "already has the engine")
        .await;

    fs::remove_dir_all(machines.path(3)).unwrap();
    let nodes = machines.start_all("paxos");
    wait_for_warning(&nodes[2], "is known by another disk").await;
    stop(nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn learner_with_outdated_copies_is_refused_by_new_cluster() {
    let machines = Machines::new();
    let nodes = machines.start_all("raft");
    let learner = machines.start::<Sum>(4, "raft");
    eventually("a learner", async || nodes[0].add_learner(4, "").await).await;
    count_to(&learner, 1).await;
    stop([learner]).await;
    stop(nodes).await;
    machines.change_each([4], "multi-paxos").await;
    let nodes = machines.start_all("raft");
    count_to(&nodes[0], 2).await;
    stop(nodes).await;
    machines.change_each(1..=3, "multi-paxos").await;

    let nodes = machines.start_all("multi-paxos");
    let learner = machines.start::<Sum>(4, "multi-paxos");
    wait_for_warning(&learner, "same change of engine").await;
    stop([learner]).await;
    fs::remove_dir_all(machines.path(4)).unwrap();
    let learner = machines.start::<Sum>(4, "multi-paxos");
    assert_eq!(read_sum(&learner).await, read_sum(&nodes[0]).await);
    stop([learner]).await;
    stop(nodes).await;
}
