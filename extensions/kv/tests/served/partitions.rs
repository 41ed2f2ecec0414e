//! Real network partitions: each member runs in its own network namespace, whose link can be taken down. Needs root and the program `ip`.
//! Without them, the test prints the reason and is skipped.

use std::process::{Command, Stdio};

use redis::{Connection, RedisResult};
use tempfile::TempDir;

use crate::processes::kv;
use crate::processes::{MEMBERS, command, connect, wait_for};
use tests::engines::Needs;
use tests::process::Process;
use tests::selected;

/// A network namespace for each member, connected to a bridge by a veth pair. Deleted on drop.
struct Network {
    number: u32,
}

/// Runs `ip` with the arguments in `words`. Returns whether it succeeded.
fn ip(words: &str) -> bool {
    let outcome = Command::new("ip").args(words.split(' ')).stderr(Stdio::null()).status();
    outcome.is_ok_and(|status| status.success())
}

impl Network {
    /// Creates the network. Prints the reason and returns `None` if the machine does not allow it.
    fn build() -> Option<Self> {
        let network = Self { number: std::process::id() % 10_000 };
        let (number, prefix) = (network.number, network.subnet());
        let mut built = ip(&format!("link add q{number}b type bridge"))
            && ip(&format!("addr add {prefix}.254/24 dev q{number}b"))
            && ip(&format!("link set q{number}b up"));
        for id in MEMBERS {
            let (namespace, veth) = (format!("q{number}n{id}"), format!("q{number}e{id}"));
            built = built
                && ip(&format!("netns add {namespace}"))
                && ip(&format!("link add {veth} type veth peer name eth0 netns {namespace}"))
                && ip(&format!("link set {veth} master q{number}b up"))
                && ip(&format!("-n {namespace} addr add {prefix}.{id}/24 dev eth0"))
                && ip(&format!("-n {namespace} link set eth0 up"))
                && ip(&format!("-n {namespace} link set lo up"));
        }
        if !built {
            println!("skipped: this machine allows no network namespaces (root and `ip netns` are needed)");
            return None;
        }
        Some(network)
    }

    /// Returns a /24 prefix in the range that RFC 2544 reserves for network tests.
    fn subnet(&self) -> String {
        format!("198.18.{}", self.number % 250)
    }

    fn link_up(&self, id: u64) {
        assert!(ip(&format!("link set q{}e{id} up", self.number)));
    }

    /// Takes a member's link down, which silently drops its traffic in both directions.
    fn link_down(&self, id: u64) {
        assert!(ip(&format!("link set q{}e{id} down", self.number)));
    }

    fn start(&self, id: u64, directory: &TempDir) -> Process {
        let (program, prefix) = (kv(), self.subnet());
        let mut member = Command::new("ip");
        member.args(["netns", "exec", &format!("q{}n{id}", self.number)]).arg(program.get_program());
        member.args(["node", "--engine", selected::name().0, "--id", &id.to_string()]);
        member.args(["--listen", &format!("{prefix}.{id}:6379")]);
        member.args(["--peer-listen", "0.0.0.0:7000", "--data"]).arg(directory.path().join(id.to_string()));
        for peer in MEMBERS {
            member.args(["--peer", &format!("{peer}={prefix}.{peer}:7000")]);
        }
        Process::start(member.stdout(Stdio::null()))
    }

    fn connect(&self, id: u64) -> RedisResult<Connection> {
        connect(&format!("{}.{id}:6379", self.subnet()))
    }

    fn query<A: redis::FromRedisValue>(&self, id: u64, words: &[&str]) -> RedisResult<A> {
        command(words).query(&mut self.connect(id)?)
    }

    /// Waits for a leader among the members `among`, and returns its ID.
    fn leader(&self, among: &[u64]) -> u64 {
        let leads = |id: &u64| {
            let info: RedisResult<String> = self.query(*id, &["INFO", "replication"]);
            info.is_ok_and(|info| info.lines().any(|line| line == "quorate_role:leader"))
        };
        wait_for("a leader", || among.iter().copied().find(leads))
    }

    fn set(&self, id: u64, value: &str) {
        wait_for("a write to be acknowledged", || self.query::<String>(id, &["SET", "k", value]).ok());
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for id in MEMBERS {
            ip(&format!("netns del q{}n{id}", self.number));
            ip(&format!("link del q{}e{id}", self.number));
        }
        ip(&format!("link del q{}b", self.number));
    }
}

/// In each of 3 rounds, the leader's link goes down, the other members elect a new leader and write, and the old leader catches up.
#[test]
fn leader_partitioned_is_replaced_and_catches_up() {
    let name = "partitions::leader_partitioned_is_replaced_and_catches_up";
    if !selected::can_take(name, Needs::Leader) {
        return;
    }
    let directory = TempDir::new().expect("a temporary directory");
    let Some(network) = Network::build() else { return };
    let _running = MEMBERS.map(|id| network.start(id, &directory));
    wait_for("the members to serve", || network.connect(3).ok());
    for round in 0..3 {
        let leader = network.leader(&MEMBERS);
        network.set(leader, &format!("before {round}"));
        network.link_down(leader);
        let others: Vec<u64> = MEMBERS.into_iter().filter(|id| *id != leader).collect();
        let next = network.leader(&others);
        network.set(next, &format!("meanwhile {round}"));
        network.link_up(leader);
        wait_for("the old leader to catch up", || {
            let value: RedisResult<String> = network.query(leader, &["GET", "k"]);
            value.ok().filter(|value| *value == format!("meanwhile {round}"))
        });
    }
}
