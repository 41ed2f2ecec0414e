//! [`Ledger`]: the state machine of this suite, and functions that start clusters with it.

use std::time::Duration;

use quorate::config::FileLogConfig;
use quorate::engine::Engine;
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::storage::LogStorage;
use quorate::transport::Transport;
use quorate::{
    ApplyContext, Error, FileLog, Node, NodeConfig, NodeId, StateMachine, Tcp, snapshot_with_serde,
};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use tests::ports::free_ports;

/// A state machine that appends numbers to a list. [`SLOW`] and [`FATAL`] have side effects.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Ledger(pub Vec<u64>);

/// A number whose apply takes longer than the default maximum election timeout.
pub(crate) const SLOW: u64 = 1_000_001;
/// A number whose apply panics.
pub(crate) const FATAL: u64 = 1_000_002;

impl StateMachine for Ledger {
    type Command = (u64, Vec<u8>);
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, (number, _padding): (u64, Vec<u8>)) -> u64 {
        if number == SLOW {
            std::thread::sleep(Duration::from_millis(2200));
        }
        assert!(number != FATAL, "this number is fatal");
        self.0.push(number);
        self.0.len() as u64
    }

    snapshot_with_serde!(nonblocking);
}

/// Returns a log configuration with 1 MiB segments. Zero-filling a default segment takes long enough for a leader to lose its quorum.
pub(crate) fn short_segments() -> FileLogConfig {
    FileLogConfig::default().segment_bytes(1 << 20)
}

/// Returns a command that appends `number`.
pub(crate) fn number(number: u64) -> (u64, Vec<u8>) {
    (number, Vec::new())
}

/// Returns the reason of an [`Error::Refused`]. Panics on any other result.
#[track_caller]
pub(crate) fn refusal(answer: Result<(), Error>) -> String {
    match answer {
        Err(Error::Refused { reason }) => reason,
        other => panic!("not refused: {other:?}"),
    }
}

/// Starts 3 nodes with in-memory logs.
pub(crate) fn in_memory<E: Engine>(config: &NodeConfig) -> [Node<Ledger>; 3] {
    on_network::<E>(&LocalNetwork::new(), config)
}

/// Starts 3 nodes with in-memory logs on `network`, which the test can partition.
pub(crate) fn on_network<E: Engine>(network: &LocalNetwork, config: &NodeConfig) -> [Node<Ledger>; 3] {
    [1, 2, 3].map(|id| member::<E, _>(network, id, MemoryLog::new(), config))
}

/// Starts 3 nodes with in-memory logs, and waits until node 1 leads. Nodes 2 and 3 have election and request timeouts of 1 hour.
pub(crate) async fn led_by_node_1<E: Engine>() -> [Node<Ledger>; 3] {
    let (network, hour) = (LocalNetwork::new(), Duration::from_secs(3600));
    let slow_elections =
        NodeConfig::default().election_timeout_min(hour).election_timeout_max(hour).request_deadline(hour);
    let start = |id, config: &NodeConfig| member::<E, _>(&network, id, MemoryLog::new(), config);
    let nodes = [start(1, &NodeConfig::default()), start(2, &slow_elections), start(3, &slow_elections)];
    // The first election needs no timeout, so another node wins it if the machine is busy.
    while nodes[0].wait_for_leader().await.unwrap() != NodeId(1) {
        let _ = nodes[0].transfer_leadership(Some(NodeId(1))).await;
    }
    nodes
}

/// Starts node `id` of a 3-node cluster on `log`.
pub(crate) fn member<E: Engine, L: LogStorage>(
    network: &LocalNetwork,
    id: u64,
    log: L,
    config: &NodeConfig,
) -> Node<Ledger> {
    node_of::<E>(&[1, 2, 3], id, log, network.transport(id), config)
}

/// Starts node `id` of a cluster with the initial `members`.
pub(crate) fn node_of<E: Engine>(
    members: &[u64],
    id: u64,
    log: impl LogStorage,
    transport: impl Transport,
    config: &NodeConfig,
) -> Node<Ledger> {
    let node = Node::builder("ledger", id, members.to_vec(), Ledger::default())
        .storage(log)
        .transport(transport)
        .engine::<E>()
        .config(config.clone())
        .start()
        .unwrap();
    assert_eq!(node.status().engine, E::NAME);
    node
}

/// Starts a single-node cluster.
pub(crate) fn single_node<E: Engine>(log: impl LogStorage, config: &NodeConfig) -> Node<Ledger> {
    node_of::<E>(&[1], 1, log, LocalNetwork::new().transport(1), config)
}

/// A 3-node cluster over TCP, with logs in files.
pub(crate) struct OnDisk {
    /// The parent of the data directories, which are named after the node IDs.
    pub(crate) dir: TempDir,
    config: NodeConfig,
    peers: Vec<(u64, String)>,
    nodes: Vec<Option<Node<Ledger>>>,
}

impl OnDisk {
    pub(crate) async fn start<E: Engine>(config: NodeConfig) -> Self {
        let addresses = free_ports::<3>().map(|port| format!("127.0.0.1:{port}"));
        let (dir, peers) = (tempfile::tempdir().unwrap(), (1..).zip(addresses).collect());
        let mut cluster = Self { dir, config, peers, nodes: vec![None, None, None] };
        cluster.restart_all::<E>().await;
        cluster
    }

    pub(crate) async fn restart<E: Engine>(&mut self, id: u64) {
        let listener = Tcp::listen(self.peers[id as usize - 1].1.as_str()).await.unwrap();
        let log = FileLog::open_with_config(self.dir.path().join(id.to_string()), short_segments()).unwrap();
        let node =
            node_of::<E>(&[1, 2, 3], id, log, listener.with_peers(id, self.peers.clone()), &self.config);
        self.nodes[id as usize - 1] = Some(node);
    }

    /// Stops the running nodes, and starts all nodes.
    pub(crate) async fn restart_all<E: Engine>(&mut self) {
        self.stop_all().await;
        for id in 1..=3 {
            self.restart::<E>(id).await;
        }
    }

    pub(crate) async fn stop(&mut self, id: u64) {
        if let Some(node) = self.nodes[id as usize - 1].take() {
            node.shutdown().await;
        }
    }

    pub(crate) async fn stop_all(&mut self) {
        for id in 1..=3 {
            self.stop(id).await;
        }
    }

    /// Returns the IDs of the leader and of a follower.
    pub(crate) async fn leader_and_follower(&self) -> (u64, u64) {
        let leader = self.node(1).wait_for_leader().await.unwrap().0;
        (leader, leader % 3 + 1)
    }

    pub(crate) fn node(&self, id: u64) -> &Node<Ledger> {
        self.nodes[id as usize - 1].as_ref().expect("the node runs")
    }
}

/// Returns the leader among `nodes`, after it has committed the number 0.
pub(crate) async fn leader(nodes: &[Node<Ledger>]) -> Node<Ledger> {
    let id = nodes[0].wait_for_leader().await.unwrap();
    let leader = nodes.iter().find(|node| node.id() == id).unwrap().clone();
    leader.propose(number(0)).await.unwrap();
    leader
}
