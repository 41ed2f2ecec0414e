//! Runs three member processes with one port each and a client process, and kills the leader while
//! the client adds.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::process::Command;

use quorate_tests::http;
use quorate_tests::process::Dialog;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually_blocking;

fn program(cluster: &ProcessCluster, id: u64, arguments: &str) -> Command {
    let urls = [1, 2, 3]
        .map(|member| cluster.expand(member, "http://{host}:{http}"))
        .join(",");
    let arguments = format!("--members {urls} --secret secret {arguments}");
    cluster.command_for(id, env!("CARGO_BIN_EXE_own-port"), &arguments)
}

fn start(cluster: &mut ProcessCluster, id: u64) {
    cluster.launch(
        id,
        &mut program(
            cluster,
            id,
            "serve {id} --listen {host}:{http} --data {data}",
        ),
    );
}

/// Repeats a request until the body of its response is a number.
fn number_at(cluster: &ProcessCluster, id: u64, path: &str) -> u64 {
    eventually_blocking(&format!("{path} at member {id}"), || {
        let response =
            http::get(&cluster.address(id, "http"), path).map_err(|error| error.to_string())?;
        http::status_and_body(&response)
            .1
            .parse()
            .map_err(|_| response.clone())
    })
}

#[test]
fn client_on_http_port_adds_exactly_once_while_leader_is_killed() {
    let mut cluster = ProcessCluster::default();
    cluster.write_file("secret", "a secret that all members share");
    (1..=3).for_each(|id| start(&mut cluster, id));
    let mut client = Dialog::start(&mut program(&cluster, 1, "add")).unwrap();
    let mut count = 0;
    let mut expect_counts = |client: &mut Dialog, lines: usize| {
        for _ in 0..lines {
            count += 1;
            assert_eq!(
                client.receive().expect("the client runs"),
                count.to_string()
            );
        }
        count
    };

    // The second round needs the member that the first round has restarted.
    for _ in 0..2 {
        client.send("1").unwrap();
        expect_counts(&mut client, 1);
        let leader = number_at(&cluster, 1, "/leader");
        (0..200).for_each(|_| client.send("1").unwrap());
        expect_counts(&mut client, 10);
        cluster.kill(leader);
        let total = expect_counts(&mut client, 190);
        start(&mut cluster, leader);
        assert_eq!(
            [1, 2, 3].map(|id| number_at(&cluster, id, "/count")),
            [total; 3]
        );
    }
    assert!(client.finish().success());
    assert!(
        http::get(&cluster.address(1, "http"), "/quorate/members")
            .unwrap()
            .starts_with("HTTP/1.1 426")
    );
    // Upgraded connections must not block the shutdown.
    (1..=3).for_each(|id| cluster.terminate(id));
}
