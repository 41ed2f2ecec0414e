//! [`CellCluster`]: the members of one cell of the matrix, whatever the place of their state.

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate::admin::EngineKind;
use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::RecoveryMode;
use quorate::engine::Engine;
use quorate::host::SharedFileLog;
use quorate::internal::{HostInternals, NodeInternals};
use quorate::runtime::EngineChoice;
use quorate::{
    ClientListener, FileLog, Host, MultiPaxos, Node, NodeConfig, NodeId, Paxos, Raft, StartError,
};
use quorate_partitions::{Map, Partitions};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, short_segments};

use super::service::State;
use super::workload::read;
use crate::run_until;

const GROUP: u32 = 7;

/// Where the state is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Place {
    Node,
    Group,
    Partition,
}

/// A running member.
pub(super) struct Member<S: State> {
    host: Option<quorate::host::Host>,
    /// The node, or the replica of the group.
    pub(super) node: Option<Node<S>>,
    pub(super) partitions: Option<Partitions<S>>,
    listener: Option<ClientListener>,
}

pub(super) struct CellCluster<S: State> {
    pub(super) place: Place,
    pub(super) engine: EngineKind,
    /// The version of the programs that start from now on.
    pub(super) version: u32,
    pub(super) setup: ClusterSetup<Raft>,
    pub(super) members: BTreeMap<u64, Member<S>>,
}

impl<S: State> CellCluster<S> {
    /// Returns a cluster whose three initial members have not started.
    pub(super) fn new(name: &'static str, place: Place, engine: EngineKind, version: u32) -> Self {
        let setup = ClusterSetup::new(name, 1..=3).config(NodeConfig::default().keep_bytes(0));
        Self {
            place,
            engine,
            version,
            setup,
            members: BTreeMap::new(),
        }
    }

    pub(super) fn log_directory(&self, id: u64) -> PathBuf {
        self.setup.directory(id).join("log")
    }

    pub(super) fn state_directory(&self, id: u64) -> PathBuf {
        self.setup.directory(id).join("state")
    }

    pub(super) fn state(&self, id: u64) -> S {
        S::open(&self.state_directory(id), self.version)
    }

    pub(super) async fn start(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.try_start(id, RecoveryMode::Strict).await.unwrap();
        }
    }

    pub(super) async fn try_start(
        &mut self,
        id: u64,
        mode: RecoveryMode,
    ) -> Result<(), StartError> {
        let member = match self.engine.name {
            name if name == Raft::NAME => self.launch::<Raft>(id, mode).await,
            name if name == MultiPaxos::NAME => self.launch::<MultiPaxos>(id, mode).await,
            _ => self.launch::<Paxos>(id, mode).await,
        };
        self.members.insert(id, member?);
        Ok(())
    }

    async fn launch<E: EngineChoice + 'static>(
        &self,
        id: u64,
        mode: RecoveryMode,
    ) -> Result<Member<S>, StartError> {
        let setup = &self.setup;
        let config = short_segments().confirmed(mode);
        let joins = !setup.members.contains(&id);
        let mut member = Member {
            host: None,
            node: None,
            partitions: None,
            listener: None,
        };
        if self.place == Place::Node {
            let log = FileLog::open_with_config(self.log_directory(id), config)?;
            member.node = Some(
                setup
                    .builder_on(id, self.state(id), log)
                    .engine::<E>()
                    .start()?,
            );
            return Ok(member);
        }
        let host = Host::builder(setup.name, id)
            .engine::<E>()
            .group_config(setup.config.clone());
        let log = SharedFileLog::open_with_config(self.log_directory(id), config)?;
        let host = host
            .storage(log)
            .transport(setup.network.transport(id))
            .start()?;
        let started = if self.place == Place::Group {
            let group = host.group(GROUP, setup.members.clone(), self.state(id));
            if joins { group.join() } else { group }
                .start()
                .map(|node| member.node = Some(node))
        } else {
            let builder = S::partitions(&host, &self.state_directory(id), self.version);
            let builder = if joins {
                builder.join()
            } else {
                builder.hosts(setup.members.clone()).by_range([""])
            };
            builder
                .start()
                .map(|partitions| member.partitions = Some(partitions))
        };
        if started.is_err() {
            host.shutdown().await;
        }
        if let Some(partitions) = &member.partitions {
            let access = ClientAccess::default()
                .secret(Permission::Administer, Secret::new(crate::SECRET).unwrap());
            member.listener = Some(partitions.listen("127.0.0.1:0", access).await.unwrap());
        }
        started.map(|()| Member {
            host: Some(host.erased()),
            ..member
        })
    }

    pub(super) async fn stop(&mut self, ids: impl IntoIterator<Item = u64>) {
        for Member {
            host,
            node,
            partitions,
            listener,
        } in ids.into_iter().filter_map(|id| self.members.remove(&id))
        {
            drop(listener);
            if let Some(partitions) = partitions {
                partitions.shutdown().await;
            }
            if let Some(node) = node {
                node.shutdown().await;
            }
            if let Some(host) = host {
                host.shutdown().await;
            }
        }
    }

    pub(super) fn ids(&self) -> Vec<u64> {
        self.members.keys().copied().collect()
    }

    pub(super) fn node(&self, id: u64) -> &Node<S> {
        self.members[&id].node.as_ref().unwrap()
    }

    pub(super) fn partitions(&self, id: u64) -> &Partitions<S> {
        self.members[&id].partitions.as_ref().unwrap()
    }

    /// Takes a snapshot of the state on member `id`.
    pub(super) async fn take_snapshot(&self, id: u64) {
        read(self, id).await;
        if self.place == Place::Partition {
            let command = format!("--group {} snapshot", Map::FIRST_GROUP);
            run_until(&self.endpoint(id), &command, "covers everything").await;
        } else {
            self.node(id).take_snapshot().await.unwrap();
        }
    }

    /// Returns the client address of a host of partitions.
    pub(super) fn endpoint(&self, id: u64) -> String {
        self.members[&id]
            .listener
            .as_ref()
            .unwrap()
            .local_addr()
            .to_string()
    }

    /// Waits until member `id` votes on its current disk.
    pub(super) async fn wait_until_voter(&self, id: u64) {
        if let Some(partitions) = &self.members[&id].partitions {
            return eventually("the host has caught up", async || {
                partitions.caught_up().await
            })
            .await;
        }
        let node = self.node(id);
        let votes = async || {
            let members = node.members().await.ok()?;
            let store = node.log_position().await.ok()?.store;
            (members.is_voter(NodeId(id)) && members.store(NodeId(id)) == Some(store)).then_some(())
        };
        eventually("the member votes", votes).await;
    }
}
