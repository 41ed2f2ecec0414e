//! [`Builder`]: configures and starts a node.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use quorate_consensus_api::{
    Clock, Engine, LogStorage, NodeId, StartError, StateMachine, Transport,
};
use quorate_replica::{ApplyOn, NodeConfig};

use crate::any_log::AnyLog;
use crate::handle::Node;
use crate::handle::shared::ServiceType;
use crate::host::group_setup::GroupSetup;
use crate::start::choice::Choice;
use crate::start::launch::{ErasedParts, Settings, launch};
use crate::worker::block_on::run_on_thread;

impl<S: StateMachine, D> Node<S, D> {
    /// Returns a builder for a node. The arguments are the cluster's name, this node's ID, the IDs
    /// of all initial members including this node, and the state machine. Set a storage and a
    /// transport before [`start`](Builder::start).
    ///
    /// A new cluster starts with the state of `machine`, such as a restored backup, so give all
    /// initial members the same state. They compare its digest, and store it as a snapshot before
    /// they vote. Later members receive that snapshot.
    #[doc(alias = "bootstrap")]
    pub fn builder(
        cluster: impl Into<String>,
        node: impl Into<NodeId>,
        members: impl IntoIterator<Item = impl Into<NodeId>>,
        machine: S,
    ) -> Builder<S, D, D, NoStorage, NoTransport> {
        let members = members.into_iter().map(Into::into).collect();
        Builder::new(cluster.into(), node.into(), members, machine)
    }
}

/// Placeholder for a storage that has not been set. Starting a builder with it does not compile.
#[derive(Clone, Copy, Debug)]
pub struct NoStorage;

/// Placeholder for a transport that has not been set. Starting a builder with it does not compile.
#[derive(Clone, Copy, Debug)]
pub struct NoTransport;

/// Configures and starts a node. See [`Node::builder`].
///
/// | need | function |
/// |---|---|
/// | start a node at the start of the process | [`start`](Self::start) |
/// | start a node while the runtime has other work | [`start_async`](Self::start_async) |
/// | run many groups in one process | [`Host`](crate::Host) |
/// | start a whole cluster in memory, for a test | `quorate::local::cluster` |
pub struct Builder<S, D, E, L, T> {
    machine: S,
    storage: L,
    transport: T,
    /// Dropped after the log, because a host may start the group again once its registration is
    /// dropped.
    settings: Settings,
    /// `D` is the default engine, which the node's type keeps. `E` is the selected engine.
    engines: PhantomData<fn() -> (D, E)>,
}

impl<S, D> Builder<S, D, D, NoStorage, NoTransport> {
    pub(crate) fn new(cluster: String, node: NodeId, members: Vec<NodeId>, machine: S) -> Self {
        let settings = Settings::new(cluster, node, members);
        Self {
            settings,
            machine,
            storage: NoStorage,
            transport: NoTransport,
            engines: PhantomData,
        }
    }
}

impl<S, D, E, L, T> Builder<S, D, E, L, T> {
    /// Sets the storage for the log and the snapshots.
    #[must_use]
    pub fn storage<L2>(self, storage: L2) -> Builder<S, D, E, L2, T> {
        self.map_parts(|_, transport| (storage, transport))
    }

    /// Sets the transport to the other members.
    #[must_use]
    pub fn transport<T2>(self, transport: T2) -> Builder<S, D, E, L, T2> {
        self.map_parts(|storage, _| (storage, transport))
    }

    /// Selects the engine instead of the default engine, and clears the engine options.
    #[must_use]
    pub fn engine<E2>(self) -> Builder<S, D, E2, L, T> {
        let mut builder = self.map_parts(|storage, transport| (storage, transport));
        builder.settings.engine_options = None;
        builder.settings.by_default = false;
        builder
    }

    /// Selects the engine on behalf of a program that named none. When the node starts with a new
    /// log, it logs this choice, because the log then belongs to that engine.
    #[must_use]
    pub(crate) fn engine_by_default<E2>(self) -> Builder<S, D, E2, L, T> {
        let mut builder = self.engine();
        builder.settings.by_default = true;
        builder
    }

    /// Rebuilds the builder with another engine type, and with the storage and the transport that
    /// `parts` returns.
    fn map_parts<E2, L2, T2>(
        self,
        parts: impl FnOnce(L, T) -> (L2, T2),
    ) -> Builder<S, D, E2, L2, T2> {
        let (storage, transport) = parts(self.storage, self.transport);
        Builder {
            settings: self.settings,
            machine: self.machine,
            storage,
            transport,
            engines: PhantomData,
        }
    }

