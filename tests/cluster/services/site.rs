//! [`Site`]: the nodes and the databases of the service [`quorate_tests::jobs`], and requests to it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate::disk::{DiskError, OnDisk};
use quorate::engine::Engine;
use quorate::machine::{Payload, SessionId};
use quorate::runtime::SessionAnswer;
use quorate::{Error, FileLog, Node, NodeConfig, StartError, StateMachine};
use quorate_consensus_api::SessionOp;
use quorate_tests::ClusterSetup;
use quorate_tests::jobs::{Command, DiskJobs, Probe, Response};
use quorate_tests::selected::Selected;

pub(crate) type DiskNode = Node<OnDisk<DiskJobs>>;

/// The databases of a cluster on disk, with their probes.
pub(crate) struct Site {
    /// The logs, options and network. Each start names its engine.
    pub(crate) setup: ClusterSetup<Selected, FileLog>,
    probes: [Arc<Probe>; 4],
}

impl Site {
    pub(crate) fn new(members: &[u64]) -> Self {
        let config = NodeConfig::default()
            .keep_bytes(0)
            .keep_bytes_max(1 << 20)
            .request_timeout(Duration::from_secs(20));
        let setup = ClusterSetup::new("jobs", members.to_vec())
            .config(config)
            .on_files();
        Self {
            setup,
            probes: Default::default(),
        }
    }

    /// Makes the programs of all nodes support `version`.
    pub(crate) fn with_version(self, version: u32) -> Self {
        Self {
            probes: std::array::from_fn(|_| {
                Arc::new(Probe {
                    version,
                    ..Probe::default()
                })
            }),
            ..self
        }
    }

    pub(crate) fn probe(&self, id: u64) -> &Probe {
        &self.probes[id as usize - 1]
    }

    pub(crate) fn state_directory(&self, id: u64) -> PathBuf {
        self.setup.directory(format!("state-{id}"))
    }

    /// Returns the names in the state directory of node `id`, except the lock.
    pub(crate) fn names(&self, id: u64) -> Vec<String> {
        let entries = fs::read_dir(self.state_directory(id)).unwrap();
        entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .filter(|name| name != "LOCK")
            .collect()
    }

    /// Returns whether the database of node `id` has a file that only an export creates. With
    /// Paxos, several members may send a database.
    pub(crate) fn has_received_database(&self, id: u64) -> bool {
        let has_padding = |name: &str| self.state_directory(id).join(name).join("padding").exists();
        self.names(id)
            .iter()
            .any(|name| name.starts_with("db-") && has_padding(name))
    }

    pub(crate) fn opener(&self, id: u64) -> impl Fn(&Path) -> Result<DiskJobs, DiskError> + use<> {
        let probe = self.probes[id as usize - 1].clone();
        move |directory| DiskJobs::open(directory, &probe)
    }

    pub(crate) fn state(&self, id: u64) -> OnDisk<DiskJobs> {
        OnDisk::open(self.state_directory(id), self.opener(id)).unwrap()
    }

    pub(crate) async fn start_with<E: Engine, S: StateMachine>(
        &self,
        id: u64,
        state: S,
    ) -> Result<Node<S>, StartError> {
        self.setup
            .builder(id, state)
            .engine::<E>()
            .start_async()
            .await
    }

    pub(crate) async fn start<E: Engine>(&self, id: u64) -> DiskNode {
        self.start_with::<E, _>(id, self.state(id)).await.unwrap()
    }

    pub(crate) async fn start_all<E: Engine>(&self) -> Vec<DiskNode> {
        let mut nodes = Vec::new();
        for id in &self.setup.members {
            nodes.push(self.start::<E>(*id).await);
        }
        nodes
    }
}

/// Returns the numbers of a linearizable read. Retries while the node refuses reads at once,
/// because it waits for a snapshot.
pub(crate) async fn numbers(node: &DiskNode) -> Vec<u64> {
    loop {
        match node.read(|state| state.jobs().numbers).await {
            Err(Error::Lagging { waited }) if waited.is_zero() => {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            numbers => return numbers.unwrap(),
        }
    }
}

pub(crate) async fn open_session<S: StateMachine>(node: &Node<S>) -> SessionId {
    match node.open_session(3_600_000).await.unwrap() {
        (_, SessionAnswer::Opened(session)) => session,
        other => panic!("no session: {other:?}"),
    }
}

/// Adds `number` as the command with this sequence number in `session`, and retries after an
/// unknown outcome. Returns the response.
pub(crate) async fn add_once<S: StateMachine>(
    node: &Node<S>,
    session: SessionId,
    sequence: u64,
    number: u64,
) -> usize {
    let command: Bytes = Command::Add(number).into_bytes().unwrap();
    let op = SessionOp::Command {
        session,
        sequence,
        acknowledged: sequence.saturating_sub(3),
    };
    loop {
        match node.propose_in_session(op, command.clone()).await {
            Ok((_, SessionAnswer::Answered(response))) => {
                return Response::decode(response).unwrap().0;
            }
            Err(Error::OutcomeUnknown { .. }) => {}
            other => panic!("no response: {other:?}"),
        }
    }
}
