//! Integration tests with real nodes, sockets and files, in a single process.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate::{
    FileLog, FileLogConfig, Membership, Node, NodeConfig, NodeId, Raft, RecoveryMode, Secret, Tcp,
};
use quorate_discovery::{Discovery, DiscoveryConfig, Machine};
use tempfile::TempDir;
use tests::ports::free_ports;
use tests::sum::Sum;
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(90);

/// The data directories, ports and configuration of a test's machines. The 3 ports from `first_seed` on are the seeds.
struct Site {
    folder: TempDir,
    ports: [u16; 8],
    first_seed: usize,
    config: DiscoveryConfig,
}

struct Running {
    discovery: Discovery,
    node: Node<Sum>,
}

fn secret() -> Secret {
    Secret::new([7; 32]).unwrap()
}

impl Site {
    fn new(replace_after: Option<Duration>) -> Self {
        let config = DiscoveryConfig::default().secret(Some(secret())).replace_after(replace_after);
        Self { folder: TempDir::new().unwrap(), ports: free_ports(), first_seed: 0, config }
    }

    fn address(&self, port: usize) -> String {
        format!("127.0.0.1:{}", self.ports[port])
    }

    /// Starts the machine with the data directory `directory`, at the port with index `port`.
    async fn start(&self, folder: &str, port: usize) -> Running {
        let (folder, address) = (self.folder.path().join(folder), self.address(port));
        let seeds = [0, 1, 2].map(|seed| self.address(self.first_seed + seed));
        // Retry, because the sockets of a stopped machine close asynchronously.
        let start = async || self.config.clone().start("site", &seeds, &address, &folder).await.ok();
        let discovery = eventually("its port", start).await;
        let place = timeout(PATIENCE, discovery.assignment()).await.expect("it gets a place").unwrap();
        let is_own = |machine: &Machine| machine.node == Some(place.node) && machine.address == address;
        assert!(discovery.machines().iter().any(is_own), "`machines` lacks the assigned node");
        let listener = eventually("its port", async || Tcp::listen(&address).await.ok()).await;
        // With `AcceptMoved`, a copied directory behaves like a whole-disk image, which the storage cannot detect.
        let log = FileLogConfig::default().segment_bytes(1 << 20).confirmed(RecoveryMode::AcceptMoved);
        let builder = Node::builder("site", place.node, place.members, Sum::default())
            .engine::<Raft>()
            .config(NodeConfig::default().request_deadline(PATIENCE / 3))
            .storage(FileLog::open_with_config(folder, log).unwrap())
            .transport(listener.with_peers(place.node, place.peers).with_secret(secret()));
        let node = if place.joins { builder.join() } else { builder }.start().unwrap();
        discovery.follow(&node).await;
        Running { discovery, node }
    }

    /// Copies the directory of a machine to `image`.
    fn take_image(&self, folder: &str) {
        copy(&self.folder.path().join(folder), &self.folder.path().join("image"));
    }

    /// Starts a cluster of 3 machines, and increments its sum to 1.
    async fn three(&self) -> [Running; 3] {
        let three: [Running; 3] =
            tokio::join!(self.start("a", 0), self.start("b", 1), self.start("c", 2)).into();
        for running in &three {
            running
                .until("the cluster", |members| members.members().all(|it| members.address(it).is_some()))
                .await;
        }
        three[0].count_to(1).await;
        three
    }
}

impl Running {
    fn id(&self) -> NodeId {
        self.node.status().node
    }

    async fn until(&self, what: &str, is_so: impl Fn(&Membership) -> bool) {
        eventually(what, async || self.node.members().await.ok().filter(|it| !it.is_joint() && is_so(it)))
            .await;
    }

    /// Increments until the sum is at least `sum`. On an overloaded machine, the outcome of a write may be unknown.
    async fn count_to(&self, sum: u64) {
        while self.sum().await < sum {
            let _ = self.node.propose(1).await;
        }
    }

    async fn sum(&self) -> u64 {
        eventually("a read", async || self.node.read(|sum| sum.0).await.ok()).await
    }

    async fn note_with(&self, words: &str) -> String {
        eventually(words, async || self.node.status().notes.into_iter().find(|note| note.contains(words)))
            .await
    }

    async fn stop(self) {
        self.node.shutdown().await;
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        if entry.path().is_dir() { copy(&entry.path(), &to) } else { _ = fs::copy(entry.path(), to).unwrap() }
    }
}

