//! Integration tests with real nodes, sockets and files, in a single process.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::fs;
use std::time::Duration;

use quorate::admin::Membership;
use quorate::config::FileLogConfig;
use quorate::transport::Secret;
use quorate::{FileLog, Node, NodeConfig, NodeId, Raft, Tcp};
use quorate_discovery::{Assignment, Discovery, DiscoveryConfig, Machine};
use quorate_tests::copy_directory;
use quorate_tests::nodes::wait_for_warning;
use quorate_tests::ports::free_ports;
use quorate_tests::sum::{Sum, count_to, read_sum};
use quorate_tests::wait::eventually;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

const TIMEOUT: Duration = Duration::from_secs(90);

/// The data directories, ports and configuration of a test's machines. The three ports from
/// `first_seed` on are the seeds.
struct Fixture {
    directory: TempDir,
    ports: [u16; 8],
    first_seed: usize,
    config: DiscoveryConfig,
}

/// A running machine.
struct Running {
    discovery: Discovery,
    node: Node<Sum>,
}

fn secret() -> Secret {
    Secret::new([7; 32]).unwrap()
}

impl Fixture {
    fn new(replace_after: Option<Duration>) -> Self {
        let config = DiscoveryConfig::default()
            .secret(Some(secret()))
            .replace_after(replace_after);
        Self {
            directory: TempDir::new().unwrap(),
            ports: free_ports(),
            first_seed: 0,
            config,
        }
    }

    fn address(&self, port: usize) -> String {
        format!("127.0.0.1:{}", self.ports[port])
    }

    /// Starts the machine with the data directory `directory`, at the port with index `port`.
    async fn start(&self, directory: &str, port: usize) -> Running {
        let assigned = self.start_discovery(directory, port).await;
        self.start_node(directory, port, assigned).await
    }

    /// Starts the discovery of a machine, and waits for its assignment.
    async fn start_discovery(&self, directory: &str, port: usize) -> (Discovery, Assignment) {
        let directory = self.directory.path().join(directory);
        let address = self.address(port);
        let seeds = [0, 1, 2].map(|seed| self.address(self.first_seed + seed));
        // Retry, because the sockets of a stopped machine close asynchronously.
        let start = async || {
            self.config
                .clone()
                .start("site", &seeds, &address, &directory)
                .await
                .ok()
        };
        let discovery = eventually("the machine's port", start).await;
        let assignment = timeout(TIMEOUT, discovery.assignment())
            .await
            .expect("the assignment timed out")
            .unwrap();
        let is_own =
            |machine: &Machine| machine.node == Some(assignment.node) && machine.address == address;
        assert!(
            discovery.machines().iter().any(is_own),
            "`machines` lacks the assigned node"
        );
        (discovery, assignment)
    }

    /// Starts the node of a machine that has its assignment.
    async fn start_node(
        &self,
        directory: &str,
        port: usize,
        (discovery, assignment): (Discovery, Assignment),
    ) -> Running {
        let directory = self.directory.path().join(directory);
        let address = self.address(port);
        let listener = eventually("the machine's port", async || {
            Tcp::listen(&address).await.ok()
        })
        .await;
        // With `files_renumbered`, a copied directory behaves like a whole-disk image, which the storage
        // cannot detect.
        let log = FileLogConfig::default()
            .segment_bytes(1 << 20)
            .files_renumbered(true);
        let builder = Node::builder("site", assignment.node, assignment.members, Sum::default())
            .engine::<Raft>()
            .config(NodeConfig::default().request_timeout(TIMEOUT / 3))
            .storage(FileLog::open_with_config(directory, log).unwrap())
            .transport(
                listener
                    .with_peers(assignment.node, assignment.peers)
                    .with_secret(secret()),
            );
        let node = if assignment.joins {
            builder.join()
        } else {
            builder
        }
        .start()
        .unwrap();
        discovery.follow(&node).await;
        Running { discovery, node }
    }

    /// Copies the directory of a machine to `image`.
    fn take_image(&self, directory: &str) {
        copy_directory(
            &self.directory.path().join(directory),
            &self.directory.path().join("image"),
        );
    }

