//! [`Launch`]: starts the background tasks that run the partitions of one host. It is not generic,
//! so the tasks are compiled in this crate.

use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, OnceLock, RwLock};

use quorate_consensus_api::StartError;
use quorate_node::Host;
use quorate_node::internal::HostInternals;
use tokio::runtime::Handle;

use crate::config::PartitionsConfig;
use crate::context::HostContext;
use crate::directory_lock::LockRelease;
use crate::erased::PartitionType;
use crate::export_table::Exports;
use crate::gossip::Gossip;
use crate::handle::{AnyPartitions, Partitions, listener_factory};
use crate::host_disk::HostDisk;
use crate::map::Map;
use crate::map::layout::Layout;
use crate::map::machine::LatestMap;
use crate::map::zones::Zones;
use crate::map_manager::{MapManager, StartMap};
use crate::map_replica::MapReplica;
use crate::planner;
use crate::reconciler::Reconciler;
use crate::reconciler::readmission::report_lost_logs;
use crate::replica_manager::{ReplicaManager, Shards};
use crate::router::Router;
use crate::rpc::Rpc;
use crate::rpc::identity::IdentityCheck;
use crate::server::Server;
use crate::service_versions::ServiceVersions;
use crate::statistics::Statistics;
use crate::timer::cancel_on;
use crate::upgrade;

/// The host channel that carries the RPCs between routers.
const CHANNEL: u32 = u32::MAX - 1;

/// The checked settings of a [`PartitionsBuilder`](crate::PartitionsBuilder), without its types.
pub(crate) struct Launch {
    pub(crate) host: Host<(), ()>,
    pub(crate) config: PartitionsConfig,
    /// The initial layout of the cluster. `None` on a host that joins.
    pub(crate) layout: Option<Layout>,
    pub(crate) zones: Option<Zones>,
    pub(crate) statistics: Statistics,
    pub(crate) partition_type: &'static dyn PartitionType,
    pub(crate) disk: Option<HostDisk>,
    pub(crate) lock_release: Option<LockRelease>,
    pub(crate) start_map: StartMap,
    pub(crate) shards: Arc<dyn Shards>,
    pub(crate) versions: ServiceVersions,
    pub(crate) idempotency_keys_max: u32,
}

impl Launch {
    /// Starts this host's replica of the map, and spawns the tasks.
    pub(crate) fn start(self, runtime: &Handle) -> Result<AnyPartitions, StartError> {
        let Self {
            host,
            config,
            layout,
            zones,
            statistics,
            partition_type,
            disk,
            lock_release,
            start_map,
            shards,
            versions,
            idempotency_keys_max,
        } = self;
        let id = host.id();
        let clock = host.clock();
        // The newest version of the map that this host has seen.
        let latest = Arc::new(LatestMap::default());
        let has_logs = host.groups().into_iter().any(Map::is_partition_id);
        // Rejects the RPCs of hosts that belong to another cluster of the same name.
        let identity = Arc::new(IdentityCheck::new(latest.clone(), has_logs));
        let rpc = Rpc::new(
            host.channel(CHANNEL)?,
            identity.clone(),
            clock.clone(),
            config.probe_timeout,
            host.random()?,
        );
        let initial_hosts = layout
            .as_ref()
            .map_or_default(|layout| layout.hosts.clone());
        let mut map_manager = MapManager {
            host: host.clone(),
            start_map,
            latest: latest.clone(),
            identity,
            layout,
            zones,
            generation: 0,
        };
        let map_replica = map_manager.start_newest()?;
        let context = Arc::new(HostContext {
            id,
            partition_type,
            clock,
            config,
            map_replica: RwLock::new(MapReplica::new(map_replica, disk.as_ref())),
            latest,
            versions,
            idempotency_keys_max,
            rpc,
            statistics,
            replicas: RwLock::default(),
            stopping_replica: Mutex::default(),
            applied_epoch: AtomicU64::new(0),
            signals: Mutex::default(),
            is_admitted: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
            disk,
            exports: Exports::default(),
            numbers_in: OnceLock::new(),
            converter: Arc::<dyn Shards>::downgrade(&shards),
        });
        let router = Arc::new(Router::new(context.clone()));
        let listener_factory = listener_factory(host.clone());
        let gossip = Gossip::new(context.clone(), host.clone(), initial_hosts);
        let follow_versions = upgrade::follow(context.clone(), host.clone(), shards.clone());
        let replica_manager = ReplicaManager::new(context.clone(), host, shards);
        let server = Server::new(router.clone());
        let reconciler = Reconciler::new(router.clone());
        let manage_replicas = async move {
            cancel_on(Box::pin(map_manager.run(&context)), replica_manager.run()).await;
            context.stop();
        };
        let tasks = vec![
            // Serves the requests of other hosts.
            runtime.spawn(server.run()),
            // Starts and removes this host's replicas, as the map says.
            runtime.spawn(manage_replicas),
            // Fetches newer maps from other hosts.
            runtime.spawn(async move { _ = gossip.run().await }),
            // Executes splits and moves.
            runtime.spawn(async move { _ = reconciler.run().await }),
            // Tells the other hosts of a group that this host has lost its log.
            runtime.spawn(report_lost_logs(router.clone())),
            // Balances leaders and replicas, while this host leads the map.
            runtime.spawn(planner::driver::run(router.clone())),
            // Passes a finalized version to the replicas, and stops a host that is too old.
            runtime.spawn(async move { _ = follow_versions.await }),
        ];
        Ok(Partitions::new(
            router,
            listener_factory,
            tasks,
            lock_release,
        ))
    }
}
