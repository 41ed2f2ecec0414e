//! [`Request`]: the messages from a node's handles to its driver.

use std::sync::Weak;

use bytes::Bytes;
use futures::future::BoxFuture;
use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{
    Entry, Error, Index, Membership, NodeId, SessionOp, StorageError, Time,
};
use quorate_replica::internal::{ArchiveProgress, ArchiveReport, RequestHeader};
use quorate_replica::{AdminRequest, Health, MemberReport, ReadLevel, SessionAnswer, Upgrade};
use tokio::sync::oneshot;

use crate::handle::completion::Completion;
use crate::handle::internal_requests::InternalCommand;
use crate::handle::log_position::LogPosition;
use crate::handle::ticket::{ReadFn, SessionWaiter, Waiter, WriteResponse};
use crate::metrics::Counts;

/// A request to the driver. `bytes` is the part of the budget that the request holds. `started` is
/// the time of the call, if the request is measured. Large and rare fields are boxed to keep the
/// enum small.
pub(crate) enum Request {
    Propose {
        command: Bytes,
        waiter: Waiter,
        bytes: usize,
        started: Option<Time>,
    },
    ProposeBatch {
        count: u32,
        commands: Bytes,
        waiter: Waiter,
        bytes: usize,
        started: Option<Time>,
    },
    ProposeInSession {
        op: Box<RequestHeader>,
        command: Bytes,
        waiter: Waiter,
        bytes: usize,
        started: Option<Time>,
    },
    /// Proposes a command of quorate's own work, without budget.
    ProposeInternal(Box<InternalCommand>),
    Read {
        level: ReadLevel,
        read: ReadFn,
        bytes: usize,
        started: Option<Time>,
    },
    Administer {
        admin_request: Box<AdminRequest>,
        /// Whether the leader skips the check that a quorum of the new voters is reachable.
        is_forced: bool,
        response: oneshot::Sender<Result<(), Error>>,
    },
    /// Runs the node's own work on the applier, without a leader and without budget.
    OnApplier(ReadFn),
    /// Reads applied entries for a change stream.
    ReadLog {
        first: Index,
        response: oneshot::Sender<LogRead>,
    },
    /// Returns the engine's membership, which may be uncommitted.
    Members(oneshot::Sender<Membership>),
    /// Returns a read of the end of the log, which the caller runs.
    LogPosition(oneshot::Sender<BoxFuture<'static, Result<LogPosition, StorageError>>>),
    /// Returns the progress of an upgrade, which the published status may not show yet.
    Upgrade(oneshot::Sender<Upgrade>),
    /// Proposes the agreement on this version of the state machine.
    FinalizeUpgrade(u32),
    AllowVersion(u32),
    Health(HealthRequest),
    Metrics(oneshot::Sender<Counts>),
    /// Logs a warning, and adds it to the node's status.
    Warn(String),
    /// Stops the node at once, with this cause.
    Fail(String),
    /// Gives the transport another address at which to try a member.
    SuggestAddress(NodeId, String),
    /// Takes a snapshot, and returns its last index.
    Snapshot(oneshot::Sender<Result<Index, Error>>),
    /// Shuts the node down gracefully. The sender is notified once the log is closed.
    Stop(oneshot::Sender<()>),
}

/// A function that adds a service's findings to a health check.
pub(crate) type HealthCheckFn = dyn Fn(&mut Findings) + Send + Sync;

/// A request that concerns health checks.
pub(crate) enum HealthRequest {
    /// Checks all members.
    Cluster(oneshot::Sender<Health>),
    /// Returns the report of this node alone.
    Own(oneshot::Sender<MemberReport>),
    /// Returns whether this node would be a poor leader.
    IsImpaired(oneshot::Sender<bool>),
    /// Adds a check of the service, which runs until the service drops it.
    AddCheck(Weak<HealthCheckFn>),
    /// Records the report of an archiver.
    ReportArchive(Box<(ArchiveReport, ArchiveProgress)>),
    /// Ends the monitoring of the archives.
    ForgetArchives,
    /// Records a report of the outbox's deliverer.
    ReportOutbox(quorate_replica::internal::OutboxReport),
}

/// The driver's response to [`Request::ReadLog`].
pub(crate) enum LogRead {
    /// The read of the entries, which the caller runs.
    Entries(BoxFuture<'static, Result<Vec<Entry>, StorageError>>),
    /// The first entry cannot be read yet.
    NotReadableYet,
    /// The log is compacted up to this index, which includes the first entry.
    Compacted(Index),
}

/// A request, and the receiver of its response.
pub(crate) type WithReceiver<A> = (Request, oneshot::Receiver<WriteResponse<A>>);

impl Request {
    /// Returns a request to propose a command. The request holds `bytes` of the budget.
    pub(crate) fn propose<A: Send + 'static>(command: Bytes, bytes: usize) -> WithReceiver<A> {
        let (response, receiver) = oneshot::channel();
        (
            Self::Propose {
                command,
                waiter: Waiter::Commands(Box::new(response)),
                bytes,
                started: None,
            },
            receiver,
        )
    }

