//! [`Parts`]: the recovered parts of a node, and the code that spawns its driver.

use std::sync::Arc;

use quorate_consensus_api::{
    Clock, Engine, GroupId, Identity, SnapshotStorage, StartError, Transport,
};
use quorate_replica::internal::AnyApplier;
use quorate_replica::{NodeConfig, Replica};
use tokio::runtime::Handle;
use tracing::Instrument;

use crate::any_log::AnyLog;
use crate::disk::snapshots::CopyPools;
use crate::driver::inputs::RequestReceiver;
use crate::driver::reads::DiskReads;
use crate::driver::status_publisher::{StatusPublisher, status_of};
use crate::driver::{Driver, DriverParts};
use crate::handle::budget::Budget;
use crate::handle::shared::{NodeShared, RequestSender, Resources, ServiceType};
use crate::handle::ticket::{ProposalTicket, ReadTicket};
use crate::host::group_setup::GroupSetup;
use crate::host::hosted_group::HostedGroup;
use crate::metrics::{Latencies, Metrics};
use crate::pool::{FILE_THREADS, Pool, Pools, READ_THREADS};
use crate::prefetch::Region;
use crate::worker::WorkerSetup;
use crate::worker::placement::ApplyPlacement;
use crate::worker::port::{Threads, WorkerPort};

/// The parts of a node after the log and the snapshot are recovered, and the transport is attached.
pub(crate) struct Parts<E: Engine> {
    pub(crate) replica: Replica<E, ProposalTicket, ReadTicket>,
    pub(crate) applier: Box<AnyApplier>,
    pub(crate) snapshots: Arc<dyn SnapshotStorage>,
    pub(crate) storage: AnyLog,
    pub(crate) transport: Box<dyn Transport>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) config: NodeConfig,
    pub(crate) placement: ApplyPlacement,
}

impl<E: Engine> Parts<E> {
    /// Spawns the node's driver in the current tracing span, and returns the state of its handles.
    pub(crate) fn start(
        self,
        service: ServiceType,
        group_setup: Option<GroupSetup>,
        runtime: &Handle,
    ) -> Result<NodeShared, StartError> {
        let Self {
            mut replica,
            applier,
            snapshots,
            storage,
            transport,
            clock,
            config,
            placement,
        } = self;
        if let Some(GroupSetup { interned, .. }) = &group_setup {
            replica.share_config(interned.config(&config));
        }
        let identity = replica.identity().clone();
        let origin = replica.shared_origin();
        let group_transport = group_setup
            .as_ref()
            .map(|group_setup| &group_setup.registration.transport);
        let group = group_transport.map(|group_transport| group_transport.group);
        let host = group_transport.map(|group_transport| &group_transport.shared);
        let (budget, requests, receiver) = Budget::channel(
            config.request_bytes_max,
            host.map(|host| host.budget.clone()),
        );
        let pools = host.map(|host| host.pools.clone());
        let scheduler = host.map(|host| host.scheduler.clone());
        let pool = match &pools {
            Some(pools) => pools.reads.clone(),
            None => Pool::new("quorate-read", READ_THREADS, runtime.clone()),
        };
        let (publisher, status) =
            StatusPublisher::new(status_of(&replica, transport.peers()), replica.upgrade());
        let database = applier.database().cloned();
        let disk_reads = database
            .clone()
            .map(|database| Box::new(DiskReads::new(database, pool.clone())));
        let transfer_storage = match &disk_reads {
            Some(disk) => Arc::new(disk.snapshots(
                snapshots.clone(),
                requests.downgrade(),
                copy_pools(pools.as_deref(), runtime),
            )),
            None => snapshots.clone(),
        };
        let threads = pools.map_or(Threads::Own(identity.node), Threads::Shared);
        let latencies = new_latencies(&identity, group_setup.as_ref(), &config, &clock);
        let resources = Resources {
            snapshots: Arc::downgrade(&transfer_storage),
            clock: clock.clone(),
            latencies: latencies.clone(),
            pool,
            service,
            database_error: database.map(|database| database.last_error()),
            database_work: disk_reads.as_ref().map(|disk| disk.running()),
        };
        replica.log_time_passes(clock.now(), applier.log_time());
        // A recovery reads a detached replica, whatever the comparisons have found.
        if !group_transport.is_some_and(|transport| transport.is_detached) {
            let hosted = group_setup.as_ref();
            replica.enable_comparisons(hosted.map(|it| (it.group(), it.comparisons.clone())));
        }
        let setup = WorkerSetup {
            applier,
            snapshots,
            runtime: runtime.clone(),
            placement,
            node: identity.node,
            store: identity.store,
            config: config.clone(),
            latencies: latencies.clone(),
        };
        let (mut worker, feedback) = WorkerPort::new(setup, threads);
        worker.place().map_err(no_thread)?;
        let parts = DriverParts {
            hosted: group_setup.map(|group_setup| HostedGroup::new(group_setup, &mut replica)),
            replica,
            log: storage,
            transport,
            clock,
            receiver: RequestReceiver::new(receiver, budget.clone()),
            disk_reads,
            transfer_storage,
            publisher,
            metrics: Metrics::new(&identity, group, latencies),
        };
        let driver = Box::new(Driver::new(parts, worker, feedback));
        let state = Region::of(&*driver);
        let driver = driver.run().in_current_span();
        let group = group.unwrap_or(GroupId::ZERO);
        let sender = RequestSender { requests, budget };
        match scheduler {
            Some(scheduler) => scheduler.spawn(group, Box::pin(driver), state),
            None => drop(runtime.spawn(driver)),
        }
        Ok(NodeShared::new(
            &identity, group, origin, sender, status, &config, resources,
        ))
    }
}

/// Returns the latencies of a node. The groups of a host share the rate limit of their log lines.
fn new_latencies(
    identity: &Identity,
    group_setup: Option<&GroupSetup>,
    config: &NodeConfig,
    clock: &Arc<dyn Clock>,
) -> Arc<Latencies> {
    let group = group_setup.map(GroupSetup::group);
    let line_limit = group_setup.map_or_else(Arc::default, |setup| setup.slow_lines.clone());
    Arc::new(Latencies::new(
        identity,
        group,
        config,
        clock.clone(),
        line_limit,
    ))
}

/// Returns the threads that copy a state on disk: those of the host, or threads of the node's own.
fn copy_pools(host: Option<&Pools>, runtime: &Handle) -> CopyPools {
    let Some(host) = host else {
        let pool = Pool::new("quorate-files", FILE_THREADS, runtime.clone());
        return CopyPools {
            exports: pool.clone(),
            chunks: pool,
        };
    };
    CopyPools {
        exports: host.snapshots.clone(),
        chunks: host.files.clone(),
    }
}

fn no_thread(_: std::io::Error) -> StartError {
    StartError::Options {
        field: "apply_on",
        problem: "is not `Inline`, so the state machine needs a thread, and no thread can be spawned; raise the system's limit or apply inline".into(),
    }
}
