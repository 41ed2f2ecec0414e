//! [`Parts`]: the recovered parts of a node, and the code that spawns its driver.

use std::sync::Arc;

use consensus_api::{
    Clock, Engine, GroupId, LogStorage, Payload, SnapshotStorage, StartError, StateMachine, Transport,
};
use tokio::runtime::Handle;
use tracing::Instrument;

use crate::driver::inputs::Intake;
use crate::driver::status_publisher::{StatusPublisher, status_of};
use crate::driver::{Driver, DriverParts};
use crate::handle::Node;
use crate::handle::budget::Budget;
use crate::handle::shared::{RequestSender, Shared};
use crate::handle::ticket::{ProposalTicket, ReadTicket};
use crate::host::group_setup::Hosting;
use crate::host::hosted_group::Tenancy;
use crate::metrics::Meter;
use crate::worker::WorkerSetup;
use crate::worker::placement::Placement;
use crate::worker::port::{Threads, WorkerPort};
use replica::Applier;
use replica::NodeConfig;
use replica::Replica;

/// The parts of a node after the log and the snapshot are recovered, and the transport is attached.
pub(crate) struct Parts<S: StateMachine, E: Engine, L, T> {
    pub(crate) replica: Replica<E, ProposalTicket<S::Response>, ReadTicket<S>>,
    pub(crate) applier: Applier<S>,
    pub(crate) snapshots: Arc<dyn SnapshotStorage>,
    pub(crate) storage: L,
    pub(crate) transport: T,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) options: NodeConfig,
    pub(crate) placement: Placement,
    /// Whether snapshots of any size are verified.
    pub(crate) proofreads: bool,
}

impl<S: StateMachine, E: Engine, L: LogStorage, T: Transport> Parts<S, E, L, T> {
    /// Spawns the node's driver in the current tracing span, and returns its handle.
    pub(crate) fn start<D>(
        self,
        hosting: Option<Hosting>,
        runtime: &Handle,
    ) -> Result<Node<S, D>, StartError> {
        let Self {
            mut replica,
            applier,
            snapshots,
            storage,
            transport,
            clock,
            options,
            placement,
            proofreads,
        } = self;
        match &hosting {
            Some(Hosting { interned, .. }) => {
                replica.share(interned.options(&options), interned.form::<S::Command>());
            }
            None => replica.set_command_form(S::Command::form()),
        }
        let (identity, origin) = (replica.identity().clone(), replica.shared_origin());
        let post = hosting.as_ref().map(|hosting| &hosting.claim.0);
        let group = post.map(|post| post.group);
        let (budget, requests, receiver) =
            Budget::channel(options.request_bytes_max, post.map(|post| post.exchange.budget.clone()));
        let threads =
            post.map_or(Threads::Own(identity.node), |post| Threads::Shared(post.exchange.pools.clone()));
        let (publisher, status) =
            StatusPublisher::new(status_of(&replica, transport.peers()), replica.upgrade());
        let kept = Arc::downgrade(&snapshots);
        replica.log_time_passes(clock.now(), applier.log_time());
        let setup = WorkerSetup { applier, snapshots, runtime: runtime.clone(), placement, proofreads };
        let (mut worker, feedback) = WorkerPort::new(setup, threads);
        worker.place().map_err(no_thread)?;
        let parts = DriverParts {
            tenancy: hosting.map(|hosting| Tenancy::new(hosting.claim, &mut replica)),
            replica,
            log: storage,
            transport,
            clock,
            intake: Intake::new(receiver, budget.clone()),
            publisher,
            meter: Meter::new(&identity, group),
        };
        runtime.spawn(Box::new(Driver::new(parts, worker, feedback)).run().in_current_span());
        let group = group.unwrap_or(GroupId::ZERO);
        Ok(Node::new(Shared::new(
            &identity,
            group,
            origin,
            RequestSender { requests, budget },
            status,
            &options,
            kept,
        )))
    }
}

fn no_thread(_: std::io::Error) -> StartError {
    StartError::Options {
        field: "apply_on",
        problem: "is not `Inline`, so the state machine needs a thread, and the system grants none; raise its limit or apply inline",
    }
}
