//! [`Proxied`]: three nodes with in-memory logs, and a fault-injecting proxy in every TCP
//! connection.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use quorate::Error;
use quorate::config::TcpConfig;
use quorate::transport::PeerConnection;
use quorate_tests::ledger::Ledger;
use quorate_tests::proxy::{Fault, Wire};
use quorate_tests::selected::{self, Selected};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, TcpNetwork, TestCluster};
use tokio::time::timeout;

/// A three-node cluster that tracks its acknowledged writes.
pub(crate) struct Proxied {
    cluster: TestCluster<Ledger>,
    wires: BTreeMap<(u64, u64), Wire>,
    next: u64,
    answered: Vec<u64>,
}

const MEMBERS: [u64; 3] = [1, 2, 3];

impl Proxied {
    pub(crate) async fn start() -> Self {
        let network = TcpNetwork::new(MEMBERS);
        let mut wires = BTreeMap::new();
        let mut peers: BTreeMap<u64, Vec<_>> = BTreeMap::new();
        for (from, to) in MEMBERS
            .iter()
            .flat_map(|from| MEMBERS.map(|to| (*from, to)))
        {
            let wire = Wire::to(network.address(to));
            peers.entry(from).or_default().push((to, wire.address()));
            wires.insert((from, to), wire);
        }
        // Detect a dead peer within 1 s.
        let config = TcpConfig::default().idle_timeout(Duration::from_secs(1));
        let setup = ClusterSetup::<Selected>::new("chaos", MEMBERS).transports(move |id| {
            network
                .listen(id)
                .with_peers(id, &peers[&id])
                .with_config(config.clone())
        });
        println!("engine {}", selected::name());
        let mut proxied = Self {
            cluster: setup.start(Ledger::default),
            wires,
            next: 0,
            answered: Vec::new(),
        };
        proxied.write(1).await;
        proxied
    }

    pub(crate) fn wire(&self, from: u64, to: u64) -> &Wire {
        &self.wires[&(from, to)]
    }

    pub(crate) fn connections(&self, id: u64) -> Vec<PeerConnection> {
        self.cluster.node(id).status().connections
    }

    /// Injects `fault` into all connections to and from `victim`.
    pub(crate) fn inject_fault(&self, victim: u64, fault: Fault) {
        let wires = self
            .wires
            .iter()
            .filter(|((from, to), _)| *from == victim || *to == victim);
        wires.for_each(|(_, wire)| wire.set(fault));
    }

    pub(crate) fn heal(&self) {
        self.wires.values().for_each(|wire| wire.set(Fault::None));
    }

    /// Completes `count` writes. A failed write is retried on the next node.
    pub(crate) async fn write(&mut self, count: usize) {
        for at in 0..count {
            let mut node = at as u64 % 3 + 1;
            while !self.try_write(node).await {
                node = node % 3 + 1;
            }
        }
    }

    /// Writes round-robin until `time` has passed and at least one write is acknowledged.
    pub(crate) async fn write_for(&mut self, time: Duration) {
        let begun = Instant::now();
        let answered = self.answered.len();
        for node in MEMBERS.into_iter().cycle() {
            self.try_write(node).await;
            if begun.elapsed() >= time && self.answered.len() > answered {
                return;
            }
        }
    }

    /// Completes `count` writes on `node`.
    pub(crate) async fn write_at(&mut self, node: u64, count: usize) {
        for _ in 0..count {
            while !self.try_write(node).await {}
        }
    }

    /// Proposes a single write that is not tracked, and returns its result.
    pub(crate) async fn propose(&self, node: u64) -> Result<u64, Error> {
        self.cluster.node(node).propose((0, Vec::new())).await
    }

    /// Writes a new number, and returns true if it is acknowledged. A number is never reused, even
    /// after a failure.
    async fn try_write(&mut self, node: u64) -> bool {
        self.next += 1;
        let write = self.cluster.node(node).propose((self.next, vec![7; 100]));
        // Use a short timeout, so that the caller soon tries another node.
        let is_answered = matches!(timeout(Duration::from_millis(500), write).await, Ok(Ok(_)));
        if is_answered {
            self.answered.push(self.next);
        }
        is_answered
    }

    /// Asserts that every acknowledged write was applied exactly once, and that the nodes agree.
    pub(crate) async fn assert_converged(&mut self) {
        self.write(1).await;
        let mut contents = Vec::new();
        for node in self.cluster.nodes() {
            contents.push(
                eventually("a read", async || {
                    node.read(|ledger| ledger.0.clone()).await
                })
                .await,
            );
        }
        assert!(
            BTreeSet::from_iter(&contents[0]).len() == contents[0].len(),
            "something was written twice: {contents:?}"
        );
        let missing = self
            .answered
            .iter()
            .find(|number| !contents[0].contains(number));
        assert_eq!(missing, None, "answered, and lost");
        // An abandoned write may still be committed between two reads, but then on all nodes.
        assert!(contents[2].starts_with(&contents[0]), "two nodes differ");
    }
}

/// Runs `test` on a new cluster, with the IDs of the leader and a follower. Then removes all faults
/// and checks convergence.
pub(crate) fn on_a_cluster(test: impl AsyncFnOnce(&mut Proxied, u64, u64)) {
    quorate_tests::in_time(180, async {
        let mut proxied = Proxied::start().await;
        let [leader, follower] = proxied.cluster.roles().await;
        test(&mut proxied, leader, follower).await;
        proxied.heal();
        proxied.assert_converged().await;
    });
}
