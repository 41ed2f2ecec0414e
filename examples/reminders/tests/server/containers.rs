//! The program in a container: as PID 1, on both IP versions, and with a faulty disk for its archive.

use std::fs;

use quorate_tests::first_process::{assert_sigterm_ends, unshared};
use quorate_tests::http;
use quorate_tests::process::{RERUN, is_installed, output_of};
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::programs::operator_tool;
use quorate_tests::wait::eventually_blocking;

use crate::cluster::PROGRAM;

/// Starts a cluster of a single member with the archive `archive`, and adds a reminder.
fn start_with_archive(process: &mut ProcessCluster) {
    let serve = "serve --id 1 --data {data} --peer 1={host}:{peer} --client-listen {host}:{client} \
                 --http {host}:{page} --archive archive";
    let mut command = process.command_for(1, PROGRAM, serve);
    process
        .launch(1, &mut command)
        .wait_for_log(" serves members on ");
    let mut call = process.command_for(1, PROGRAM, "call -e {host}:{client}");
    output_of(call.arg(r#"{"Add": {"after_ms": 86400000, "text": "tea"}}"#)).unwrap();
}

fn has_problem(process: &ProcessCluster, text: &str) -> bool {
    let status = http::get(&process.address(1, "page"), "/status.json");
    status.unwrap().contains(text)
}

#[test]
fn archive_that_cannot_open_is_problem_until_it_is_repaired() {
    let mut process = ProcessCluster::default();
    let obstacle = process.write_file("archive", "not a directory");
    start_with_archive(&mut process);
    let is_reported = || has_problem(&process, "the archive cannot be opened");
    eventually_blocking("the problem", is_reported);
    fs::remove_file(obstacle).unwrap();
    eventually_blocking("the end of the problem", || !is_reported());
    process.terminate(1);
    let mut query = process.command_for(1, PROGRAM, "replay archive --query");
    let state = output_of(&mut query).unwrap();
    assert!(state.contains("tea"), "{state}");
}

#[test]
fn archive_that_hangs_is_problem_and_blocks_neither_start_nor_stop() {
    let mut process = ProcessCluster::default();
    fs::create_dir(process.path("archive")).unwrap();
    // A read of a pipe never returns.
    output_of(&mut process.command_for(1, "mkfifo", "-m 600 archive/ARCHIVER")).unwrap();
    start_with_archive(&mut process);
    eventually_blocking("the problem", || {
        has_problem(&process, "the archive has not opened")
    });
    process.terminate(1);
}

#[test]
fn sigterm_ends_commands_as_first_process() {
    let process = ProcessCluster::default();
    for program in [PROGRAM.into(), operator_tool()] {
        for words in [
            "wait -e {host}:{client}",
            "watch -e {host}:{client}",
            "restore - --new-cluster second --into second --initial-members 1",
            "backup --check -",
        ] {
            assert_sigterm_ends(&process.command_for(1, &program, words));
        }
    }
    assert_sigterm_ends(&process.command_for(1, PROGRAM, "call -e {host}:{client}"));
}

#[test]
fn ipv6_wildcard_serves_ipv4_whatever_system_default_is() {
    if !is_installed("curl", "ipv6_wildcard") || !is_installed("ss", "ipv6_wildcard") {
        return;
    }
    let mut process = ProcessCluster::default();
    let serve = "serve --data {data} --seeds 127.0.0.1:{peer} --expect 1 --peer-listen [::]:{peer} \
                 --client-listen [::]:{client} --gateway-listen [::]:{gateway} --http [::]:{page} --insecure";
    let setup = r#"ip link set lo up && echo 1 > /proc/sys/net/ipv6/bindv6only && exec "$0" "$@""#;
    let serve = process.command_for(1, PROGRAM, serve);
    let Some(mut serve) = unshared(&["--net", "sh", "-c", setup], &serve) else {
        return;
    };
    let member = process.launch(1, &mut serve);
    member.wait_for_log(" serves members on ");
    let enter = format!("-t {} -U -n --preserve-credentials", member.id());
    let inside = |words: &str| {
        output_of(&mut process.command_for(1, "nsenter", &format!("{enter} {words}")))
    };
    for host in ["127.0.0.1", "[::1]"] {
        let curl = "curl -sSfg --noproxy *";
        RERUN.until_blocking("the member to be ready", || {
            inside(&format!("{curl} http://{host}:{{page}}/ready"))
        });
        inside(&format!(
            "{curl} -d null http://{host}:{{gateway}}/v1/queries"
        ))
        .unwrap();
        inside(&format!("{PROGRAM} query -e {host}:{{client}}")).unwrap();
    }
    // `ss` shows `*` for a socket that serves both versions.
    for protocol in ["--tcp", "--udp"] {
        let sockets = inside(&format!("ss -Hln {protocol}")).unwrap();
        assert!(
            sockets.contains(&process.expand(1, " *:{peer} ")),
            "{sockets}"
        );
    }
}
