//! [`Worker`]: runs the applier. The [`port`] decides on which task or thread.

pub(crate) mod block_on;
mod comparison;
pub(crate) mod fallback_runtime;
mod large_snapshots;
pub(crate) mod placement;
pub(crate) mod port;
mod strict;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};
use std::{mem, thread};

use bytes::Bytes;
use futures::channel::mpsc::UnboundedSender;
use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::{
    ChangePosition, Entry, Failure, Index, LogTime, NodeId, Snapshot, SnapshotMark,
    SnapshotStorage, StopCause, StorageError, StoreId,
};
use quorate_replica::internal::{
    Announcement, Answer, AnyApplier, AnyReply, ComparisonStatus, Outcome, PendingTimer, ReplySink,
    Statistics, catch_panic, caught,
};
use quorate_replica::{
    ApplyWork, ClusterVersion, NodeConfig, PointInTime, Reply, SessionAnswer, Tickets,
};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tracing::Span;

use crate::disk::archive::Checkpoint;
use crate::handle::completion::BatchTimer;
use crate::handle::permit::Permit;
use crate::handle::responder::Responder;
use crate::handle::ticket::{ProposalTicket, ReadTicket};
use crate::metrics::{Latencies, RequestKind};
use crate::pool::{JobHandle, Pool};
use crate::worker::block_on::{Owner, ReadSnapshot, WriteSnapshot, wait_for};
use crate::worker::comparison::Comparer;
use crate::worker::fallback_runtime::FallbackRuntime;
use crate::worker::large_snapshots::LargeSnapshots;
use crate::worker::placement::ApplyPlacement;
use crate::worker::strict::StrictChecks;

/// A batch of work for a worker.
pub(crate) enum Work {
    Apply(Vec<ApplyWork<ProposalTicket>>),
    /// Reads of the current state.
    Read(Vec<ReadTicket>),
}

/// A report from the worker to the driver.
#[derive(Debug)]
pub(crate) enum Feedback {
    /// The state machine has applied all entries up to this index.
    Applied(Index),
    /// The status of the comparisons of replicas has changed.
    Comparison(Box<ComparisonStatus>),
    /// The answer of a round of the comparisons, and the cause if its digest has failed.
    Digest(Box<(Index, Answer, Option<String>)>),
    /// The outcomes of the entries that were applied with strict checks.
    Outcomes(Vec<Outcome>),
    /// The agreed version has changed, for example by restoring a snapshot.
    Version(ClusterVersion),
    /// The encoded schema that the members have agreed on has changed.
    Schema(Bytes),
    /// The log time of a restored snapshot.
    LogTime(LogTime),
    /// The earliest timer of the state machine has changed.
    Timer(Option<Box<PendingTimer>>),
    /// The entry by which this node has to announce its labels has changed. `None` if the node
    /// needs no such entry.
    Announcement(Option<Announcement>),
    /// The sessions have changed, or timers have fired.
    Statistics(Statistics),
    /// The size of a snapshot that was written or restored.
    SnapshotBytes(u64),
    /// A snapshot of this node's state is durable, or could not be written.
    SnapshotTaken(Result<SnapshotMark, String>),
    /// The worker cannot continue, so the node stops.
    Failed(StopCause),
    /// The state machine has failed at this position, so the node stops.
    FailedAt(ChangePosition, Failure),
}

