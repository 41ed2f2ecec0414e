//! [`Driver`]: the task that runs a replica. Each node has its own driver: a tokio task, or a job
//! of its host's scheduler.
//!
//! All changes to a node go through this task (*Patterns of Distributed Systems*, "Singular Update
//! Queue"). Each round collects events, advances the replica, and executes its outputs. Results
//! that are available at once, such as a write to a log in memory, are handled in the same round.
//! The hot path has no timer: events that arrive during a round are batched into the next round.

mod addresses;
mod batcher;
mod deadlines;
mod execute;
mod health;
mod hosted;
pub(crate) mod inputs;
mod internal_commands;
mod read_queue;
pub(crate) mod reads;
mod requests;
mod shutdown;
pub(crate) mod snapshot_io;
pub(crate) mod status_publisher;
mod stop_record;
mod wall_clock;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures::channel::mpsc::UnboundedReceiver;
use quorate_consensus_api::{
    Clock, DiskSpace, Engine, Error, Index, LogStorage, LogTime, SnapshotStorage, Time, Transport,
    TransportEvent,
};
use quorate_replica::Replica;
use tokio::sync::oneshot;
use tokio::task::yield_now;

use crate::any_log::AnyLog;
use crate::driver::batcher::Batcher;
use crate::driver::deadlines::Deadlines;
use crate::driver::health::{HealthMonitor, next_periodic_check};
use crate::driver::inputs::{Inputs, RequestReceiver};
use crate::driver::reads::DiskReads;
use crate::driver::snapshot_io::{ChunkReport, SnapshotIoHandle};
use crate::driver::status_publisher::StatusPublisher;
use crate::driver::stop_record::StopRecorder;
use crate::driver::wall_clock::WallClock;
use crate::handle::ticket::{ProposalTicket, ReadFn, ReadTicket};
use crate::host::hosted_group::HostedGroup;
use crate::metrics::{Counts, Gauges, Metrics, ServiceGauges};
use crate::timer::DriverTimer;
use crate::worker::Feedback;
use crate::worker::port::WorkerPort;

/// The state of a running node's task. It knows only the type of its engine, so that it is compiled
/// once for each engine, and not for each service.
pub(crate) struct Driver<E: Engine> {
    pub(crate) replica: Replica<E, ProposalTicket, ReadTicket>,
    pub(crate) log: AnyLog,
    pub(crate) transport: Box<dyn Transport>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) timer: DriverTimer,
    pub(crate) inputs: Inputs,
    pub(crate) worker: WorkerPort,
    /// Fails the requests that time out while another thread holds them.
    deadlines: Deadlines,
    /// Set for a state on disk.
    disk_reads: Option<Box<DiskReads>>,
    /// The snapshots that transfers read and write.
    transfer_storage: Arc<dyn SnapshotStorage>,
    /// The last argument of [`SnapshotStorage::keep_bases`].
    bases_from: Option<Index>,
    /// The task that reads and writes snapshot chunks. Spawned on first use.
    pub(crate) snapshot_io: Option<Box<SnapshotIoHandle>>,
    pub(crate) publisher: StatusPublisher,
    pub(crate) metrics: Metrics,
    health: HealthMonitor,
    stop_recorder: StopRecorder,
    /// The response channels of pending admin requests, by request ID.
    pub(crate) admin_requests: BTreeMap<u64, oneshot::Sender<Result<(), Error>>>,
    /// The response channels of pending snapshot requests, by request ID.
    pub(crate) snapshot_requests: BTreeMap<u64, oneshot::Sender<Result<Index, Error>>>,
    /// The ID of the last admin or snapshot request. The replica returns the ID with the result.
    pub(crate) last_request_id: u64,
    pub(crate) stopping: Option<Stopping>,
    /// Delays proposals under load, so that more of them share an entry.
    batcher: Batcher,
    wall: WallClock,
    /// The waker that the event sources are registered with.
    task: Waker,
    /// Set for a group of a host.
    pub(crate) hosted: Option<HostedGroup>,
}

/// The parts of a [`Driver`], except for its worker.
pub(crate) struct DriverParts<E: Engine> {
    pub(crate) replica: Replica<E, ProposalTicket, ReadTicket>,
    pub(crate) log: AnyLog,
    pub(crate) transport: Box<dyn Transport>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) receiver: RequestReceiver,
    pub(crate) disk_reads: Option<Box<DiskReads>>,
    pub(crate) transfer_storage: Arc<dyn SnapshotStorage>,
    pub(crate) publisher: StatusPublisher,
    pub(crate) metrics: Metrics,
    pub(crate) hosted: Option<HostedGroup>,
}

