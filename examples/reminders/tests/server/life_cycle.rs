//! A cluster with TLS goes through a crash, a new member, a restart and a restore.

use quorate_tests::process::is_installed;
use serde_json::{Value, json};

use crate::cluster::RemindersCluster;

const DAY_MS: u64 = 86_400_000;

fn life_cycle(engine: &str) {
    if !is_installed("curl", "life_cycle") {
        return;
    }
    let mut cluster = RemindersCluster::new(engine);
    (1..=3).for_each(|id| cluster.start(id, ""));
    assert_eq!(cluster.add(1, DAY_MS, "dentist"), 1);
    assert_eq!(cluster.add(2, 10, "tea"), 2);
    cluster.wait_for_delivery("tea");
    let forged = json!({ "quorate-redb": { "Acknowledge": 99 } });
    let refused = cluster.post(3, "commands", None, &forged);
    assert_eq!(refused["error"]["code"], "invalid_json");
    let forged = cluster.post(3, "commands", None, &json!({ "Delivered": 99 }));
    assert_eq!(forged["error"]["code"], "internal_command");
    let forged = cluster.operate(3, "call Release").unwrap_err();
    assert!(forged.contains("internal"), "{forged}");

    cluster.members.kill_all();
    (1..=3).for_each(|id| cluster.start(id, ""));
    assert_eq!(
        cluster.add(3, DAY_MS, "dentist"),
        1,
        "the retry has no effect"
    );
    assert_eq!(cluster.waiting(2), ["dentist"]);

    cluster.start(4, "");
    let address = cluster.members.address(4, "peer");
    cluster.operate(1, &format!("add 4 {address}")).unwrap();
    cluster.members.terminate(4);
    cluster.start(4, "");
    assert_eq!(cluster.add(4, DAY_MS, "dentist"), 1);

    cluster.operate(1, "compare").unwrap();

    assert_eq!(cluster.add(1, DAY_MS, "mistake"), 3);
    for id in cluster.members.running() {
        cluster.members.terminate(id);
        let log = cluster.members.log(id);
        assert!(!log.contains("listener"), "the archiver warns: {log}");
        assert!(!log.contains("advertised"), "the archiver dials: {log}");
    }
    let log = cluster.operate(1, "log first/archive-1 --json").unwrap();
    let line = log.lines().find(|line| line.contains("mistake"));
    let line: Value = serde_json::from_str(line.expect("a stop drains the archive")).unwrap();
    let position = line["position"].as_str().unwrap();
    cluster.operate(1, "rehearse first/archive-1").unwrap();

    let restore = format!(
        "restore first/archive-1 --until {position} --new-cluster second --into second/1 --initial-members 1"
    );
    let printed = cluster.operate(1, &restore).unwrap();
    assert!(printed.contains("reminders serve "), "{printed}");
    cluster.name = "second";
    cluster.start(1, "--peer 1={host}:{peer}");
    assert_eq!(cluster.waiting(1), ["dentist"]);
}

#[test]
fn life_cycle_on_raft_keeps_each_command_once() {
    life_cycle("raft");
}

#[test]
fn life_cycle_on_multi_paxos_keeps_each_command_once() {
    life_cycle("multi-paxos");
}

#[test]
fn life_cycle_on_paxos_keeps_each_command_once() {
    life_cycle("paxos");
}