/// An applier, with the resources to take and restore snapshots.
pub(crate) struct Worker {
    applier: Box<AnyApplier>,
    snapshots: Arc<dyn SnapshotStorage>,
    /// The channel for reports from threads other than the driver's task.
    pub(crate) feedback: UnboundedSender<Feedback>,
    /// The runtime that the snapshot storage may need.
    pub(crate) runtime: Handle,
    /// Closes when the node is dropped. A snapshot then stops waiting for its storage.
    owner: Owner,
    /// The snapshot in progress.
    writing: Option<Background>,
    comparer: Comparer,
    strict: Option<Box<StrictChecks>>,
    /// The last version that was reported.
    version: ClusterVersion,
    /// The last agreed schema that was reported.
    schema: Bytes,
    /// The last timer that was reported.
    timer: Option<Box<PendingTimer>>,
    /// Whether the last [`Feedback::Announcement`] had an entry to propose.
    is_announcing: bool,
    node: NodeId,
    labels: BTreeMap<String, String>,
    /// Allocated at the first snapshot.
    large_snapshots: Option<Arc<Mutex<LargeSnapshots>>>,
    /// The applied index after the last restore.
    restored: Option<Index>,
    /// Whether the worker should run on the node's task or on a thread.
    pub(crate) placement: ApplyPlacement,
    /// The host's threads that write snapshots and compute digests. `None` for a node without a host.
    writers: Option<Arc<Pool>>,
    /// Whether applying has failed. The worker then ignores all further work.
    failed: bool,
    latencies: Arc<Latencies>,
}

/// Work that runs on another thread.
struct Background {
    /// Closes when the work has ended.
    ended: oneshot::Receiver<()>,
    /// The job on the host's threads, where it may wait for other groups.
    job: Option<JobHandle>,
}

impl Background {
    fn is_running(&mut self) -> bool {
        self.ended.try_recv() == Err(oneshot::error::TryRecvError::Empty)
    }

    /// Withdraws the work if it has not begun, and otherwise waits for its end.
    async fn end(&mut self) {
        // Dropping the state machine's snapshot may panic.
        let _ = caught(|| self.job = None);
        if self.is_running() {
            let _ = (&mut self.ended).await;
        }
    }
}

/// The parts of a [`Worker`] that the builder provides.
pub(crate) struct WorkerSetup {
    pub(crate) applier: Box<AnyApplier>,
    pub(crate) snapshots: Arc<dyn SnapshotStorage>,
    pub(crate) runtime: Handle,
    pub(crate) placement: ApplyPlacement,
    pub(crate) node: NodeId,
    pub(crate) store: StoreId,
    pub(crate) config: NodeConfig,
    pub(crate) latencies: Arc<Latencies>,
}

impl Worker {
    /// Returns a worker, and the sender that its owner holds for as long as it needs the worker.
    pub(crate) fn new(
        setup: WorkerSetup,
        feedback: UnboundedSender<Feedback>,
        writers: Option<Arc<Pool>>,
    ) -> (Self, watch::Sender<()>) {
        let WorkerSetup {
            mut applier,
            snapshots,
            runtime,
            placement,
            node,
            store,
            config,
            latencies,
        } = setup;
        applier.compare_as(node, store);
        let is_strict = config.strict_checks == Some(true);
        let (owner_sender, owner) = watch::channel(());
        let version = applier.cluster_version();
        let schema = applier.agreed_schema().clone();
        let writing = None;
        let failed = false;
        let mut worker = Self {
            comparer: Comparer::new(store, config.compare_interval_min, latencies.now()),
            strict: is_strict.then(|| Box::new(StrictChecks::new(&applier))),
            applier,
            snapshots,
            feedback,
            runtime,
            owner,
            writing,
            version,
            schema,
            timer: None,
            is_announcing: false,
            node,
            labels: config.labels,
            large_snapshots: None,
            restored: None,
            placement,
            writers,
            failed,
            latencies,
        };
        let mut reports = Vec::new();
        if let Err(failure) = worker.report_due_proposals(&mut reports) {
            reports.push(Feedback::Failed(failure.into()));
        }
        reports.extend(worker.applier.take_statistics().map(Feedback::Statistics));
        for report in reports {
            worker.report(report);
        }
        (worker, owner_sender)
    }

