//! Tests of confirmation prompts and progress bars, which need a terminal. `script` of util-linux
//! provides it.

use std::process::Stdio;

use quorate::NodeId;
use quorate::local::LocalNetwork;
use quorate_tests::wait::eventually;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::Child;
use tokio::time::timeout;

use crate::{QUORATE, TIMEOUT, cluster, cluster_on, endpoints, operator_command};

/// A `quorate` process on a pseudo-terminal.
struct Terminal {
    script: Child,
    output: Vec<u8>,
    _secret: NamedTempFile,
}

/// Returns true if `script` is installed. Otherwise prints that `test` is skipped.
fn has_terminal(test: &str) -> bool {
    let version = std::process::Command::new("script")
        .arg("--version")
        .output();
    let has_terminal = version
        .is_ok_and(|version| String::from_utf8_lossy(&version.stdout).contains("util-linux"));
    if !has_terminal {
        println!("skipped: {test}: `script` of util-linux is not installed");
    }
    has_terminal
}

impl Terminal {
    fn run(endpoints: &str, arguments: &str) -> Self {
        let (mut script, secret) = operator_command("script", endpoints);
        script.args([
            "--quiet",
            "--return",
            "--command",
            &format!("exec \"$PROGRAM\" {arguments}"),
            "/dev/null",
        ]);
        script
            .env("PROGRAM", QUORATE)
            .env("SHELL", "/bin/sh")
            .env("TERM", "xterm")
            .env_remove("NO_COLOR");
        let script = script
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        Self {
            script,
            output: Vec::new(),
            _secret: secret,
        }
    }

    /// Waits until the terminal shows `wanted`. Returns false if the program exits first.
    async fn shows(&mut self, wanted: &str) -> bool {
        let screen = self.script.stdout.as_mut().unwrap();
        let reading = async {
            while !String::from_utf8_lossy(&self.output).contains(wanted) {
                if screen.read_buf(&mut self.output).await.unwrap() == 0 {
                    return false;
                }
            }
            true
        };
        let shows = timeout(TIMEOUT, reading).await;
        shows.unwrap_or_else(|_| {
            panic!("no {wanted:?} in {}", String::from_utf8_lossy(&self.output))
        })
    }

    /// Runs `quorate` repeatedly until it shows `wanted`, because an election may interfere on a
    /// loaded machine.
    async fn run_until_shown(endpoints: &str, arguments: &str, wanted: &str) -> Self {
        let mut output = Vec::new();
        for _ in 0..10 {
            let mut terminal = Self::run(endpoints, arguments);
            if terminal.shows(wanted).await {
                return terminal;
            }
            output = terminal.output;
        }
        panic!("no {wanted:?} in {}", String::from_utf8_lossy(&output));
    }

    async fn enter(&mut self, line: &str) {
        self.script
            .stdin
            .as_mut()
            .unwrap()
            .write_all(format!("{line}\n").as_bytes())
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn risky_removal_proceeds_only_after_confirmation() {
    if !has_terminal("risky_removal_proceeds_only_after_confirmation") {
        return;
    }
    let nodes = cluster().await;
    let endpoints = endpoints(&nodes[..2]);
    let prompt = async || {
        Terminal::run_until_shown(
            &endpoints,
            "remove 3",
            "stops the cluster. Continue? [y/N] ",
        )
        .await
    };
    for answer in ["", "n"] {
        let mut terminal = prompt().await;
        terminal.enter(answer).await;
        assert!(terminal.shows("quorate: nothing was changed").await);
        assert_eq!(terminal.script.wait().await.unwrap().code(), Some(1));
        assert!(nodes[0].0.status().membership.is_voter(NodeId(3)));
    }
    for _ in 0..10 {
        let mut terminal = prompt().await;
        terminal.enter("y").await;
        if !terminal.shows("it did not happen").await {
            break;
        }
    }
    eventually("node 3 is removed", async || {
        !nodes[0].0.status().membership.contains(NodeId(3))
    })
    .await;
}

#[tokio::test]
async fn backup_and_catch_up_show_progress_bars() {
    if !has_terminal("backup_and_catch_up_show_progress_bars") {
        return;
    }
    let network = LocalNetwork::new();
    let nodes = cluster_on(&network).await;
    let endpoints = endpoints(&nodes[..3]);
    let directory = tempfile::tempdir().unwrap();
    let backup = format!("backup {}", directory.path().join("counters").display());
    let mut terminal =
        Terminal::run_until_shown(&endpoints, &format!("{backup} --overwrite"), " B of ").await;
    assert!(terminal.shows("backup of cluster counters").await);
    assert!(
        Terminal::run(&endpoints, "backup -")
            .shows("redirect standard output")
            .await
    );
    assert!(
        Terminal::run(&endpoints, "restore -")
            .shows("redirect standard input")
            .await
    );

    network.isolate(4);
    let mut terminal =
        Terminal::run_until_shown(&endpoints, "add 4 127.0.0.1:7004", " entries behind").await;
    assert!(terminal.shows("node 4 catches up").await);
}
