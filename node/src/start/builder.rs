//! [`Builder`]: puts a node together and starts it.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use consensus_api::{
    Clock, ClusterName, Engine, Identity, Incarnation, Index, LogStorage, LogSummary, Membership, NodeId,
    SnapshotStorage, StartError, StateMachine, StoreId, Transport,
};
use tokio::runtime::Handle;

use crate::handle::Node;
use crate::host::hosting::Hosting;
use crate::start::assembly::Parts;
use crate::start::choice::Choice;
use crate::start::first_state::{restore_newest, save_initial_state};
use crate::system_clock::SystemClock;
use crate::worker::fallback_runtime::FallbackRuntime;
use crate::worker::placement::Placement;
use replica::Applier;
use replica::{ApplyOn, NodeConfig};
use replica::{Replica, ReplicaSetup};

impl<S: StateMachine, D> Node<S, D> {
    /// Begins a node: the cluster's name, the node's own id, the ids of all initial members (itself included), and its state machine.
    /// Storage and transport are still to be given.
    ///
    /// A new cluster begins with the state of the machine, such as a backup: give all initial members the same state. They
    /// compare a digest of it, and store it as a snapshot before they vote. Later members receive that snapshot.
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

/// Placeholder for a storage that is still to be given. Starting without one does not compile.
#[derive(Clone, Copy, Debug)]
pub struct NoStorage;

/// Placeholder for a transport that is still to be given. Starting without one does not compile.
#[derive(Clone, Copy, Debug)]
pub struct NoTransport;

/// A node that is yet to be started. See [`Node::builder`].
#[allow(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct Builder<S, D, E, L, T> {
    cluster: String,
    node: NodeId,
    members: Vec<NodeId>,
    machine: S,
    storage: L,
    transport: T,
    clock: Option<Arc<dyn Clock>>,
    options: NodeConfig,
    /// Those of the engine that was named when they were given.
    engine_options: Option<Box<dyn Any + Send>>,
    /// The node bootstraps no cluster, and waits to be added.
    joins: bool,
    /// Snapshots are read back while they are written.
    proofreads: bool,
    /// The program has not named an engine.
    by_default: bool,
    /// Set for a group of a host.
    hosting: Option<Hosting>,
    engines: PhantomData<fn() -> (D, E)>,
}

impl<S, D> Builder<S, D, D, NoStorage, NoTransport> {
    pub(crate) fn new(cluster: String, node: NodeId, members: Vec<NodeId>, machine: S) -> Self {
        Self {
            cluster,
            node,
            members,
            machine,
            storage: NoStorage,
            transport: NoTransport,
            clock: None,
            options: NodeConfig::default(),
            engine_options: None,
            joins: false,
            proofreads: cfg!(debug_assertions),
            by_default: false,
            hosting: None,
            engines: PhantomData,
        }
    }
}

impl<S, D, E, L, T> Builder<S, D, E, L, T> {
    /// Keeps the log in this storage.
    #[must_use]
    pub fn storage<L2>(self, storage: L2) -> Builder<S, D, E, L2, T> {
        self.with(|_, transport| (storage, transport))
    }

    /// Reaches the other members through this transport.
    #[must_use]
    pub fn transport<T2>(self, transport: T2) -> Builder<S, D, E, L, T2> {
        self.with(|storage, _| (storage, transport))
    }

    /// Runs this engine, whatever the default is.
    #[must_use]
    pub fn engine<E2>(self) -> Builder<S, D, E2, L, T> {
        let mut builder = self.with(|storage, transport| (storage, transport));
        builder.engine_options = None;
        builder.by_default = false;
        builder
    }

    /// Runs this engine because none was named. A new log belongs to it from then on, which is logged at its start.
    #[must_use]
    pub fn engine_by_default<E2>(self) -> Builder<S, D, E2, L, T> {
        let mut builder = self.engine();
        builder.by_default = true;
        builder
    }

    fn with<E2, L2, T2>(self, parts: impl FnOnce(L, T) -> (L2, T2)) -> Builder<S, D, E2, L2, T2> {
        let Self { cluster, node, members, machine, storage, transport, hosting, .. } = self;
        let Self { clock, options, engine_options, joins, proofreads, by_default, .. } = self;
        let (storage, transport) = parts(storage, transport);
        let engines = PhantomData;
        Builder {
            cluster,
            node,
            members,
            machine,
            storage,
            transport,
            clock,
            options,
            engine_options,
            joins,
            proofreads,
            by_default,
            hosting,
            engines,
        }
    }