    /// Runs `batch`, and reports its duration to the [`ApplyPlacement`].
    pub(crate) fn run_timed(&mut self, batch: impl FnOnce(&mut Self)) {
        let started = self.placement.start_batch();
        batch(self);
        self.placement.end_batch(started);
    }

    /// Executes `work`, and appends the reports to `feedback`.
    pub(crate) fn execute(&mut self, work: Work, feedback: &mut Vec<Feedback>) {
        match work {
            Work::Apply(works) => self.apply_all(works.into_iter(), feedback),
            Work::Read(reads) => self.read_all(reads.into_iter()),
        }
    }

    /// Executes `works`, and appends the reports to `feedback`. Consecutive batches of entries are
    /// applied together, so that a state on disk commits its whole backlog at once.
    pub(crate) fn execute_all(
        &mut self,
        works: impl Iterator<Item = Work>,
        feedback: &mut Vec<Feedback>,
    ) {
        let mut works = works.peekable();
        while let Some(mut work) = works.next() {
            while let Work::Apply(batch) = &mut work
                && let Some(Work::Apply(next)) =
                    works.next_if(|next| matches!(next, Work::Apply(_)))
            {
                batch.extend(next);
            }
            self.execute(work, feedback);
        }
    }

    /// Returns the cancellation of the worker's work.
    pub(crate) const fn cancellation(&self) -> &Cancellation {
        self.applier.cancellation()
    }

    /// Returns whether the worker ignores all further work. Its state may then be incomplete.
    fn has_ended(&self) -> bool {
        self.failed || self.cancellation().is_cancelled()
    }

    /// Returns whether the state is on disk.
    pub(crate) fn is_on_disk(&self) -> bool {
        self.applier.database().is_some()
    }

    /// Executes `works` in order, and appends the reports to `feedback`. Does nothing after a
    /// failure or the cancellation, because the node stops.
    pub(crate) fn apply_all(
        &mut self,
        works: impl Iterator<Item = ApplyWork<ProposalTicket>>,
        feedback: &mut Vec<Feedback>,
    ) {
        if self.has_ended() {
            return;
        }
        let applied = if self.is_on_disk() {
            self.apply_on_disk(works)
        } else {
            self.apply_in_memory(works)
        };
        let applied = applied.and_then(|()| self.report_due_proposals(feedback));
        match applied {
            Ok(()) => {
                self.placement.check_may_block(self.applier.machine());
                let version = self.applier.cluster_version();
                if version != self.version {
                    self.version = version;
                    feedback.push(Feedback::Version(version));
                }
                // The applier replaces its schema as a whole, so the address identifies it.
                let schema = self.applier.agreed_schema();
                if schema.as_ptr_range() != self.schema.as_ptr_range() {
                    self.schema = schema.clone();
                    feedback.push(Feedback::Schema(schema.clone()));
                }
                feedback.extend(self.applier.take_statistics().map(Feedback::Statistics));
                // Report progress last, because the replica may count as idle afterwards.
                feedback.push(self.progress());
            }
            Err(failure) => {
                self.failed = true;
                feedback.push(
                    match (self.applier.failed_at(), self.applier.incompatibility()) {
                        (Some(position), _) => Feedback::FailedAt(position, failure),
                        (None, Some(cause)) => Feedback::Failed(cause.clone().into()),
                        (None, None) => Feedback::Failed(failure.into()),
                    },
                );
            }
        }
    }

    /// Reports the entries that this node has to propose by itself, if they have changed: the state
    /// machine's next timer, the announcement of the node's labels, and the comparisons.
    fn report_due_proposals(&mut self, feedback: &mut Vec<Feedback>) -> Result<(), Failure> {
        self.report_comparisons(feedback)?;
        let timer = self.applier.next_timer()?;
        if timer.as_ref() != self.timer.as_deref() {
            self.timer = timer.map(Box::new);
            feedback.push(Feedback::Timer(self.timer.clone()));
        }
        if self.applier.take_members_changed() {
            let announcement = self.applier.announcement(self.node, &self.labels)?;
            let was_announcing = self.is_announcing;
            self.is_announcing = announcement.is_some();
            if was_announcing || self.is_announcing {
                feedback.push(Feedback::Announcement(announcement));
            }
        }
        Ok(())
    }

