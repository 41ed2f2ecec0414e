//! [`NodeShared`]: the state that all handles of a node share.

use std::any::{TypeId, type_name};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use quorate_consensus_api::internal::database::LastError;
use quorate_consensus_api::{
    Clock, ClusterName, EngineName, Error, GroupId, Identity, LogTime, NodeId, Payload,
    SnapshotStorage, StateMachine, StopCause, Time, Timing,
};
use quorate_replica::internal::ProgramSchema;
use quorate_replica::internal::{Marker, NodeConfigInternals, SharedOrigin, UpgradeInternals};
use quorate_replica::{NodeConfig, Status};
use quorate_serde_check::PayloadSchema;
use tokio::sync::mpsc::{UnboundedSender, WeakSender};
use tokio::sync::oneshot;

use crate::executable::executable_digest;
use crate::handle::budget::{Budget, WaitToken};
use crate::handle::decoding::{DecodedMemory, decode_request};
use crate::handle::request::Request;
use crate::handle::shared_status::SharedStatus;
use crate::metrics::Latencies;
use crate::pool::Pool;

/// The request channel, the budget, the status and the constant properties of a node.
pub(crate) struct NodeShared {
    pub(crate) cluster: ClusterName,
    /// The cluster's ID and the digest of its initial state, once the node knows them.
    pub(crate) origin: SharedOrigin,
    pub(crate) node: NodeId,
    pub(crate) group: GroupId,
    pub(crate) engine: EngineName,
    /// The snapshot storage. The reference is weak, so that a handle does not keep the storage open
    /// after the node has stopped.
    pub(crate) snapshots: Weak<dyn SnapshotStorage>,
    requests: UnboundedSender<Request>,
    budget: Arc<Budget<Request>>,
    pub(crate) decoded: DecodedMemory,
    pub(crate) request_bytes_max: usize,
    pub(crate) command_bytes_max: usize,
    pub(crate) batch_bytes_max: usize,
    pub(crate) status: SharedStatus,
    pub(crate) timing: Timing,
    pub(crate) request_timeout: Duration,
    clock: Arc<dyn Clock>,
    pub(crate) latencies: Arc<Latencies>,
    /// The threads for queries on a view of the state.
    pub(crate) pool: Arc<Pool>,
    pub(crate) service: ServiceType,
    /// Returns the last error of the database. Set if the state is on disk.
    pub(crate) database_error: Option<LastError>,
    /// The markers of the comparisons that this node is prepared for.
    pub(crate) markers: Mutex<Vec<Weak<Marker>>>,
    /// Delays the node's end while it is upgraded, for work that keeps the database open.
    pub(crate) database_work: Option<WeakSender<()>>,
}

/// The parts of a running node that its handles use directly.
pub(crate) struct Resources {
    pub(crate) snapshots: Weak<dyn SnapshotStorage>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) latencies: Arc<Latencies>,
    pub(crate) pool: Arc<Pool>,
    pub(crate) service: ServiceType,
    pub(crate) database_error: Option<LastError>,
    pub(crate) database_work: Option<WeakSender<()>>,
}

/// What a node knows about the type of its state machine.
#[derive(Clone, Copy)]
pub(crate) struct ServiceType {
    pub(crate) name: &'static str,
    pub(crate) machine_type: TypeId,
    /// Computes the schema of the commands, which is slow.
    pub(crate) command_schema: fn() -> PayloadSchema,
    /// Computes the schema of the program, given the version of its state machine.
    pub(crate) program_schema: fn(u32) -> ProgramSchema,
    /// Checks the command of a client, and returns the state machine version that it needs.
    pub(crate) check_command: fn(Bytes) -> Result<u32, Error>,
}

impl ServiceType {
    pub(crate) fn of<S: StateMachine>() -> Self {
        Self {
            name: type_name::<S>(),
            machine_type: TypeId::of::<S>(),
            command_schema: S::Command::schema,
            program_schema: |version| ProgramSchema::of::<S>(version, executable_digest),
            check_command: check_command::<S>,
        }
    }
}

/// The reason for refusing an [internal command](StateMachine::is_internal_command) of a client.
pub const INTERNAL_COMMAND: &str =
    "the command is internal, so only the service itself may propose it";

/// Returns whether no client may send `command`: the service has declared it internal, or it is an
/// acknowledgement of the outbox.
pub fn is_internal_command<S: StateMachine>(command: &S::Command) -> bool {
    S::is_internal_command(command)
        || S::OUTBOX.is_some_and(|outbox| (outbox.is_acknowledgement)(command))
}

/// Refuses a command that does not decode within the limits, or that is internal. Returns the
/// version that the command needs.
fn check_command<S: StateMachine>(command: Bytes) -> Result<u32, Error> {
    let (command, _) = decode_request("command", command)?;
    if is_internal_command::<S>(&command) {
        let reason = INTERNAL_COMMAND.to_owned();
        return Err(Error::Refused { reason });
    }
    Ok(S::version_needed(&command))
}

/// The sending end of a node's request channel, with the budget that limits it.
pub(crate) struct RequestSender {
    pub(crate) requests: UnboundedSender<Request>,
    pub(crate) budget: Arc<Budget<Request>>,
}

/// Bytes of the budget that each request takes in addition to its payload.
const REQUEST_OVERHEAD_BYTES: usize = 128;

