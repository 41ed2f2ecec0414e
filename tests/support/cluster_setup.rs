//! [`ClusterSetup`]: how the real nodes of a test are built.

use std::cell::LazyCell;
use std::fmt::Display;
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use quorate::engine::AutoEngine;
use quorate::host::HostBuilder;
#[cfg(feature = "file")]
use quorate::host::SharedFileLog;
use quorate::local::{LocalNetwork, LocalTransport, MemoryLog, SharedMemoryLog};
use quorate::runtime::EngineChoice;
use quorate::storage::{GroupStorage, LogStorage};
use quorate::transport::Transport;
use quorate::{Builder, Host, Node, NodeConfig, StartError, StateMachine};
#[cfg(feature = "file")]
use quorate::{FileLog, config::FileLogConfig};
use tempfile::TempDir;

use crate::selected::Selected;
use crate::test_cluster::TestCluster;

/// A node builder whose parts a test can still replace.
pub type NodeBuilder<S, E = Selected, L = MemoryLog, T = LocalTransport> =
    Builder<S, AutoEngine, E, L, T>;

/// The engine `E`, the options, the logs and the network of a cluster.
///
/// [`start`](Self::start) starts the initial members as a [`TestCluster`]. A test whose nodes have
/// different state machines starts each of them with [`start_node`](Self::start_node).
pub struct ClusterSetup<E = Selected, L = MemoryLog, T = LocalTransport> {
    /// The name of the cluster.
    pub name: &'static str,
    /// The initial members. Any other node waits to be added.
    pub members: Vec<u64>,
    /// The options of the nodes that start from now on.
    pub config: NodeConfig,
    /// The network of the nodes, unless the test chooses other transports.
    pub network: LocalNetwork,
    root: Rc<LazyCell<TempDir>>,
    log: fn(&Path) -> L,
    transport: Rc<dyn Fn(u64) -> T>,
    engine: PhantomData<E>,
}

impl<E> ClusterSetup<E> {
    /// Describes a cluster with default options, logs in memory and a [`LocalNetwork`].
    pub fn new(name: &'static str, members: impl IntoIterator<Item = u64>) -> Self {
        let network = LocalNetwork::new();
        Self {
            name,
            members: members.into_iter().collect(),
            config: NodeConfig::default(),
            network: network.clone(),
            root: Rc::new(LazyCell::new(|| {
                tempfile::tempdir().expect("a temporary directory")
            })),
            log: |_| MemoryLog::new(),
            transport: Rc::new(move |id| network.transport(id)),
            engine: PhantomData,
        }
    }
}

impl<E, L, T> ClusterSetup<E, L, T> {
    /// Sets the options of the nodes.
    #[must_use]
    pub fn config(self, config: NodeConfig) -> Self {
        Self { config, ..self }
    }

    /// Keeps the log of each node in its [`directory`](Self::directory), so that it survives a
    /// restart.
    #[cfg(feature = "file")]
    pub fn on_files(self) -> ClusterSetup<E, FileLog, T> {
        self.logs(|path| {
            FileLog::open_with_config(path, short_segments()).expect("the directory is unlocked")
        })
    }

    /// Describes hosts whose logs are in memory.
    pub fn for_hosts(self) -> ClusterSetup<E, SharedMemoryLog, T> {
        self.logs(|_| SharedMemoryLog::new())
    }

    /// Describes hosts whose logs are in their [`directory`](Self::directory).
    #[cfg(feature = "file")]
    pub fn for_hosts_on_files(self) -> ClusterSetup<E, SharedFileLog, T> {
        self.logs(|path| {
            SharedFileLog::open_with_config(path, short_segments())
                .expect("the directory is unlocked")
        })
    }

    /// Calls `log` with the directory of each node or host that starts.
    pub fn logs<L2>(self, log: fn(&Path) -> L2) -> ClusterSetup<E, L2, T> {
        let Self {
            name,
            members,
            config,
            network,
            root,
            transport,
            engine,
            ..
        } = self;
        ClusterSetup {
            name,
            members,
            config,
            network,
            root,
            log,
            transport,
            engine,
        }
    }

    /// Connects the initial members over TCP.
    #[cfg(feature = "tcp")]
    pub fn on_tcp(self) -> ClusterSetup<E, L, quorate::Tcp> {
        let network = crate::TcpNetwork::new(self.members.iter().copied());
        self.transports(move |id| network.transport(id))
    }

    /// Calls `transport` with the ID of each node that starts.
    pub fn transports<T2>(self, transport: impl Fn(u64) -> T2 + 'static) -> ClusterSetup<E, L, T2> {
        let Self {
            name,
            members,
            config,
            network,
            root,
            log,
            engine,
            ..
        } = self;
        ClusterSetup {
            name,
            members,
            config,
            network,
            root,
            log,
            transport: Rc::new(transport),
            engine,
        }
    }

