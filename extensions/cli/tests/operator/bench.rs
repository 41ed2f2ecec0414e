//! Tests of `quorate bench`.

use std::process::Stdio;

use quorate::changes::ChangePosition;
use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::{NodeConfig, Raft};
use quorate_tests::sum::Sum;
use quorate_tests::wait::eventually;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::time::timeout;

use crate::json::json_output;
use crate::{QUORATE, SECRET, TIMEOUT, cluster, endpoints, operator_command, quorate};

/// A short benchmark whose bound holds on a loaded machine.
const BENCH: &str = "bench --duration 0.5 --latency-bound 60000 --connections 2";

#[tokio::test]
async fn bench_fills_log_but_not_state_or_change_stream() {
    let nodes = cluster().await;
    let plot = tempfile::NamedTempFile::new().unwrap();
    let arguments = format!(
        "{BENCH} --rates 20 --size 5000 --plot {}",
        plot.path().display()
    );
    let result = json_output(&endpoints(&nodes[..3]), &arguments).await;
    for (position, name) in ["writes", "reads"].into_iter().enumerate() {
        let series = &result["series"][position];
        assert!(
            series["name"] == name && series["steps"][0]["succeeded"] == 10,
            "{result}"
        );
    }
    assert_eq!(result["complete"], true);
    assert!(
        std::fs::read_to_string(plot)
            .unwrap()
            .contains("writes of 5000 bytes")
    );

    let (last, sum) = nodes[0].0.propose_indexed(2).await.unwrap();
    assert!(sum == 3 && last.0 > 4, "{sum} at {last}");
    for (node, _) in &nodes[..3] {
        let mut changes = node.changes(ChangePosition::START);
        for command in [1, 2] {
            assert_eq!(
                timeout(TIMEOUT, changes.next())
                    .await
                    .unwrap()
                    .unwrap()
                    .command,
                command
            );
        }
    }
}

#[tokio::test]
async fn bench_writes_count_towards_snapshots_of_every_member() {
    let config = NodeConfig::default().snapshot_every_bytes(1 << 20);
    let setup = quorate_tests::ClusterSetup::<Raft>::new("counters", 1..=3).config(config);
    let nodes: [_; 3] = setup.start(Sum::default).into_nodes();
    nodes[0].propose(1).await.unwrap();
    let access =
        ClientAccess::default().secret(Permission::Administer, Secret::new(SECRET).unwrap());
    let listener = ClientListenerConfig::default().serve(
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        nodes[0].clone(),
        access,
    );
    let listener = listener.unwrap();
    let (before, _) = nodes[0].propose_indexed(1).await.unwrap();
    let arguments = format!("{BENCH} --only writes --rates 40 --size 100000");
    json_output(&listener.local_addr().to_string(), &arguments).await;
    eventually("all members took a snapshot", async || {
        nodes.iter().all(|node| node.status().snapshot > before)
    })
    .await;
}

#[tokio::test]
async fn bench_without_admin_permission_measures_only_reads() {
    let nodes = cluster().await;
    let access = ClientAccess::default().secret(Permission::Write, Secret::new(SECRET).unwrap());
    let listener = ClientListenerConfig::default().serve(
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
        nodes[0].0.clone(),
        access,
    );
    let listener = listener.unwrap();
    let address = listener.local_addr().to_string();
    let (code, refused) = quorate(&address, &format!("{BENCH} --rates 20")).await;
    assert!(
        code == 1 && refused.contains("may write, not administer"),
        "{refused}"
    );
    let (code, table) = quorate(&address, &format!("{BENCH} --rates 20 --only reads")).await;
    assert!(
        code == 0 && table.contains("| reads |") && !table.contains("| writes"),
        "{table}"
    );
}

#[tokio::test]
async fn bench_with_invalid_option_names_the_remedy() {
    let nodes = cluster().await;
    for (option, code, wanted) in [
        ("--size 60000000", 1, "lower --size"),
        (
            "--plot /nowhere/plot.svg",
            1,
            "the plot cannot be written to /nowhere/plot.svg",
        ),
        ("--duration NaN", 2, "use a number above 0"),
        ("--rates 5,0", 2, "0 is not in"),
    ] {
        let (found, output) = quorate(&endpoints(&nodes[..3]), &format!("bench {option}")).await;
        assert!(
            found == code && output.contains(wanted),
            "{option}: {output}"
        );
    }
}

#[tokio::test]
async fn bench_interrupted_prints_finished_steps() {
    let nodes = cluster().await;
    let (mut command, _secret) = operator_command(QUORATE, &endpoints(&nodes[..3]));
    let rates: Vec<_> = (10..200).map(|rate| rate.to_string()).collect();
    command
        .args(BENCH.split(' '))
        .args(["--rates", &rates.join(",")]);
    let mut bench = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(bench.stdout.take().unwrap());
    let mut text = String::new();
    while !text.contains("| writes |") {
        assert!(
            timeout(TIMEOUT, output.read_line(&mut text))
                .await
                .unwrap()
                .unwrap()
                > 0,
            "{text}"
        );
    }
    let kill = format!("kill -INT {}", bench.id().unwrap());
    assert!(
        Command::new("sh")
            .args(["-c", &kill])
            .status()
            .await
            .unwrap()
            .success()
    );
    timeout(TIMEOUT, output.read_to_string(&mut text))
        .await
        .unwrap()
        .unwrap();
    assert!(
        text.contains("Interrupted. Highest rate") && text.contains("* writes: "),
        "{text}"
    );
    assert!(bench.wait().await.unwrap().success());
}
