//! Kills one of three member processes, and then all. The lagging member receives a snapshot, and
//! no write is lost.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::path::Path;
use std::process::Command;

use quorate_tests::ports::free_ports;
use quorate_tests::process::{Dialog, output_of, with_data_limit};
use quorate_tests::wait::eventually_blocking;

struct Member {
    dialog: Dialog,
    /// The applied index that the member's database had at startup.
    applied_at_start: u64,
}

impl Member {
    fn start(cluster: &str, id: usize, directory: &Path, peers: &[String]) -> Self {
        let mut program = Command::new(env!("CARGO_BIN_EXE_disk-state"));
        program
            .arg(id.to_string())
            .arg(directory.join(id.to_string()))
            .args(peers)
            .env("CLUSTER", cluster);
        Self::launch(&mut program)
    }

    fn launch(program: &mut Command) -> Self {
        let mut dialog = Dialog::start(program).unwrap();
        let first = dialog.receive().expect("the start succeeds");
        let applied_at_start = first
            .strip_prefix("the store holds everything up to entry ")
            .unwrap()
            .parse()
            .unwrap();
        Self {
            dialog,
            applied_at_start,
        }
    }

    /// Sends `line` until the response is `expected`. Retries, because an election may be in
    /// progress.
    fn send_until(&mut self, line: &str, expected: &str) {
        eventually_blocking(
            &format!("the response {expected:.80} to {line:.80}"),
            || {
                self.dialog.send(line).unwrap();
                let response = self.dialog.receive().expect("the process runs");
                if response == expected {
                    Ok(())
                } else {
                    Err(format!("{response:.200}"))
                }
            },
        );
    }
}

/// The number of texts that member 3 misses. Together they are four times as large as the log that
/// the members keep.
const MISSED: usize = 64;

fn large_text(number: usize) -> String {
    format!("{number:08}").repeat(8 << 10)
}

/// Returns whether a member has replaced its first database with a received copy.
fn has_installed_copy(directory: &Path, id: usize) -> bool {
    !directory.join(format!("{id}/state/db-1")).exists()
}

#[test]
fn members_after_kill_recover_from_database_log_and_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let peers = free_ports::<3>().map(|port| format!("127.0.0.1:{port}"));
    let start = |id| Member::start("texts", id, directory.path(), &peers);

    let [mut one, mut two, mut three] = [1, 2, 3].map(start);
    assert_eq!(one.applied_at_start, 0);
    one.send_until("greeting hello", "set");
    three.send_until("greeting", "hello");
    three.send_until("unknown", "(none)");
    drop(three);
    for number in 0..MISSED {
        two.send_until(&format!("{number} {}", large_text(number)), "set");
    }
    // No flush follows this write, so only the log has it after the kill.
    two.send_until("greeting hello again", "set");
    drop((one, two));

    assert!(!has_installed_copy(directory.path(), 3));
    for _ in 0..2 {
        let mut members = [1, 2, 3].map(start);
        assert!(
            members[1].applied_at_start > MISSED as u64 / 2,
            "member 2 restarts from its database"
        );
        for member in &mut members {
            member.send_until("greeting", "hello again");
            (0..MISSED)
                .for_each(|number| member.send_until(&number.to_string(), &large_text(number)));
        }
        members[2].send_until("farewell bye", "set");
    }
    assert!(
        has_installed_copy(directory.path(), 3),
        "member 3 must have needed a snapshot"
    );
}

/// The kill reverts the database to its last flush, so the recovery needs both the database and the
/// log.
#[test]
fn survivor_after_kill_is_recovered_by_quorate() {
    let directory = tempfile::tempdir().unwrap();
    let new = directory.path().join("new");
    let peers = free_ports::<1>().map(|port| format!("127.0.0.1:{port}"));
    let mut member = Member::start("texts", 1, directory.path(), &peers);
    (0..MISSED)
        .for_each(|number| member.send_until(&format!("{number} {}", large_text(number)), "set"));
    member.send_until("greeting hello", "set");
    drop(member);
    let recover = |words: &[&str]| {
        let mut quorate = Command::new(quorate_tests::programs::operator_tool());
        output_of(
            quorate
                .current_dir(&directory)
                .args(["recover", "1"])
                .args(words),
        )
        .unwrap()
    };
    let shown = recover(&[]);
    let store = shown.split_whitespace().next_back().unwrap();
    recover(&[
        "--new-cluster",
        "texts-2",
        "--into",
        "new/1",
        "--accept-loss-of",
        store,
    ]);
    for _ in 0..2 {
        let mut member = Member::start("texts-2", 1, &new, &peers);
        member.send_until("greeting", "hello");
        (0..MISSED).for_each(|number| member.send_until(&number.to_string(), &large_text(number)));
    }
}

#[test]
fn member_with_database_beyond_memory_limit_keeps_serving() {
    const LIMIT_MIB: usize = 160;
    let directory = tempfile::tempdir().unwrap();
    let [port] = free_ports();
    let mut program = Command::new(env!("CARGO_BIN_EXE_disk-state"));
    program.arg("1").arg(directory.path());
    program.arg(format!("127.0.0.1:{port}"));
    let mut limited = with_data_limit(&program, LIMIT_MIB << 20);
    // Each thread's stack counts towards the limit.
    let mut member = Member::launch(limited.env("TOKIO_WORKER_THREADS", "2"));
    let text = "x".repeat(1_000_000);
    for number in 0..LIMIT_MIB + 16 {
        member.send_until(&format!("{number} {text}"), "set");
    }
    member.send_until("0", &text);
}

#[test]
fn version_flag_alone_prints_name_and_version() {
    let printed = Command::new(env!("CARGO_BIN_EXE_disk-state"))
        .arg("--version")
        .output()
        .unwrap();
    assert!(printed.status.success());
    assert_eq!(
        String::from_utf8_lossy(&printed.stdout),
        concat!("disk-state ", env!("CARGO_PKG_VERSION"), "\n")
    );
}