/// The reason why [`Driver::poll`] completes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Exit {
    Stopped,
    /// The group has been quiescent for a while, so the driver can free its buffers.
    Quiesced,
}

/// A graceful shutdown in progress.
#[derive(Default)]
pub(crate) struct Stopping {
    /// The time at which the node stops even if requests are in flight.
    deadline: Time,
    /// Whether new commands and reads are refused. The requests of the round in which the shutdown
    /// begins may have preceded it, so they are still accepted.
    is_refusing: bool,
    /// The callers of `shutdown`.
    waiting: Vec<oneshot::Sender<()>>,
}

/// Maximum number of rounds per poll, before the driver yields to other tasks.
const ROUNDS_MAX: usize = 16;
/// Maximum number of times that the replica advances per round.
const ADVANCES_MAX: usize = 4;

impl<E: Engine> Driver<E> {
    pub(crate) fn new(
        parts: DriverParts<E>,
        worker: WorkerPort,
        feedback: UnboundedReceiver<Feedback>,
    ) -> Self {
        let DriverParts {
            mut replica,
            log,
            transport,
            clock,
            receiver,
            disk_reads,
            transfer_storage,
            publisher,
            metrics,
            hosted,
        } = parts;
        let batcher = Batcher::new(replica.config().batch_delay_max);
        let now = clock.now();
        replica.observe_stages(ProposalTicket::enter, ReadTicket::enter);
        replica.restore_peer_states(log.peer_states());
        replica.enable_health_checks(now);
        replica.set_send_bytes_max(transport.send_bytes_max());
        let bases_from = replica.bases_from();
        transfer_storage.keep_bases(bases_from);
        replica.set_bases(transfer_storage.bases());
        Self {
            health: HealthMonitor::new(next_periodic_check(&replica, now)),
            stop_recorder: StopRecorder::new(&log),
            replica,
            log,
            transport,
            timer: DriverTimer::new(clock.timer()),
            clock,
            inputs: Inputs::new(receiver, feedback),
            worker,
            deadlines: Deadlines::new(metrics.latencies.clone()),
            disk_reads,
            transfer_storage,
            bases_from,
            snapshot_io: None,
            publisher,
            metrics,
            admin_requests: BTreeMap::new(),
            snapshot_requests: BTreeMap::new(),
            last_request_id: 0,
            stopping: None,
            batcher,
            wall: WallClock::default(),
            task: Waker::noop().clone(),
            hosted,
        }
    }

