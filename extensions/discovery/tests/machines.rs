//! Machines with real nodes, sockets and files, in one process.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::time::Duration;

use quorate::{FileLog, FileLogConfig, Membership, Node, NodeConfig, NodeId, Raft, Secret, Tcp};
use quorate_discovery::{Discovery, DiscoveryConfig, Machine};
use tempfile::TempDir;
use tests::ports::free_ports;
use tests::sum::Sum;
use tokio::time::{sleep, timeout};

const PATIENCE: Duration = Duration::from_secs(90);

/// The folders of the machines, and the ports that they may have. Three of these are the seeds.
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

    /// Starts the machine that has this folder, at one of the ports.
    async fn start(&self, folder: &str, port: usize) -> Running {
        let (folder, address) = (self.folder.path().join(folder), self.address(port));
        let seeds = [0, 1, 2].map(|seed| self.address(self.first_seed + seed));
        // The sockets of a machine that was stopped here close a moment later.
        let start = async || self.config.clone().start("site", &seeds, &address, &folder).await.ok();
        let discovery = eventually("its port", start).await;
        let place = timeout(PATIENCE, discovery.assignment()).await.expect("it gets a place").unwrap();
        let listener = eventually("its port", async || Tcp::listen(&address).await.ok()).await;
        let builder = Node::builder("site", place.node, place.members, Sum::default())
            .engine::<Raft>()
            .config(NodeConfig::default().request_deadline(PATIENCE / 3))
            .storage(
                FileLog::open_with_config(folder, FileLogConfig::default().segment_bytes(1 << 20)).unwrap(),
            )
            .transport(listener.with_peers(place.node, place.peers).with_secret(secret()));
        let node = if place.joins { builder.join() } else { builder }.start().unwrap();
        discovery.follow(&node).await;
        Running { discovery, node }
    }

    /// A cluster that has counted to 1.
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

    /// Adds until the sum is at least this. A busy machine may leave the outcome of a write unknown.
    async fn count_to(&self, sum: u64) {
        while self.sum().await < sum {
            let _ = self.node.propose(1).await;
        }
    }

    async fn sum(&self) -> u64 {
        eventually("a read", async || self.node.read(|sum| sum.0).await.ok()).await
    }

    async fn stop(self) {
        self.node.shutdown().await;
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
    site.first_seed = 3; // as names of seeds would follow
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

    // This one falls silent later, and is suspected.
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
    std::fs::write(site.folder.path().join("file"), "").unwrap();
    let refusal = start(DiscoveryConfig::default(), "file/a").await;
    assert!(refusal.contains("file/a/discovery") && refusal.contains("check the folder"), "{refusal}");
}
