//! [`HostBuilder`]: configures and starts a host.

use std::marker::PhantomData;
use std::num::NonZeroUsize;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, Mutex, OnceLock};
use std::{fmt, thread};

use quorate_consensus_api::{
    Clock, ClusterName, GroupStorage, Identity, Incarnation, NodeId, Prng, StartError, StoreId,
    Transport,
};
use quorate_replica::NodeConfig;
use quorate_replica::internal::{NodeConfigInternals, log_field};
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tracing::Instrument;

use crate::handle::host_budget::HostBudget;
use crate::host::bundle::OVERHEAD_BYTES;
use crate::host::config::HostConfig;
use crate::host::host_state::HostState;
use crate::host::scheduler::Scheduler;
use crate::host::shared::{Counts, HostShared, Peers, Settings};
use crate::host::storage::{AnyStorage, ErasedStorage};
use crate::host::task::Task;
use crate::host::{Host, HostInner};
use crate::pool::{FILE_THREADS, Pool, Pools, READ_THREADS};
use crate::start::builder::{NoStorage, NoTransport, random_u64};
use crate::start::choice::Choice;
use crate::system_clock::SystemClock;

/// Number of threads that write snapshots.
const SNAPSHOT_THREADS: usize = 2;
/// Minimum number of heartbeats per election timeout for quiescence. With fewer, a single late host
/// heartbeat would wake all groups.
const HEARTBEATS_MIN: u32 = 4;

impl<D> Host<D, D> {
    /// Returns a builder for a host. The arguments are the cluster's name, and the node ID that
    /// this process has in all its groups. Set a storage and a transport before
    /// [`start`](HostBuilder::start).
    pub fn builder(
        cluster: impl Into<String>,
        node: impl Into<NodeId>,
    ) -> HostBuilder<D, D, NoStorage, NoTransport> {
        let config = HostConfig::default();
        let group_config = NodeConfig::default();
        let setup = HostSetup {
            cluster: cluster.into(),
            node: node.into(),
            clock: None,
            config,
            group_config,
            simulation_seed: None,
        };
        HostBuilder {
            setup,
            storage: NoStorage,
            transport: NoTransport,
            engines: PhantomData,
        }
    }
}

/// Configures and starts a host. See [`Host::builder`].
pub struct HostBuilder<D, E, G, T> {
    setup: HostSetup,
    storage: G,
    transport: T,
    engines: PhantomData<fn() -> (D, E)>,
}

/// The settings of a [`HostBuilder`] that do not depend on its type parameters.
struct HostSetup {
    cluster: String,
    node: NodeId,
    clock: Option<Arc<dyn Clock>>,
    config: HostConfig,
    group_config: NodeConfig,
    simulation_seed: Option<u64>,
}

impl<D, E, G, T> HostBuilder<D, E, G, T> {
    /// Sets the storage for the logs of all groups.
    #[must_use]
    pub fn storage<G2>(self, storage: G2) -> HostBuilder<D, E, G2, T> {
        HostBuilder {
            setup: self.setup,
            storage,
            transport: self.transport,
            engines: PhantomData,
        }
    }

    /// Sets the transport to the other hosts. Any transport works, because the host multiplexes the
    /// groups.
    #[must_use]
    pub fn transport<T2>(self, transport: T2) -> HostBuilder<D, E, G, T2> {
        HostBuilder {
            setup: self.setup,
            storage: self.storage,
            transport,
            engines: PhantomData,
        }
    }

    /// Selects the engine of all groups, instead of the default engine.
    #[must_use]
    pub fn engine<E2>(self) -> HostBuilder<D, E2, G, T> {
        HostBuilder {
            setup: self.setup,
            storage: self.storage,
            transport: self.transport,
            engines: PhantomData,
        }
    }

    /// Sets the clock. The default is [`SystemClock`].
    #[must_use]
    pub fn clock(mut self, clock: impl Clock) -> Self {
        self.setup.clock = Some(Arc::new(clock));
        self
    }

    /// Sets the options of the host.
    #[must_use]
    pub const fn config(mut self, config: HostConfig) -> Self {
        self.setup.config = config;
        self
    }

    /// Sets the default options of the groups. The heartbeat and the election timeouts apply to all
    /// groups.
    #[must_use]
    pub fn group_config(mut self, config: NodeConfig) -> Self {
        self.setup.group_config = config;
        self
    }

    /// Makes the host deterministic, for a simulator. It starts no threads, and derives all
    /// randomness from `seed`, which must differ at each start.
    #[must_use]
    pub(crate) const fn simulated(mut self, seed: u64) -> Self {
        self.setup.simulation_seed = Some(seed);
        self
    }

    /// Starts the host, once for all groups of the process. The host is a task on the current tokio
    /// runtime. Returns once the storage is recovered. No group runs yet.
    ///
    /// # Errors
    /// [`StartError`] with the problem and the remedy.
    pub fn start(self) -> Result<Host<D, E>, StartError>
    where
        E: Choice,
        G: GroupStorage,
        T: Transport,
    {
        let problem = "is a choice that cannot name its engine before a node starts; name one with `.engine::<E>()`";
        let engine = E::name(self.storage.engine()?.as_deref()).ok_or(StartError::Options {
            field: "engine",
            problem: problem.into(),
        })?;
        let inner = start(
            self.setup,
            engine,
            Box::new(ErasedStorage {
                storage: self.storage,
                engine,
            }),
            Box::new(self.transport),
        )?;
        Ok(Host {
            inner: Arc::new(inner),
            engines: PhantomData,
        })
    }
}