    /// Describes another cluster with the same options, network and [`root`](Self::root).
    #[must_use]
    pub fn other_cluster(
        &self,
        name: &'static str,
        members: impl IntoIterator<Item = u64>,
    ) -> Self {
        Self {
            name,
            members: members.into_iter().collect(),
            config: self.config.clone(),
            network: self.network.clone(),
            root: self.root.clone(),
            log: self.log,
            transport: self.transport.clone(),
            engine: PhantomData,
        }
    }

    /// Returns a temporary directory, which lasts as long as this setup or a cluster that it
    /// started.
    pub fn root(&self) -> &Path {
        self.root.path()
    }

    /// Returns a directory below the root. The data directory of a node is named after its ID.
    pub fn directory(&self, name: impl Display) -> PathBuf {
        self.root().join(name.to_string())
    }

    /// Opens the log in the directory `name`.
    pub fn log(&self, name: impl Display) -> L {
        (self.log)(&self.directory(name))
    }

    /// Returns a builder for node `id`.
    pub fn builder<S: StateMachine>(&self, id: u64, machine: S) -> NodeBuilder<S, E, L, T> {
        self.builder_on(id, machine, self.log(id))
    }

    /// Returns a builder for node `id` on `log`. It does not open the node's own data directory.
    pub fn builder_on<S: StateMachine, L2>(
        &self,
        id: u64,
        machine: S,
        log: L2,
    ) -> NodeBuilder<S, E, L2, T> {
        let builder = Node::builder(self.name, id, self.members.clone(), machine)
            .engine()
            .config(self.config.clone())
            .storage(log)
            .transport((self.transport)(id));
        if self.members.contains(&id) {
            builder
        } else {
            builder.join()
        }
    }
}

impl<E: EngineChoice + 'static, L: LogStorage, T: Transport> ClusterSetup<E, L, T> {
    /// Starts node `id`, which the test then owns.
    pub fn start_node<S: StateMachine>(&self, id: u64, machine: S) -> Node<S> {
        launch(self.builder(id, machine)).expect("the node starts")
    }

    /// Starts the initial members. Each start of a node calls `machine`.
    pub fn start<S: StateMachine>(&self, machine: impl Fn() -> S + 'static) -> TestCluster<S> {
        self.start_with(move |setup, id| setup.builder(id, machine()))
            .expect("the nodes start")
    }

    /// Starts the initial members. Each start of a node calls `builder` with this setup and the
    /// node's ID.
    pub fn start_with<S: StateMachine, L2: LogStorage, T2: Transport>(
        &self,
        builder: impl Fn(&Self, u64) -> NodeBuilder<S, E, L2, T2> + 'static,
    ) -> Result<TestCluster<S>, StartError> {
        let setup = self.other_cluster(self.name, self.members.clone());
        let launch = Box::new(move |id| launch(builder(&setup, id)));
        TestCluster::bootstrap(self.members.clone(), self.network.clone(), launch)
    }
}

impl<E: EngineChoice, L: GroupStorage, T: Transport> ClusterSetup<E, L, T> {
    /// Returns a builder for host `id`, whose groups have the options of this setup.
    pub fn host_builder(&self, id: u64) -> HostBuilder<AutoEngine, E, L, T> {
        let builder = Host::builder(self.name, id)
            .engine()
            .group_config(self.config.clone());
        builder
            .storage(self.log(id))
            .transport((self.transport)(id))
    }

    /// Starts host `id`.
    pub fn start_host(&self, id: u64) -> Host<E> {
        self.host_builder(id).start().expect("the host starts")
    }
}

/// Starts a node, and checks that it runs the engine for which the test is named.
fn launch<S: StateMachine, E: EngineChoice, L: LogStorage, T: Transport>(
    builder: NodeBuilder<S, E, L, T>,
) -> Result<Node<S>, StartError> {
    let node = builder.start()?;
    assert_eq!(Some(node.status().engine), E::name(None));
    Ok(node)
}

/// Returns a builder for the only member of a cluster, on the selected engine and a log in memory.
pub fn lone_node<S: StateMachine>(cluster: &'static str, machine: S) -> NodeBuilder<S> {
    ClusterSetup::new(cluster, [1]).builder(1, machine)
}

/// Returns a log configuration with 1 MiB segments. Zero-filling a default segment takes long
/// enough for a leader to lose its quorum.
#[cfg(feature = "file")]
pub fn short_segments() -> FileLogConfig {
    FileLogConfig::default().segment_bytes(1 << 20)
}