    /// Starts a cluster of three machines, and increments its sum to 1.
    async fn start_three(&self) -> [Running; 3] {
        let three_machines: [Running; 3] =
            tokio::join!(self.start("a", 0), self.start("b", 1), self.start("c", 2)).into();
        for running in &three_machines {
            running
                .until("the cluster", |members| {
                    members.members().all(|it| members.address(it).is_some())
                })
                .await;
        }
        count_to(&three_machines[0].node, 1).await;
        three_machines
    }
}

impl Running {
    fn id(&self) -> NodeId {
        self.node.status().node
    }

    async fn until(&self, what: &str, condition: impl Fn(&Membership) -> bool) {
        eventually(what, async || {
            self.node
                .members()
                .await
                .ok()
                .filter(|it| !it.is_joint() && condition(it))
        })
        .await;
    }

    async fn stop(self) {
        self.node.shutdown().await;
    }
}

#[tokio::test]
async fn machines_joining_concurrently_get_distinct_node_ids() {
    let fixture = Fixture::new(None);
    let three_machines = fixture.start_three().await;
    let more: [Running; 3] = tokio::join!(
        fixture.start("d", 3),
        fixture.start("e", 4),
        fixture.start("f", 5)
    )
    .into();
    for (running, port) in more.iter().zip(3..) {
        assert!(read_sum(&running.node).await >= 1);
        let members = eventually("the members", async || {
            three_machines[0].node.members().await.ok()
        })
        .await;
        assert_eq!(members.address(running.id()), Some(&*fixture.address(port)));
        assert_eq!((members.voters().len(), members.learners().len()), (3, 3));
    }
}

#[tokio::test]
async fn cluster_restarted_at_new_addresses_recovers() {
    let mut fixture = Fixture::new(None);
    fixture.config = fixture.config.follow_moves(true);
    for running in fixture.start_three().await {
        running.stop().await;
    }
    fixture.first_seed = 3; // as if the seeds' DNS names had moved too
    let three_machines = [
        fixture.start("a", 3).await,
        fixture.start("b", 4).await,
        fixture.start("c", 5).await,
    ];
    for (running, port) in three_machines.iter().zip(3..) {
        running
            .until("the machine's new address", |members| {
                members.address(running.id()) == Some(&fixture.address(port))
            })
            .await;
        assert!(read_sum(&running.node).await >= 1);
    }
}

#[tokio::test]
async fn new_machine_catches_up_with_members_that_moved_after_its_assignment() {
    let mut fixture = Fixture::new(None);
    fixture.config = fixture.config.follow_moves(true);
    let three_machines = fixture.start_three().await;
    let assigned = fixture.start_discovery("d", 6).await;
    for running in three_machines {
        running.stop().await;
    }
    fixture.first_seed = 4; // the new machine is one of the seeds
    let _moved = tokio::join!(
        fixture.start("a", 4),
        fixture.start("b", 5),
        fixture.start("c", 7)
    );
    let standby = fixture.start_node("d", 6, assigned).await;
    assert!(read_sum(&standby.node).await >= 1);
}

