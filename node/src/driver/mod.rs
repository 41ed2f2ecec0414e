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
mod packed;
pub(crate) mod readiness;
mod regrouping;
mod requests;
pub(crate) mod snapshot_io;
pub(crate) mod status_publisher;
pub(crate) mod timer;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use consensus_api::{
    Arrival, Clock, Engine, Error, Index, LogStorage, LogTime, Role, Room, StateMachine, Time, Transport,
};
use futures::channel::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::task::yield_now;

use crate::applier::worker::Feedback;
use crate::applier::worker_port::WorkerPort;
use crate::driver::execute::Submission;
use crate::driver::gathering::Gathering;
use crate::driver::inputs::{Inputs, Intake};
use crate::driver::regrouping::Regrouping;
use crate::driver::snapshot_io::{ChunkOrders, ChunkReport};
use crate::driver::status_publisher::StatusPublisher;
use crate::driver::timer::DriverTimer;
use crate::groups::tenancy::Tenancy;
use crate::handle::ticket::{ProposalTicket, ReadTicket};
use crate::meter::{Meter, Reading};
use crate::replica::Replica;

/// A running node.
pub(crate) struct Driver<S: StateMachine, E: Engine, L: LogStorage, T> {
    pub(crate) replica: Replica<E, ProposalTicket<S::Response>, ReadTicket<S>>,
    pub(crate) log: L,
    pub(crate) transport: T,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) timer: DriverTimer,
    pub(crate) inputs: Inputs<S>,
    pub(crate) worker: WorkerPort<S>,
    pub(crate) chunk_orders: Option<Box<ChunkOrders>>,
    pub(crate) publisher: StatusPublisher,
    pub(crate) meter: Meter,
    /// Where the outcomes of admin requests go, by ticket.
    pub(crate) admin_requests: BTreeMap<u64, oneshot::Sender<Result<(), Error>>>,
    /// Where the results of requested snapshots go, by ticket.
    pub(crate) snapshots: BTreeMap<u64, oneshot::Sender<Result<Index, Error>>>,
    /// The last ticket given out.
    pub(crate) ticket: u64,
    pub(crate) stopping: Option<Stopping>,
    pub(crate) submission: Submission,
    /// Until the task is woken by something else, it is not woken by the log.
    pub(crate) is_log_ignored: bool,
    pub(crate) gathering: Gathering,
    regrouping: Regrouping,
    /// What the wall clock showed, and until when that will do.
    wall: (LogTime, Time),
    /// The task that its sources wake.
    task: Waker,
    /// Set for a group of a host.
    pub(crate) tenancy: Option<Tenancy>,
}

/// What a driver is made of, besides its worker.
pub(crate) struct DriverParts<S: StateMachine, E: Engine, L, T> {
    pub(crate) replica: Replica<E, ProposalTicket<S::Response>, ReadTicket<S>>,
    pub(crate) log: L,
    pub(crate) transport: T,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) intake: Intake<S>,
    pub(crate) publisher: StatusPublisher,
    pub(crate) meter: Meter,
    pub(crate) tenancy: Option<Tenancy>,
}

/// Why a driver is not polled any further.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Exit {
    Stopped,
    /// It is to be packed, or trimmed if it does not rest.
    Idle,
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
/// Log time counts milliseconds, so the wall clock is not read more often than this.
const WALL_READ_EVERY: Duration = Duration::from_micros(250);
/// The timer of a leader on a busy host may ring so much too early.
const TIMER_SLACK: Duration = Duration::from_millis(25);

