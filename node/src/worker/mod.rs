//! [`Worker`]: runs the applier. The [`port`] decides on which task or thread.

pub(crate) mod block_on;
pub(crate) mod fallback_runtime;
pub(crate) mod placement;
pub(crate) mod pool;
pub(crate) mod port;
mod responder;

use std::sync::Arc;
use std::{mem, thread};

use consensus_api::{
    Failure, Index, LogTime, Snapshot, SnapshotMark, SnapshotStorage, StateMachine, StorageError,
};
use futures::channel::mpsc::UnboundedSender;
use replica::{Applier, ApplyWork, ClusterVersion, PointInTime, catch_panic, caught};
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tracing::Span;

use crate::handle::permit::Permit;
use crate::handle::ticket::{ProposalTicket, ReadTicket};
use crate::worker::block_on::{Owner, ReadSnapshot, WriteSnapshot, wait_for};
use crate::worker::fallback_runtime::FallbackRuntime;
use crate::worker::placement::Placement;
use crate::worker::pool::Pool;
use crate::worker::responder::Responder;

/// An item of apply work, with the tickets of the state machine `S`.
pub(crate) type ApplyWorkOf<S> = ApplyWork<ProposalTicket<<S as StateMachine>::Response>>;

/// A batch of work for a worker.
pub(crate) enum Work<S: StateMachine> {
    Apply(Vec<ApplyWorkOf<S>>),
    /// Reads of the current state.
    Read(Vec<ReadTicket<S>>),
}

/// A report from the worker to the driver.
#[derive(Debug)]
pub(crate) enum Feedback {
    Applied(Index),
    /// The digest of the state after this entry, to be proposed for comparison.
    Digest(Index, u64),
    /// The agreed version has changed, for example by restoring a snapshot.
    Version(ClusterVersion),
    /// The log time of a restored snapshot.
    LogTime(LogTime),
    SnapshotTaken(Result<SnapshotMark, String>),
    Failed(Failure),
}

/// An applier, with the resources to take and restore snapshots.
pub(crate) struct Worker<S: StateMachine> {
    applier: Applier<S>,
    snapshots: Arc<dyn SnapshotStorage>,
    /// The channel for reports from threads other than the driver's task.
    pub(crate) feedback: UnboundedSender<Feedback>,
    /// The runtime that the snapshot storage may need.
    pub(crate) runtime: Handle,
    /// Closes when the node is dropped, which cancels a snapshot in progress.
    owner: Owner,
    /// Closes when the snapshot in progress has been written.
    writing: Option<oneshot::Receiver<()>>,
    /// The last version that was reported.
    version: ClusterVersion,
    /// Whether snapshots of any size are verified.
    verifies_snapshots: bool,
    pub(crate) placement: Placement,
    /// The host's threads that write snapshots. `None` for a node without a host.
    writers: Option<Arc<Pool>>,
    failed: bool,
}

/// The parts of a [`Worker`] that the builder provides.
pub(crate) struct WorkerSetup<S> {
    pub(crate) applier: Applier<S>,
    pub(crate) snapshots: Arc<dyn SnapshotStorage>,
    pub(crate) runtime: Handle,
    pub(crate) placement: Placement,
    pub(crate) verifies_snapshots: bool,
}

impl<S: StateMachine> Worker<S> {
    /// Returns a worker, and the sender that its owner holds for as long as it needs the worker.
    pub(crate) fn new(
        setup: WorkerSetup<S>,
        feedback: UnboundedSender<Feedback>,
        writers: Option<Arc<Pool>>,
    ) -> (Self, watch::Sender<()>) {
        let WorkerSetup { applier, snapshots, runtime, placement, verifies_snapshots } = setup;
        let (owner_sender, owner) = watch::channel(());
        let (version, writing, failed) = (applier.cluster_version(), None, false);
        let worker = Self {
            applier,
            snapshots,
            feedback,
            runtime,
            owner,
            writing,
            version,
            verifies_snapshots,
            placement,
            writers,
            failed,
        };
        (worker, owner_sender)
    }

    /// Runs `batch` on the node's task, and reports its duration to the [`Placement`].
    pub(crate) fn run_timed(&mut self, batch: impl FnOnce(&mut Self)) {
        let started = self.placement.start_batch();
        batch(self);
        self.placement.end_batch(started);
    }

    /// Executes `work`, and appends the reports to `feedback`.
    pub(crate) fn execute(&mut self, work: Work<S>, feedback: &mut Vec<Feedback>) {
        match work {
            Work::Apply(works) => self.apply_all(works.into_iter(), feedback),
            Work::Read(reads) => self.read_all(reads.into_iter()),
        }
    }

    /// Executes `works` in order, and appends the reports to `feedback`. Does nothing after a failure, because the node is about to stop.
    pub(crate) fn apply_all(
        &mut self,
        mut works: impl Iterator<Item = ApplyWorkOf<S>>,
        feedback: &mut Vec<Feedback>,
    ) {
        if self.failed {
            return;
        }
        let applied = works.try_for_each(|work| self.apply(work));
        self.placement.check_may_block(self.applier.machine());
        match applied {
            Ok(()) => {
                let digest = self.applier.take_digest();
                feedback.extend(digest.map(|(index, digest)| Feedback::Digest(index, digest)));
                let version = self.applier.cluster_version();
                if version != mem::replace(&mut self.version, version) {
                    feedback.push(Feedback::Version(version));
                }
                // Report progress last, because the replica may count as idle afterwards.
                feedback.push(self.progress());
            }
            Err(failure) => {
                self.failed = true;
                feedback.push(Feedback::Failed(failure));
            }
        }
    }

