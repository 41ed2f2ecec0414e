//! `kv` without a subcommand: three nodes in one process, as the first command of README.md starts them.

use std::io::{BufRead, BufReader, Lines};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};

use redis::Connection;
use tempfile::TempDir;

use crate::processes::{command, connect, kv};
use tests::ports::free_ports;
use tests::process::Process;
use tests::selected;

/// Three nodes, for clients at `first_port` and the two ports after it.
struct Trio {
    process: Process,
    said: Lines<BufReader<ChildStdout>>,
    first_port: u16,
}

impl Trio {
    /// Starts them and reads what they say until they serve.
    fn start(data: &Path, first_port: u16) -> Self {
        let mut starting = kv();
        starting
            .args(crate::processes::engine_option())
            .arg("--data")
            .arg(data)
            .args(["--port", &first_port.to_string()]);
        let mut process = Process::start(starting.stdout(Stdio::piped()));
        let said = BufReader::new(process.0.stdout.take().expect("its output is piped")).lines();
        Self { process, said, first_port }
    }

    fn next_line(&mut self) -> String {
        self.said.next().expect("it says more").expect("its output can be read")
    }

    /// What it says once it serves.
    fn assert_introduction(&mut self, data: &Path) {
        assert_eq!(self.next_line(), format!("data in {}", data.display()));
        for (id, port) in (1..=3).zip(self.first_port..) {
            assert_eq!(self.next_line(), format!("node {id} serves on 127.0.0.1:{port}"));
        }
        let said = self.next_line();
        let (leads, advice) = said.split_once("; ").expect("the leader, and what to do");
        let is_led = leads.starts_with("node ") && leads.ends_with(" leads");
        assert!(
            if selected::capabilities().leader { is_led } else { leads == "all decide, nobody leads" },
            "{said}"
        );
        assert_eq!(advice, format!("try: redis-cli -p {} set greeting hello", self.first_port));
        assert_eq!(self.next_line(), "Ctrl-C stops them");
    }

    fn connect(&self, node: u16) -> Connection {
        connect(&format!("127.0.0.1:{}", self.first_port + node - 1)).expect("all three serve")
    }

    /// Stops them as Ctrl-C does.
    fn interrupt(self) {
        assert!(self.process.end_by("-INT"), "it does not stop cleanly");
    }
}

/// Three free ports in a row.
fn first_of_three_ports() -> u16 {
    loop {
        let [one, two, three] = free_ports();
        if two == one + 1 && three == two + 1 {
            return one;
        }
    }
}

#[test]
fn they_serve_stop_and_know_everything_after_a_restart() {
    let folder = TempDir::new().expect("a folder for the test");
    let data = folder.path().join("data");
    let first_port = first_of_three_ports();
    let mut trio = Trio::start(&data, first_port);
    trio.assert_introduction(&data);
    assert_eq!(command(&["SET", "greeting", "hello"]).query(&mut trio.connect(1)), Ok("OK".to_owned()));
    let seen = |trio: &Trio, node| command(&["GET", "greeting"]).query(&mut trio.connect(node));
    for node in 1..=3 {
        assert_eq!(seen(&trio, node), Ok("hello".to_owned()), "at node {node}");
    }
    trio.interrupt();
    let mut trio = Trio::start(&data, first_port);
    trio.assert_introduction(&data);
    assert_eq!(seen(&trio, 3), Ok("hello".to_owned()));
    trio.interrupt();
}

#[test]
#[ignore = "takes long"]
fn redis_benchmark_completes_on_each_without_an_error() {
    if Command::new("redis-benchmark").arg("--version").output().is_err() {
        println!("skipped: redis-benchmark is not installed");
        return;
    }
    let folder = TempDir::new().expect("a folder for the test");
    let mut trio = Trio::start(folder.path(), first_of_three_ports());
    trio.assert_introduction(folder.path());
    for port in trio.first_port..trio.first_port + 3 {
        for pipeline in ["1", "16"] {
            let mut load = Command::new("redis-benchmark");
            load.args(["-p", &port.to_string(), "-P", pipeline, "-t", "set,get,incr"]);
            let run = load.args(["-c", "64", "-n", "5000", "-d", "256", "--csv"]).output().expect("it runs");
            let (said, errors) = (String::from_utf8_lossy(&run.stdout), String::from_utf8_lossy(&run.stderr));
            assert!(run.status.success(), "port {port}, pipeline {pipeline}: {said}{errors}");
            for test in ["SET", "GET", "INCR"] {
                assert!(said.contains(&format!("\"{test}\",")), "port {port}, no {test}: {said}{errors}");
            }
            assert!(!said.contains("ERR") && !errors.contains("rror"), "{said}{errors}");
        }
    }
    trio.interrupt();
}

#[test]
fn clients_find_them_at_the_ports_that_are_documented() {
    let help = kv().arg("--help").output().expect("kv starts");
    let help = String::from_utf8_lossy(&help.stdout).into_owned();
    assert!(help.contains("6401 to 6403") && help.contains("[default: 6401]"), "{help}");
}
