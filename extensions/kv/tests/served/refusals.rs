//! Operator mistakes. Each mistake causes a message with the remedy.

use std::thread::scope;

use crate::credentials::assert_peer_rejected;
use crate::exactly_once::{SESSIONS, client};
use crate::processes::KvCluster;
use quorate_tests::ports::free_ports;
use quorate_tests::process::output_of;
use quorate_tests::wait::eventually_blocking;

/// Asserts that `command` fails with an error of the program, and returns the error.
fn refused(command: &mut std::process::Command) -> String {
    let output = output_of(command).expect_err("the command fails");
    assert!(output.starts_with("quorate-kv: "), "{output}");
    output
}

#[test]
fn directory_in_use_prevents_start() {
    let cluster = KvCluster::start();
    let [client, peers] = free_ports();
    let mut second = cluster.command(1);
    second.args([
        "--listen",
        &format!("127.0.0.1:{client}"),
        "--peer-listen",
        &format!("127.0.0.1:{peers}"),
    ]);
    let output = refused(&mut second);
    assert!(
        output.contains(
            "is in use by another process\nquorate-kv: remedy: stop that one, or choose another directory"
        ),
        "{output}"
    );
}

#[test]
fn log_of_other_node_prevents_start() {
    let mut cluster = KvCluster::start();
    cluster.kill(1);
    cluster.kill(2);
    let mut wrong = cluster.command(2);
    wrong.arg("--data").arg(cluster.data(1));
    let output = refused(&mut wrong);
    assert!(
        output.contains("belongs to node 1, not 2\nquorate-kv: remedy: "),
        "{output}"
    );
}

#[test]
fn log_of_other_cluster_prevents_start() {
    let mut cluster = KvCluster::start();
    cluster.kill(1);
    let output = refused(cluster.command(1).args(["--cluster", "other"]));
    assert!(
        output.contains("belongs to cluster kv, not other\nquorate-kv: remedy: "),
        "{output}"
    );
}

#[test]
fn bootstrap_incomplete_errors_name_missing_member() {
    let mut cluster = KvCluster::unstarted(&SESSIONS);
    [1, 2].into_iter().for_each(|id| cluster.start_member(id));
    let missing = format!("node 3 at 127.0.0.1:{}", cluster.port(3, "peer"));
    let names_member =
        |output: &str| output.contains("not bootstrapped yet") && output.contains(&missing);
    // Runs the requests concurrently, because each request waits for its deadline.
    scope(|threads| {
        let operator = threads.spawn(|| cluster.admin(2, &["members"]));
        let client = threads.spawn(|| client(&cluster, &["--deadline", "15", "SET", "k", "v"]));
        let refusal = cluster
            .query::<String>(1, &["SET", "k", "v"])
            .expect_err("the cluster is not bootstrapped");
        assert_eq!(refusal.code(), Some("CLUSTERDOWN"), "{refusal}");
        assert!(names_member(&refusal.to_string()), "{refusal}");
        let output = operator
            .join()
            .expect("the thread does not panic")
            .expect_err("there is no leader");
        assert!(
            output.starts_with("CLUSTERDOWN") && names_member(&output),
            "{output}"
        );
        let output = client
            .join()
            .expect("the thread does not panic")
            .expect_err("there is no leader");
        assert!(
            output.starts_with("quorate-kv: CLUSTERDOWN") && names_member(&output),
            "{output}"
        );
    });
    let status = cluster
        .admin(1, &["status"])
        .expect("STATUS needs no leader");
    assert!(names_member(&status), "{status}");
    cluster.start_member(3);
    let served = eventually_blocking("the three members to serve", || {
        cluster.query::<String>(1, &["SET", "k", "v"])
    });
    assert_eq!(served, "OK");
}

#[test]
fn member_of_other_cluster_is_rejected_and_logged() {
    let mut cluster = KvCluster::start();
    cluster.kill(3);
    let elsewhere = cluster.data(9);
    let mut foreign_member = cluster.command(3);
    foreign_member
        .args(["--cluster", "other"])
        .arg("--data")
        .arg(elsewhere);
    let output = assert_peer_rejected(&cluster, &mut foreign_member);
    assert!(output.contains("cluster"), "{output:?}");
}

#[test]
fn peers_differing_from_log_warn_and_log_wins() {
    let mut cluster = KvCluster::start();
    cluster.set(3, "k", "v");
    cluster.kill(3);
    let [unused_port] = free_ports();
    let mut command = cluster.command(3);
    command.args(["--peer", &format!("4=127.0.0.1:{unused_port}")]);
    let process = cluster.start_substitute(3, &mut command);
    assert_eq!(
        cluster.query(3, &["GET", "k"]),
        Ok("v".to_owned()),
        "the member still serves reads"
    );
    process.wait_for_log(
        "--peer names the members {1, 2, 3, 4}, but the log has {1, 2, 3}; the log takes precedence",
    );
}

#[test]
fn listen_address_in_use_prevents_start() {
    let mut cluster = KvCluster::start();
    cluster.kill(1);
    let taken = cluster.address(2, "redis");
    let output = refused(cluster.command(1).args(["--listen", &taken]));
    assert!(
        output.contains(
            "is in use\nquorate-kv: remedy: stop the other process, or serve clients elsewhere"
        ),
        "{output}"
    );
}
