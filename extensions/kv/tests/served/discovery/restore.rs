//! Clusters that discovery has not bootstrapped: restored, recovered, or begun with a member list.

use std::fs;

use quorate_tests::process::output_of;

use super::machines::Machines;
use crate::processes::{engine_option, kv};

const RESTORED: &[&str] = &["--cluster", "kv-2", "--no-bootstrap"];

/// Returns stopped machines with empty directories, and a backup of a cluster that had some keys.
fn machines_with_backup() -> Machines {
    let mut machines = Machines::new();
    let [secret, backup] =
        ["secret", "backup"].map(|name| machines.path(name).to_str().unwrap().to_owned());
    quorate_tests::files::write_private(&secret, "secret of the operators");
    let peer = format!("1={}", machines.address(0, "peer"));
    machines.start_plain(
        0,
        &[
            "--id",
            "1",
            "--peer",
            &peer,
            "--client-admin-secret-file",
            &secret,
        ],
    );
    machines.write(0);
    let output = machines.quorate(0, &["backup", &backup, "--secret-file", &secret]);
    assert!(machines.path("backup").exists(), "{output}");
    machines.kill(0);
    fs::remove_dir_all(machines.data(0)).unwrap();
    machines
}

fn restore(machines: &Machines, at: u64, options: &[&str]) {
    let mut restore = kv();
    restore
        .arg("restore")
        .arg(machines.path("backup"))
        .args(["--new-cluster", "kv-2"])
        .args(engine_option());
    output_of(restore.args(options).arg("--into").arg(machines.data(at))).unwrap();
}

#[test]
fn restored_machine_started_last_is_joined_by_waiting_machines() {
    let mut machines = machines_with_backup();
    (0..3).for_each(|at| machines.start(at, RESTORED));
    // The first warning comes later than a bootstrap would.
    machines.process(2).wait_for_log("set not to bootstrap");
    restore(&machines, 3, &["--id", "7"]);
    machines.start(3, RESTORED);
    machines.wait_for_members(0, 3, 1);
    machines.assert_has_all_keys(1);
    machines.terminate(3);
    machines.start(3, RESTORED);
    machines.wait_for_page(3, "/status.json", "\"node\":\"7\",\"engine\"");
    machines.wait_until_healthy(3);
}

#[test]
fn restored_initial_members_find_each_other() {
    let mut machines = machines_with_backup();
    for (at, id) in [(0, "3"), (1, "1"), (2, "2")] {
        restore(&machines, at, &["--initial-members", "1,2,3", "--id", id]);
        machines.start(at, RESTORED);
        machines.wait_for_page(at, "/status.json", &format!("\"node\":\"{id}\",\"engine\""));
    }
    machines.write(0);
    machines.terminate(1);
    machines.start(1, &[RESTORED, &["--follow-moves"]].concat());
    machines.assert_has_all_keys(1);
    machines.start(3, RESTORED);
    machines.assert_has_all_keys(3);
    machines.wait_until_healthy(0);
}

#[test]
fn recovered_survivor_is_joined_by_empty_machines() {
    let mut machines = Machines::new();
    machines.start_three(&[]);
    machines.assert_has_all_keys(1);
    for at in 0..3 {
        machines.kill(at);
        fs::rename(machines.data(at), machines.path(&format!("old-{at}"))).unwrap();
    }
    // The survivor's address goes to an empty machine.
    let mut recover = kv();
    recover.arg("recover").arg(machines.path("old-1"));
    let shown = output_of(&mut recover).unwrap();
    let store = shown.rsplit(' ').next().unwrap();
    output_of(
        recover
            .args(["--new-cluster", "kv-2", "--accept-loss-of", store, "--into"])
            .arg(machines.data(2)),
    )
    .unwrap();
    (0..3).for_each(|at| machines.start(at, RESTORED));
    machines.wait_for_members(0, 3, 0);
    machines.assert_has_all_keys(1);
}

#[test]
fn empty_cluster_beside_restored_cluster_is_reported_by_both() {
    let mut machines = machines_with_backup();
    (0..3).for_each(|at| machines.start(at, &["--cluster", "kv-2"]));
    machines.wait_until_ready(0);
    machines.seeds = machines.addresses(0..4, "peer");
    restore(&machines, 3, &[]);
    machines.start(3, &["--cluster", "kv-2", "--expect", "1"]);
    let page = machines.wait_for_problem_text(0, "cluster_mismatch", "The other cluster is newer");
    assert!(
        page.contains(&format!(
            "runs at {}, and began with existing data",
            machines.address(3, "peer")
        )),
        "{page}"
    );
    machines.wait_for_problem_text(3, "cluster_mismatch", "This cluster is newer");
    machines
        .process(1)
        .wait_for_log("two clusters have the same name");
    (0..3).for_each(|at| machines.kill(at));
    machines.wait_until_healthy(3);
}

#[test]
fn cluster_with_member_list_moves_to_seeds_and_keeps_data() {
    let mut machines = Machines::new();
    let peers = [0, 1, 2]
        .map(|at| format!("{}={}", at + 1, machines.address(at, "peer")))
        .join(",");
    (0..3).for_each(|at| {
        machines.start_plain(at, &["--id", &(at + 1).to_string(), "--peer", &peers]);
    });
    (0..3).for_each(|at| machines.wait_until_ready(at));
    for at in 0..3 {
        machines.terminate(at);
        machines.start(at, &["--no-bootstrap"]);
        machines.write(at);
        if at == 1 {
            machines.wait_for_problem_text(
                0,
                "discovery",
                "gossip (UDP) gets no response from node 3",
            );
        }
    }
    machines.write(0);
    machines.wait_until_healthy(0);
    machines.assert_has_all_keys(1);
    machines.start(3, &["--no-bootstrap"]);
    machines.assert_has_all_keys(3);
}