    /// Executes `works` for a state in memory. Consecutive entries are measured together.
    fn apply_in_memory(
        &mut self,
        works: impl Iterator<Item = ApplyWork<ProposalTicket>>,
    ) -> Result<(), Failure> {
        let mut started = None;
        for work in works {
            if !matches!(work, ApplyWork::Entry { .. }) {
                self.latencies.record_apply(started.take());
            } else if started.is_none() {
                started = self.latencies.now();
            }
            self.apply(work)?;
        }
        self.latencies.record_apply(started);
        Ok(())
    }

    /// Executes `works` for a state on disk. Consecutive entries share a transaction.
    fn apply_on_disk(
        &mut self,
        works: impl Iterator<Item = ApplyWork<ProposalTicket>>,
    ) -> Result<(), Failure> {
        let mut entries = Vec::new();
        let mut responders = Vec::new();
        for work in works {
            match work {
                // After a restart, the database already has the first entries.
                ApplyWork::Entry { entry, mut tickets } if entry.index > self.applier.applied() => {
                    release_budget(&mut tickets);
                    responders.push(Responder::new(entry.index, tickets, &self.latencies));
                    let inspected = self.inspects(&entry).then(|| entry.clone());
                    entries.push(entry);
                    if let Some(entry) = inspected {
                        self.commit(&mem::take(&mut entries), mem::take(&mut responders))?;
                        self.inspect(&entry);
                    }
                }
                work => {
                    self.commit(&mem::take(&mut entries), mem::take(&mut responders))?;
                    self.apply(work)?;
                }
            }
        }
        self.commit(&entries, responders)
    }

    /// Applies `entries` to a state on disk. The clients get their responses after the commit, so
    /// that their next reads see their writes.
    fn commit(&mut self, entries: &[Entry], responders: Vec<Responder>) -> Result<(), Failure> {
        let started = entries.first().and_then(|_| self.latencies.now());
        let is_awaited = |at: usize| self.strict.is_some() || responders[at].has_tickets();
        let replies = self.applier.apply_all(entries, &is_awaited)?;
        self.latencies.record_apply(started);
        let is_sound = self.applier.comparison_record().is_sound();
        for (replies, mut responder) in replies.into_iter().zip(responders) {
            for reply in replies {
                reply.lend(|reply| respond(reply, &mut responder, &mut self.strict, is_sound));
            }
        }
        Ok(())
    }

    /// Returns a report of the applied index.
    pub(crate) const fn progress(&self) -> Feedback {
        Feedback::Applied(self.applier.applied())
    }

    /// Runs reads on the current state. Drops them after a failure or the cancellation.
    pub(crate) fn read_all(&mut self, reads: impl ExactSizeIterator<Item = ReadTicket>) {
        let mut timer = BatchTimer::new(&self.latencies, RequestKind::Read);
        for (left, read) in (0..reads.len()).rev().zip(reads) {
            if self.has_ended() {
                return;
            }
            read.run(&mut self.applier, timer.before(left));
        }
        self.placement.check_may_block(self.applier.machine());
    }

