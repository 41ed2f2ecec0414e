//! `--engine` overrides the default engine of the features, and an engine rejects options that it
//! does not support.

use std::process::Command;

use quorate::engine::Engine;
use quorate_tests::process::Process;
use quorate_tests::process_cluster::ProcessCluster;

use crate::processes::{KV, STARTED};

/// Returns the command that starts a single-member cluster with `engine`.
fn single_member(engine: &str, cluster: &ProcessCluster) -> Command {
    let arguments = "node --id 1 --data {data} --listen {host}:{redis} --peer-listen {host}:{peer} --peer 1={host}:{peer}";
    cluster.command_for(1, KV, &format!("{arguments} --engine {engine}"))
}

fn engine_option_selects_engine<E: Engine>() {
    let cluster = ProcessCluster::default();
    let output = Process::start(&mut single_member(E::NAME.0, &cluster)).wait_for_log(STARTED);
    assert!(
        output.contains(&format!("(engine {}, ", E::NAME)),
        "{output}"
    );
}

quorate_tests::on_every_engine!(quorate_tests::each: engine_option_selects_engine);

#[cfg(feature = "paxos")]
#[test]
fn lease_option_with_leaderless_engine_prevents_start() {
    let cluster = ProcessCluster::default();
    let exit = quorate_tests::process::run_to_end(
        single_member("paxos", &cluster).args(["--lease-drift-ppm", "1000"]),
    );
    let output = String::from_utf8_lossy(&exit.stderr).into_owned();
    assert!(
        !exit.status.success() && output.contains("is for engines with a leader"),
        "{output}"
    );
}
