//! The bank as separate processes, with TCP, files and secrets.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::PathBuf;
use std::process::{Command, Output};

use quorate_tests::http::{get, get_with_token, status_and_body};
use quorate_tests::process_cluster::ProcessCluster;

const BANK: &str = env!("CARGO_BIN_EXE_bank");

fn start_host(hosts: &mut ProcessCluster, id: u64, engine: &str) {
    let arguments = "serve --id={id} --data={id} --client-listen={host}:{client} --gateway-listen={host}:{gateway} \
        --cut=account/00000005 --secret-file=peer --client-read-secret-file=read --client-secret-file=write";
    let mut command = hosts.command_for(id, BANK, arguments);
    command.args(["--engine", engine]).env("RUST_LOG", "info");
    command.args((1..=3).map(|peer| hosts.expand(peer, "--peer={id}={host}:{peer}")));
    hosts
        .launch(id, &mut command)
        .wait_for_log("of cluster bank serves");
}

/// Runs the program as a client of the hosts.
struct Client {
    directory: PathBuf,
    endpoints: [String; 3],
}

impl Client {
    fn run(&self, secret: &str, arguments: &[&str]) -> Output {
        let mut command = Command::new(BANK);
        command.current_dir(&self.directory).args(&self.endpoints);
        command
            .args(["--timeout=200", "--secret-file", secret])
            .args(arguments)
            .output()
            .unwrap()
    }

    #[track_caller]
    fn print(&self, secret: &str, arguments: &[&str]) -> String {
        let output = self.run(secret, arguments);
        assert!(
            output.status.success(),
            "{arguments:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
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

#[test]
#[ignore = "takes long"]
fn named_transfers_with_killed_hosts_on_paxos_happen_once() {
    check_named_transfers("paxos");
}

fn check_named_transfers(engine: &str) {
    let mut hosts = ProcessCluster::default();
    for name in ["peer", "read", "write"] {
        hosts.write_file(name, name.repeat(16));
    }
    let endpoints = [1, 2, 3].map(|id| hosts.expand(id, "--endpoint={host}:{client}"));
    let client = Client {
        directory: hosts.directory().to_owned(),
        endpoints,
    };
    (1..=3).for_each(|id| start_host(&mut hosts, id, engine));
    assert_eq!(
        client.print("write", &["open", "10"]),
        "10 accounts are open"
    );

    let mut names = Vec::new();
    for id in 1..=3 {
        let name = client.print("write", &["name", "1"]);
        let transfer = || client.print("write", &["transfer", "1", "8", "30", "--name", &name]);
        std::thread::scope(|scope| {
            let concurrent = scope.spawn(transfer);
            hosts.kill(id);
            assert_eq!([transfer(), concurrent.join().unwrap()], ["transferred"; 2]);
        });
        start_host(&mut hosts, id, engine);
        names.push(name);
    }
    hosts.kill_all();
    (1..=3).for_each(|id| start_host(&mut hosts, id, engine));

    assert_eq!(
        client.print("write", &["transfer", "1", "8", "30", "--name", &names[0]]),
        "transferred"
    );
    assert_eq!(
        client.print("write", &["transfer", "1", "8", "30"]),
        "insufficient funds"
    );
    assert_eq!(
        client.print("write", &["outcome", &names[2]]),
        "transferred"
    );
    assert_eq!(
        client.print(
            "write",
            &["outcome", &client.print("write", &["name", "1"])]
        ),
        "not executed"
    );
    assert_eq!(
        ["1", "8"].map(|account| client.print("read", &["balance", account])),
        ["10", "190"]
    );
    assert_eq!(client.print("read", &["audit"]), "10 accounts, total 1000");
    let gateway = hosts.address(2, "gateway");
    let balance = get_with_token(&gateway, "/accounts/8", &"read".repeat(16)).unwrap();
    assert_eq!(status_and_body(&balance), (200, "190\n"));
    assert_eq!(
        status_and_body(&get(&gateway, "/accounts/8").unwrap()).0,
        401
    );
    for (secret, to, words) in [
        ("read", "2", "may read, not write"),
        ("write", "10", "account 10 does not exist"),
    ] {
        let output = client.run(secret, &["transfer", "8", to, "1"]);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(1) && error.contains(words),
            "{error}"
        );
    }
}

#[test]
fn version_flag_alone_prints_name_and_version() {
    let printed = Command::new(BANK).arg("--version").output().unwrap();
    assert!(printed.status.success());
    assert_eq!(
        String::from_utf8_lossy(&printed.stdout),
        concat!("bank ", env!("CARGO_PKG_VERSION"), "\n")
    );
}