    /// Makes the node a group of a host, with the host's clock.
    pub(crate) fn hosted(mut self, hosting: Hosting, engine_options: Option<Box<dyn Any + Send>>) -> Self {
        self.clock = Some(hosting.claim.0.exchange.clock.clone());
        if let Some(seed) = hosting.simulation_seed {
            // What is measured, or needs a thread, would differ from run to run.
            (self.options.seed, self.proofreads) = (Some(seed), false);
            self.options.apply_on =
                self.options.apply_on.or(Some(if seed % 2 == 0 { ApplyOn::Inline } else { ApplyOn::Thread }));
        }
        Self { hosting: Some(hosting), engine_options, ..self }
    }

    /// Sets the options of the engine named so far.
    #[must_use]
    pub fn engine_options(mut self, options: E::Options) -> Self
    where
        E: Engine,
    {
        self.engine_options = Some(Box::new(options));
        self
    }

    /// Bootstraps no cluster: the node waits until it is added to one, with [`Node::add_learner`] on any member, and votes once it is
    /// promoted. The members given to [`Node::builder`] are then ignored.
    ///
    /// Start it like this every time: once it was added, its log lists the members. Give its transport the address of one member, or better
    /// of several: they report the others'. While there are members of the first release, give it the addresses of all: it accepts no
    /// connection from a node whose address it lacks.
    #[must_use]
    #[doc(alias = "learner")]
    pub fn join(mut self) -> Self {
        self.joins = true;
        self
    }

    /// Uses this clock instead of the system's.
    #[must_use]
    pub fn clock(mut self, clock: impl Clock) -> Self {
        self.clock = Some(Arc::new(clock));
        self
    }

    /// Reads snapshots above 8 MiB back too, also in a release build: [`StateMachine::proofread`]. That takes as much time and
    /// memory as a restore, beside the node's work.
    #[must_use]
    pub fn verify_snapshots(mut self) -> Self {
        self.proofreads = true;
        self
    }

    /// Sets the options of the node: see [`NodeConfig`] for each one's default and range.
    #[must_use]
    pub fn config(mut self, config: NodeConfig) -> Self {
        self.options = config;
        self
    }

    /// Starts the node as a task of the current tokio runtime, of any kind; one with a single thread is fastest on small machines. Returns
    /// once the log is recovered and the state machine restored; a leader may still have to be elected.
    ///
    /// # Errors
    /// [`StartError`], with what to do about it.
    pub fn start(self) -> Result<Node<S, D>, StartError>
    where
        S: StateMachine,
        E: Choice,
        L: LogStorage,
        T: Transport,
    {
        E::start(self)
    }

    /// The name of the engine whose log the storage holds, if it can tell.
    ///
    /// # Errors
    /// [`StartError`] when the storage cannot be read.
    pub fn engine_of_log(&self) -> Result<Option<String>, StartError>
    where
        L: LogStorage,
    {
        Ok(self.storage.engine()?)
    }

