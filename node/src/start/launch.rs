//! [`launch`]: recovers a node's log and state, and starts its driver.
//!
//! Nothing here knows the types of the state machine, the log or the transport. So a service does
//! not compile the replica and the driver again.

use std::any::Any;
use std::sync::Arc;

use quorate_consensus_api::{
    Clock, ClusterName, Engine, EngineName, Identity, Incarnation, LogStorage, LogSummary,
    Membership, NodeId, Recovered, SnapshotStorage, StartError, StoreId, Transport,
};
use quorate_replica::internal::{
    ClusterContinuation, NodeConfigInternals, UpgradeInternals, log_field,
};
use quorate_replica::{NodeConfig, Replica, ReplicaSetup};
use tokio::runtime::Handle;
use tracing::Span;

use crate::any_log::AnyLog;
use crate::handle::shared::{NodeShared, ServiceType};
use crate::host::group_setup::GroupSetup;
use crate::start::assembly::Parts;
use crate::start::builder::random_u64;
use crate::start::damaged_snapshot::DamagedSnapshot;
use crate::start::initial_state::{recover_applier, save_initial_state};
use crate::start::reconcile::Reconciliation;
use crate::start::schema::{check_logged_schema, program_schema};
use crate::start_checks::check_members;
use crate::starting_machine::StartingMachine;
use crate::system_clock::SystemClock;
use crate::worker::fallback_runtime::FallbackRuntime;
use crate::worker::placement::ApplyPlacement;

/// The settings of a [`Builder`](crate::Builder) that do not depend on its type parameters.
pub(super) struct Settings {
    pub(super) cluster: String,
    pub(super) node: NodeId,
    pub(super) members: Vec<NodeId>,
    pub(super) clock: Option<Arc<dyn Clock>>,
    pub(super) config: NodeConfig,
    /// The options of the engine that was selected when they were set.
    pub(super) engine_options: Option<Box<dyn Any + Send>>,
    /// Whether the node waits to be added instead of bootstrapping a cluster.
    pub(super) joins: bool,
    /// Whether the engine was selected by default, and not by the program.
    pub(super) by_default: bool,
    /// Set for a group of a host.
    pub(super) group_setup: Option<GroupSetup>,
}

impl Settings {
    pub(super) fn new(cluster: String, node: NodeId, members: Vec<NodeId>) -> Self {
        Self {
            cluster,
            node,
            members,
            clock: None,
            config: NodeConfig::default(),
            engine_options: None,
            joins: false,
            by_default: false,
            group_setup: None,
        }
    }
}

/// The parts that a service has passed to the builder, without their types.
pub(super) struct ErasedParts {
    pub(super) machine: Box<dyn StartingMachine>,
    pub(super) service: ServiceType,
    pub(super) storage: AnyLog,
    pub(super) transport: Box<dyn Transport>,
}

/// Makes a crate compile the replica and the driver for an engine, if a public static holds it.
/// The crates that depend on that crate reuse this code, instead of compiling it again.
#[derive(Debug)]
pub struct CompiledEngine {
    _launch: fn(Settings, ErasedParts) -> Result<NodeShared, StartError>,
}

impl CompiledEngine {
    /// Returns the compiled node for the engine `E`.
    pub const fn of<E: Engine>() -> Self {
        Self {
            _launch: launch::<E>,
        }
    }
}