#[tokio::test]
async fn machine_leaving_is_replaced_and_never_suspected() {
    let fixture = Fixture::new(None);
    let mut three_machines = fixture.start_three().await;
    let standby = fixture.start("d", 3).await;
    assert!(read_sum(&standby.node).await >= 1);
    let leader = three_machines[0].node.wait_for_leader().await.unwrap();
    three_machines.sort_by_key(|running| running.id() != leader);
    let [leaver, survivor, killed] = three_machines;
    let left = leaver.id();
    let dead = killed.id();
    let has_left = async || {
        leaver
            .discovery
            .leave(&leaver.node)
            .await
            .ok()
            .or(leaver.node.status().removed.map(drop))
    };
    eventually("the leaver's removal", has_left).await;
    let sees_departure = async || {
        survivor
            .discovery
            .machines()
            .iter()
            .find(|machine| machine.has_left)
            .map(drop)
    };
    eventually("gossip about the departure", sees_departure).await;
    leaver.stop().await;
    survivor
        .until("the promotion", |members| {
            members.is_voter(standby.id()) && !members.contains(left)
        })
        .await;

    // This machine stops without leaving, so it must be suspected.
    killed.stop().await;
    let warning = format!("node {dead} at");
    let find_warning = async || {
        survivor
            .node
            .status()
            .warnings
            .into_iter()
            .find(|it| it.starts_with(&warning) && it.contains("suspected"))
    };
    eventually("the warning", find_warning).await;
    let is_long_silent =
        |it: &Machine| it.node == Some(dead) && it.suspected_for > Some(Duration::from_secs(3));
    let suspected = async || {
        Some(survivor.discovery.machines()).filter(|machines| machines.iter().any(is_long_silent))
    };
    let machines = eventually("the suspicion", suspected).await;
    let machine_of = |node| {
        machines
            .iter()
            .find(|machine| machine.node == Some(node))
            .unwrap()
    };
    assert!(
        machine_of(left).has_left && machine_of(left).suspected_for.is_none(),
        "{machines:?}"
    );
    let metrics = survivor.discovery.metrics_text();
    assert!(
        metrics.contains("quorate_discovery_machines{cluster=\"site\",state=\"left\"} 1\n"),
        "{metrics}"
    );
    let seconds = |node| {
        let series =
            format!("quorate_discovery_suspected_seconds{{cluster=\"site\",peer=\"{node}\"}} ");
        metrics
            .lines()
            .find_map(|line| line.strip_prefix(&series))
            .unwrap()
            .parse::<f64>()
            .unwrap()
    };
    assert!(seconds(dead) > 1.0 && seconds(left) < 0.1, "{metrics}");
}

#[tokio::test]
async fn replaced_machine_returns_as_standby() {
    let fixture = Fixture::new(Some(Duration::from_secs(10)));
    let [first, _second, third] = fixture.start_three().await;
    let standby = fixture.start("d", 3).await;
    let dead = third.id();
    third.stop().await;
    first
        .until("the replacement", |members| {
            members.is_voter(standby.id()) && !members.contains(dead)
        })
        .await;
    let third = fixture.start("c", 2).await;
    first
        .until("the replaced machine's return", |members| {
            members.learners() == [dead]
        })
        .await;
    count_to(&first.node, 3).await;
    assert!(read_sum(&third.node).await >= 3);
}

#[tokio::test]
async fn wiped_machine_becomes_new_voter() {
    let fixture = Fixture::new(Some(Duration::from_secs(10)));
    let [first, _second, third] = fixture.start_three().await;
    third.stop().await;
    let wiped = fixture.start("empty", 2).await;
    assert!(read_sum(&wiped.node).await >= 1);
    first
        .until("the wiped machine's promotion", |members| {
            members.is_voter(wiped.id()) && members.members().count() == 3
        })
        .await;
}

#[tokio::test]
async fn discovery_dropped_adds_warning_to_node_status() {
    let fixture = Fixture::new(None);
    let [Running { discovery, node }, _second, _third] = fixture.start_three().await;
    drop(discovery);
    let find_warning = async || {
        node.status()
            .warnings
            .into_iter()
            .find(|warning| warning.starts_with("discovery has ended"))
    };
    eventually("the warning", find_warning).await;
}

#[tokio::test]
async fn start_with_invalid_option_or_directory_names_it_in_error() {
    let fixture = Fixture::new(None);
    let start = async |config: DiscoveryConfig, directory: &str| {
        let directory = fixture.directory.path().join(directory);
        config
            .start("site", [fixture.address(0)], fixture.address(0), directory)
            .await
            .unwrap_err()
            .to_string()
    };
    let refusal = start(DiscoveryConfig::default().expected(0), "a").await;
    assert!(
        refusal.contains("expected") && refusal.contains("1000"),
        "{refusal}"
    );
    let refusal = start(
        DiscoveryConfig::default().replace_after(Some(Duration::ZERO)),
        "a",
    )
    .await;
    assert!(
        refusal.contains("replace_after") && refusal.contains("10"),
        "{refusal}"
    );
    fs::write(fixture.directory.path().join("file"), "").unwrap();
    let refusal = start(DiscoveryConfig::default(), "file/a").await;
    assert!(
        refusal.contains("file/a/discovery") && refusal.contains("check the directory"),
        "{refusal}"
    );
}

