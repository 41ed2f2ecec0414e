//! `--engine` overrides the default engine of the features, and an engine rejects options that it does not support.

use std::process::Command;

use quorate::engine::Engine;
use tempfile::TempDir;

use crate::processes::{first_line_of, kv};
use tests::ports::free_ports;

/// Returns the command that starts a single-member cluster with `engine`.
fn single_member(engine: &str, directory: &TempDir) -> Command {
    let [client, peers] = free_ports().map(|port: u16| format!("127.0.0.1:{port}"));
    let mut command = kv();
    command.args(["node", "--engine", engine, "--id", "1", "--listen", &client, "--peer-listen", &peers]);
    command.args(["--peer", &format!("1={peers}")]).arg("--data").arg(directory.path());
    command
}

fn engine_option_selects_engine<E: Engine>() {
    let directory = TempDir::new().expect("a temporary directory");
    let (_process, output) = first_line_of(&mut single_member(E::NAME.0, &directory));
    assert!(output.contains(&format!("(engine {}, ", E::NAME)), "{output}");
}

tests::on_every_engine!(tests::each: engine_option_selects_engine);

#[cfg(feature = "paxos")]
#[test]
fn lease_option_with_leaderless_engine_prevents_start() {
    let directory = TempDir::new().expect("a temporary directory");
    let exit =
        crate::processes::run_to_end(single_member("paxos", &directory).args(["--lease-drift-ppm", "1000"]));
    let output = String::from_utf8_lossy(&exit.stderr).into_owned();
    assert!(!exit.status.success() && output.contains("is for engines with a leader"), "{output}");
}
