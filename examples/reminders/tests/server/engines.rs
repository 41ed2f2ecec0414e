//! One cluster with a state on disk moves through all engines.

use std::fs;

use quorate_tests::copy_directory;
use quorate_tests::process::is_installed;

use crate::cluster::RemindersCluster;

const DAY_MS: u64 = 86_400_000;
const IDS: [u64; 4] = [1, 2, 3, 4];

/// Does what an operator does on each machine: copies all logs, and runs the command.
fn change_engine(cluster: &RemindersCluster, engine: &str) {
    for id in IDS {
        let copies = IDS.map(|other| {
            let copy = format!("copies/{other}");
            let log = cluster.members.path(&format!("first/{other}/log"));
            copy_directory(&log, &cluster.members.path(&copy));
            copy
        });
        let copies = copies.join(" ");
        let command = format!("change-engine first/{id} {copies} --engine {engine}");
        cluster.operate(id, &command).unwrap();
        fs::remove_dir_all(cluster.members.path("copies")).unwrap();
    }
}

#[test]
fn change_engine_through_all_engines_keeps_writes_keys_and_timers() {
    if !is_installed("curl", "change_engine") {
        return;
    }
    let mut cluster = RemindersCluster::new("raft");
    IDS.into_iter().for_each(|id| cluster.start(id, ""));
    // Only the log has the address of member 4.
    let address = cluster.members.address(4, "peer");
    let mut written = vec!["dentist".to_owned()];
    assert_eq!(cluster.add(1, DAY_MS, "dentist"), 1);
    cluster.operate(1, &format!("add 4 {address}")).unwrap();

    for engine in ["multi-paxos", "paxos", "raft"] {
        cluster.members.terminate(1);
        written.push(format!("missed-by-1-before-{engine}"));
        let added = cluster.add(2, DAY_MS, written.last().unwrap());
        let timer = format!("timer-before-{engine}");
        cluster.add(3, 1000, &timer);
        cluster.members.kill_all();

        change_engine(&cluster, engine);
        for id in IDS {
            cluster.start(id, &format!("--engine {engine}"));
        }
        let retried = cluster.add(1, DAY_MS, written.last().unwrap());
        assert_eq!(retried, added, "the retry has no effect");
        cluster.wait_for_delivery(&timer);
        for id in IDS {
            assert_eq!(cluster.waiting(id), written, "{engine}");
        }
    }
    cluster.operate(1, "compare").unwrap();

    // The archive of a member continues through all changes.
    IDS.into_iter().for_each(|id| cluster.members.terminate(id));
    let restore = "restore first/archive-2 --new-cluster second --into second/1 --engine raft";
    cluster.operate(1, restore).unwrap();
    cluster.name = "second";
    cluster.start(1, "--peer 1={host}:{peer}");
    assert_eq!(cluster.waiting(1), written);
}