/// Recovers the log and the snapshot, and starts the node on the engine `E`.
// In an optimised build, rustc shares a generic function between crates only with this attribute.
#[inline(never)]
pub(super) fn launch<E: Engine>(
    settings: Settings,
    parts: ErasedParts,
) -> Result<NodeShared, StartError> {
    let Settings {
        cluster,
        node,
        members,
        clock,
        mut config,
        engine_options,
        joins,
        by_default,
        group_setup,
    } = settings;
    let ErasedParts {
        machine,
        service,
        mut storage,
        mut transport,
    } = parts;
    let engine = engine_options.and_then(|options| options.downcast::<E::Options>().ok());
    let runtime = Handle::try_current().map_err(|_| StartError::NoRuntime)?;
    config.check_with_transport(transport.frame_bytes_max())?;
    let (cluster, initial_members) =
        check_cluster(cluster, node, &members, joins, group_setup.as_ref())?;
    let mut identity = new_identity(cluster, node, E::NAME, group_setup.as_ref())?;
    let clock: Arc<dyn Clock> = clock.unwrap_or_else(|| Arc::new(SystemClock::new()));
    let group = group_setup.as_ref().map(|setup| setup.group().0);
    let _guard = node_span(&identity, group).entered();
    let recovered = attach_log(
        &mut storage,
        &identity,
        &initial_members,
        group_setup.as_ref(),
        by_default,
    )?;
    identity.store = recovered.store;

    let snapshots: Arc<dyn SnapshotStorage> = storage.snapshots().into();
    if !snapshots.is_available() {
        config.snapshot_every_bytes = 0;
    }
    let placement = ApplyPlacement::of(&*machine, config.apply_on, config.heartbeat);
    let logged_mark = recovered.outline.snapshot.as_ref();
    let first_members = logged_mark.map_or(&initial_members, |mark| &mark.membership);
    let continued = ClusterContinuation::in_log(&recovered.outline);
    let fallback = FallbackRuntime::at_start(&runtime);
    let damaged = DamagedSnapshot::find(&storage, &*snapshots, &recovered, node, &fallback)?;
    let state = match &damaged {
        Some(damaged) => damaged.open_applier(machine, first_members)?,
        None => recover_applier(
            (machine, &service),
            first_members,
            continued,
            &*snapshots,
            node,
            &fallback,
        )?,
    };
    let mut applier = state.applier;
    let snapshot = state.snapshot;
    let schema = program_schema(&service, &applier, group_setup.as_ref());
    let reader = storage.reader();
    check_logged_schema(&schema, &mut applier, &recovered.outline, &reader, node)?;
    if applier.persisted_index().is_some() {
        // After a crash, a state that persists itself must not be ahead of the log.
        config.apply_ahead_bytes_max = 0;
    }
    let reconciliation =
        Reconciliation::new(damaged, snapshot.as_ref(), &recovered, group_setup.as_ref());
    let start = ReplicaSetup {
        identity: identity.clone(),
        initial_members,
        snapshot,
        now: clock.now(),
        seed: config.seed.map_or_else(random_u64, Ok)?,
        config: config.clone(),
        is_hosted: group.is_some_and(|group| group != 0),
        engine: engine.map_or_else(E::Options::default, |options| *options),
    };
    let mut replica = Replica::<E, _, _>::new(start, recovered)?;
    replica.set_schema(schema, &applier);
    reconciliation.run(&mut replica, &applier)?;
    replica.continue_lineage(group_setup.as_ref().and_then(|setup| setup.lineage));
    replica.allow_version(group_setup.as_ref().and_then(|setup| setup.allowed_version));
    replica.set_snapshot_bytes(state.snapshot_bytes);
    replica.start_restored_log(clock.wall());
    // A restored node that lists peers must ask them before it bootstraps alone.
    replica.connections_changed(clock.now(), &transport.peers());
    replica.attach_erased(&mut applier, snapshots.is_available())?;
    save_initial_state(&mut replica, &mut applier, &*snapshots, &fallback)?;
    attach_transport(&mut *transport, &replica, group_setup.as_ref())?;
    replica.advertise(transport.advertised_address());
    // A host may have connected before this replica starts, and sends it no event for those
    // connections.
    replica.connections_changed(clock.now(), &transport.peers());
    let parts = Parts {
        replica,
        applier,
        snapshots,
        storage,
        transport,
        clock,
        config,
        placement,
    };
    parts.start(service, group_setup, &runtime)
}

/// Attaches the transport, which first learns whether to refuse members of release 0.1.3. A node
/// that waits to join accepts them until it hears from its cluster, unless its host knows better.
fn attach_transport<E: Engine, P, R>(
    transport: &mut dyn Transport,
    replica: &Replica<E, P, R>,
    group_setup: Option<&GroupSetup>,
) -> Result<(), StartError> {
    match (replica.upgrade().refuses_old_members(), group_setup) {
        (None, Some(setup)) => setup.registration.transport.begin_joining(),
        (refuses, _) => transport.refuse_old_members(refuses.unwrap_or(false)),
    }
    Ok(transport.attach(replica.identity())?)
}

/// Returns the validated name and initial membership of the cluster. A node that `joins` has no
/// initial members. The groups of a host share equal values.
fn check_cluster(
    name: String,
    node: NodeId,
    members: &[NodeId],
    joins: bool,
    group_setup: Option<&GroupSetup>,
) -> Result<(ClusterName, Membership), StartError> {
    let initial_members = if joins {
        Membership::default()
    } else {
        check_members(node, members)?
    };
    let name = ClusterName::new(&name).ok_or(StartError::ClusterName { name })?;
    match group_setup {
        Some(setup) => Ok(setup.interned.cluster((name, initial_members))),
        None => Ok((name, initial_members)),
    }
}

/// Returns the identity of this run of the node. The store ID is unknown until the log is attached.
fn new_identity(
    cluster: ClusterName,
    node: NodeId,
    engine: EngineName,
    group_setup: Option<&GroupSetup>,
) -> Result<Identity, StartError> {
    let incarnation = match group_setup.and_then(|setup| setup.simulation_seed) {
        Some(seed) => seed,
        None => random_u64()?,
    };
    Ok(Identity {
        cluster,
        node,
        engine,
        store: StoreId::default(),
        incarnation: Incarnation(incarnation),
    })
}

/// Returns the span that names the node in its log lines, including those of the threads and tasks
/// that start in the span.
fn node_span(identity: &Identity, group: Option<u32>) -> Span {
    tracing::info_span!(parent: None, "node", id = log_field(identity.node), cluster = %identity.cluster, group)
}

/// Recovers or creates the log. `by_default` says that the program named no engine.
fn attach_log(
    storage: &mut AnyLog,
    identity: &Identity,
    initial_members: &Membership,
    group_setup: Option<&GroupSetup>,
    by_default: bool,
) -> Result<Recovered, StartError> {
    let mut recovered = storage.attach(identity)?;
    let is_only_member = initial_members.voters().len() == 1;
    recovered.is_substitute |= is_only_member && group_setup.is_some_and(GroupSetup::is_substitute);
    if group_setup.is_some_and(|setup| setup.registration.transport.is_detached) {
        // An engine limits the watermark to the entries before the first gap.
        recovered.outline.watermark = recovered.outline.last();
    }
    if by_default && recovered.outline == LogSummary::default() {
        tracing::info!(
            "no engine was named, so this new log is one of {}: {NAME_AN_ENGINE}",
            identity.engine
        );
    }
    Ok(recovered)
}

const NAME_AN_ENGINE: &str = "which engine that is depends on the features that the program and all its dependencies enable; select the \
                        engine explicitly, the same on all members";
