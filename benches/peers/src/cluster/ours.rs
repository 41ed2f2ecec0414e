//! A cluster of in-process quorate nodes. The configuration is the default, except for the length of the log.

use std::marker::PhantomData;

use bytes::Bytes;
use quorate::engine::Engine;
use quorate::machine::Raw;
use quorate::{Node, NodeConfig, ReadLevel, local};
use tokio::time::timeout;

use super::{CATCH_UP_TIMEOUT, Cluster};
use crate::Failure;
use crate::sink::Sink;

/// A cluster of 3 nodes with the engine `E`, and the position of the leader.
#[derive(Clone)]
pub struct Nodes<E> {
    all: [Node<Sink>; 3],
    leader: usize,
    engine: PhantomData<E>,
}

impl<E: Engine + Sync> Cluster for Nodes<E> {
    async fn start(log_entries_max: usize) -> Result<Self, Failure> {
        let log_bytes = 256 * log_entries_max;
        let config = NodeConfig::default()
            .cache_bytes_max(log_bytes)
            .snapshot_every_bytes(log_bytes as u64)
            .keep_bytes(log_bytes as u64 / 4);
        let all = local::cluster_with_config::<E, _, 3>(Sink::default, &config)?;
        let leader = all[0].wait_for_leader().await?;
        let leader = all
            .iter()
            .position(|node| node.id() == leader)
            .ok_or("the leader is not a node of the cluster")?;
        all[leader].propose(Raw(Bytes::from_static(b"first"))).await?;
        Ok(Self { all, leader, engine: PhantomData })
    }

    async fn write(&self, command: Bytes) -> Result<(), Failure> {
        Ok(self.all[self.leader].propose(Raw(command)).await.map(drop)?)
    }

    async fn write_many(&self, command: Bytes, count: usize) -> Result<(), Failure> {
        self.all[self.leader].propose_batch(std::iter::repeat_n(Raw(command), count)).await?;
        Ok(())
    }

    async fn stop(self) -> Result<(), Failure> {
        let (last, _) = self.all[self.leader].propose_indexed(Raw(Bytes::new())).await?;
        for node in &self.all {
            timeout(CATCH_UP_TIMEOUT, node.read_at(ReadLevel::AtLeast(last), |_| ())).await??;
        }
        for node in self.all {
            node.shutdown().await;
        }
        Ok(())
    }
}
