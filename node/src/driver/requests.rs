//! Handles the requests from a node's handles, including the request to shut down.

use std::pin::pin;
use std::task::Context;

use futures::FutureExt;
use futures::future::BoxFuture;
use quorate_consensus_api::{
    Engine, Error, Index, LogReader, LogStorage, StopCause, StorageError, Time,
};
use quorate_replica::AdminRequest;
use quorate_replica::internal::AppliedEntries;
use tokio::sync::oneshot;
use tokio::task::yield_now;

use crate::driver::{Driver, Stopping};
use crate::handle::log_position::LogPosition;
use crate::handle::request::{LogRead, Request};
use crate::handle::ticket::{ProposalTicket, ReadFn, ReadTicket};

/// Bytes of entries that a change stream reads at once.
const LOG_READ_BYTES: usize = 1 << 20;

impl<E: Engine> Driver<E> {
    /// Returns whether this poll receives requests from their channel. If the batcher waits for
    /// more, schedules another poll.
    #[inline]
    pub(super) fn takes_requests(&mut self, cx: &mut Context<'_>) -> bool {
        let waits = self.batcher.should_wait(
            self.replica.has_requests(),
            || self.inputs.requests_queued(),
            || self.clock.now(),
        );
        if waits {
            self.metrics.batch_delayed();
            // `yield_now` schedules the next poll after the runtime has polled its sockets.
            let _pending = pin!(yield_now()).poll(cx);
        }
        !waits
    }

    /// Passes the received requests to the replica. Begins a shutdown if all handles are dropped.
    pub(super) fn take_requests(&mut self, now: Time) {
        if self.inputs.abandoned && self.stopping.is_none() {
            self.begin_to_stop(now);
        }
        self.refuse_if_stopping();
        let mut requests = std::mem::take(&mut self.inputs.requests);
        if let Some(last) = requests.last() {
            self.batcher.follows_write = !matches!(last, Request::Read { .. });
        }
        let deadline = now + self.replica.config().request_timeout;
        for request in requests.drain(..) {
            let issuer = &self.inputs.issuer;
            let ticket = |waiter, bytes, started| {
                ProposalTicket::new(waiter, issuer.permit(bytes), deadline, started)
            };
            match request {
                Request::Propose {
                    command,
                    waiter,
                    bytes,
                    started,
                } => {
                    self.metrics.proposed(1, command.len());
                    let ticket = ticket(waiter, bytes, started);
                    self.replica.propose(now, command, ticket);
                }
                Request::ProposeBatch {
                    count,
                    commands,
                    waiter,
                    bytes,
                    started,
                } => {
                    self.metrics.proposed(count, commands.len());
                    let ticket = ticket(waiter, bytes, started);
                    self.replica.propose_batch(now, count, commands, ticket);
                }
                Request::ProposeInSession {
                    op,
                    command,
                    waiter,
                    bytes,
                    started,
                } => {
                    self.metrics.proposed(1, command.len());
                    let ticket = ticket(waiter, bytes, started);
                    self.replica.propose_with_header(now, op, command, ticket);
                }
                Request::ProposeInternal(command) => self.propose_internal(now, *command),
                Request::Read {
                    level,
                    read,
                    bytes,
                    started,
                } => {
                    self.metrics.read();
                    let ticket = ReadTicket::new(read, issuer.permit(bytes), deadline, started);
                    self.replica.read_at(now, level, ticket);
                }
                Request::OnApplier(read) => self.run_on_applier(read),
                // The caller may have stopped waiting.
                Request::ReadLog { first, response } => drop(response.send(self.read_log(first))),
                Request::Administer {
                    admin_request,
                    is_forced,
                    response,
                } => self.administer(now, *admin_request, is_forced, response),
                Request::Upgrade(response) => drop(response.send(self.replica.upgrade())),
                Request::FinalizeUpgrade(version) => self.replica.finalize_upgrade(now, version),
                Request::AllowVersion(version) => self.replica.allow_version(Some(version)),
                Request::Health(request) => self.take_health_request(now, request),
                Request::Metrics(response) => drop(response.send(self.current_counts(now))),
                Request::Warn(warning) => self.replica.warn(warning),
                Request::Fail(cause) => self.replica.stop(cause),
                Request::SuggestAddress(node, address) => {
                    // A new node has no membership until the leader's entries reach it.
                    let is_peer = || self.transport.peers().iter().any(|it| it.peer == node);
                    if self.replica.engine().membership().contains(node) || is_peer() {
                        self.transport.suggest_address(node, &address);
                    }
                }
                Request::Snapshot(response) => {
                    self.last_request_id += 1;
                    self.snapshot_requests
                        .insert(self.last_request_id, response);
                    self.replica.take_snapshot(self.last_request_id);
                }
                Request::Members(response) => {
                    // The caller may have stopped waiting.
                    let _ = response.send(self.replica.engine().membership().clone());
                }
                Request::LogPosition(response) => drop(response.send(self.log_position())),
                Request::Stop(done) => {
                    self.begin_to_stop(now).waiting.push(done);
                }
            }
        }
        self.inputs.requests = requests;
    }

