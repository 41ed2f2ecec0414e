//! Machines that are started with the same options find each other.

use std::process::Stdio;
use std::time::Instant;

use tempfile::TempDir;

use crate::processes::{command, connect, kv, wait_for};
use crate::status_page::get_at;
use tests::ports::free_ports;
use tests::process::Process;
use tests::selected;

struct Machines {
    folder: TempDir,
    clients: [u16; 4],
    pages: [u16; 4],
    peers: [u16; 5],
}

impl Machines {
    fn new() -> Self {
        Self {
            folder: TempDir::new().unwrap(),
            clients: free_ports(),
            pages: free_ports(),
            peers: free_ports(),
        }
    }

    /// Starts a machine, whose node listens at one of the ports.
    fn start(&self, at: usize, peer: usize) -> Process {
        let address = |port: u16| format!("127.0.0.1:{port}");
        let seeds = self.peers[..3].iter().map(|port| address(*port)).collect::<Vec<_>>().join(",");
        let mut command = kv();
        command.args(["node", "--engine", selected::name().0, "--seeds", &seeds, "--expect", "3"]);
        command.args(["--replace-after", "10", "--listen", &address(self.clients[at])]);
        command.args(["--peer-listen", &address(self.peers[peer]), "--http", &address(self.pages[at])]);
        command.arg("--data").arg(self.folder.path().join(at.to_string()));
        Process::start(command.stdout(Stdio::null()))
    }

    fn ask<A: redis::FromRedisValue>(&self, at: usize, words: &[&str]) -> Option<A> {
        command(words).query(&mut connect(&format!("127.0.0.1:{}", self.clients[at])).ok()?).ok()
    }

    /// The members, as a machine knows them: one a line.
    fn members(&self, at: usize) -> Option<String> {
        self.ask(at, &["ADMIN", "MEMBERS"])
    }
}

#[test]
fn they_form_a_cluster_follow_a_move_and_replace_the_dead() {
    let machines = Machines::new();
    let _second = machines.start(1, 1);
    let third = machines.start(2, 2);
    let first = machines.start(0, 0);
    let mut acknowledged = 0;
    let mut write = || {
        let key = acknowledged.to_string();
        wait_for("a write", || machines.ask::<String>(1, &["SET", &key, "v"]));
        acknowledged += 1;
    };
    write();
    if !selected::capabilities().membership_change {
        return;
    }
    let _fourth = machines.start(3, 3);
    wait_for("the fourth to be a standby", || machines.members(1)?.contains("learner").then_some(()));

    // It returns elsewhere. The test gives no member its new address.
    drop(first);
    let _first = machines.start(0, 4);
    let moved = format!("127.0.0.1:{}", machines.peers[4]);
    wait_for("the others to follow", || machines.members(1)?.contains(&moved).then_some(()));
    write();

    drop(third);
    let (dead, since) = (format!("127.0.0.1:{}", machines.peers[2]), Instant::now());
    wait_for("the suspicion among the metrics", || {
        get_at(machines.pages[1], "/metrics", "")?.contains("state=\"suspected\"} 1").then_some(())
    });
    wait_for("the dead one to be replaced", || {
        write();
        let members = machines.members(1)?;
        (!members.contains(&dead) && !members.contains("learner")).then_some(())
    });
    println!("replaced after {:?}", since.elapsed());
    assert_eq!(wait_for("a read", || machines.ask::<usize>(3, &["DBSIZE"])), acknowledged);
    let notes = [0, 1].map(|at| get_at(machines.pages[at], "/status.json", "").unwrap()).concat();
    assert!(notes.contains("is suspected to be dead") && notes.contains("has been dead for"), "{notes}");
}
