//! [`InProcessCluster`]: an in-process cluster, and the workloads that the benchmarks run on it.

use std::path::Path;
use std::time::Duration;

use quorate::engine::Engine;
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::machine::{Payload, Raw};
use quorate::{FileLog, Node, NodeConfig, Tcp};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::Failure;
use super::load::{Outcome, closed_loop};
use super::sink::Sink;
use super::slow_disk::{DiskFaults, SlowDisk};

/// The engine that benchmarks use by default: Raft, even if another engine's feature is enabled for
/// a comparison.
#[cfg(feature = "raft")]
pub type MeasuredEngine = quorate::Raft;
/// The engine that benchmarks use by default in a build without Raft.
#[cfg(not(feature = "raft"))]
pub type MeasuredEngine = quorate::engine::DefaultEngine;

/// Default size of a command, in bytes.
pub const PAYLOAD_BYTES: usize = 256;

/// A running cluster in this process, with a known leader.
pub struct InProcessCluster {
    nodes: Vec<Node<Sink>>,
    leader: usize,
    disks: Vec<DiskFaults>,
    _dir: TempDir,
}

impl InProcessCluster {
    /// Starts `count` nodes with in-memory logs and an in-process network.
    pub async fn in_memory(count: u64) -> Result<Self, Failure> {
        let network = LocalNetwork::new();
        let started: Result<Vec<_>, _> = (1..=count)
            .map(|id| {
                Node::builder("bench", id, 1..=count, Sink::default())
                    .storage(MemoryLog::new())
                    .transport(network.transport(id))
                    .engine::<MeasuredEngine>()
                    .start()
            })
            .collect();
        Self::wait_until_ready(started?, Vec::new(), tempfile::tempdir()?).await
    }

    /// Starts `count` nodes with loopback TCP and file logs on one disk. Each batch is synced.
    pub async fn durable(count: u64) -> Result<Self, Failure> {
        Self::durable_with::<MeasuredEngine>(count, NodeConfig::default()).await
    }

    /// Starts a cluster like [`durable`](Self::durable), with the engine `E` and `config`.
    pub async fn durable_with<E: Engine>(count: u64, config: NodeConfig) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let mut listeners = Vec::new();
        for _ in 0..count {
            listeners.push(Tcp::listen("127.0.0.1:0").await?);
        }
        let peers: Vec<_> = (1..)
            .zip(&listeners)
            .map(|(id, it)| (id, it.local_addr().to_string()))
            .collect();
        let mut nodes = Vec::new();
        let mut disks = Vec::new();
        for (id, listener) in (1_u64..).zip(listeners) {
            let disk = DiskFaults::default();
            let log = FileLog::open(dir.path().join(id.to_string()))?;
            let node = Node::builder("bench", id, 1..=count, Sink::default())
                .storage(SlowDisk::new(log, disk.clone()))
                .transport(listener.with_peers(id, peers.clone()))
                .engine::<E>()
                .config(config.clone());
            nodes.push(node.start()?);
            disks.push(disk);
        }
        for id in 1..=count {
            wait_for_preallocation(&dir.path().join(id.to_string())).await?;
        }
        Self::wait_until_ready(nodes, disks, dir).await
    }

    /// Waits for a leader and a first committed write, and returns the cluster.
    async fn wait_until_ready(
        nodes: Vec<Node<Sink>>,
        disks: Vec<DiskFaults>,
        dir: TempDir,
    ) -> Result<Self, Failure> {
        let leader = nodes[0].wait_for_leader().await?;
        let leader = nodes
            .iter()
            .position(|node| node.id() == leader)
            .ok_or("the leader is not a node of the cluster")?;
        nodes[leader].propose(command(PAYLOAD_BYTES)?).await?;
        Ok(Self {
            nodes,
            leader,
            disks,
            _dir: dir,
        })
    }

    /// Returns the node that was the leader when the cluster started.
    pub fn leader(&self) -> &Node<Sink> {
        &self.nodes[self.leader]
    }

    /// Returns the fault injection handle of the leader's disk.
    pub fn leader_disk(&self) -> &DiskFaults {
        &self.disks[self.leader]
    }

    /// Returns the fault injection handle of a follower's disk.
    pub fn follower_disk(&self) -> &DiskFaults {
        &self.disks[(self.leader + 1) % self.disks.len()]
    }

    /// Measures closed-loop writes at the leader. Each client proposes `batch` commands of `bytes`
    /// bytes per call.
    pub async fn writes(
        &self,
        clients: usize,
        batch: usize,
        bytes: usize,
        time: Duration,
    ) -> Result<Outcome, Failure> {
        let leader = self.leader().clone();
        let command = command(bytes)?;
        let mut outcome = if batch == 1 {
            closed_loop(clients, time, 1, move |_| {
                let written = leader.propose(command.clone());
                async move { written.await.map(drop) }
            })
            .await?
        } else {
            closed_loop(clients, time, 1, move |_| {
                let written = leader.propose_batch(std::iter::repeat_n(command.clone(), batch));
                async move { written.await.map(drop) }
            })
            .await?
        };
        #[allow(clippy::cast_precision_loss)] // an approximate value suffices
        let commands = batch as f64;
        outcome.per_second *= commands;
        Ok(outcome)
    }

    /// Measures closed-loop linearizable reads at the leader.
    pub async fn reads(&self, clients: usize, time: Duration) -> Result<Outcome, Failure> {
        let leader = self.leader().clone();
        let outcome = closed_loop(clients, time, 1, move |_| {
            let read = leader.read(|sink| sink.0);
            async move { read.await.map(drop) }
        });
        Ok(outcome.await?)
    }

    /// Shuts down all nodes gracefully.
    pub async fn stop(self) {
        for node in &self.nodes {
            node.shutdown().await;
        }
    }
}

/// Waits until the new log in `directory` has preallocated its next segment. That one-time write of
/// zeros would distort measurements.
pub(crate) async fn wait_for_preallocation(directory: &Path) -> Result<(), Failure> {
    // A new log has a header-only segment 1 and writes to segment 2, so segment 3 is the
    // preallocated file.
    let is_next_segment =
        |file: std::fs::DirEntry| file.file_name().to_string_lossy().ends_with("3.wal");
    let filled = async {
        while !std::fs::read_dir(directory)?.flatten().any(is_next_segment) {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    timeout(Duration::from_secs(300), filled).await?
}

/// Returns a command of `bytes` bytes.
pub fn command(bytes: usize) -> Result<Raw, Failure> {
    Ok(Raw::decode(vec![7; bytes].into())?)
}
