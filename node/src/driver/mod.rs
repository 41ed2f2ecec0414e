//! [`Driver`]: the thin asynchronous shell around a replica. One task per node.
//!
//! *Patterns of Distributed Systems*, "Singular Update Queue": everything that changes a node goes through this one task. Each round takes
//! in all events, lets the replica advance, and carries out its outputs. Their immediate consequences (a write that is durable already, an
//! entry that is applied) belong to the same round. There is no timer on the hot path: what queued during one round is handled in the next.

mod addresses;
mod ending;
pub(crate) mod execute;
pub(crate) mod gathering;
pub(crate) mod inputs;
pub(crate) mod readiness;
pub(crate) mod snapshot_io;
pub(crate) mod status_publisher;
pub(crate) mod timer;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use consensus_api::{
    Arrival, Clock, Engine, Error, Index, LogStorage, LogTime, Room, StateMachine, Time, Transport,
};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, yield_now};

use crate::applier::worker::Feedback;
use crate::applier::worker_port::WorkerPort;
use crate::driver::execute::Submission;
use crate::driver::gathering::Gathering;
use crate::driver::inputs::Inputs;
use crate::driver::snapshot_io::{ChunkOrders, ChunkReport};
use crate::driver::status_publisher::StatusPublisher;
use crate::driver::timer::DriverTimer;
use crate::handle::request::Request;
use crate::handle::ticket::{ProposalTicket, ReadTicket};
use crate::meter::{Meter, Reading};
use crate::replica::{OutgoingFrame, Replica};
use crate::status::SHUT_DOWN;

/// A running node.
pub(crate) struct Driver<S: StateMachine, E: Engine, L: LogStorage, T> {
    pub(crate) replica: Replica<E, ProposalTicket<S::Response>, ReadTicket<S>>,
    pub(crate) log: L,
    pub(crate) reader: L::Reader,
    pub(crate) transport: T,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) timer: DriverTimer,
    pub(crate) inputs: Inputs<S>,
    pub(crate) worker: WorkerPort<S>,
    pub(crate) chunk_orders: ChunkOrders,
    pub(crate) chunks: JoinHandle<()>,
    pub(crate) publisher: StatusPublisher,
    pub(crate) meter: Meter,
    /// Where the outcomes of admin requests go, by ticket.
    pub(crate) admin_requests: BTreeMap<u64, oneshot::Sender<Result<(), Error>>>,
    /// Where the results of requested snapshots go, by ticket.
    pub(crate) snapshots: BTreeMap<u64, oneshot::Sender<Result<Index, Error>>>,
    /// The last ticket given out.
    pub(crate) ticket: u64,
    pub(crate) stopping: Option<Stopping>,
    pub(crate) grace: Duration,
    pub(crate) submission: Submission,
    pub(crate) gathering: Gathering,
    /// Frames on their way out.
    pub(crate) frames: Vec<OutgoingFrame>,
}

/// An orderly stop under way.
#[derive(Default)]
pub(crate) struct Stopping {
    deadline: Time,
    waiting: Vec<oneshot::Sender<()>>,
}

/// Rounds in one go before other tasks get their turn.
const ROUNDS_MAX: usize = 16;
/// How often the replica advances before the sources are polled again.
const ADVANCES_MAX: usize = 4;