    pub(crate) fn start_engine(self) -> Result<Node<S, D>, StartError>
    where
        S: StateMachine,
        E: Engine,
        L: LogStorage,
        T: Transport,
    {
        let Self { cluster, node, members, machine, mut storage, mut transport, hosting, .. } = self;
        let Self { clock, mut options, engine_options, joins, proofreads, by_default, .. } = self;
        let engine = engine_options.and_then(|options| options.downcast::<E::Options>().ok());
        let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
        options.check_with_transport(transport.frame_bytes_max())?;
        let initial_members = if joins { Membership::default() } else { check_members(node, &members)? };
        let cluster = ClusterName::new(&cluster).ok_or(StartError::ClusterName { name: cluster })?;
        let (cluster, initial_members) =
            hosting.iter().fold((cluster, initial_members), |own, it| it.interned.cluster(own));
        let simulated = hosting.as_ref().and_then(|hosting| hosting.simulation_seed);
        let (incarnation, seed) =
            (Incarnation(simulated.map_or_else(draw, Ok)?), options.seed.map_or_else(draw, Ok)?);
        let clock: Arc<dyn Clock> = clock.unwrap_or_else(|| Arc::new(SystemClock::new()));
        let mut identity =
            Identity { cluster, node, engine: E::NAME, store: StoreId::default(), incarnation };
        // From here on all log lines name the node, also those of threads and tasks that begin meanwhile.
        let group = hosting.as_ref().map(|hosting| hosting.claim.0.group.0);
        let span = tracing::info_span!(parent: None, "node", id = node.0, cluster = %identity.cluster, group);
        let _within = span.entered();
        let mut recovered = storage.attach(&identity)?;
        identity.store = recovered.store;
        let is_sole_founder = initial_members.voters().len() == 1;
        recovered.is_substitute |= is_sole_founder && hosting.as_ref().is_some_and(Hosting::is_substitute);
        if by_default && recovered.outline == LogSummary::default() {
            tracing::info!("no engine was named, so this new log is one of {}: {NAME_ONE}", E::NAME);
        }

        let snapshots: Arc<dyn SnapshotStorage> = storage.snapshots().into();
        if !snapshots.is_available() {
            options.snapshot_every_bytes = 0;
        }
        let own = machine.applied();
        if own.is_some() {
            options.apply_ahead_bytes_max = 0;
        }
        let placement = Placement::of(&machine, options.apply_on, options.heartbeat);
        let begins = recovered.outline.snapshot.as_ref().map_or(&initial_members, |mark| &mark.membership);
        let mut applier =
            Applier::new(machine, begins.clone()).comparing_every(options.compare_every_entries);
        let fallback = FallbackRuntime::at_start(&runtime);
        let snapshot = restore_newest(&mut applier, &*snapshots, node, &fallback)?;
        let start = ReplicaSetup {
            identity: identity.clone(),
            initial_members,
            snapshot,
            now: clock.now(),
            seed,
            config: options.clone(),
            is_hosted: group.is_some_and(|group| group != 0),
            engine: engine.map_or_else(E::Options::default, |options| *options),
        };
        let mut replica = Replica::<E, _, _>::new(start, recovered)?;
        check_own(node, own, replica.standing().last)?;
        replica.attach(&mut applier, snapshots.is_available())?;
        save_initial_state(&mut replica, &mut applier, &*snapshots, &fallback)?;
        transport.attach(&identity)?;
        replica.advertise(transport.advertised_address());
        let parts =
            Parts { replica, applier, snapshots, storage, transport, clock, options, placement, proofreads };
        parts.start(hosting, &runtime)
    }
}

const NAME_ONE: &str = "which engine that is depends on the features that the program and all its dependencies enable; name one \
                        with `.engine::<E>()`, the same on all members";

/// A state machine that persists its state itself must not be ahead of the log.
pub(crate) fn check_own(node: NodeId, own: Option<Index>, last: Index) -> Result<(), StartError> {
    let Some(own) = own.filter(|own| *own > last) else { return Ok(()) };
    let problem = format!(
        "the state machine says that it holds everything up to entry {own}, but the log ends at {last}: one of the two is another's, or was lost; give both an empty folder, and add the node again"
    );
    Err(StartError::Log { node, problem })
}

pub(crate) fn check_members(node: NodeId, members: &[NodeId]) -> Result<Membership, StartError> {
    let wrong = |problem| Err(StartError::Members { node, problem });
    let Ok(initial_members) = Membership::of_voters(members.iter().copied()) else {
        return wrong("there are too many members; 3 or 5 are usual, 1024 the most");
    };
    if initial_members.voters().len() != members.len() {
        return wrong("a node is listed twice among the members; list each once");
    }
    if !initial_members.is_voter(node) {
        return wrong(
            "it is not among the members; the list names every initial member, this one included; a node that was added later starts with `join()`, every time",
        );
    }
    Ok(initial_members)
}

pub(crate) fn draw() -> Result<u64, StartError> {
    getrandom::u64().map_err(|_| StartError::Options {
        field: "seed",
        problem: "must be given, because the system has no source of randomness",
    })
}

impl<S, D, E, L, T> fmt::Debug for Builder<S, D, E, L, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder")
            .field("cluster", &self.cluster)
            .field("node", &self.node)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_for_a_node_outside_the_initial_members_says_how_it_joins() {
        let error = check_members(NodeId(4), &[1, 2, 3].map(NodeId)).unwrap_err().to_string();
        assert!(error.contains("a node that was added later starts with `join()`"), "{error}");
    }
}
