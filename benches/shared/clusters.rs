//! The clusters that are measured, and their commands.

use std::path::Path;
use std::time::Duration;

use quorate::engine::Engine;
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::machine::{Payload, Raw};
use quorate::{FileLog, Node, NodeConfig, Tcp};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use super::Failure;
use super::load::{Outcome, closed_loop, open_loop};
use super::sink::Sink;
use super::slow_disk::{SlowDisk, Slowness};

/// The engine, where nothing else is said: Raft, also if the feature of another one is on for a comparison.
#[cfg(feature = "raft")]
pub type MeasuredEngine = quorate::Raft;
/// The engine, where nothing else is said.
#[cfg(not(feature = "raft"))]
pub type MeasuredEngine = quorate::engine::DefaultEngine;

/// The bytes of a command, where nothing else is said.
pub const PAYLOAD_BYTES: usize = 256;

/// Running nodes, and which of them leads.
pub struct Cluster {
    nodes: Vec<Node<Sink>>,
    leader: usize,
    disks: Vec<Slowness>,
    _dir: TempDir,
}

impl Cluster {
    /// So many nodes in this process, in memory.
    pub async fn in_memory(count: u64) -> Result<Self, Failure> {
        Self::in_memory_with::<MeasuredEngine>(count, NodeConfig::default()).await
    }

    /// The same, on this engine, with these options.
    pub async fn in_memory_with<E: Engine>(count: u64, config: NodeConfig) -> Result<Self, Failure> {
        let network = LocalNetwork::new();
        let started: Result<Vec<_>, _> = (1..=count)
            .map(|id| {
                Node::builder("bench", id, 1..=count, Sink::default())
                    .storage(MemoryLog::new())
                    .transport(network.transport(id))
                    .engine::<E>()
                    .config(config.clone())
                    .start()
            })
            .collect();
        Self::led(started?, Vec::new(), tempfile::tempdir()?).await
    }

    /// So many nodes over TCP on the loopback with files, each batch synced; all on one disk.
    pub async fn durable(count: u64) -> Result<Self, Failure> {
        Self::durable_with::<MeasuredEngine>(count, NodeConfig::default()).await
    }

    /// The same, on this engine, with these options.
    pub async fn durable_with<E: Engine>(count: u64, config: NodeConfig) -> Result<Self, Failure> {
        let dir = tempfile::tempdir()?;
        let mut listeners = Vec::new();
        for _ in 0..count {
            listeners.push(Tcp::listen("127.0.0.1:0").await?);
        }
        let peers: Vec<_> = (1..).zip(&listeners).map(|(id, it)| (id, it.local_addr().to_string())).collect();
        let (mut nodes, mut disks) = (Vec::new(), Vec::new());
        for (id, listener) in (1_u64..).zip(listeners) {
            let disk = Slowness::default();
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
            spare_filled(&dir.path().join(id.to_string())).await?;
        }
        Self::led(nodes, disks, dir).await
    }

    async fn led(nodes: Vec<Node<Sink>>, disks: Vec<Slowness>, dir: TempDir) -> Result<Self, Failure> {
        let leader = nodes[0].wait_for_leader().await?;
        let leader = nodes.iter().position(|node| node.id() == leader).ok_or("the leader is one of them")?;
        nodes[leader].propose(command(PAYLOAD_BYTES)?).await?;
        Ok(Self { nodes, leader, disks, _dir: dir })
    }

    /// The node that leads.
    pub fn leader(&self) -> &Node<Sink> {
        &self.nodes[self.leader]
    }

    /// How slow the leader's disk is.
    pub fn leaders_disk(&self) -> &Slowness {
        &self.disks[self.leader]
    }

    /// How slow the disk of one follower is.
    pub fn a_followers_disk(&self) -> &Slowness {
        &self.disks[(self.leader + 1) % self.disks.len()]
    }

    /// Closed-loop writes at the leader; each client hands over `batch` commands at once.
    pub async fn writes(
        &self,
        clients: usize,
        batch: usize,
        bytes: usize,
        time: Duration,
    ) -> Result<Outcome, Failure> {
        let (leader, command) = (self.leader().clone(), command(bytes)?);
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
        #[allow(clippy::cast_precision_loss)] // a rate, for people
        let commands = batch as f64;
        outcome.per_second *= commands;
        Ok(outcome)
    }

    /// Writes at the leader that come at this rate.
    pub async fn writes_at(&self, rate: f64, time: Duration) -> Result<Outcome, Failure> {
        let (leader, command) = (self.leader().clone(), command(PAYLOAD_BYTES)?);
        let outcome = open_loop(rate, time, move || {
            let written = leader.propose(command.clone());
            async move { written.await.map(drop) }
        });
        Ok(outcome.await?)
    }

    /// Closed-loop linearizable reads at the leader.
    pub async fn reads(&self, clients: usize, time: Duration) -> Result<Outcome, Failure> {
        let leader = self.leader().clone();
        let outcome = closed_loop(clients, time, 1, move |_| {
            let read = leader.read(|sink| sink.0);
            async move { read.await.map(drop) }
        });
        Ok(outcome.await?)
    }

    /// Stops all nodes in good order.
    pub async fn stop(self) {
        for node in &self.nodes {
            node.shutdown().await;
        }
    }
}

/// Waits until the new log in this folder has filled its next segment with zeros. It does that once, and measurements would share the disk with it.
async fn spare_filled(folder: &Path) -> Result<(), Failure> {
    let is_spare = |file: std::fs::DirEntry| file.file_name().to_string_lossy().ends_with("3.wal");
    let filled = async {
        while !std::fs::read_dir(folder)?.flatten().any(is_spare) {
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    };
    timeout(Duration::from_secs(300), filled).await?
}

/// A command of so many bytes.
pub fn command(bytes: usize) -> Result<Raw, Failure> {
    Ok(Raw::decode(vec![7; bytes].into())?)
}
