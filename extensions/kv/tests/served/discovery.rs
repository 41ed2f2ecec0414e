//! Discovery by gossip: machines with the same options form a cluster.

use std::process::Stdio;
use std::time::Instant;

use tempfile::TempDir;

use crate::processes::{command, connect, kv, wait_for};
use crate::status_page::get_at;
use tests::ports::free_ports;
use tests::process::Process;
use tests::selected;

struct Machines {
    directory: TempDir,
    clients: [u16; 4],
    pages: [u16; 4],
    peers: [u16; 5],
}

impl Machines {
    fn new() -> Self {
        Self {
            directory: TempDir::new().unwrap(),
            clients: free_ports(),
            pages: free_ports(),
            peers: free_ports(),
        }
    }

    /// Starts machine number `at`, with the peer port number `peer`.
    fn start(&self, at: usize, peer: usize) -> Process {
        let address = |port: u16| format!("127.0.0.1:{port}");
        let seeds = self.peers[..3].iter().map(|port| address(*port)).collect::<Vec<_>>().join(",");
        let mut command = kv();
        command.args(["node", "--engine", selected::name().0, "--seeds", &seeds, "--expect", "3"]);
        command.args(["--replace-after", "10", "--listen", &address(self.clients[at])]);
        command.args(["--peer-listen", &address(self.peers[peer]), "--http", &address(self.pages[at])]);
        command.arg("--data").arg(self.directory.path().join(at.to_string()));
        Process::start(command.stdout(Stdio::null()))
    }

    fn query<A: redis::FromRedisValue>(&self, at: usize, words: &[&str]) -> Option<A> {
        command(words).query(&mut connect(&format!("127.0.0.1:{}", self.clients[at])).ok()?).ok()
    }

    /// Returns the reply of machine `at` to ADMIN MEMBERS, which has a line for each member.
    fn members(&self, at: usize) -> Option<String> {
        self.query(at, &["ADMIN", "MEMBERS"])
    }
}

#[test]
fn discovery_bootstraps_follows_move_and_replaces_dead_member() {
    let machines = Machines::new();
    let _second = machines.start(1, 1);
    let third = machines.start(2, 2);
    let first = machines.start(0, 0);
    let mut acknowledged = 0;
    let mut write = || {
        let key = acknowledged.to_string();
        wait_for("a write", || machines.query::<String>(1, &["SET", &key, "v"]));
        acknowledged += 1;
    };
    write();
    if !selected::capabilities().membership_change {
        return;
    }
    let _fourth = machines.start(3, 3);
    wait_for("the fourth machine to be a standby", || machines.members(1)?.contains("learner").then_some(()));

    // The first machine restarts on another port. No member is given the new address.
    drop(first);
    let _first = machines.start(0, 4);
    let moved = format!("127.0.0.1:{}", machines.peers[4]);
    wait_for("the members to learn the new address", || machines.members(1)?.contains(&moved).then_some(()));
    write();

    drop(third);
    let (dead, since) = (format!("127.0.0.1:{}", machines.peers[2]), Instant::now());
    wait_for("the metrics to show a suspected machine", || {
        get_at(machines.pages[1], "/metrics", "")?.contains("state=\"suspected\"} 1").then_some(())
    });
    wait_for("the dead member to be replaced", || {
        write();
        let members = machines.members(1)?;
        (!members.contains(&dead) && !members.contains("learner")).then_some(())
    });
    println!("replaced after {:?}", since.elapsed());
    assert_eq!(wait_for("a read", || machines.query::<usize>(3, &["DBSIZE"])), acknowledged);
    let warnings = [0, 1].map(|at| get_at(machines.pages[at], "/status.json", "").unwrap()).concat();
    assert!(
        warnings.contains("is suspected to be dead") && warnings.contains("has been dead for"),
        "{warnings}"
    );
}