    /// Passes an admin request to the replica, unless it has an invalid address.
    fn administer(
        &mut self,
        now: Time,
        request: AdminRequest,
        is_forced: bool,
        response: oneshot::Sender<Result<(), Error>>,
    ) {
        match self.check_addresses(request) {
            Ok(request) => {
                self.last_request_id += 1;
                self.admin_requests.insert(self.last_request_id, response);
                if is_forced {
                    self.replica.force(now, request, self.last_request_id);
                } else {
                    self.replica.administer(now, request, self.last_request_id);
                }
            }
            // The caller may have stopped waiting.
            Err(error) => drop(response.send(Err(error))),
        }
    }

    /// Refuses the received commands and reads during a graceful shutdown, which they would prolong.
    fn refuse_if_stopping(&mut self) {
        if !matches!(
            self.stopping,
            Some(Stopping {
                is_refusing: true,
                ..
            })
        ) {
            return;
        }
        let takes_budget = |request: &mut Request| request.bytes() > 0;
        for request in self.inputs.requests.extract_if(.., takes_budget) {
            drop(self.inputs.issuer.permit(request.bytes()));
            request.refuse(Error::Stopped {
                cause: StopCause::ShutDown,
            });
        }
    }

    /// Runs the node's own work on the thread of the state machine, without budget and deadline.
    pub(super) fn run_on_applier(&mut self, read: ReadFn) {
        let ticket = ReadTicket {
            read,
            permit: self.inputs.issuer.permit(0),
            deadline: Time::MAX,
            timeline: None,
        };
        self.replica.direct_outputs().reads.push(ticket);
    }

    /// Returns a read of the applied entries from `first` on. The caller runs the read, so it never
    /// delays the driver.
    fn read_log(&self, first: Index) -> LogRead {
        match self.replica.applied_entries(first, LOG_READ_BYTES) {
            AppliedEntries::Compacted(upto) => LogRead::Compacted(upto),
            AppliedEntries::Cached(entries) if entries.is_empty() => LogRead::NotReadableYet,
            AppliedEntries::Cached(entries) => {
                LogRead::Entries(std::future::ready(Ok(entries)).boxed())
            }
            AppliedEntries::InLog(range) => {
                let reader = self.log.reader();
                LogRead::Entries(async move { reader.read(range, LOG_READ_BYTES).await }.boxed())
            }
        }
    }

    /// Returns a future that reads the end of the log.
    fn log_position(&self) -> BoxFuture<'static, Result<LogPosition, StorageError>> {
        let status = self.replica.standing();
        LogPosition::read(
            self.replica.identity().store,
            E::CAPABILITIES.holes,
            status.commit,
            status.last,
            self.log.reader(),
            self.log.snapshots(),
        )
        .boxed()
    }

    /// Begins a graceful shutdown, unless one is in progress. A leader transfers leadership first.
    pub(super) fn begin_to_stop(&mut self, now: Time) -> &mut Stopping {
        if self.stopping.is_none() {
            self.replica.defer_commit_notice(false);
            self.replica.hand_over(now);
        }
        let deadline = now + self.replica.config().request_timeout / 2;
        self.stopping.get_or_insert(Stopping {
            deadline,
            is_refusing: false,
            waiting: Vec::new(),
        })
    }

    /// During a graceful shutdown, stops the replica once nothing is in flight or the deadline has
    /// passed.
    pub(super) fn stop_if_quiet(&mut self, now: Time) {
        if let Some(stopping) = &mut self.stopping {
            stopping.is_refusing = true;
            self.replica.refuse_queued(StopCause::ShutDown);
            let is_quiet =
                self.replica.is_quiet() && self.deadlines.poll_idle(&self.task).is_ready();
            if is_quiet || now >= stopping.deadline {
                self.replica.shut_down();
            }
            self.timer.set_no_later_than(stopping.deadline);
        }
    }
}