    /// Runs rounds until no work is left, or until [`ROUNDS_MAX`] is reached.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Exit> {
        self.register(cx.waker());
        let takes_requests = self.takes_requests(cx);
        let mut has_work = true;
        for _ in 0..ROUNDS_MAX {
            has_work |= self.collect(takes_requests);
            if !has_work {
                return self.idle(cx);
            }
            // Read the clocks after collecting events. If the process was paused, an earlier time
            // could make an expired lease look valid.
            let (mut now, wall) = self.wall.read(&*self.clock);
            self.step(now, wall);
            if now >= self.health_deadline() {
                self.check_health(now, wall);
            }
            has_work = self.execute(&mut now);
            if self.publish(&mut now).is_break() {
                return Poll::Ready(Exit::Stopped);
            }
            // Set the timer after publishing, because an unpublished status has a deadline.
            has_work |= self.set_timer();
        }
        self.yield_once(cx);
        Poll::Pending
    }

    /// Makes all event sources wake `task`.
    fn register(&mut self, task: &Waker) {
        if !self.task.will_wake(task) {
            self.task.clone_from(task);
            self.inputs.set_waker(task);
            self.timer.set_waker(task);
        }
        // A log without a thread of its own checks for free space when it is polled.
        if self.log.room() != DiskSpace::Enough {
            self.inputs.force_log_poll();
        }
    }

    /// Polls all event sources. Returns whether there are new events.
    fn collect(&mut self, takes_requests: bool) -> bool {
        // A log has something to report only while it writes or waits for free space.
        let log = if self.replica.is_writing() || self.log.room() != DiskSpace::Enough {
            Some(&mut self.log)
        } else {
            None
        };
        // Backpressure: not every engine waits for this node's disk before sending more. Frames
        // stay in the transport's bounded queue.
        let transport: Option<&mut dyn Transport> = if self.replica.is_log_behind() {
            None
        } else {
            Some(&mut *self.transport)
        };
        self.inputs.poll(takes_requests, transport, log)
    }

    /// Passes the collected events to the replica.
    fn step(&mut self, now: Time, wall: LogTime) {
        self.take_notices(now);
        self.dispatch_events(now, wall);
        self.update_quiescence(now);
    }

    /// Advances the replica and executes its outputs. Returns whether another round is needed.
    fn execute(&mut self, now: &mut Time) -> bool {
        // Some outputs complete at once, such as a write to a log in memory. The replica then
        // advances again.
        let mut has_work = false;
        for _ in 0..ADVANCES_MAX {
            self.replica.advance(*now, self.wall.at(*now));
            has_work = self.execute_outputs(now);
            if !has_work {
                break;
            }
        }
        let has_changed_activity = self.update_quiescence(*now);
        self.replica.defer_commit_notice(self.stopping.is_none());
        self.deadlines
            .expire(*now, self.replica.config().request_timeout);
        self.stop_if_quiet(*now);
        let bases_from = self.replica.bases_from();
        if std::mem::replace(&mut self.bases_from, bases_from) != bases_from {
            self.transfer_storage.keep_bases(bases_from);
        }
        if let Some(snapshot_io) = &mut self.snapshot_io {
            snapshot_io.close(*now, self.replica.obsolete_snapshot_index(), |to| {
                self.replica.is_sending_snapshot(to)
            });
        }
        has_work || has_changed_activity
    }

    /// Publishes the status and the metrics. Breaks if the replica has stopped.
    fn publish(&mut self, now: &mut Time) -> ControlFlow<()> {
        if let Some(cause) = self.replica.stopped().cloned() {
            self.execute_outputs(now);
            self.publisher.publish_end(&self.replica, &cause);
            return ControlFlow::Break(());
        }
        if self
            .publisher
            .publish_if_due(&self.replica, &*self.transport, *now)
        {
            self.publish_gauges(*now);
        }
        self.metrics.touch(*now);
        ControlFlow::Continue(())
    }

    /// Sets the timer to the earliest deadline. Returns whether the timer has expired.
    fn set_timer(&mut self) -> bool {
        let host_deadline = self
            .hosted
            .as_ref()
            .map_or(Time::MAX, HostedGroup::deadline);
        let deadline = self
            .replica
            .deadline()
            .min(self.deadlines.deadline())
            .min(self.health_deadline());
        self.timer
            .poll(deadline.min(self.publisher.due()).min(host_deadline))
    }

    /// Ends a poll in which no work is left.
    fn idle(&mut self, cx: &mut Context<'_>) -> Poll<Exit> {
        // The engine has a commit index that it has not sent yet.
        if self.replica.has_unsent_commit() {
            self.yield_once(cx);
        } else if self.take_shrink_due() {
            return Poll::Ready(Exit::Quiesced);
        }
        Poll::Pending
    }

    /// Yields once. Clients that just got a response often propose again at once, and their entry
    /// carries the commit index. If no entry follows, the next poll sends the commit index alone.
    fn yield_once(&mut self, cx: &mut Context<'_>) {
        self.replica.defer_commit_notice(false);
        // On a host, the scheduler polls the sockets between its rounds.
        if self.batcher.is_log_async && self.hosted.is_none() {
            // Compared with a disk write, it is cheap to let the runtime send the responses and
            // poll its sockets first.
            let _pending = pin!(yield_now()).poll(cx);
        } else {
            cx.waker().wake_by_ref();
        }
    }

    /// Sets the gauges to their current values, and passes a group's conditions to its host.
    fn publish_gauges(&mut self, now: Time) {
        self.metrics.set_gauges(&self.gauges(now));
        self.share_conditions(now);
    }

    /// Returns the counts for a scrape. The gauges of a quiescent group may be outdated, so they
    /// are set first.
    fn current_counts(&mut self, now: Time) -> Counts {
        self.publish_gauges(now);
        self.metrics.counts().clone()
    }

    /// Returns the current values of the gauges.
    fn gauges(&self, now: Time) -> Gauges {
        Gauges {
            service: ServiceGauges {
                outbox_wait: self.replica.outbox_wait(now),
                timer_overdue: self.replica.timer_overdue(now),
                ..self.metrics.counts().service_gauges()
            },
            engine_status: self.replica.standing(),
            applied: self.replica.applied_index(),
            snapshot: self.replica.snapshot_index(),
            cached_bytes: self.replica.cached_bytes(),
        }
    }

    /// Passes the collected requests, frames and I/O results to the replica.
    fn dispatch_events(&mut self, now: Time, wall: LogTime) {
        if self.inputs.abandoned || !self.inputs.requests.is_empty() {
            self.take_requests(now);
        }
        let mut has_connection_changed = false;
        for arrival in self.inputs.arrivals.drain(..) {
            if let TransportEvent::Frame { frame, .. } = &arrival {
                self.metrics.received(frame.len());
            } else {
                has_connection_changed = true;
                self.publisher.connection_changed();
            }
            self.replica.arrival(now, wall, arrival);
        }
        if has_connection_changed {
            self.replica
                .connections_changed(now, &self.transport.peers());
        }
        if !self.inputs.feedback.is_empty() {
            self.take_feedback(now);
        }
        // The replica must know of a repair before it gets the error of a read that has found the
        // damage.
        self.replica.set_needed_repair(self.log.needed_repair());
        if self.inputs.has_background_io() {
            self.take_background_io(now);
        }
        if self.inputs.durable.is_some() {
            self.take_durable(now);
        }
        self.replica.set_room(self.log.room());
    }

    /// Passes the worker's feedback to the replica.
    fn take_feedback(&mut self, now: Time) {
        let mut has_taken_snapshot = false;
        let mut may_have_conditions = false;
        for feedback in self.inputs.feedback.drain(..) {
            match feedback {
                Feedback::Applied(index) => {
                    self.replica.applied(index);
                    self.stop_recorder.applied(index, &mut self.log);
                }
                Feedback::Comparison(status) => {
                    let wall = self.wall.at(now);
                    self.replica.set_comparison_status(now, wall, *status);
                    may_have_conditions = true;
                }
                Feedback::Digest(finished) => {
                    self.replica.digest_finished(now, *finished);
                    may_have_conditions = true;
                }
                Feedback::Outcomes(outcomes) => self.replica.outcomes_applied(outcomes),
                Feedback::Version(version) => self.replica.version_agreed(version),
                Feedback::Schema(schema) => self.replica.schema_agreed(&schema),
                Feedback::LogTime(time) => self.replica.log_time_passes(now, time),
                Feedback::Timer(timer) => {
                    self.replica.set_timer(timer.map(|timer| *timer));
                    may_have_conditions = true;
                }
                Feedback::Statistics(statistics) => {
                    self.replica.set_key_fill(statistics.key_fill);
                    self.metrics.applied(statistics);
                }
                Feedback::Announcement(announcement) => self.replica.set_announcement(announcement),
                Feedback::SnapshotBytes(bytes) => self.replica.set_snapshot_bytes(bytes),
                Feedback::SnapshotTaken(mark) => {
                    if mark.is_ok() {
                        self.metrics.snapshot_taken();
                    }
                    self.replica.set_bases(self.transfer_storage.bases());
                    self.replica.snapshot_taken(now, mark);
                    has_taken_snapshot = true;
                }
                Feedback::Failed(cause) => self.replica.stop(cause),
                Feedback::FailedAt(position, failure) => {
                    let committed = self.replica.durable_commit();
                    let recorder = &mut self.stop_recorder;
                    let cause = recorder.failed(position, failure, committed, &mut self.log);
                    self.replica.stop(cause);
                }
            }
        }
        if may_have_conditions {
            self.share_conditions(now);
        }
        if has_taken_snapshot {
            let compacted = self.replica.compacted_index();
            let (read, _) = ReadFn::on_applier(move |applier| applier.log_compacted(compacted));
            self.run_on_applier(read);
        }
    }

    /// Passes the log's durability report or error to the replica. Returns whether there was a
    /// report.
    fn take_durable(&mut self, now: Time) -> bool {
        match self.inputs.durable.take() {
            Some(Ok(seq)) => {
                self.metrics.writes_ended(seq, now);
                self.replica.durable(now, seq);
                true
            }
            Some(Err(error)) => {
                self.replica
                    .stop(format!("the log could not be written: {error}"));
                true
            }
            None => false,
        }
    }

    /// Passes the results of log reads and snapshot I/O to the replica.
    #[cold]
    fn take_background_io(&mut self, now: Time) {
        for (load, entries) in self.inputs.loaded.drain(..) {
            self.replica.loaded(now, &load, entries);
        }
        for report in self.inputs.chunk_reports.drain(..) {
            match report {
                ChunkReport::Read { to, chunk } => self.replica.chunk_read(now, to, chunk),
                ChunkReport::Written {
                    from,
                    index,
                    offset,
                } => {
                    self.replica.chunk_written(from, index, offset);
                }
                ChunkReport::Received { from, mark, total } => {
                    self.metrics.snapshot_received();
                    self.replica.snapshot_received(now, from, mark, total);
                }
                ChunkReport::Panicked { message } => {
                    self.replica
                        .stop(format!("its snapshot storage panicked: {message}"));
                }
                ChunkReport::Failed { cause } => {
                    self.replica.warn(format!(
                        "a snapshot could not be received, and is asked for again: {cause}"
                    ));
                }
            }
        }
    }
}