/// Attaches the storage and the transport, and spawns the host's task. It is not generic, so it is
/// compiled once.
fn start(
    setup: HostSetup,
    engine: quorate_consensus_api::EngineName,
    mut storage: AnyStorage,
    mut transport: Box<dyn Transport>,
) -> Result<HostInner, StartError> {
    let HostSetup {
        cluster,
        node,
        clock,
        config,
        group_config,
        simulation_seed,
    } = setup;
    let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
    let options = &group_config;
    let frame_bytes_max = transport.frame_bytes_max();
    config.check()?;
    options.check_with_transport(frame_bytes_max.saturating_sub(OVERHEAD_BYTES))?;
    let cluster = ClusterName::new(&cluster).ok_or(StartError::ClusterName { name: cluster })?;
    let mut random = Prng(simulation_seed.map_or_else(random_u64, Ok)?);
    let mut identity = Identity {
        cluster,
        node,
        engine,
        store: StoreId::default(),
        incarnation: Incarnation(random.roll()),
    };
    let span = tracing::info_span!(parent: None, "host", id = log_field(node), cluster = %identity.cluster);
    let _guard = span.enter();
    let recovered = storage.attach(&identity)?;
    identity.store = recovered.store;
    transport.attach(&identity)?;

    let timing = options.timing();
    let quiesces =
        config.quiesce && timing.election_timeout_min / HEARTBEATS_MIN >= timing.heartbeat;
    let quiesce_after = quiesces.then(|| {
        timing
            .heartbeat
            .saturating_mul(config.quiesce_after_heartbeats)
    });
    let settings = Settings {
        node,
        timing,
        request_timeout: options.request_timeout,
        quiesce_after,
        frame_bytes_max,
        cache_bytes_max: config.cache_bytes_max,
        apply_bytes_max: config.apply_bytes_max,
        is_substitute: recovered.is_substitute,
    };
    let pools = create_pools(&config, &runtime, simulation_seed.is_some());
    let scheduler = start_workers(&runtime, simulation_seed);
    let shared = Arc::new(HostShared {
        settings,
        staged: (0..scheduler.worker_count())
            .map(|_| Mutex::default())
            .collect(),
        scheduler,
        clock: clock.unwrap_or_else(|| Arc::new(SystemClock::new())),
        pools: Arc::new(pools),
        budget: Arc::new(HostBudget::new(config.request_bytes_max)),
        counts: Counts::default(),
        group_zero_log: AtomicU32::new(0),
        stopped: OnceLock::new(),
        departures: Notify::new(),
        mailboxes: Mutex::default(),
        old_members: Mutex::default(),
        peers: Mutex::new(Peers::new(settings, Prng(random.roll()))),
        transport: Mutex::new(Some(transport)),
    });
    let state = Arc::new(HostState::new(shared, storage));
    for warning in &recovered.warnings {
        state.warn(warning);
    }
    let (running, ended) = watch::channel(());
    runtime.spawn(
        Task::new(state.clone(), running)
            .run()
            .instrument(span.clone()),
    );
    let simulation = simulation_seed.map(|_| Mutex::new(random));
    Ok(HostInner {
        identity,
        state,
        group_config,
        simulation,
        interned: Arc::default(),
        slow_lines: Arc::default(),
        comparisons: Arc::default(),
        conditions: Arc::default(),
        runtime,
        ended,
    })
}

/// Creates the thread pools of a host. In a simulation they have no threads, and run each job on
/// the caller's thread.
fn create_pools(config: &HostConfig, runtime: &Handle, is_simulated: bool) -> Pools {
    let pool = |name: &'static str, threads: usize| {
        let threads = if is_simulated { 0 } else { threads };
        Pool::new(name, threads, runtime.clone())
    };
    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let apply_threads = if config.threads == 0 {
        cores
    } else {
        config.threads
    };
    Pools {
        machines: pool("quorate-apply", apply_threads),
        snapshots: pool("quorate-snapshot", SNAPSHOT_THREADS),
        reads: pool("quorate-read", READ_THREADS),
        files: pool("quorate-files", FILE_THREADS),
    }
}

/// Spawns a worker for each thread of `runtime`. A simulation has one thread, so its seed selects
/// the number of workers.
fn start_workers(runtime: &Handle, simulation_seed: Option<u64>) -> Arc<Scheduler> {
    let count = match simulation_seed {
        Some(seed) => 1 + (seed % 3) as usize,
        None => runtime.metrics().num_workers(),
    };
    let scheduler = Scheduler::new(count);
    for worker in scheduler.workers() {
        drop(runtime.spawn(worker.run()));
    }
    scheduler
}

impl<D, E, G, T> fmt::Debug for HostBuilder<D, E, G, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let HostSetup { cluster, node, .. } = &self.setup;
        f.debug_struct("HostBuilder")
            .field("cluster", cluster)
            .field("node", node)
            .finish_non_exhaustive()
    }
}
