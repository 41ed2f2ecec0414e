//! [`Worker`]: runs the applier, wherever its [`port`](crate::applier::worker_port) places it.

use std::sync::Arc;
use std::{mem, thread};

use consensus_api::{
    Entry, Failure, Index, LogTime, Snapshot, SnapshotMark, SnapshotStorage, StateMachine, StorageError,
};
use futures::channel::mpsc::UnboundedSender;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tracing::Span;

use crate::applier::answers::Answers;
use crate::applier::block_on::{Owner, ReadSnapshot, WriteSnapshot, wait_for};
use crate::applier::fallback_runtime::FallbackRuntime;
use crate::applier::placement::Placement;
use crate::applier::pool::Pool;
use crate::applier::{Applier, PointInTime, catch_panic};
use crate::cluster_version::ClusterVersion;
use crate::handle::share::Share;
use crate::handle::ticket::{ProposalTicket, ReadTicket};
use crate::panics::caught;
use crate::replica::ApplyWork;

/// From so many clients of one entry on, a state machine that is away from the node's task answers them together.
const ANSWERED_TOGETHER_MIN: usize = 4;

/// A piece of work that changes the state.
pub(crate) type ApplyWorkOf<S> = ApplyWork<ProposalTicket<<S as StateMachine>::Response>>;

/// What a worker is given.
pub(crate) enum Work<S: StateMachine> {
    Apply(Vec<ApplyWorkOf<S>>),
    /// Reads of the state as it is.
    Read(Vec<ReadTicket<S>>),
}

/// What the worker reports.
#[derive(Debug)]
pub(crate) enum Feedback {
    Applied(Index),
    /// A digest of the state after that entry, for the other replicas.
    Digest(Index, u64),
    /// The version that the members have agreed on, according to a snapshot.
    Version(ClusterVersion),
    /// The log time that a snapshot has reached.
    LogTime(LogTime),
    SnapshotTaken(Result<SnapshotMark, String>),
    Failed(Failure),
}

/// An applier with what it needs to take and restore snapshots.
pub(crate) struct Worker<S: StateMachine> {
    applier: Applier<S>,
    snapshots: Arc<dyn SnapshotStorage>,
    /// For reports from other threads than the node's own.
    pub(crate) feedback: UnboundedSender<Feedback>,
    /// The snapshot storage may need the runtime.
    pub(crate) runtime: Handle,
    /// Closed once the node is gone: then its snapshot is not finished.
    owner: Owner,
    /// Closed once the snapshot under way is written.
    writing: Option<oneshot::Receiver<()>>,
    /// The version that was reported last.
    version: ClusterVersion,
    /// Whether snapshots are read back as they are written.
    proofreads: bool,
    /// Where it runs.
    pub(crate) placement: Placement,
    /// The threads that write snapshots, if they are shared.
    writers: Option<Arc<Pool>>,
    failed: bool,
}

/// A worker with nothing to do, and no way to report.
pub(crate) struct PackedWorker<S> {
    applier: Applier<S>,
    snapshots: Arc<dyn SnapshotStorage>,
    runtime: Handle,
    placement: Placement,
    proofreads: bool,
}

impl<S: StateMachine> PackedWorker<S> {
    pub(crate) fn new(
        applier: Applier<S>,
        snapshots: Arc<dyn SnapshotStorage>,
        runtime: Handle,
        (placement, proofreads): (Placement, bool),
    ) -> Self {
        Self { applier, snapshots, runtime, placement, proofreads }
    }

    /// That of the snapshot that was restored at the start, if any.
    pub(crate) fn log_time(&self) -> LogTime {
        self.applier.log_time()
    }

    pub(crate) fn snapshots(&self) -> &Arc<dyn SnapshotStorage> {
        &self.snapshots
    }