#[tokio::test]
async fn clone_of_running_machine_is_rejected_and_original_keeps_address() {
    let mut fixture = Fixture::new(None);
    fixture.config = fixture.config.follow_moves(true);
    let [first, _second, third] = fixture.start_three().await;
    third.stop().await;
    fixture.take_image("c");
    let original = fixture.start("c", 2).await;
    count_to(&original.node, 2).await;
    // A higher start counter makes gossip prefer the clone.
    fixture.start("image", 3).await.stop().await;
    let clone = fixture.start("image", 3).await;
    for running in [&first, &clone] {
        let warning = wait_for_warning(&running.node, "which runs on a copy of its disk").await;
        assert!(
            warning.contains(&format!("the member runs at {}", fixture.address(2))),
            "{warning}"
        );
        assert!(
            warning.contains(&format!("stop the process at {}", fixture.address(3))),
            "{warning}"
        );
    }
    let why = clone.node.status().why_no_leader().unwrap();
    assert!(why.starts_with("two processes call themselves"), "{why}");
    count_to(&original.node, 5).await;

    clone.stop().await;
    let is_original = |it: &Machine| {
        it.node == Some(original.id()) && it.address == fixture.address(2) && it.is_alive()
    };
    sleep(Duration::from_millis(500)).await; // for the last record of the clone to spread
    eventually("gossip of the original", async || {
        first.discovery.machines().into_iter().find(is_original)
    })
    .await;
    assert_eq!(
        first.node.members().await.unwrap().address(original.id()),
        Some(&*fixture.address(2))
    );
}

#[tokio::test]
async fn old_image_at_new_address_waits_for_operator_by_default() {
    let fixture = Fixture::new(None);
    let [first, second, third] = fixture.start_three().await;
    third.stop().await;
    fixture.take_image("c");
    let third = fixture.start("c", 2).await;
    second.stop().await;
    count_to(&first.node, 22).await;
    tokio::join!(first.stop(), third.stop());

    let image = fixture.start("image", 3).await;
    let second = fixture.start("b", 1).await;
    let find_problem = async || {
        let problems = second.node.health_report().await.ok()?.problems;
        problems
            .iter()
            .map(ToString::to_string)
            .find(|text| text.contains("discovery follows no moves"))
    };
    let warning = eventually("the problem", find_problem).await;
    assert!(
        warning.contains(&format!(
            "quorate address {} {}",
            image.id(),
            fixture.address(3)
        )),
        "{warning}"
    );
    let reads = [&second, &image]
        .map(|running| timeout(Duration::from_secs(5), running.node.read(|sum| sum.0)));
    let [one, other] = reads;
    let reads: [_; 2] = tokio::join!(one, other).into();
    assert!(
        !reads.iter().any(|read| matches!(read, Ok(Ok(_)))),
        "{reads:?}"
    );

    // The operator has found the most recent disk, and confirms its new address.
    image.stop().await;
    let first = fixture.start("a", 0).await;
    assert!(read_sum(&second.node).await >= 22);
    let moved = fixture.start("c", 4).await;
    eventually("the new address", async || {
        first
            .node
            .set_address(moved.id(), &fixture.address(4))
            .await
            .ok()
    })
    .await;
    assert!(read_sum(&moved.node).await >= 22);
}

#[tokio::test]
async fn discovery_after_close_starts_again_on_same_port_and_directory() {
    let fixture = Fixture::new(None);
    let address = fixture.address(0);
    let mut closed = Vec::new();
    for _ in 0..5 {
        let config = fixture.config.clone();
        let discovery = config.start("site", [&address], &address, fixture.directory.path());
        let discovery = discovery.await.unwrap();
        discovery.close().await;
        closed.push(discovery);
    }
    closed[0].assignment().await.unwrap_err();
}