    /// Makes the node a group of a host, with the host's clock.
    pub(crate) fn hosted(
        mut self,
        group_setup: GroupSetup,
        engine_options: Option<Box<dyn Any + Send>>,
    ) -> Self {
        self.settings.clock = Some(group_setup.registration.transport.shared.clock.clone());
        if let Some(seed) = group_setup.simulation_seed {
            // Timing-based placement and threads would make a simulation nondeterministic.
            self.settings.config.seed = Some(seed);
            let by_seed = if seed % 2 == 0 {
                ApplyOn::Inline
            } else {
                ApplyOn::Thread
            };
            self.settings.config.apply_on.get_or_insert(by_seed);
        }
        self.settings.group_setup = Some(group_setup);
        self.settings.engine_options = engine_options;
        self
    }

    /// Sets the options of the currently selected engine.
    #[must_use]
    pub fn engine_options(mut self, options: E::Options) -> Self
    where
        E: Engine,
    {
        self.settings.engine_options = Some(Box::new(options));
        self
    }

    /// Makes the node join an existing cluster instead of bootstrapping. The node waits until
    /// [`Node::add_learner`] is called on any member, and votes once it is promoted. The members
    /// passed to [`Node::builder`] are ignored.
    ///
    /// Use `join` at every start of this node. Once it has been added, its log lists the members.
    /// Give its transport the address of at least one member, and preferably several; they report
    /// the other addresses.
    #[must_use]
    #[doc(alias = "learner")]
    pub fn join(mut self) -> Self {
        self.settings.joins = true;
        self
    }

    /// Sets the clock. The default is [`SystemClock`](crate::SystemClock).
    #[must_use]
    pub fn clock(mut self, clock: impl Clock) -> Self {
        self.settings.clock = Some(Arc::new(clock));
        self
    }

    /// Sets the options of the node. [`NodeConfig`] lists their defaults and ranges.
    #[must_use]
    pub fn config(mut self, config: NodeConfig) -> Self {
        self.settings.config = config;
        self
    }

    /// Starts the node, for a caller that may block, such as `main`. Returns once the log is
    /// recovered and the state machine is restored. A leader may not be elected yet.
    ///
    /// The node is a task on the current tokio runtime. Any runtime works; a single-threaded
    /// runtime is fastest on small machines. Use [`start_async`](Self::start_async) if the runtime
    /// has other work, because this call blocks the thread.
    ///
    /// # Errors
    /// [`StartError`] with the problem and the remedy.
    pub fn start(self) -> Result<Node<S, D>, StartError>
    where
        S: StateMachine,
        E: Choice,
        L: LogStorage,
        T: Transport,
    {
        E::start(self)
    }

    /// Starts the node while the runtime has other work. Unlike [`start`](Self::start), it recovers
    /// the log and the state on another thread. If the future is dropped, the node stops as soon as
    /// it has started.
    ///
    /// # Errors
    /// As for [`start`](Self::start).
    pub async fn start_async(self) -> Result<Node<S, D>, StartError>
    where
        S: StateMachine,
        D: 'static,
        E: Choice + 'static,
        L: LogStorage,
        T: Transport,
    {
        let node = self.settings.node;
        run_on_thread(|| self.start())
            .await
            .map_err(|failure| StartError::Log {
                node,
                problem: failure.0,
            })?
    }

    /// Returns the name of the engine that wrote the storage's log, if the storage knows it.
    ///
    /// # Errors
    /// [`StartError`] if the storage cannot be read.
    pub fn engine_of_log(&self) -> Result<Option<String>, StartError>
    where
        L: LogStorage,
    {
        Ok(self.storage.engine()?)
    }

    /// Erases the types of the parts, and starts the node on the engine `E`.
    pub(crate) fn start_engine(self) -> Result<Node<S, D>, StartError>
    where
        S: StateMachine,
        E: Engine,
        L: LogStorage,
        T: Transport,
    {
        let parts = ErasedParts {
            machine: Box::new(self.machine),
            service: ServiceType::of::<S>(),
            storage: AnyLog::new(self.storage),
            transport: Box::new(self.transport),
        };
        launch::<E>(self.settings, parts).map(Node::new)
    }
}

/// Returns a random number from the operating system.
pub(crate) fn random_u64() -> Result<u64, StartError> {
    getrandom::u64().map_err(|_| StartError::Options {
        field: "seed",
        problem: "must be given, because the system has no source of randomness".into(),
    })
}

impl<S, D, E, L, T> fmt::Debug for Builder<S, D, E, L, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("cluster", &self.settings.cluster)
            .field("node", &self.settings.node)
            .finish_non_exhaustive()
    }
}