    /// A worker, and what its owner holds as long as it needs the worker.
    pub(crate) fn unpack(
        self,
        feedback: UnboundedSender<Feedback>,
        writers: Option<Arc<Pool>>,
    ) -> (Worker<S>, watch::Sender<()>) {
        let Self { applier, snapshots, runtime, placement, proofreads } = self;
        let (hold, owner) = watch::channel(());
        let (version, writing, failed) = (applier.cluster_version(), None, false);
        let worker = Worker {
            applier,
            snapshots,
            feedback,
            runtime,
            owner,
            writing,
            version,
            proofreads,
            placement,
            writers,
            failed,
        };
        (worker, hold)
    }
}

impl<S: StateMachine> Worker<S> {
    /// Once all its work is done and reported.
    pub(crate) fn pack(self) -> PackedWorker<S> {
        let Self { applier, snapshots, runtime, placement, proofreads, .. } = self;
        PackedWorker { applier, snapshots, runtime, placement, proofreads }
    }

    /// Does the given work, and adds its feedback.
    pub(crate) fn carry_out(&mut self, work: Work<S>, feedback: &mut Vec<Feedback>) {
        match work {
            Work::Apply(works) => self.apply_all(works.into_iter(), feedback),
            Work::Read(reads) => self.read_all(reads.into_iter()),
        }
    }

    /// Does this work in order, and adds its feedback. After a failure nothing more is done: the node is about to stop.
    pub(crate) fn apply_all(
        &mut self,
        mut works: impl Iterator<Item = ApplyWorkOf<S>>,
        feedback: &mut Vec<Feedback>,
    ) {
        if self.failed {
            return;
        }
        let (mut began, mut commands) = (self.placement.begin(), 0);
        let applied = works.try_for_each(|work| {
            match &work {
                ApplyWork::Entry { entry, .. } => commands += entry.count as usize,
                // Snapshots always have a thread, so their time says nothing about commands.
                ApplyWork::Restore(_) | ApplyWork::Snapshot => began = None,
                ApplyWork::Bootstrapped(_) => {}
            }
            self.apply(work)
        });
        self.placement.end(began, commands, || self.applier.machine().may_block());
        match applied {
            Ok(()) => {
                let digest = self.applier.take_digest();
                feedback.extend(digest.map(|(index, digest)| Feedback::Digest(index, digest)));
                let version = self.applier.cluster_version();
                if version != mem::replace(&mut self.version, version) {
                    feedback.push(Feedback::Version(version));
                }
                // Last: with this the replica may be idle, and a host may drop the channel of reports.
                feedback.push(self.progress());
            }
            Err(failure) => {
                self.failed = true;
                feedback.push(Feedback::Failed(failure));
            }
        }
    }

    /// How far it has applied the log.
    pub(crate) const fn progress(&self) -> Feedback {
        Feedback::Applied(self.applier.applied())
    }

    /// Runs reads on the current state; none after a failure.
    pub(crate) fn read_all(&mut self, reads: impl Iterator<Item = ReadTicket<S>>) {
        if self.failed {
            return;
        }
        let (began, mut count) = (self.placement.begin(), 0);
        for read in reads {
            read.finish(Ok(self.applier.machine()));
            count += 1;
        }
        self.placement.end(began, count, || self.applier.machine().may_block());
    }

