//! Wrong directories, and clusters that cannot change their engine yet.

use std::fs;

use quorate::NodeConfig;
use quorate_tests::sum::{Sum, count_to, read_sum};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, copy_directory, stop};

use super::{ENGINES, Machines};

#[tokio::test(flavor = "multi_thread")]
async fn change_engine_with_wrong_directories_changes_nothing() {
    let machines = Machines::stopped("raft").await;
    let namesake = Machines::stopped("raft").await;
    copy_directory(&namesake.path(3), &machines.path("foreign"));
    copy_directory(&machines.path(1), &machines.path("copy"));
    fs::create_dir(machines.path("empty")).unwrap();
    for (names, expected) in [
        ("1", "only in the log of node 2 or node 3"),
        ("1 2 2 copy", "only in the log of node 3"),
        ("1 2 foreign", "belongs to another cluster"),
        ("1 2 empty", "holds no log"),
        ("empty 1 2 3", "there is no log"),
        ("copy 2 3", "is a copy"),
    ] {
        machines.assert_refused(names, "paxos", expected).await;
    }
    machines
        .assert_refused("1 2 3", "raft", "already has")
        .await;
    machines
        .assert_refused("1 2 3", "paxos --cluster other", "not other")
        .await;
    let running = machines.start::<Sum>(1, "raft");
    for names in ["1 2 3", "2 1 3"] {
        machines.assert_refused(names, "paxos", "in use").await;
    }
    stop([running]).await;
    machines.assert_serves("raft", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn change_engine_after_removal_of_dead_member_succeeds() {
    for (old, new) in ENGINES.into_iter().zip(["paxos", "raft", "multi-paxos"]) {
        let machines = Machines::new();
        let [first, second, third] = machines.start_all(old);
        count_to(&third, 1).await;
        // This learner never runs. Leaderless Paxos agrees on changes while all voters run.
        eventually("a learner", async || first.add_learner(4, "").await).await;
        stop([third]).await;
        eventually("the removal", async || first.remove(3).await).await;
        stop([first, second]).await;
        machines.assert_refused("3 1 2", new, "not a member").await;
        for names in ["1 2", "2 1 3"] {
            let (code, output) = machines.change(names, new).await;
            assert_eq!(code, 0, "{old}: {output}");
        }
        let nodes = [1, 2].map(|id| machines.start::<Sum>(id, new));
        assert_eq!(read_sum(&nodes[0]).await, 1);
        stop(nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_engine_with_voter_behind_compaction_is_refused_everywhere() {
    let config = NodeConfig::default().keep_bytes(0).keep_bytes_max(0);
    let machines = Machines(ClusterSetup::new("orders", 1..=3).config(config));
    let [first, second, third] = machines.start_all("multi-paxos");
    count_to(&third, 1).await;
    stop([third]).await;
    // A compaction may keep several hundred bytes more than `keep_bytes`.
    for node in [&first, &second] {
        count_to(node, 50).await;
        node.take_snapshot().await.unwrap();
    }
    // Both nodes store this write, and so the compaction before it.
    count_to(&first, 51).await;
    stop([first, second]).await;
    let expected = "node 3 are compacted";
    machines.assert_refused("1 2 3", "raft", expected).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn change_back_after_bootstrap_of_another_voter_is_refused() {
    let machines = Machines::stopped("raft").await;
    machines.change_each(1..=3, "multi-paxos").await;
    // This directory stands for node 2 after a crash just before the end of its bootstrap.
    let unused = machines.path("unused");
    copy_directory(&machines.path(2), &unused);
    let accept = format!("log accept-moved {}", unused.display());
    let (code, output) = crate::quorate("", &accept).await;
    assert_eq!(code, 0, "{output}");
    machines.assert_serves("multi-paxos", 1).await;
    let expected = "has already started with the engine multi-paxos";
    machines
        .assert_refused("unused 1 3", "raft", expected)
        .await;
}
