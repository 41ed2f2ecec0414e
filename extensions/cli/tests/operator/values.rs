//! Command-line values and environment variables as operators type them.

use std::ffi::OsString;

use crate::json::json_output;
use crate::{QUORATE, cluster, endpoints, operator_command, quorate};

#[tokio::test]
async fn empty_variables_and_windows_line_endings_are_ignored() {
    let nodes = cluster().await;
    let ports = format!(
        "{} http://{},\r",
        nodes[0].1.local_addr().port(),
        nodes[1].1.local_addr()
    );
    for (variable, flags) in [(ports.as_str(), &[][..]), ("", &["--endpoint", &ports])] {
        let (mut command, secret) = operator_command(QUORATE, variable);
        let mut secret_file = OsString::from(secret.path());
        secret_file.push("\r");
        command
            .env("QUORATE_SECRET_FILE", secret_file)
            .env("QUORATE_CLUSTER", "counters\r");
        command.envs(
            ["QUORATE_GROUP", "QUORATE_TLS_CA", "QUORATE_TLS_SERVER_NAME"].map(|name| (name, "")),
        );
        let output = command
            .args(flags)
            .args(["--json", "status\r"])
            .output()
            .await
            .unwrap();
        let answers: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).unwrap();
        let nodes: Vec<_> = answers
            .iter()
            .map(|answer| &answer["status"]["node"])
            .collect();
        assert_eq!(nodes, ["1", "2"], "{output:?}");
    }
}

#[tokio::test]
async fn durations_and_sizes_take_units() {
    let nodes = cluster().await;
    let endpoints = endpoints(&nodes[..3]);
    let (code, output) = quorate(&endpoints, "wait 1 --timeout 1m30s").await;
    assert_eq!(code, 0, "{output}");
    let bench =
        "bench --duration 200ms --latency-bound 1m --size 1.5Ki --rates 0.02k, --connections 1";
    let result = json_output(&endpoints, bench).await;
    assert!(
        result["size_bytes"] == 1536 && result["latency_bound_ms"] == 60_000.0,
        "{result}"
    );
}

#[tokio::test]
async fn help_lists_each_command_under_a_heading() {
    let (_, help) = quorate("", "--help").await;
    let heading = quorate_tests::help::heading_of(&help, "status");
    assert_eq!(heading.as_deref(), Some("Monitoring"));
    // That heading has the commands that no other heading lists.
    assert!(!help.contains("Service:"), "{help}");
}
