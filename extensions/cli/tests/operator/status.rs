//! Tests of the warnings and the leader placement in `status`, and of `watch`.

use std::process::Stdio;

use quorate::NodeConfig;
use quorate::local::LocalNetwork;
use quorate_tests::wait::eventually;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use crate::{QUORATE, TIMEOUT, cluster, cluster_with, endpoints, operator_command, run_until};

const SUSPICION: &str = "node 3 at 10.0.0.3:7000 is suspected to be dead: silent for 10 s";

#[tokio::test]
async fn status_shows_newest_leader_warnings_not_as_problems() {
    let nodes = cluster().await;
    let endpoints = endpoints(&nodes[..3]);
    for (node, _) in &nodes[..3] {
        (1..=5).for_each(|step| node.warn(format!("step {step} of node {}", node.id())));
        node.warn(format!("{SUSPICION}\x1b[2J\nNo problems?"));
        eventually("the warnings are in the status", async || {
            node.status()
                .warnings
                .iter()
                .any(|note| note.starts_with(SUSPICION))
        })
        .await;
    }
    let (code, status) = run_until(&endpoints, "status", "No problems.\n").await;
    let leader = status.split(' ').nth(1).unwrap();
    let (_, warnings) = status
        .split_once(&format!(
            "\n\nPast warnings of node {leader}, the newest last ("
        ))
        .expect(&status);
    let warnings: Vec<_> = warnings
        .lines()
        .skip(1)
        .map(|line| line.split(" (").next().unwrap())
        .collect();
    assert_eq!((code, warnings.len()), (0, 5), "{status}");
    // On a loaded machine, the node may have added other warnings.
    let newest = [
        format!("  step 5 of node {leader}"),
        format!("  {SUSPICION}\\u001b[2J\\nNo problems?"),
    ];
    assert!(
        warnings.windows(2).any(|two| two == newest) && !status.contains("step 1"),
        "{status}"
    );
}

#[tokio::test]
async fn status_shows_reason_and_last_move_of_leader_placement() {
    let config = |id| NodeConfig::default().leader_priority((id == 2).into());
    let nodes = cluster_with(&LocalNetwork::new(), config).await;
    let endpoints = endpoints(&nodes[..3]);
    let reason = "Leader placement: no reachable voter has a higher priority than the leader.";
    let (_, status) = run_until(&endpoints, "status", reason).await;
    assert!(status.starts_with("Node 2 leads"), "{status}");
    run_until(&endpoints, "transfer 3", "Node 3 leads").await;
    let suspended =
        "because an operator chose the leader. Last move: from node 2 to node 3 in term";
    run_until(&endpoints, "status", suspended).await;
    run_until(&endpoints, "status --json", suspended).await;
}

#[tokio::test]
async fn watch_prints_updates_until_broken_pipe() {
    let nodes = cluster().await;
    for (arguments, repeated_text) in [
        ("watch", "NODE  ADDRESS"),
        ("watch --json", r#"[{"endpoint":"#),
    ] {
        let (mut command, _secret) = operator_command(QUORATE, &endpoints(&nodes[..1]));
        let mut watch = command
            .args(arguments.split(' '))
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(watch.stdout.take().unwrap()).lines();
        let mut wait_for_line = async |wanted: &str| loop {
            let line = lines.next_line().await.unwrap().unwrap();
            assert!(!line.contains('\x1b'), "only a terminal is cleared");
            if line.contains(wanted) {
                break;
            }
        };
        timeout(TIMEOUT, wait_for_line(repeated_text))
            .await
            .unwrap();
        let warning = format!("warning for {arguments}.");
        nodes[0].0.warn(warning.clone());
        timeout(TIMEOUT, wait_for_line(&warning)).await.unwrap();
        drop(lines);
        assert!(
            timeout(TIMEOUT, watch.wait())
                .await
                .unwrap()
                .unwrap()
                .success()
        );
    }
}
