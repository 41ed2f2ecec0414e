//! `kv` without a subcommand: three nodes in a single process, as the first command of README.md
//! starts them.

use std::path::Path;
use std::process::Command;

use quorate_tests::ports::consecutive_ports;
use quorate_tests::process::{Dialog, is_installed, output_of};
use redis::Connection;
use tempfile::TempDir;

use crate::processes::{command, connect, engine_option, kv};

/// A process with three nodes, whose Redis ports are `first_port` and the next two ports.
struct ThreeNodes {
    dialog: Dialog,
    first_port: u16,
}

impl ThreeNodes {
    fn start(data: &Path, first_port: u16) -> Self {
        let mut starting = kv();
        starting
            .args(engine_option())
            .arg("--data")
            .arg(data)
            .args(["--port", &first_port.to_string()]);
        Self {
            dialog: Dialog::start(&mut starting).unwrap(),
            first_port,
        }
    }

    fn next_line(&mut self) -> String {
        self.dialog
            .receive()
            .expect("the process prints another line")
    }

    /// Reads and checks the lines that the process prints at startup. The nodes serve clients
    /// afterwards.
    fn assert_startup_output(&mut self, data: &Path) {
        let ports = [0, 1, 2].map(|offset| format!("127.0.0.1:{}", self.first_port + offset));
        let data = data.display();
        for expected in [
            format!("Three members run, with their data in {data}. Ctrl-C stops them."),
            format!("They run the Redis server on {}. Try:", ports.join(", ")),
            format!("  redis-cli -p {} set greeting hello", self.first_port),
        ] {
            assert_eq!(self.next_line(), expected);
        }
    }

    fn connect(&self, node: u16) -> Connection {
        connect(&format!("127.0.0.1:{}", self.first_port + node - 1))
            .expect("all three nodes serve")
    }

    /// Stops the process with SIGINT, and asserts that it exits successfully.
    fn interrupt(self) {
        assert!(
            self.dialog.process.end_by("-INT"),
            "the process does not stop cleanly"
        );
    }
}

#[test]
fn three_nodes_after_restart_keep_data() {
    let directory = TempDir::new().expect("a temporary directory");
    let data = directory.path().join("data");
    let first_port = consecutive_ports(3);
    let mut nodes = ThreeNodes::start(&data, first_port);
    nodes.assert_startup_output(&data);
    assert_eq!(
        command(&["SET", "greeting", "hello"]).query(&mut nodes.connect(1)),
        Ok("OK".to_owned())
    );
    let seen =
        |nodes: &ThreeNodes, node| command(&["GET", "greeting"]).query(&mut nodes.connect(node));
    for node in 1..=3 {
        assert_eq!(seen(&nodes, node), Ok("hello".to_owned()), "at node {node}");
    }
    nodes.interrupt();
    let mut nodes = ThreeNodes::start(&data, first_port);
    nodes.assert_startup_output(&data);
    assert_eq!(seen(&nodes, 3), Ok("hello".to_owned()));
    nodes.interrupt();
}

#[test]
#[ignore = "takes long"]
fn redis_benchmark_on_each_node_has_no_errors() {
    if !is_installed(
        "redis-benchmark",
        "redis_benchmark_on_each_node_has_no_errors",
    ) {
        return;
    }
    let directory = TempDir::new().expect("a temporary directory");
    let mut nodes = ThreeNodes::start(directory.path(), consecutive_ports(3));
    nodes.assert_startup_output(directory.path());
    for port in nodes.first_port..nodes.first_port + 3 {
        for pipeline in ["1", "16"] {
            let mut load = Command::new("redis-benchmark");
            load.args([
                "-p",
                &port.to_string(),
                "-P",
                pipeline,
                "-t",
                "set,get,incr",
            ]);
            let run = load
                .args(["-c", "64", "-n", "5000", "-d", "256", "--csv"])
                .output()
                .expect("the process runs");
            let output = String::from_utf8_lossy(&run.stdout);
            let errors = String::from_utf8_lossy(&run.stderr);
            assert!(
                run.status.success(),
                "port {port}, pipeline {pipeline}: {output}{errors}"
            );
            for test in ["SET", "GET", "INCR"] {
                assert!(
                    output.contains(&format!("\"{test}\",")),
                    "port {port}, no {test}: {output}{errors}"
                );
            }
            assert!(
                !output.contains("ERR") && !errors.contains("rror"),
                "{output}{errors}"
            );
        }
    }
    nodes.interrupt();
}

#[test]
fn help_shows_default_ports() {
    let help = |words: &[&str]| output_of(kv().args(words)).unwrap();
    assert!(help(&["--help"]).contains("6401 to 6403"));
    assert!(help(&["dev", "--help"]).contains("[default: 6401]"));
}
