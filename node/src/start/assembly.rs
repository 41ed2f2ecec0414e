//! [`Parts`]: the parts of a node, recovered and ready, and how they are started.

use std::collections::BTreeMap;
use std::sync::Arc;

use consensus_api::{
    Clock, Engine, LogStorage, Payload, SnapshotStorage, StartError, StateMachine, Transport,
};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tracing::Instrument;

use crate::applier::Applier;
use crate::applier::placement::Placement;
use crate::applier::worker::Worker;
use crate::applier::worker_port::WorkerPort;
use crate::driver::Driver;
use crate::driver::execute::Submission;
use crate::driver::gathering::Gathering;
use crate::driver::inputs::Inputs;
use crate::driver::snapshot_io::Chunks;
use crate::driver::status_publisher::{StatusPublisher, status_of};
use crate::driver::timer::DriverTimer;
use crate::handle::Node;
use crate::handle::budget::Budget;
use crate::handle::shared::Shared;
use crate::handle::ticket::{ProposalTicket, ReadTicket};
use crate::meter::Meter;
use crate::options::{FRAME_OVERHEAD_BYTES, Options};
use crate::replica::Replica;
use crate::start::given_state;

/// The parts of a node. Log and snapshots are recovered, and the transport carries frames.
pub(crate) struct Parts<S: StateMachine, E: Engine, L, T> {
    pub(crate) replica: Replica<E, ProposalTicket<S::Response>, ReadTicket<S>>,
    pub(crate) applier: Applier<S>,
    pub(crate) snapshots: Arc<dyn SnapshotStorage>,
    pub(crate) storage: L,
    pub(crate) transport: T,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) options: Options,
    pub(crate) placement: Placement,
    /// Snapshots are read back while they are written.
    pub(crate) proofreads: bool,
}

impl<S: StateMachine, E: Engine, L: LogStorage, T: Transport> Parts<S, E, L, T> {
    /// Starts the node, within the span that this is called in.
    pub(crate) fn start<D>(self, runtime: &Handle) -> Result<Node<S, D>, StartError> {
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
        replica.set_command_form(S::Command::form());
        if replica.counts_given_state()
            && let Some(given) = given_state::summary(applier.machine())
        {
            replica.set_given_state(given);
        }
        let identity = replica.identity().clone();
        let (budget, requests, receiver) = Budget::channel(options.request_bytes_max);
        let (feedback, feedbacks) = mpsc::unbounded_channel();
        let (status, statuses) = watch::channel(status_of(&replica, transport.peers()));
        let (upgrade, upgrades) = watch::channel(replica.upgrade());
        let bytes_max = transport.frame_bytes_max() - FRAME_OVERHEAD_BYTES;
        let (chunk_orders, chunk_reports, chunks) = Chunks::spawn(snapshots.clone(), bytes_max, runtime);
        let kept = Arc::downgrade(&snapshots);
        let feedback = (feedback, runtime.clone());
        let worker = Worker::new(applier, snapshots, feedback, (placement, proofreads));
        let name = format!("apply-{}", identity.node);
        let worker = WorkerPort::new(worker, name).map_err(no_thread)?;
        let driver = Driver {
            reader: storage.reader(),
            log: storage,
            transport,
            timer: DriverTimer::new(clock.timer()),
            clock,
            inputs: Inputs::new(receiver, budget.clone(), feedbacks, chunk_reports),
            worker,
            chunk_orders,
            chunks,
            publisher: StatusPublisher::new(status, upgrade),
            meter: Meter::new(&identity),
            admin_requests: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            ticket: 0,
            stopping: None,
            grace: options.request_deadline / 2,
            submission: Submission::default(),
            gathering: Gathering::default(),
            frames: Vec::new(),
            replica,
        };
        runtime.spawn(driver.run().in_current_span());
        Ok(Node::new(Shared::new(&identity, requests, budget, (statuses, upgrades), &options, kept)))
    }
}

fn no_thread(_: std::io::Error) -> StartError {
    StartError::Options {
        field: "apply_on",
        problem: "is not `Inline`, so the state machine needs a thread, and the system grants none; raise its limit or apply inline",
    }
}