impl<S: StateMachine, E: Engine, L: LogStorage, T: Transport> Driver<S, E, L, T> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.inputs.wakes(cx.waker());
        self.timer.wakes(cx.waker());
        if self.log.room() != Room::Ample {
            // A log without a thread of its own looks for room when it is polled.
            self.inputs.expect_log();
        }
        let takes_requests = !self.gathers(cx);
        if self.submission == Submission::Postponed {
            self.submission = Submission::AtOnce;
        }
        let mut again = true;
        for _ in 0..ROUNDS_MAX {
            // A log that writes nothing has nothing to report, unless it waits for room.
            let tells = self.replica.is_writing() || self.log.room() != Room::Ample;
            // Not every engine waits for this node's disk before it sends more. Frames then stay with the transport, which has a budget.
            let transport = (!self.replica.is_log_behind()).then_some(&mut self.transport);
            let came = self.inputs.poll(takes_requests, transport, tells.then_some(&mut self.log));
            if !came && !again {
                if self.replica.has_news() {
                    self.yield_once(cx);
                }
                return Poll::Pending;
            }
            // Read after all events were collected. An earlier time could make an expired lease look valid, if the process was paused.
            let (mut now, wall) = (self.clock.now(), self.clock.wall());
            self.take_in(now, wall);
            again = self.advance(&mut now, wall);
            self.replica.defer_commit_notice(self.stopping.is_none());
            self.stop_if_quiet(now);
            if let Some(cause) = self.replica.stopped().map(str::to_owned) {
                self.carry_out(&mut now);
                self.publisher.publish_end(&self.replica, &cause);
                return Poll::Ready(());
            }
            // Before the timer is set: an unpublished status is due soon, and there may be no other event before.
            if self.publisher.publish_if_due(&self.replica, &self.transport, now) {
                self.meter.show(&self.reading());
            }
            self.meter.touch(now);
            self.chunk_orders.close(now, |to| self.replica.is_sending_snapshot(to));
            again |= self.timer.poll(self.replica.deadline().min(self.publisher.due()));
            if self.submission == Submission::Postponed {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
        self.yield_once(cx);
        Poll::Pending
    }

    /// Whether requests stay in their channel for another turn of the runtime. Only for a log that has a sync to wait for.
    fn gathers(&mut self, cx: &mut Context<'_>) -> bool {
        let gathers = (self.submission != Submission::AtOnce || self.gathering.is_waiting())
            && self.gathering.waits(self.inputs.requests_queued(), || self.clock.now());
        if gathers {
            // The next turn comes after the runtime has looked at its sockets.
            let _pending = pin!(yield_now()).poll(cx);
        }
        gathers
    }

    /// Yields once. Clients just answered often propose again at once, and that append carries the commit index. If none comes, the next
    /// poll sends it alone.
    fn yield_once(&mut self, cx: &mut Context<'_>) {
        self.replica.defer_commit_notice(false);
        if self.submission == Submission::BehindFrames {
            // Beside a write to a disk, it costs little to let the runtime send the answers and look at its sockets first.
            let _pending = pin!(yield_now()).poll(cx);
        } else {
            cx.waker().wake_by_ref();
        }
    }

    /// Lets the replica advance, carries out its outputs, and reports their immediate consequences, such as a write that is durable
    /// already. Returns whether more may follow.
    fn advance(&mut self, now: &mut Time, wall: LogTime) -> bool {
        for _ in 0..ADVANCES_MAX {
            self.replica.advance(*now, wall);
            if !self.carry_out(now) {
                return false;
            }
        }
        true
    }

    fn reading(&self) -> Reading {
        Reading {
            standing: self.replica.standing(),
            applied: self.replica.applied_index(),
            snapshot: self.replica.snapshot_index(),
            cached_bytes: self.replica.cached_bytes(),
        }
    }

    /// Gives the replica the events that have come.
    fn take_in(&mut self, now: Time, wall: LogTime) {
        self.take_requests(now);
        let mut has_connection_changed = false;
        for arrival in self.inputs.arrivals.drain(..) {
            if let Arrival::Frame { frame, .. } = &arrival {
                self.meter.received(frame.len());
            } else {
                has_connection_changed = true;
                self.publisher.connection_changed();
            }
            self.replica.arrival(now, wall, arrival);
        }
        if has_connection_changed {
            self.replica.connections_changed(now, &self.transport.peers());
        }
        self.take_reports(now);
        if self.inputs.has_fetched() {
            self.take_fetched(now);
        }
        self.take_durable(now);
        self.replica.set_room(self.log.room());
    }

    /// Takes in what the state machine has done. Returns whether there was anything.
    fn take_reports(&mut self, now: Time) -> bool {
        if self.inputs.feedback.is_empty() {
            return false;
        }
        for feedback in self.inputs.feedback.drain(..) {
            match feedback {
                Feedback::Applied(index) => self.replica.applied(index),
                Feedback::Digest(index, digest) => self.replica.report_digest(now, index, digest),
                Feedback::Version(version) => self.replica.version_agreed(version),
                Feedback::LogTime(time) => self.replica.log_time_passes(now, time),
                Feedback::SnapshotTaken(mark) => {
                    if mark.is_ok() {
                        self.meter.snapshot_taken();
                    }
                    self.replica.snapshot_taken(now, mark);
                }
                Feedback::Failed(failure) => self.replica.stop(failure.0),
            }
        }
        true
    }

    /// Takes in how far the log is durable. Returns whether there is news.
    fn take_durable(&mut self, now: Time) -> bool {
        match self.inputs.durable.take() {
            Some(Ok(seq)) => {
                self.meter.writes_ended(seq, now);
                self.replica.durable(now, seq);
                true
            }
            Some(Err(error)) => {
                self.replica.stop(format!("the log could not be written: {error}"));
                true
            }
            None => false,
        }
    }

    /// Takes in entries that were read from the log, and the progress of snapshots.
    fn take_fetched(&mut self, now: Time) {
        for (load, entries) in self.inputs.loaded.drain(..) {
            self.replica.loaded(now, &load, entries);
        }
        for report in self.inputs.chunk_reports.drain(..) {
            match report {
                ChunkReport::Read { to, chunk } => self.replica.chunk_read(now, to, chunk),
                ChunkReport::Written { from, index, offset } => {
                    self.replica.chunk_written(from, index, offset);
                }
                ChunkReport::Received { from, mark, total } => {
                    self.meter.snapshot_received();
                    self.replica.snapshot_received(now, from, mark, total);
                }
                ChunkReport::Panicked { message } => {
                    self.replica.stop(format!("its snapshot storage panicked: {message}"));
                }
                ChunkReport::Failed { cause } => {
                    self.replica
                        .note(format!("a snapshot could not be received, and is asked for again: {cause}"));
                }
            }
        }
    }

    fn take_requests(&mut self, now: Time) {
        if self.inputs.abandoned && self.stopping.is_none() {
            self.begin_to_stop(now);
        }
        let mut requests = std::mem::take(&mut self.inputs.requests);
        if let Some(last) = requests.last() {
            self.gathering.follows_write = !matches!(last, Request::Read { .. });
        }
        for request in requests.drain(..) {
            let issuer = &self.inputs.issuer;
            let ticket = |waiter, bytes| ProposalTicket { waiter, share: issuer.share(bytes) };
            match request {
                Request::Propose { command, waiter, bytes } => {
                    self.meter.proposed(1, command.len());
                    self.replica.propose(now, command, ticket(waiter, bytes));
                }
                Request::ProposeBatch { count, commands, waiter, bytes } => {
                    self.meter.proposed(count, commands.len());
                    self.replica.propose_batch(now, count, commands, ticket(waiter, bytes));
                }
                Request::ProposeInSession { op, command, waiter, bytes } => {
                    self.meter.proposed(1, command.len());
                    self.replica.propose_in_session(now, *op, command, ticket(waiter, bytes));
                }
                Request::Read { level, read, bytes } => {
                    self.meter.read();
                    self.replica.read_at(now, level, ReadTicket { read, share: issuer.share(bytes) });
                }
                Request::Administer { admin_request, answer } => match self.checked(*admin_request) {
                    Ok(admin_request) => {
                        self.ticket += 1;
                        self.admin_requests.insert(self.ticket, answer);
                        self.replica.administer(now, admin_request, self.ticket);
                    }
                    // The caller may be gone.
                    Err(error) => drop(answer.send(Err(error))),
                },
                Request::Note(note) => self.replica.note(note),
                Request::Fail(cause) => self.replica.stop(cause),
                Request::SuggestAddress(node, address) => {
                    if self.replica.engine().membership().contains(node) {
                        self.transport.suggest_address(node, &address);
                    }
                }
                Request::Snapshot(answer) => {
                    self.ticket += 1;
                    self.snapshots.insert(self.ticket, answer);
                    self.replica.take_snapshot(self.ticket);
                }
                Request::Members(answer) => {
                    // The caller may be gone.
                    let _ = answer.send(self.replica.engine().membership().clone());
                }
                Request::Stop(done) => {
                    self.begin_to_stop(now).waiting.push(done);
                }
            }
        }
        self.inputs.requests = requests;
    }

    /// Begins an orderly stop, unless one is under way. A leader hands over leadership first.
    fn begin_to_stop(&mut self, now: Time) -> &mut Stopping {
        if self.stopping.is_none() {
            self.replica.hand_over(now);
        }
        let deadline = now + self.grace;
        self.stopping.get_or_insert(Stopping { deadline, waiting: Vec::new() })
    }

    fn stop_if_quiet(&mut self, now: Time) {
        if let Some(stopping) = &self.stopping {
            self.replica.refuse_queued(SHUT_DOWN);
            if self.replica.is_quiet() || now >= stopping.deadline {
                self.replica.stop(SHUT_DOWN.to_owned());
            }
            self.timer.set_no_later_than(stopping.deadline);
        }
    }
}
