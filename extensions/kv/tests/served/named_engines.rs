//! `--engine`: what is named is what runs, whatever the default of the features is; and an option that an engine cannot have.

use std::process::Command;

use quorate::Engine;
use tempfile::TempDir;

use crate::processes::{first_line_of, kv};
use tests::ports::free_ports;

/// What starts a member of a cluster of one, on this engine.
fn alone(engine: &str, folder: &TempDir) -> Command {
    let [client, peers] = free_ports().map(|port: u16| format!("127.0.0.1:{port}"));
    let mut command = kv();
    command.args(["node", "--engine", engine, "--id", "1", "--listen", &client, "--peer-listen", &peers]);
    command.args(["--peer", &format!("1={peers}")]).arg("--data").arg(folder.path());
    command
}

fn it_runs<E: Engine>() {
    let folder = TempDir::new().expect("a folder for the test");
    let (_process, said) = first_line_of(&mut alone(E::NAME.0, &folder));
    assert!(said.contains(&format!("(engine {}, ", E::NAME)), "{said}");
}

tests::on_every_engine!(tests::each: it_runs);

#[cfg(feature = "paxos")]
#[test]
fn a_lease_needs_a_leader() {
    let folder = TempDir::new().expect("a folder for the test");
    let output = crate::processes::run_to_end(alone("paxos", &folder).args(["--lease-drift-ppm", "1000"]));
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && said.contains("is for engines with a leader"), "{said}");
}
