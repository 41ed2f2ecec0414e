//! Kills 1 of 3 member processes, and then all. Each member restarts from its database, and no write is lost.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::io::{BufRead, BufReader, Lines, Write};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

struct Member {
    process: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    /// The applied index that the member's database had at startup.
    applied_at_start: u64,
}

impl Member {
    fn start(id: usize, directory: &Path, peers: &[String]) -> Self {
        let mut program = Command::new(env!("CARGO_BIN_EXE_disk-state"));
        program.arg(id.to_string()).arg(directory.join(id.to_string())).args(peers);
        let mut process = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let (input, output) = (process.stdin.take().unwrap(), process.stdout.take().unwrap());
        let mut output = BufReader::new(output).lines();
        let first = output.next().expect("the start succeeds").unwrap();
        let applied_at_start =
            first.strip_prefix("the store holds everything up to entry ").unwrap().parse().unwrap();
        Self { process, input, output, applied_at_start }
    }

    /// Sends `line` until the response is `expected`. Retries, because an election may be in progress.
    fn send_until(&mut self, line: &str, expected: &str) {
        let mut response = String::new();
        for _ in 0..10 {
            writeln!(self.input, "{line}").unwrap();
            response = self.output.next().expect("the process runs").unwrap();
            if response == expected {
                return;
            }
            sleep(Duration::from_millis(100));
        }
        panic!("{line:?} got the response {response:?}, not {expected:?}");
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn members_after_kill_restart_from_database() {
    let directory = tempfile::tempdir().unwrap();
    let ports = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let peers = ports.map(|port| port.local_addr().unwrap().to_string());
    let start = |id| Member::start(id, directory.path(), &peers);

    let [mut one, mut two, three] = [1, 2, 3].map(start);
    assert_eq!([one.applied_at_start, two.applied_at_start, three.applied_at_start], [0; 3]);
    one.send_until("greeting hello", "set");
    two.send_until("greeting", "hello");
    drop(three);
    for number in 0..10 {
        two.send_until(&format!("greeting hello {number}"), "set");
    }
    drop((one, two));

    let mut members = [1, 2, 3].map(start);
    assert!(
        members[1].applied_at_start > members[2].applied_at_start,
        "member 3 must have missed the later writes"
    );
    for member in &mut members {
        member.send_until("greeting", "hello 9");
    }
}

#[test]
fn version_flag_alone_prints_name_and_version() {
    let printed = Command::new(env!("CARGO_BIN_EXE_disk-state")).arg("--version").output().unwrap();
    assert!(printed.status.success());
    assert_eq!(
        String::from_utf8_lossy(&printed.stdout),
        concat!("disk-state ", env!("CARGO_PKG_VERSION"), "\n")
    );
}
