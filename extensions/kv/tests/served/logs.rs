//! The log of a member: its formats, its default content, and the escaping of names.

use std::fs;
use std::process::Command;

use quorate_tests::process::output_of;
use quorate_tests::wait::eventually_blocking;
use serde_json::Value;

use crate::files::Files;
use crate::processes::{KvCluster, MEMBERS, create_log};
use crate::selected;

/// Runs three members until each has logged its role. Writes their logs to files, and returns the
/// paths.
fn logs_of(files: &Files, configure: impl Fn(u64, &mut Command) -> &mut Command) -> [String; 3] {
    let mut cluster = KvCluster::unstarted(&[]);
    for id in MEMBERS {
        let mut command = cluster.command(id);
        configure(id, command.env_remove("RUST_LOG"));
        if command.get_args().any(|word| word == HOSTILE_NAME) {
            // Only an existing cluster may have this name.
            create_log(&cluster.data(id), HOSTILE_NAME, id);
        }
        cluster.launch(id, &mut command);
    }
    let roles: &[&str] = if selected::capabilities().leader {
        &["became leader", "follows leader"]
    } else {
        &["became a member"]
    };
    for id in MEMBERS {
        eventually_blocking("a line about the role", || {
            roles.iter().any(|role| cluster.log(id).contains(role))
        });
    }
    MEMBERS.map(|id| {
        cluster.terminate(id);
        files.write(&format!("node-{id}.log"), cluster.log(id))
    })
}

/// A name that would forge a log line, and clear a terminal.
const HOSTILE_NAME: &str = "a\nERROR forged\u{1b}[2J\u{9b}b";

#[test]
fn text_log_has_time_and_level_and_escapes_names() {
    let files = Files::new();
    // The limit causes a warning of kv itself.
    let options = ["--cluster", HOSTILE_NAME, "--value-bytes-max", "60MB"];
    for path in logs_of(&files, |_, command| {
        command.args(options).env("QUORATE_LOG_FORMAT", "")
    }) {
        let log = fs::read_to_string(path).unwrap();
        assert!(
            log.contains("cluster=a\\nERROR forged") && log.contains("--value-bytes-max is"),
            "{log}"
        );
        for line in log.split_terminator('\n') {
            let words: Vec<&str> = line.split_whitespace().collect();
            assert!(
                words[0].starts_with("20") && words[0].ends_with('Z'),
                "{line}"
            );
            assert!(
                ["INFO", "WARN"].contains(&words[1]) && !line.contains(char::is_control),
                "{line:?}"
            );
        }
    }
}

#[test]
fn json_log_by_flag_or_variable_has_time_level_and_span() {
    let files = Files::new();
    let paths = logs_of(&files, |id, command| {
        command.args(["--cluster", HOSTILE_NAME, "--value-bytes-max", "60MB"]);
        if id == 1 {
            command.env("QUORATE_LOG_FORMAT", "json\r")
        } else {
            command.args(["--log-format", "json"])
        }
    });
    for path in &paths {
        let log = fs::read_to_string(path).unwrap();
        let lines: Vec<Value> = log
            .lines()
            .map(|line| serde_json::from_str(line).expect(line))
            .collect();
        assert!(
            lines
                .iter()
                .all(|line| line["timestamp"].is_string() && line["level"].is_string()),
            "{log}"
        );
        assert!(
            lines
                .iter()
                .any(|line| line["span"]["cluster"] == HOSTILE_NAME),
            "{log}"
        );
    }
}

#[test]
fn failed_start_with_json_log_is_a_json_line() {
    let cluster =
        KvCluster::unstarted(&["--log-format", "json", "--secret-file", "/nowhere/secret"]);
    let line: Value =
        serde_json::from_str(&output_of(&mut cluster.command(1)).unwrap_err()).unwrap();
    assert!(
        line["level"] == "ERROR"
            && line["fields"]["message"]
                .to_string()
                .contains("/nowhere/secret"),
        "{line}"
    );
}