async fn eventually<A>(what: &str, attempt: impl AsyncFn() -> Option<A>) -> A {
    let attempts = async {
        loop {
            if let Some(found) = attempt().await {
                return found;
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(PATIENCE, attempts).await.unwrap_or_else(|_| panic!("waited in vain for {what}"))
}

#[tokio::test]
async fn machines_that_join_at_once_get_a_node_each() {
    let site = Site::new(None);
    let three = site.three().await;
    let more: [Running; 3] = tokio::join!(site.start("d", 3), site.start("e", 4), site.start("f", 5)).into();
    for (running, port) in more.iter().zip(3..) {
        assert!(running.sum().await >= 1);
        let members = eventually("the members", async || three[0].node.members().await.ok()).await;
        assert_eq!(members.address(running.id()), Some(&*site.address(port)));
        assert_eq!((members.voters().len(), members.learners().len()), (3, 3));
    }
}

#[tokio::test]
async fn a_cluster_whose_machines_all_return_elsewhere_one_after_the_other_serves_again() {
    let mut site = Site::new(None);
    for running in site.three().await {
        running.stop().await;
    }
    site.first_seed = 3; // as if the seeds' DNS names had moved too
    let three = [site.start("a", 3).await, site.start("b", 4).await, site.start("c", 5).await];
    for (running, port) in three.iter().zip(3..) {
        running
            .until("its address", |members| members.address(running.id()) == Some(&site.address(port)))
            .await;
        assert!(running.sum().await >= 1);
    }
}

#[tokio::test]
async fn a_machine_that_leaves_is_succeeded_and_never_suspected() {
    let site = Site::new(None);
    let mut three = site.three().await;
    let stand_by = site.start("d", 3).await;
    assert!(stand_by.sum().await >= 1);
    let leader = three[0].node.wait_for_leader().await.unwrap();
    three.sort_by_key(|running| running.id() != leader);
    let [leaver, stays, killed] = three;
    let (left, dead) = (leaver.id(), killed.id());
    let has_left =
        async || leaver.discovery.leave(&leaver.node).await.ok().or(leaver.node.status().removed.map(drop));
    eventually("its removal", has_left).await;
    let is_told = async || stays.discovery.machines().iter().find(|machine| machine.has_left).map(drop);
    eventually("the news of it", is_told).await;
    leaver.stop().await;
    stays.until("the promotion", |members| members.is_voter(stand_by.id()) && !members.contains(left)).await;

    // This machine stops without leaving, so it must be suspected.
    killed.stop().await;
    let note = format!("node {dead} at");
    let is_noted = async || {
        stays.node.status().notes.into_iter().find(|it| it.starts_with(&note) && it.contains("suspected"))
    };
    eventually("the note", is_noted).await;
    let is_long_silent =
        |it: &Machine| it.node == Some(dead) && it.suspected_for > Some(Duration::from_secs(3));
    let suspected =
        async || Some(stays.discovery.machines()).filter(|machines| machines.iter().any(is_long_silent));
    let machines = eventually("the suspicion", suspected).await;
    let of = |node| machines.iter().find(|machine| machine.node == Some(node)).unwrap();
    assert!(of(left).has_left && of(left).suspected_for.is_none(), "{machines:?}");
    let metrics = stays.discovery.metrics_text();
    assert!(metrics.contains("quorate_discovery_machines{cluster=\"site\",state=\"left\"} 1\n"), "{metrics}");
    let seconds = |node| {
        let series = format!("quorate_discovery_suspected_seconds{{cluster=\"site\",peer=\"{node}\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&series)).unwrap().parse::<f64>().unwrap()
    };
    assert!(seconds(dead) > 1.0 && seconds(left) < 0.1, "{metrics}");
}

#[tokio::test]
async fn a_machine_that_was_replaced_returns_as_a_standby() {
    let site = Site::new(Some(Duration::from_secs(10)));
    let [first, _second, third] = site.three().await;
    let (stand_by, dead) = (site.start("d", 3).await, third.id());
    third.stop().await;
    first
        .until("the replacement", |members| members.is_voter(stand_by.id()) && !members.contains(dead))
        .await;
    let third = site.start("c", 2).await;
    first.until("its return", |members| members.learners() == [dead]).await;
    first.count_to(3).await;
    assert!(third.sum().await >= 3);
}

#[tokio::test]
async fn a_machine_that_lost_its_disk_becomes_a_new_voter() {
    let site = Site::new(Some(Duration::from_secs(10)));
    let [first, _second, third] = site.three().await;
    third.stop().await;
    let wiped = site.start("empty", 2).await;
    assert!(wiped.sum().await >= 1);
    first.until("its vote", |members| members.is_voter(wiped.id()) && members.members().count() == 3).await;
}

#[tokio::test]
async fn a_node_that_goes_on_without_discovery_says_so() {
    let site = Site::new(None);
    let [Running { discovery, node }, _second, _third] = site.three().await;
    drop(discovery);
    let noted = async || node.status().notes.into_iter().find(|note| note.starts_with("discovery has ended"));
    eventually("the note", noted).await;
}

#[tokio::test]
async fn options_and_folders_that_cannot_work_are_refused_by_name() {
    let site = Site::new(None);
    let start = async |config: DiscoveryConfig, folder: &str| {
        let folder = site.folder.path().join(folder);
        config.start("site", [site.address(0)], site.address(0), folder).await.unwrap_err().to_string()
    };
    let refusal = start(DiscoveryConfig::default().expected(0), "a").await;
    assert!(refusal.contains("expected") && refusal.contains("1000"), "{refusal}");
    let refusal = start(DiscoveryConfig::default().replace_after(Some(Duration::ZERO)), "a").await;
    assert!(refusal.contains("replace_after") && refusal.contains("10"), "{refusal}");
    fs::write(site.folder.path().join("file"), "").unwrap();
    let refusal = start(DiscoveryConfig::default(), "file/a").await;
    assert!(refusal.contains("file/a/discovery") && refusal.contains("check the folder"), "{refusal}");
}

#[tokio::test]
async fn clone_of_a_running_machine_is_refused_and_the_original_keeps_its_address() {
    let site = Site::new(None);
    let [first, _second, third] = site.three().await;
    third.stop().await;
    site.take_image("c");
    let original = site.start("c", 2).await;
    original.count_to(2).await;
    // A higher start counter makes gossip prefer the clone.
    site.start("image", 3).await.stop().await;
    let clone = site.start("image", 3).await;
    for running in [&first, &clone] {
        let note = running.note_with("which runs on a copy of its disk").await;
        assert!(note.contains(&format!("the member runs at {}", site.address(2))), "{note}");
        assert!(note.contains(&format!("stop the process at {}", site.address(3))), "{note}");
    }
    let why = clone.node.status().why_no_leader().unwrap();
    assert!(why.starts_with("two processes call themselves"), "{why}");
    original.count_to(5).await;

    clone.stop().await;
    let is_original =
        |it: &Machine| it.node == Some(original.id()) && it.address == site.address(2) && it.is_alive();
    sleep(Duration::from_millis(500)).await; // for the last record of the clone to spread
    eventually("gossip of the original", async || first.discovery.machines().into_iter().find(is_original))
        .await;
    assert_eq!(first.node.members().await.unwrap().address(original.id()), Some(&*site.address(2)));
}

#[tokio::test]
async fn older_image_at_a_new_address_waits_for_the_operator_if_moves_are_not_followed() {
    let mut site = Site::new(None);
    site.config = site.config.follow_moves(false);
    let [first, second, third] = site.three().await;
    third.stop().await;
    site.take_image("c");
    let third = site.start("c", 2).await;
    second.stop().await;
    first.count_to(22).await;
    tokio::join!(first.stop(), third.stop());

    let image = site.start("image", 3).await;
    let second = site.start("b", 1).await;
    let note = second.note_with("discovery follows no moves").await;
    assert!(note.contains(&format!("quorate address {} {}", image.id(), site.address(3))), "{note}");
    let reads =
        [&second, &image].map(|running| timeout(Duration::from_secs(5), running.node.read(|sum| sum.0)));
    let [one, other] = reads;
    let reads: [_; 2] = tokio::join!(one, other).into();
    assert!(!reads.iter().any(|read| matches!(read, Ok(Ok(_)))), "{reads:?}");

    // The operator has found the most recent disk, and confirms its new address.
    image.stop().await;
    let first = site.start("a", 0).await;
    assert!(second.sum().await >= 22);
    let moved = site.start("c", 4).await;
    eventually("the new address", async || first.node.set_address(moved.id(), &site.address(4)).await.ok())
        .await;
    assert!(moved.sum().await >= 22);
}