    fn apply(&mut self, work: ApplyWorkOf<S>) -> Result<(), Failure> {
        match work {
            ApplyWork::Entry { entry, mut tickets } => {
                // Before the client is answered, because it may send its next request at once.
                drop(Share::merged(tickets.as_mut_slice().iter_mut().map(|ticket| &mut ticket.share)));
                if entry.index <= self.applier.applied() {
                    // A newer snapshot than the requested one was restored, and includes it.
                    return Ok(());
                }
                if tickets.as_mut_slice().is_empty() {
                    return self.applier.apply(&entry, drop);
                }
                let are_many = tickets.as_mut_slice().len() >= ANSWERED_TOGETHER_MIN;
                let mut answers = Answers::new(entry.index, tickets);
                if are_many
                    && self.placement.is_away_and_quick(entry.count)
                    && !self.applier.machine().may_block()
                    && answers.can_wait()
                {
                    return self.apply_then_answer(&entry, answers);
                }
                self.applier.apply(&entry, |reply| {
                    let began = self.placement.begin_answer();
                    answers.give(reply);
                    self.placement.end_answer(began);
                })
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

    /// Applies a whole entry, and lets a task answer its clients. Each answer from this thread would wake the runtime with a system
    /// call, and a server would send it in a packet of its own.
    fn apply_then_answer(&mut self, entry: &Entry, mut answers: Answers<S::Response>) -> Result<(), Failure> {
        let mut replies = Vec::with_capacity(entry.count as usize);
        let applied = self.applier.apply(entry, |reply| replies.push(reply));
        let began = self.placement.begin_answer();
        // The answer to a client that is gone is dropped there, and may panic.
        let give = move |reply| drop(caught(|| answers.give(reply)));
        self.runtime.spawn(async move { replies.into_iter().for_each(give) });
        self.placement.end_answer(began);
        applied
    }

    /// Takes a snapshot here, and writes it on another thread.
    fn take_snapshot(&mut self) {
        let point = match self.applier.snapshot() {
            Ok(point) if self.proofreads => point.proofread_any_size(),
            Ok(point) => point,
            Err(failure) => return self.report(Feedback::SnapshotTaken(Err(failure.0))),
        };
        let (snapshots, feedback) = (self.snapshots.clone(), self.feedback.clone());
        let (runtime, owner) = (self.runtime.clone(), self.owner.clone());
        let (ends, writing) = oneshot::channel::<()>();
        let span = Span::current();
        let write = move || {
            let _of_the_node = span.entered();
            let _within = runtime.enter();
            let taken = match write_out(point, &*snapshots, owner) {
                Ok(mark) => Feedback::SnapshotTaken(Ok(mark)),
                // The log keeps growing, and there will be another attempt.
                Err(Unwritten::Refused(cause)) => Feedback::SnapshotTaken(Err(cause)),
                Err(Unwritten::Panicked(failure)) => Feedback::Failed(failure),
            };
            drop(snapshots);
            // The node may have stopped meanwhile.
            let _ = feedback.unbounded_send(taken);
            drop(ends);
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

    /// Waits for a snapshot that is being written: it must not appear in the folder after another node has opened that.
    pub(crate) async fn written(&mut self) {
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

/// Why a snapshot was not written.
pub(crate) enum Unwritten {
    /// The state machine or the storage reported an error.
    Refused(String),
    /// The storage panicked.
    Panicked(Failure),
}

impl From<Unwritten> for Failure {
    fn from(unwritten: Unwritten) -> Self {
        match unwritten {
            Unwritten::Refused(cause) => Self(cause),
            Unwritten::Panicked(failure) => failure,
        }
    }
}

/// Writes a snapshot, as long as its owner exists. Blocks.
pub(crate) fn write_out<T: Snapshot>(
    point: PointInTime<T>,
    snapshots: &dyn SnapshotStorage,
    mut owner: Owner,
) -> Result<SnapshotMark, Unwritten> {
    let mark = point.mark.clone();
    let panicked =
        |message: &str| Unwritten::Panicked(Failure(format!("its snapshot storage panicked: {message}")));
    let refused = |error: StorageError| Unwritten::Refused(error.to_string());
    let begun = caught(|| wait_for(&mut owner, snapshots.begin(&mark)));
    let mut writer =
        WriteSnapshot::new(begun.map_err(|message| panicked(&message))?.map_err(refused)?, owner);
    let written = catch_panic(|| Ok(point.write_to(&mut writer)?));
    if let Some(message) = writer.panicked() {
        return Err(panicked(message));
    }
    written.map_err(|failure| Unwritten::Refused(failure.0))?;
    caught(|| writer.finish()).map_err(|message| panicked(&message))?.map_err(refused)?;
    Ok(mark)
}