impl<S: StateMachine, E: Engine, L: LogStorage, T: Transport> Driver<S, E, L, T> {
    pub(crate) fn new(
        parts: DriverParts<S, E, L, T>,
        (worker, feedback): (WorkerPort<S>, UnboundedReceiver<Feedback>),
    ) -> Self {
        let DriverParts { replica, log, transport, clock, intake, publisher, meter, tenancy } = parts;
        Self {
            replica,
            log,
            transport,
            timer: DriverTimer::new(clock.timer()),
            clock,
            inputs: Inputs::new(intake, feedback),
            worker,
            chunk_orders: None,
            publisher,
            meter,
            admin_requests: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            ticket: 0,
            stopping: None,
            submission: Submission::default(),
            is_log_ignored: false,
            gathering: Gathering::default(),
            regrouping: Regrouping::default(),
            wall: (LogTime::ZERO, Time::ZERO),
            task: Waker::noop().clone(),
            tenancy,
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Exit> {
        self.begin_turn(cx.waker());
        let takes_requests = self.takes_requests(cx);
        if self.submission == Submission::Postponed {
            self.submission = Submission::AtOnce;
        }
        let mut again = true;
        for _ in 0..ROUNDS_MAX {
            // A log that writes nothing has nothing to report, unless it waits for room.
            let tells = self.replica.is_writing() && !self.is_log_ignored || self.log.room() != Room::Ample;
            // Not every engine waits for this node's disk before it sends more. Frames then stay with the transport, which has a budget.
            let transport = (!self.replica.is_log_behind()).then_some(&mut self.transport);
            let came = self.inputs.poll(takes_requests, transport, tells.then_some(&mut self.log));
            if !came && !again {
                if self.replica.has_urgent_news() {
                    self.yield_once(cx);
                } else if self.end_turn() {
                    return Poll::Ready(Exit::Idle);
                }
                return Poll::Pending;
            }
            self.is_log_ignored = false;
            // Read after all events were collected. An earlier time could make an expired lease look valid, if the process was paused.
            let (mut now, wall) = self.read_clocks();
            self.take_notices(now);
            let commit = self.replica.standing().commit;
            self.take_in(now, wall);
            let regroups = self.holds_next_entry(commit);
            self.review_rest(now);
            again = self.advance(&mut now, wall);
            if regroups {
                self.regrouping.begin(&self.task);
            }
            again |= self.review_rest(now);
            self.replica.defer_commit_notice(self.stopping.is_none());
            self.stop_if_quiet(now);
            if let Some(cause) = self.replica.stopped().map(str::to_owned) {
                self.carry_out(&mut now);
                self.publisher.publish_end(&self.replica, &cause);
                return Poll::Ready(Exit::Stopped);
            }
            // Before the timer is set: an unpublished status is due soon, and there may be no other event before.
            if self.publisher.publish_if_due(&self.replica, &self.transport, now) {
                self.meter.show(&self.reading());
            }
            self.meter.touch(now);
            if let Some(orders) = &mut self.chunk_orders {
                orders.close(now, |to| self.replica.is_sending_snapshot(to));
            }
            again |= self.set_timer();
            if self.submission == Submission::Postponed {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
        }
        self.yield_once(cx);
        Poll::Pending
    }

    /// Returns whether a time set before has come.
    #[inline]
    fn set_timer(&mut self) -> bool {
        let of_host = self.tenancy.as_ref().map_or(Time::MAX, Tenancy::deadline);
        let deadline = self.replica.deadline().min(self.publisher.due(&self.replica)).min(of_host);
        // On a busy host each commit defers the leader's heartbeat, and a turn costs more than setting the timer.
        if self.replica.is_economising()
            && self.replica.standing().role == Role::Leader
            && self.stopping.is_none()
        {
            self.timer.postpone(deadline, TIMER_SLACK);
        }
        self.timer.poll(deadline)
    }

    fn begin_turn(&mut self, task: &Waker) {
        self.prefetch();
        if !self.task.will_wake(task) {
            self.task.clone_from(task);
            self.inputs.wakes(task, self.tenancy.is_some());
            self.timer.wakes(task);
        }
        if let Some(tenancy) = &mut self.tenancy {
            tenancy.begin_turn();
            self.inputs.expect_usual();
        } else if self.log.room() != Room::Ample {
            // A log without a thread of its own looks for room when it is polled.
            self.inputs.expect_log();
        }
        self.is_log_ignored = false;
    }

    fn read_clocks(&mut self) -> (Time, LogTime) {
        let now = self.clock.now();
        if now >= self.wall.1 {
            self.wall = (self.clock.wall(), now + WALL_READ_EVERY);
        }
        (now, self.wall.0)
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
        if self.inputs.abandoned || !self.inputs.requests.is_empty() {
            self.regrouping.count(self.inputs.requests.len());
            self.take_requests(now);
        }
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
        if !self.inputs.feedback.is_empty() {
            self.take_reports(now);
        }
        if self.inputs.has_fetched() {
            self.take_fetched(now);
        }
        if self.inputs.durable.is_some() {
            self.take_durable(now);
        }
        self.replica.set_room(self.log.room());
    }

    /// Takes in what the state machine has done.
    fn take_reports(&mut self, now: Time) {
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
    #[cold]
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
}
