//! Mistakes of operators: each is refused with a sentence that says what to do.

use std::thread::scope;

use crate::credentials::is_kept_out;
use crate::exactly_once::{SESSIONS, client};
use crate::processes::{Cluster, answer_of, last_output_of, wait_for};
use tests::ports::free_ports;

/// What it said on its way out; it must not have gone well.
fn refused(command: &mut std::process::Command) -> String {
    let said = answer_of(command).expect_err("it is refused");
    assert!(said.starts_with("kv: node "), "{said}");
    said
}

#[test]
fn a_second_process_on_one_folder() {
    let cluster = Cluster::start();
    let [client, peers] = free_ports();
    let mut second = cluster.command(1);
    second.args(["--listen", &format!("127.0.0.1:{client}"), "--peer-listen", &format!("127.0.0.1:{peers}")]);
    let said = refused(&mut second);
    assert!(said.contains("is in use by another process; stop that one, or choose another folder"), "{said}");
}

#[test]
fn the_log_of_another_node() {
    let mut cluster = Cluster::start();
    cluster.kill(1);
    cluster.kill(2);
    let mut wrong = cluster.command(2);
    wrong.arg("--data").arg(cluster.data(1));
    let said = refused(&mut wrong);
    assert!(said.contains("belongs to node 1, not 2; "), "{said}");
}

#[test]
fn the_log_of_another_cluster() {
    let mut cluster = Cluster::start();
    cluster.kill(1);
    let said = refused(cluster.command(1).args(["--cluster", "other"]));
    assert!(said.contains("belongs to cluster kv, not other; "), "{said}");
}

#[test]
fn a_bootstrap_names_the_missing_member() {
    let mut cluster = Cluster::assembled(&SESSIONS);
    [1, 2].into_iter().for_each(|id| cluster.start_member(id));
    let missing = format!("node 3 at 127.0.0.1:{}", cluster.peer_port(3));
    let says_so = |told: &str| told.contains("not bootstrapped yet") && told.contains(&missing);
    // Each answer takes a request's deadline.
    scope(|threads| {
        let operator = threads.spawn(|| cluster.admin(2, &["members"]));
        let client = threads.spawn(|| client(&cluster, &["--deadline", "15", "SET", "k", "v"]));
        let refusal = cluster.ask::<String>(1, &["SET", "k", "v"]).expect_err("nobody can lead yet");
        assert_eq!(refusal.code(), Some("CLUSTERDOWN"), "{refusal}");
        assert!(says_so(&refusal.to_string()), "{refusal}");
        let told = operator.join().expect("it only asks").expect_err("nobody leads");
        assert!(told.starts_with("kv: CLUSTERDOWN") && says_so(&told), "{told}");
        let told = client.join().expect("it only asks").expect_err("nobody takes its command");
        assert!(told.starts_with("kv: CLUSTERDOWN") && says_so(&told), "{told}");
    });
    let status = cluster.admin(1, &["status"]).expect("it takes no leader");
    assert!(says_so(&status), "{status}");
    cluster.start_member(3);
    let served = wait_for("the three to serve", || cluster.ask::<String>(1, &["SET", "k", "v"]).ok());
    assert_eq!(served, "OK");
}

#[test]
fn a_member_of_another_cluster_is_reported() {
    let mut cluster = Cluster::start();
    cluster.kill(3);
    let elsewhere = cluster.data(9);
    let mut stranger = cluster.command(3);
    stranger.args(["--cluster", "other"]).arg("--data").arg(elsewhere);
    let said = is_kept_out(&cluster, &mut stranger);
    assert!(said.contains("cluster"), "{said:?}");
}

#[test]
fn a_list_of_peers_that_contradicts_the_log_is_reported_and_the_log_counts() {
    let mut cluster = Cluster::start();
    cluster.set(3, "k", "v");
    cluster.kill(3);
    let [nobody] = free_ports();
    let mut command = cluster.command(3);
    command.args(["--peer", &format!("4=127.0.0.1:{nobody}")]);
    let process = cluster.start_piped(3, &mut command);
    assert_eq!(cluster.ask(3, &["GET", "k"]), Ok("v".to_owned()), "it serves reads as before");
    let said = last_output_of(process);
    assert!(
        said.contains("--peer names the members {1, 2, 3, 4}, but the log says {1, 2, 3}; the log counts"),
        "{said:?}"
    );
}

#[test]
fn an_address_that_another_process_serves_clients_on() {
    let mut cluster = Cluster::start();
    cluster.kill(1);
    let taken = format!("127.0.0.1:{}", cluster.client_port(2));
    let said = refused(cluster.command(1).args(["--listen", &taken]));
    assert!(said.contains("is in use; stop the other process, or serve clients elsewhere"), "{said}");
}