impl NodeShared {
    pub(crate) fn new(
        identity: &Identity,
        group: GroupId,
        origin: SharedOrigin,
        sender: RequestSender,
        status: SharedStatus,
        config: &NodeConfig,
        resources: Resources,
    ) -> Self {
        let Resources {
            snapshots,
            clock,
            latencies,
            pool,
            service,
            database_error,
            database_work,
        } = resources;
        Self {
            cluster: identity.cluster.clone(),
            origin,
            node: identity.node,
            group,
            engine: identity.engine,
            snapshots,
            requests: sender.requests,
            budget: sender.budget,
            decoded: DecodedMemory::new(),
            request_bytes_max: config.request_bytes_max,
            command_bytes_max: config.command_bytes_max,
            batch_bytes_max: config.batch_bytes_max(),
            status,
            timing: config.timing(),
            request_timeout: config.request_timeout,
            clock,
            latencies,
            pool,
            service,
            database_error,
            markers: Mutex::default(),
            database_work,
        }
    }

    pub(crate) fn now(&self) -> Time {
        self.clock.now()
    }

    pub(crate) fn wall(&self) -> LogTime {
        self.clock.wall()
    }

    /// Waits for `duration` on the node's clock.
    pub(crate) async fn sleep(&self, duration: Duration) {
        if !duration.is_zero() {
            let deadline = self.clock.now() + duration;
            let mut timer = self.clock.timer();
            poll_fn(|cx| timer.poll_until(cx, deadline)).await;
        }
    }

    /// Returns whether the members have agreed on at least version `machine` of the state machine.
    #[inline]
    pub(crate) fn is_agreed(&self, machine: u32) -> bool {
        machine == 0 || machine <= self.status.upgrade(|upgrade| upgrade.agreed.machine)
    }

    /// Waits until the members have agreed on version `machine` of the state machine. Fails if no
    /// agreement is expected soon.
    pub(crate) async fn wait_until_agreed(&self, machine: u32) -> Result<(), Error> {
        let mut status = self.status.watch();
        let mut allowed = None;
        let mut awaits_finalize = false;
        let is_decided = |status: &Status| {
            self.status.upgrade(|upgrade| {
                allowed = upgrade.allows(machine);
                awaits_finalize = upgrade.awaits_finalize;
            });
            allowed.is_some() || status.stopped.is_some()
        };
        drop(status.wait_for(is_decided).await);
        // This node may not have applied a finalization that has completed.
        if awaits_finalize && self.read_agreed_version().await? >= machine {
            return Ok(());
        }
        allowed.unwrap_or_else(|| Err(self.stopped()))
    }

    /// Returns the bytes of the budget that a payload of `bytes` takes. An oversized request takes
    /// the whole budget instead of waiting forever.
    pub(crate) fn cost_of(&self, bytes: usize) -> usize {
        (bytes + REQUEST_OVERHEAD_BYTES).min(self.request_bytes_max)
    }

    /// Sends a request that takes `bytes` of the budget. Fails with [`Error::Busy`] if capacity is
    /// lacking or another request waits.
    pub(crate) fn try_submit(&self, bytes: usize, request: Request) -> Result<(), Error> {
        if self.budget.try_take(bytes) {
            self.send(request)
                .inspect_err(|_| self.budget.release(bytes))
        } else if self.requests.is_closed() {
            Err(self.stopped())
        } else {
            Err(Error::Busy {
                bytes_max: self.request_bytes_max,
            })
        }
    }

    /// Sends a request as soon as the budget has capacity. Returns a token if the request waits.
    /// Dropping the token cancels the request.
    pub(crate) fn submit_or_wait(
        &self,
        bytes: usize,
        request: Request,
    ) -> Result<Option<WaitToken<Request>>, Error> {
        if self.budget.try_take(bytes) {
            self.send(request)
                .inspect_err(|_| self.budget.release(bytes))?;
            return Ok(None);
        }
        self.budget
            .wait(bytes, request)
            .map(Some)
            .map_err(|_| self.stopped())
    }

    /// Sends a request that takes no budget.
    pub(crate) fn send(&self, request: Request) -> Result<(), Error> {
        self.requests.send(request).map_err(|_| self.stopped())
    }

    /// Sends a request that takes no budget, and waits for its response.
    pub(crate) async fn call<A>(
        &self,
        request: impl FnOnce(oneshot::Sender<A>) -> Request,
    ) -> Result<A, Error> {
        let (sender, receiver) = oneshot::channel();
        self.send(request(sender))?;
        match receiver.await {
            Ok(response) => Ok(response),
            Err(_) => Err(self.wait_until_stopped().await),
        }
    }

    /// Waits until the node has published its stop cause, and returns the error. Use it after the
    /// node has dropped a request.
    pub(crate) async fn wait_until_stopped(&self) -> Error {
        let mut status = self.status.watch();
        let _ = status.wait_for(|status| status.stopped.is_some()).await;
        self.stopped()
    }

    /// Awaits `work`, which waits for another thread. Drops `work` and fails if the node stops first.
    pub(crate) async fn unless_stopped<T>(
        &self,
        work: impl Future<Output = T>,
    ) -> Result<T, Error> {
        match select(pin!(work), pin!(self.wait_until_stopped())).await {
            Either::Left((done, _)) => Ok(done),
            Either::Right((stopped, _)) => Err(stopped),
        }
    }

    /// Returns [`Error::Stopped`] with the published cause.
    pub(crate) fn stopped(&self) -> Error {
        let cause = self.status.read(|status| status.stopped.clone());
        Error::Stopped {
            cause: cause.unwrap_or(StopCause::RuntimeGone),
        }
    }
}