    /// Executes an item of work, and responds to the clients of an entry.
    fn apply(&mut self, work: ApplyWork<ProposalTicket>) -> Result<(), Failure> {
        self.cancellation().check()?;
        if matches!(work, ApplyWork::Snapshot) {
            self.applier.note_snapshot();
        }
        match work {
            ApplyWork::Entry { entry, mut tickets } => {
                release_budget(&mut tickets);
                if entry.index <= self.applier.applied() {
                    // The database has this entry, or the restored snapshot was newer than the
                    // requested snapshot.
                    return self.applier.skip(&entry);
                }
                if tickets.is_empty() && self.strict.is_none() {
                    self.applier.apply(&entry, &mut ReplySink::default())?;
                } else {
                    let is_sound = self.applier.comparison_record().is_sound();
                    let mut responder = Responder::new(entry.index, tickets, &self.latencies);
                    let mut receive = |reply: AnyReply<'_>| {
                        respond(reply, &mut responder, &mut self.strict, is_sound);
                    };
                    self.applier
                        .apply(&entry, &mut ReplySink::new(&mut receive))?;
                }
                if self.inspects(&entry) {
                    self.inspect(&entry);
                }
                Ok(())
            }
            ApplyWork::Bootstrapped(members) => self.applier.bootstrapped(members),
            // The previous restore has found a newer snapshot than it asked for.
            ApplyWork::Restore(mark) if Some(mark.index) <= self.restored => Ok(()),
            ApplyWork::Restore(mark) => {
                let bytes = restore(
                    &mut self.applier,
                    &*self.snapshots,
                    &mark,
                    &FallbackRuntime::not_needed(),
                )?;
                self.restored = Some(self.applier.applied());
                self.report(Feedback::SnapshotBytes(bytes));
                self.report(Feedback::LogTime(self.applier.log_time()));
                Ok(())
            }
            ApplyWork::Snapshot if self.is_on_disk() => {
                self.applier.flush()?;
                self.write_in_background(self.applier.snapshot_of(Checkpoint));
                Ok(())
            }
            ApplyWork::Snapshot => {
                match self.applier.snapshot() {
                    Ok(point) => {
                        let snapshots = self.large_snapshots.get_or_insert_default().clone();
                        let version = self.applier.cluster_version().machine;
                        let admission = LargeSnapshots::admission(snapshots, version);
                        self.write_in_background(point.verify_large_if(admission));
                    }
                    Err(failure) => self.report(Feedback::SnapshotTaken(Err(failure.0))),
                }
                Ok(())
            }
        }
    }

    /// Writes a snapshot on another thread.
    fn write_in_background(&mut self, point: PointInTime<impl Snapshot>) {
        let snapshots = self.snapshots.clone();
        let feedback = self.feedback.clone();
        let owner = self.owner.clone();
        let write = move || {
            let taken = match write_snapshot(point, &*snapshots, owner) {
                Ok((mark, bytes)) => {
                    let _ = feedback.unbounded_send(Feedback::SnapshotBytes(bytes));
                    Feedback::SnapshotTaken(Ok(mark))
                }
                // The log keeps growing until a later attempt succeeds.
                Err(SnapshotError::Refused(cause)) => Feedback::SnapshotTaken(Err(cause)),
                Err(SnapshotError::Panicked(failure)) => Feedback::Failed(failure.into()),
            };
            drop(snapshots);
            // The node may have stopped meanwhile.
            let _ = feedback.unbounded_send(taken);
        };
        match self.in_background("quorate-snapshot", write) {
            Ok(writing) => self.writing = Some(writing),
            Err(error) => self.report(Feedback::SnapshotTaken(Err(error.to_string()))),
        }
    }

    /// Runs `work` on the host's threads, or else on a new thread with `name`.
    fn in_background(
        &self,
        name: &str,
        work: impl FnOnce() + Send + 'static,
    ) -> io::Result<Background> {
        let runtime = self.runtime.clone();
        let (running, ended) = oneshot::channel::<()>();
        let span = Span::current();
        let run = move || {
            let _span = span.entered();
            let _guard = runtime.enter();
            work();
            drop(running);
        };
        let job = if let Some(writers) = &self.writers {
            Some(writers.submit(run))
        } else {
            thread::Builder::new().name(name.to_owned()).spawn(run)?;
            None
        };
        Ok(Background { ended, job })
    }

    /// Waits for the snapshot and the digests in progress. They must not use the data directory
    /// after another node has opened that directory. Withdraws those that have not begun.
    pub(crate) async fn wait_for_background(&mut self) {
        if let Some(mut writing) = self.writing.take() {
            writing.end().await;
        }
        self.end_digests().await;
    }

    pub(crate) fn report(&self, feedback: Feedback) {
        // The node may have stopped meanwhile.
        let _ = self.feedback.unbounded_send(feedback);
    }
}