    /// Returns a report of the applied index.
    pub(crate) const fn progress(&self) -> Feedback {
        Feedback::Applied(self.applier.applied())
    }

    /// Runs reads on the current state. Drops them after a failure.
    pub(crate) fn read_all(&mut self, reads: impl Iterator<Item = ReadTicket<S>>) {
        if self.failed {
            return;
        }
        reads.for_each(|read| read.finish(Ok(self.applier.machine())));
        self.placement.check_may_block(self.applier.machine());
    }

    /// Executes an item of work, and responds to the clients of an entry.
    fn apply(&mut self, work: ApplyWorkOf<S>) -> Result<(), Failure> {
        match work {
            ApplyWork::Entry { entry, mut tickets } => {
                // Release the budget before responding, because the client may send its next request at once.
                drop(Permit::merged(tickets.as_mut_slice().iter_mut().map(|ticket| &mut ticket.permit)));
                if entry.index <= self.applier.applied() {
                    // The restored snapshot was newer than the requested snapshot, and includes this entry.
                    return Ok(());
                }
                if tickets.as_mut_slice().is_empty() {
                    return self.applier.apply(&entry, drop);
                }
                let mut responder = Responder::new(entry.index, tickets);
                self.applier.apply(&entry, |reply| responder.respond(reply))
            }
            ApplyWork::Bootstrapped(members) => {
                self.applier.bootstrapped(members);
                Ok(())
            }
            ApplyWork::Restore(mark) => {
                restore(&mut self.applier, &*self.snapshots, &mark, &FallbackRuntime::not_needed())?;
                self.report(Feedback::LogTime(self.applier.log_time()));
                Ok(())
            }
            ApplyWork::Snapshot => {
                self.take_snapshot();
                Ok(())
            }
        }
    }

    /// Takes a snapshot here, and writes it on another thread.
    fn take_snapshot(&mut self) {
        let point = match self.applier.snapshot() {
            Ok(point) if self.verifies_snapshots => point.verify_any_size(),
            Ok(point) => point,
            Err(failure) => return self.report(Feedback::SnapshotTaken(Err(failure.0))),
        };
        let (snapshots, feedback) = (self.snapshots.clone(), self.feedback.clone());
        let (runtime, owner) = (self.runtime.clone(), self.owner.clone());
        let (written_sender, writing) = oneshot::channel::<()>();
        let span = Span::current();
        let write = move || {
            let _span = span.entered();
            let _guard = runtime.enter();
            let taken = match write_snapshot(point, &*snapshots, owner) {
                Ok(mark) => Feedback::SnapshotTaken(Ok(mark)),
                // The log keeps growing until a later attempt succeeds.
                Err(SnapshotError::Refused(cause)) => Feedback::SnapshotTaken(Err(cause)),
                Err(SnapshotError::Panicked(failure)) => Feedback::Failed(failure),
            };
            drop(snapshots);
            // The node may have stopped meanwhile.
            let _ = feedback.unbounded_send(taken);
            drop(written_sender);
        };
        if let Some(writers) = &self.writers {
            self.writing = Some(writing);
            return writers.run(write);
        }
        match thread::Builder::new().name("quorate-snapshot".to_owned()).spawn(write) {
            Ok(_) => self.writing = Some(writing),
            Err(error) => self.report(Feedback::SnapshotTaken(Err(error.to_string()))),
        }
    }

    /// Waits for the snapshot in progress. It must not appear in the data directory after another node has opened that directory.
    pub(crate) async fn wait_for_snapshot(&mut self) {
        if let Some(writing) = self.writing.take() {
            let _ = writing.await;
        }
    }

    pub(crate) fn report(&self, feedback: Feedback) {
        // The node may have stopped meanwhile.
        let _ = self.feedback.unbounded_send(feedback);
    }
}

/// Restores the newest snapshot, which must not be older than `mark`. Blocks.
pub(crate) fn restore<S: StateMachine>(
    applier: &mut Applier<S>,
    snapshots: &dyn SnapshotStorage,
    mark: &SnapshotMark,
    fallback: &FallbackRuntime,
) -> Result<(), Failure> {
    let newest = fallback.wait(|| snapshots.latest())?.map_err(|error| Failure(error.to_string()))?;
    let newest = newest.filter(|newest| newest.mark().index >= mark.index);
    let newest = newest.ok_or_else(|| Failure(format!("the snapshot of entry {} is gone", mark.index)))?;
    applier.restore(newest.mark().clone(), &mut ReadSnapshot::new(&*newest, fallback))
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

/// Writes a snapshot to the storage. Blocks, and fails if `owner` closes first.
pub(crate) fn write_snapshot<T: Snapshot>(
    point: PointInTime<T>,
    snapshots: &dyn SnapshotStorage,
    mut owner: Owner,
) -> Result<SnapshotMark, SnapshotError> {
    let mark = point.mark.clone();
    let panicked =
        |message: &str| SnapshotError::Panicked(Failure(format!("its snapshot storage panicked: {message}")));
    let refused = |error: StorageError| SnapshotError::Refused(error.to_string());
    let begun = caught(|| wait_for(&mut owner, snapshots.begin(&mark)));
    let mut writer =
        WriteSnapshot::new(begun.map_err(|message| panicked(&message))?.map_err(refused)?, owner);
    let written = catch_panic(|| Ok(point.write_to(&mut writer)?));
    if let Some(message) = writer.panicked() {
        return Err(panicked(message));
    }
    written.map_err(|failure| SnapshotError::Refused(failure.0))?;
    caught(|| writer.finish()).map_err(|message| panicked(&message))?.map_err(refused)?;
    Ok(mark)
}
