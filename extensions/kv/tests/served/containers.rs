//! The start and the stop of the process, as a container's probes and signals see them.

use std::thread;

use quorate_tests::blocked_log::BlockedLog;
use quorate_tests::first_process::assert_sigterm_ends;
use quorate_tests::http;
use quorate_tests::process::{is_installed, output_of};
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::wait::eventually_blocking;

use crate::processes::{KV, STARTED, command, connect, engine_option};

fn launch(process: &mut ProcessCluster) {
    let serve = "serve --id 1 --data {data} --peer 1={host}:{peer} --listen {host}:{redis} \
                 --http {host}:{page} --archive archive";
    let mut serve = process.command_for(1, KV, serve);
    process.launch(1, serve.args(engine_option()));
}

fn probe(process: &ProcessCluster, path: &str) -> Option<u16> {
    let response = http::get(&process.address(1, "page"), path).ok()?;
    Some(http::status_and_body(&response).0)
}

#[test]
fn member_that_reads_its_log_is_alive_but_not_ready_and_obeys_sigterm() {
    if !is_installed("python3", "member_that_reads_its_log") {
        return;
    }
    let mut process = ProcessCluster::default();
    launch(&mut process);
    process.process(1).wait_for_log(STARTED);
    process.terminate(1);
    let mut log = BlockedLog::new(&process.data(1));
    launch(&mut process);
    log.wait_for_reader();
    assert_eq!(probe(&process, "/health"), Some(200));
    assert_eq!(probe(&process, "/ready"), Some(503));
    assert!(connect(&process.address(1, "redis")).is_err());
    process.terminate(1);
}

#[test]
fn stop_under_load_archives_every_acknowledged_write() {
    let mut process = ProcessCluster::default();
    launch(&mut process);
    eventually_blocking("readiness", || probe(&process, "/ready") == Some(200));
    let mut writer = connect(&process.address(1, "redis")).unwrap();
    let writing = thread::spawn(move || {
        let set = |value: &u64| {
            command(&["SET", "n", &value.to_string()])
                .exec(&mut writer)
                .is_ok()
        };
        (0..u64::MAX).take_while(set).last()
    });
    let replay =
        |process: &ProcessCluster| output_of(&mut process.command_for(1, KV, "replay archive"));
    eventually_blocking("writes after the archive's base", || {
        replay(&process).is_ok_and(|lines| lines.contains(" SET "))
    });
    process.terminate(1);
    let last = format!(r#" SET "n" "{}""#, writing.join().unwrap().unwrap());
    assert!(replay(&process).unwrap().contains(&last), "{last}");
}

#[test]
fn sigterm_ends_client_as_first_process() {
    let process = ProcessCluster::default();
    assert_sigterm_ends(&process.command_for(1, KV, "client --servers 1={host}:{client}"));
}