    /// Returns a request to propose `count` commands atomically. `commands` are encoded as in an
    /// entry.
    pub(crate) fn propose_batch<A: Send + 'static>(
        count: u32,
        commands: Bytes,
        bytes: usize,
    ) -> WithReceiver<Vec<A>> {
        let (responses, receiver) = oneshot::channel();
        (
            Self::ProposeBatch {
                count,
                commands,
                waiter: Waiter::of_batch(responses, count as usize),
                bytes,
                started: None,
            },
            receiver,
        )
    }

    /// Returns a request to propose a session operation.
    pub(crate) fn propose_in_session<T: Send + 'static>(
        op: SessionOp,
        command: Bytes,
        bytes: usize,
        keep: impl FnOnce(SessionAnswer) -> T + Send + 'static,
    ) -> WithReceiver<T> {
        let (response, receiver) = SessionWaiter::new(keep);
        (
            Self::ProposeInSession {
                op: Box::new(RequestHeader::Session(op)),
                command,
                waiter: Waiter::Session(response),
                bytes,
                started: None,
            },
            receiver,
        )
    }

    /// Sets the time from which a proposal is measured.
    pub(crate) const fn started_at(mut self, time: Option<Time>) -> Self {
        if let Self::Propose { started, .. }
        | Self::ProposeBatch { started, .. }
        | Self::ProposeInSession { started, .. } = &mut self
        {
            *started = time;
        }
        self
    }

    /// Returns the bytes of the budget that this request holds.
    pub(crate) const fn bytes(&self) -> usize {
        match self {
            Self::Propose { bytes, .. }
            | Self::ProposeBatch { bytes, .. }
            | Self::ProposeInSession { bytes, .. }
            | Self::Read { bytes, .. } => *bytes,
            _ => 0,
        }
    }

    /// Fails a request that the replica has not received.
    pub(crate) fn refuse(self, error: Error) {
        match self {
            Self::Propose { waiter, .. }
            | Self::ProposeBatch { waiter, .. }
            | Self::ProposeInSession { waiter, .. } => waiter.fail(error, Completion::default()),
            Self::ProposeInternal(command) => command.waiter.fail(error, Completion::default()),
            Self::Read { read, .. } | Self::OnApplier(read) => {
                read.fail(error, Completion::default());
            }
            Self::Administer { response, .. } => drop(response.send(Err(error))),
            Self::Snapshot(response) => drop(response.send(Err(error))),
            // The caller sees that its channel is closed.
            Self::ReadLog { .. }
            | Self::Members(_)
            | Self::LogPosition(_)
            | Self::Upgrade(_)
            | Self::FinalizeUpgrade(_)
            | Self::AllowVersion(_)
            | Self::Health(_)
            | Self::Metrics(_)
            | Self::Warn(_)
            | Self::Fail(_)
            | Self::SuggestAddress(..)
            | Self::Stop(_) => {}
        }
    }
}
