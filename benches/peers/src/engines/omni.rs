//! The adapter for omnipaxos, with its own in-memory storage.

use bytes::Bytes;
use omnipaxos::messages::Message;
use omnipaxos::storage::{Entry, NoSnapshot};
use omnipaxos::{ClusterConfig, OmniPaxos, OmniPaxosConfig, ServerConfig};
use omnipaxos_storage::memory_storage::MemoryStorage;

use crate::Failure;

/// A command with a reference-counted payload.
#[derive(Clone, Debug)]
pub struct Command(#[allow(dead_code, reason = "the payload is replicated but never read")] Bytes);

impl Entry for Command {
    type Snapshot = NoSnapshot;
}

/// A cluster of 3 omnipaxos nodes. If `BATCHED` is true, the batch size is the number of commands in flight.
pub struct Trio<const BATCHED: bool> {
    nodes: Vec<OmniPaxos<Command, MemoryStorage<Command>>>,
    messages: Vec<Message<Command>>,
    leader: usize,
    command: Command,
}

impl<const BATCHED: bool> super::Trio for Trio<BATCHED> {
    fn start(in_flight: usize, command: &Bytes) -> Result<Self, Failure> {
        let node = |pid: u64| {
            let cluster_config =
                ClusterConfig { configuration_id: 1, nodes: vec![1, 2, 3], ..ClusterConfig::default() };
            let server_config = ServerConfig {
                pid,
                batch_size: if BATCHED { in_flight } else { 1 },
                ..ServerConfig::default()
            };
            OmniPaxosConfig { cluster_config, server_config }.build(MemoryStorage::default())
        };
        let nodes: Result<Vec<_>, _> = (1..=3).map(node).collect();
        let nodes = nodes.map_err(|error| format!("{error:?}"))?;
        let mut trio = Self { nodes, messages: Vec::new(), leader: 0, command: Command(command.clone()) };
        for _ in 0..1000 {
            trio.nodes.iter_mut().for_each(OmniPaxos::tick);
            trio.deliver_all();
            if let Some((leader, true)) = trio.nodes[0].get_current_leader() {
                trio.leader = leader as usize - 1;
                return Ok(trio);
            }
        }
        Err("no leader was elected".into())
    }

    fn round(&mut self, count: usize) -> Result<(), Failure> {
        for _ in 0..count {
            let appended = self.nodes[self.leader].append(self.command.clone());
            appended.map_err(|error| format!("{error:?}"))?;
        }
        self.deliver_all();
        Ok(())
    }

    fn compact(&mut self) -> Result<(), Failure> {
        self.nodes[self.leader].trim(None).map_err(|error| format!("{error:?}"))?;
        self.deliver_all();
        Ok(())
    }

    fn committed(&self) -> u64 {
        self.nodes[self.leader].get_decided_idx() as u64
    }
}

impl<const BATCHED: bool> Trio<BATCHED> {
    fn deliver_all(&mut self) {
        let mut messages = std::mem::take(&mut self.messages);
        loop {
            self.nodes.iter_mut().for_each(|node| node.take_outgoing_messages(&mut messages));
            if messages.is_empty() {
                break;
            }
            for message in messages.drain(..) {
                self.nodes[message.get_receiver() as usize - 1].handle_incoming(message);
            }
        }
        self.messages = messages;
    }
}
