//! The log of a member: its formats, its default content, and the escaping of names.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use serde_json::Value;
use tests::process::Process;
use tests::programs;

use crate::files::Files;
use crate::processes::{Cluster, MEMBERS, output_of, wait_for};
use crate::selected;

/// Runs 3 members, whose logs go to files, until each has logged its role. Returns the paths of the logs.
fn logs_of(files: &Files, configure: impl Fn(u64, &mut Command) -> &mut Command) -> [String; 3] {
    let cluster = Cluster::unstarted(&[]);
    let paths = MEMBERS.map(|id| files.path(&format!("node-{id}.log")));
    let start = |(id, path): (u64, &String)| {
        let mut command = cluster.command(id);
        command.env_remove("RUST_LOG").stdout(Stdio::null()).stderr(File::create(path).unwrap());
        Process::start(configure(id, &mut command))
    };
    let members: Vec<Process> = MEMBERS.into_iter().zip(&paths).map(start).collect();
    let roles: &[&str] = if selected::capabilities().leader {
        &["became leader", "follows leader"]
    } else {
        &["became a member"]
    };
    for path in &paths {
        let has_role = |log: &String| roles.iter().any(|role| log.contains(role));
        wait_for("a line about the role", || fs::read_to_string(path).ok().filter(has_role));
    }
    for member in members {
        assert!(member.end_by("-TERM"));
    }
    paths
}

/// A name that would forge a log line, and clear a terminal.
const HOSTILE_NAME: &str = "a\nERROR forged\u{1b}[2J\u{9b}b";

#[test]
fn text_log_has_time_and_level_and_escapes_names() {
    let files = Files::new();
    // The limit causes a warning of kv itself.
    let options = ["--cluster", HOSTILE_NAME, "--value-bytes-max", "60MB"];
    for path in logs_of(&files, |_, command| command.args(options).env("QUORATE_LOG_FORMAT", "")) {
        let log = fs::read_to_string(path).unwrap();
        assert!(log.contains("cluster=a\\nERROR forged") && log.contains("--value-bytes-max is"), "{log}");
        for line in log.split_terminator('\n') {
            let words: Vec<&str> = line.split_whitespace().collect();
            assert!(words[0].starts_with("20") && words[0].ends_with('Z'), "{line}");
            assert!(["INFO", "WARN"].contains(&words[1]) && !line.contains(char::is_control), "{line:?}");
        }
    }
}

#[test]
fn json_log_by_flag_or_variable_is_read_by_incident() {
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
        let lines: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
        assert!(lines.iter().all(|line| line["timestamp"].is_string() && line["level"].is_string()), "{log}");
        assert!(lines.iter().any(|line| line["span"]["cluster"] == HOSTILE_NAME), "{log}");
    }
    // The example needs Raft, though it reads the logs of any engine.
    if cfg!(feature = "raft") {
        let page = files.path("incident.html");
        let printed =
            output_of(Command::new(programs::example("incident")).args(["--html", &page]).args(&paths));
        assert!(printed.as_ref().is_ok_and(|printed| !printed.contains("skipped")), "{printed:?}");
        assert!(fs::read_to_string(page).unwrap().contains("Log lines of 3 nodes"));
    }
}

#[test]
fn failed_start_with_json_log_is_a_json_line() {
    let cluster = Cluster::unstarted(&["--log-format", "json", "--secret-file", "/nowhere/secret"]);
    let line: Value = serde_json::from_str(&output_of(&mut cluster.command(1)).unwrap_err()).unwrap();
    assert!(
        line["level"] == "ERROR" && line["fields"]["message"].to_string().contains("/nowhere/secret"),
        "{line}"
    );
}
