//! The log of a member.

use std::process::Command;

use quorate_tests::ports::free_ports;
use quorate_tests::process::{output_of, run_to_end};
use serde_json::Value;

use super::processes::{EtcdCluster, PROGRAM};

/// The member fails to start, so that it exits after it has logged.
#[test]
fn json_log_by_flag_or_variable_has_warnings_and_errors() {
    let directory = tempfile::tempdir().unwrap();
    let [client, peer] = free_ports();
    for (flag, variable) in [("--log-format=json", ""), ("--log-format=", "json")] {
        let mut command = Command::new(PROGRAM);
        command.args([
            flag,
            "--name=a\nb",
            "--max-wals=1",
            "--peer-secret-file=missing",
        ]);
        command.arg(format!("--listen-client-urls=127.0.0.1:{client}"));
        command.arg(format!("--listen-peer-urls=127.0.0.1:{peer}"));
        command
            .env("QUORATE_LOG_FORMAT", variable)
            .env("RUST_LOG", "quorate=loud")
            .current_dir(directory.path());
        let log = String::from_utf8(run_to_end(&mut command).stderr).unwrap();
        let lines: Vec<Value> = log
            .lines()
            .map(|line| serde_json::from_str(line).expect(line))
            .collect();
        for (level, start) in [
            ("ERROR", "RUST_LOG is"),
            ("WARN", "--max-wals"),
            ("ERROR", "member a\nb: "),
        ] {
            let matches = |line: &Value| {
                line["fields"]["message"]
                    .as_str()
                    .unwrap()
                    .starts_with(start)
            };
            assert!(
                lines
                    .iter()
                    .any(|line| line["level"] == level && matches(line)),
                "{start}: {log}"
            );
        }
    }
}

#[test]
fn token_of_new_cluster_with_control_character_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let [client, peer] = free_ports();
    let mut command = Command::new(PROGRAM);
    command.args(["--name=a", "--initial-cluster-token=a\nb"]);
    command.arg(format!("--listen-client-urls=127.0.0.1:{client}"));
    command.arg(format!("--listen-peer-urls=127.0.0.1:{peer}"));
    let log = output_of(command.current_dir(directory.path())).unwrap_err();
    assert!(log.contains("has a control character"), "{log}");
}

/// The restart also shows that the owner of the log is recognized, however IDs are shown.
#[tokio::test]
async fn log_shows_member_id_in_hexadecimal() {
    let mut cluster = EtcdCluster::start("raft").await;
    let (_, id) = cluster.identity(1).await;
    cluster.kill(1);
    cluster.spawn_until_logged(1, "new", &format!("node{{id={id:x} "));
}

#[test]
fn exit_message_has_remedy_on_its_own_line() {
    let output = run_to_end(Command::new(PROGRAM).arg("--colour"));
    assert_eq!(
        String::from_utf8(output.stderr).unwrap(),
        "quorate-etcd: --colour is not a flag of etcd or quorate-etcd\nquorate-etcd: remedy: --help lists the flags\n"
    );
}
