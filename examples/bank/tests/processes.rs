//! The bank as separate processes, with TCP, files and secrets.

#![allow(clippy::unwrap_used, reason = "tests")]

#[allow(dead_code, unreachable_pub, reason = "shared with other tests")]
#[path = "../../../tests/support/ports.rs"]
mod ports;

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

const BANK: &str = env!("CARGO_BIN_EXE_bank");

/// A host's process, which is killed when it is dropped.
struct Host(Child);

impl Drop for Host {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

struct Cluster<'a> {
    engine: &'a str,
    directory: &'a Path,
    peer_ports: [u16; 3],
    client_ports: [u16; 3],
}

impl Cluster<'_> {
    fn start(&self, id: usize) -> Host {
        let peers = (1..).zip(self.peer_ports).map(|(id, port)| format!("--peer={id}=127.0.0.1:{port}"));
        let mut command = Command::new(BANK);
        command.current_dir(self.directory).env("RUST_LOG", "error").stdout(Stdio::piped());
        command.args(["host", "--cut=account/00000005", "--peer-secret-file=peer"]).args(peers);
        command.args(["--read-secret-file=read", "--write-secret-file=write"]).args([
            format!("--id={id}"),
            format!("--data={id}"),
            format!("--engine={}", self.engine),
            format!("--listen=127.0.0.1:{}", self.peer_ports[id - 1]),
            format!("--client-listen=127.0.0.1:{}", self.client_ports[id - 1]),
        ]);
        let mut host = Host(command.spawn().unwrap());
        let first_line = BufReader::new(host.0.stdout.take().unwrap()).lines().next();
        assert_eq!(first_line.unwrap().unwrap(), "ready");
        host
    }

    fn run(&self, secret: &str, arguments: &[&str]) -> Output {
        let endpoints = self.client_ports.map(|port| format!("--endpoint=127.0.0.1:{port}"));
        let mut command = Command::new(BANK);
        command.current_dir(self.directory).args(endpoints).args(["--timeout=200", "--secret-file", secret]);
        command.args(arguments).output().unwrap()
    }

    #[track_caller]
    fn print(&self, secret: &str, arguments: &[&str]) -> String {
        let output = self.run(secret, arguments);
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }
}

#[test]
fn named_transfers_with_killed_hosts_on_raft_happen_once() {
    check_named_transfers("raft");
}

#[test]
#[ignore = "takes long"]
fn named_transfers_with_killed_hosts_on_multi_paxos_happen_once() {
    check_named_transfers("multi-paxos");
}

fn check_named_transfers(engine: &str) {
    let directory = tempfile::tempdir().unwrap();
    for name in ["peer", "read", "write"] {
        std::fs::write(directory.path().join(name), name.repeat(16)).unwrap();
    }
    let cluster = Cluster {
        engine,
        directory: directory.path(),
        peer_ports: ports::free_ports(),
        client_ports: ports::free_ports(),
    };
    let mut hosts: Vec<Host> = (1..=3).map(|id| cluster.start(id)).collect();
    assert_eq!(cluster.print("write", &["open", "10"]), "10 accounts are open");

    let mut names = Vec::new();
    for id in 1..=3 {
        let name = cluster.print("write", &["name", "1"]);
        let transfer = || cluster.print("write", &["transfer", "1", "8", "30", "--name", &name]);
        std::thread::scope(|scope| {
            let concurrent = scope.spawn(transfer);
            drop(hosts.remove(0));
            assert_eq!([transfer(), concurrent.join().unwrap()], ["transferred"; 2]);
        });
        hosts.push(cluster.start(id));
        names.push(name);
    }
    hosts.clear();
    hosts.extend((1..=3).map(|id| cluster.start(id)));

    assert_eq!(cluster.print("write", &["transfer", "1", "8", "30", "--name", &names[0]]), "transferred");
    assert_eq!(cluster.print("write", &["transfer", "1", "8", "30"]), "insufficient funds");
    assert_eq!(cluster.print("write", &["outcome", &names[2]]), "transferred");
    assert_eq!(cluster.print("write", &["outcome", &cluster.print("write", &["name", "1"])]), "not executed");
    assert_eq!(["1", "8"].map(|account| cluster.print("read", &["balance", account])), ["10", "190"]);
    assert_eq!(cluster.print("read", &["audit"]), "10 accounts, total 1000");
    for (secret, to, words) in
        [("read", "2", "may read, not write"), ("write", "10", "account 10 does not exist")]
    {
        let output = cluster.run(secret, &["transfer", "8", to, "1"]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && error.contains(words), "{error}");
    }
}