/// Passes `reply` to its client. Unless the state `is_sound`, the outcome of a command is unknown.
#[inline]
fn respond(
    reply: AnyReply<'_>,
    responder: &mut Responder,
    strict: &mut Option<Box<StrictChecks>>,
    is_sound: bool,
) {
    if let Some(strict) = strict {
        strict.record_reply(&reply);
    }
    if is_sound || matches!(reply, Reply::Session(Ok(SessionAnswer::Closed))) {
        responder.respond(reply);
    } else {
        responder.abandon();
    }
}

/// Releases the budget of an entry's requests. Call it before responding, because a client may send
/// its next request at once.
fn release_budget(tickets: &mut Tickets<ProposalTicket>) {
    drop(Permit::merged(
        tickets
            .as_mut_slice()
            .iter_mut()
            .map(|ticket| &mut ticket.permit),
    ));
}

/// Restores the newest snapshot, which must not be older than `mark`. Blocks. Returns the size in
/// bytes that the next snapshot is expected to have.
pub(crate) fn restore(
    applier: &mut AnyApplier,
    snapshots: &dyn SnapshotStorage,
    mark: &SnapshotMark,
    fallback: &FallbackRuntime,
) -> Result<u64, Failure> {
    let newest = fallback
        .wait(|| snapshots.latest())?
        .map_err(|error| Failure(error.to_string()))?;
    let newest = newest.filter(|newest| newest.mark().index >= mark.index);
    let newest =
        newest.ok_or_else(|| Failure(format!("the snapshot of entry {} is gone", mark.index)))?;
    applier.restore(
        newest.mark().clone(),
        &mut ReadSnapshot::new(&*newest, fallback),
    )?;
    Ok(if applier.database().is_some() {
        0
    } else {
        newest.len()
    })
}

/// The reason why a snapshot was not written.
pub(crate) enum SnapshotError {
    /// The state machine or the storage reported an error.
    Refused(String),
    /// The storage panicked.
    Panicked(Failure),
}

impl From<SnapshotError> for Failure {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Refused(cause) => Self(cause),
            SnapshotError::Panicked(failure) => failure,
        }
    }
}

/// Writes a snapshot to the storage. Blocks, and fails if `owner` closes first. Returns the mark
/// and the size in bytes.
pub(crate) fn write_snapshot<T: Snapshot>(
    point: PointInTime<T>,
    snapshots: &dyn SnapshotStorage,
    mut owner: Owner,
) -> Result<(SnapshotMark, u64), SnapshotError> {
    let mark = point.mark.clone();
    let panicked = |message: &str| {
        SnapshotError::Panicked(Failure(format!("its snapshot storage panicked: {message}")))
    };
    let refused = |error: StorageError| SnapshotError::Refused(error.to_string());
    let begun = caught(|| wait_for(&mut owner, snapshots.begin(&mark)));
    let mut writer = WriteSnapshot::new(
        begun
            .map_err(|message| panicked(&message))?
            .map_err(refused)?,
        owner,
    );
    let written = catch_panic(|| Ok(point.write_to(&mut writer).and_then(|()| writer.flush())?));
    if let Some(message) = writer.panicked() {
        return Err(panicked(message));
    }
    written.map_err(|failure| SnapshotError::Refused(failure.0))?;
    let bytes = writer.len();
    caught(|| writer.finish())
        .map_err(|message| panicked(&message))?
        .map_err(refused)?;
    Ok((mark, bytes))
}
