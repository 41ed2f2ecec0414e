//! [`WorkerPort`]: passes work to a worker that runs on the node's task, on a dedicated thread, or
//! on a host's thread pool.
//!
//! A worker's *placement* says where it should run.

use std::sync::{Arc, mpsc};
use std::{io, mem, thread};

use futures::channel::mpsc::{UnboundedReceiver, unbounded};
use quorate_consensus_api::internal::Cancellation;
use quorate_consensus_api::{NodeId, StopCause};
use quorate_replica::internal::{Step, caught};
use quorate_replica::{ApplyOn, ApplyWork};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::sync::watch;
use tracing::Span;

use crate::handle::ticket::{ProposalTicket, ReadTicket};
use crate::pool::Pools;
use crate::worker::block_on::block_on;
use crate::worker::{Feedback, Work, Worker, WorkerSetup};

/// Maximum number of commands in a batch on the node's task. A larger batch runs on a thread,
/// because it would delay heartbeats even if each command is fast.
const COMMANDS_MAX: u32 = 5000;

/// The driver's handle to its worker. It moves the worker between the node's task and threads.
pub(crate) struct WorkerPort {
    location: Location,
    threads: Threads,
    cancellation: CancelOnDrop,
    /// Dropping this sender ends a snapshot's wait for its storage, whose runtime may be gone.
    owner: watch::Sender<()>,
}

/// Cancels the worker's work however the node ends, also with its runtime.
struct CancelOnDrop(Cancellation);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.cancel();
    }
}

/// The threads for work that must not run on the node's task.
pub(crate) enum Threads {
    /// A dedicated thread of this node.
    Own(NodeId),
    /// The thread pools of the host.
    Shared(Arc<Pools>),
}

/// The current location of the worker.
enum Location {
    /// The worker is on the node's task.
    Inline(Box<Worker>),
    /// The worker is on a dedicated thread, which returns it once its placement is inline.
    Thread {
        work: mpsc::Sender<Work>,
        returned: oneshot::Receiver<Returned>,
    },
    /// The worker is on the host's pool, which returns it after each job. So a busy state machine
    /// does not monopolize a thread.
    Pool {
        returned: oneshot::Receiver<Box<Worker>>,
        /// The work that has arrived since the job began.
        waiting: Vec<Work>,
    },
    /// The worker is lost: no thread could be spawned, and it must not run on the node's task.
    Lost,
}

/// The value that a dedicated thread returns when it exits.
struct Returned {
    worker: Box<Worker>,
    /// The work that arrived too late for the thread.
    works: mpsc::Receiver<Work>,
}

impl WorkerPort {
    /// Returns a port whose worker is on the node's task, and the receiver of the reports that the
    /// worker sends from other threads.
    pub(crate) fn new(setup: WorkerSetup, threads: Threads) -> (Self, UnboundedReceiver<Feedback>) {
        let (feedback, reports) = unbounded();
        let writers = if let Threads::Shared(pools) = &threads {
            Some(pools.snapshots.clone())
        } else {
            None
        };
        let (worker, owner) = Worker::new(setup, feedback, writers);
        (
            Self {
                cancellation: CancelOnDrop(worker.cancellation().clone()),
                location: Location::Inline(Box::new(worker)),
                threads,
                owner,
            },
            reports,
        )
    }

    /// Starts the dedicated thread, if the worker's placement requires it.
    ///
    /// # Errors
    /// The operating system's error if the thread cannot be spawned.
    pub(crate) fn place(&mut self) -> io::Result<()> {
        match (
            mem::replace(&mut self.location, Location::Lost),
            &self.threads,
        ) {
            (Location::Inline(worker), Threads::Own(_))
                if worker.placement.on() == ApplyOn::Thread =>
            {
                return self.move_to_thread(worker).map_err(|(error, _)| error);
            }
            (location, _) => self.location = location,
        }
        Ok(())
    }

    /// Returns whether the worker is on the node's task, and so has no pending work.
    pub(crate) const fn is_idle(&self) -> bool {
        matches!(self.location, Location::Inline(_))
    }

    /// Returns whether the worker runs its next work at once, on the node's task.
    pub(crate) fn is_inline(&self) -> bool {
        matches!(&self.location, Location::Inline(worker) if worker.placement.on() == ApplyOn::Inline)
    }

    /// Returns whether the worker runs all of `works` at once, on the node's task.
    pub(crate) fn runs_inline(&self, works: &[ApplyWork<ProposalTicket>]) -> bool {
        self.is_inline() && !takes_long(works)
    }

    /// Drains `works` into the worker. An inline worker appends its reports to `feedback` at once.
    /// Returns `false` if the worker is lost.
    pub(crate) fn apply(
        &mut self,
        works: &mut Vec<ApplyWork<ProposalTicket>>,
        feedback: &mut Vec<Feedback>,
    ) -> bool {
        match &mut self.location {
            Location::Inline(worker)
                if worker.placement.on() == ApplyOn::Inline && !takes_long(works) =>
            {
                worker.run_timed(|worker| worker.apply_all(works.drain(..), feedback));
                true
            }
            // Send only the snapshot to a thread. From there, each response to another command
            // would have to wake the runtime.
            Location::Inline(_)
                if let Some(at) = works
                    .iter()
                    .position(|it| matches!(it, ApplyWork::Snapshot)) =>
            {
                let mut following = works.split_off(at + 1);
                let snapshot = Work::Apply(works.split_off(at));
                (works.is_empty() || self.apply(works, feedback))
                    && self.dispatch(snapshot, feedback)
                    && (following.is_empty() || self.apply(&mut following, feedback))
            }
            _ => self.dispatch(Work::Apply(mem::take(works)), feedback),
        }
    }

    /// Drains `reads` into the worker, like [`apply`](Self::apply). Returns `false` if the worker
    /// is lost.
    pub(crate) fn read(
        &mut self,
        reads: &mut Vec<ReadTicket>,
        feedback: &mut Vec<Feedback>,
    ) -> bool {
        match &mut self.location {
            Location::Inline(worker) if worker.placement.on() == ApplyOn::Inline => {
                worker.run_timed(|worker| worker.read_all(reads.drain(..)));
                true
            }
            _ => self.dispatch(Work::Read(mem::take(reads)), feedback),
        }
    }

    /// Takes the worker back if a thread has returned it, and dispatches the work that queued
    /// meanwhile. Returns `false` if the worker is lost.
    pub(crate) fn resume(&mut self, feedback: &mut Vec<Feedback>) -> bool {
        let returned = match &mut self.location {
            Location::Thread { returned, .. } => returned
                .try_recv()
                .map(|Returned { worker, works }| (worker, works.try_iter().collect())),
            Location::Pool { returned, waiting } => returned
                .try_recv()
                .map(|worker| (worker, mem::take(waiting))),
            Location::Inline(_) | Location::Lost => return true,
        };
        match (returned, &self.threads) {
            (Ok((worker, works)), Threads::Shared(pools))
                if !works.is_empty() && worker.placement.on() == ApplyOn::Thread =>
            {
                self.location = run_on_pool(pools, worker, works);
                true
            }
            (Ok((worker, works)), _) => {
                self.location = Location::Inline(worker);
                works.into_iter().all(|work| self.dispatch(work, feedback))
            }
            (Err(state), _) => state == TryRecvError::Empty,
        }
    }

    /// Runs or queues `work`, and first moves the worker to a thread if needed. Returns `false` if
    /// the worker is lost.
    fn dispatch(&mut self, work: Work, feedback: &mut Vec<Feedback>) -> bool {
        let needs_thread = is_long(&work);
        let moves_to_thread = matches!(&self.location, Location::Inline(worker) if needs_thread || worker.placement.on() == ApplyOn::Thread);
        if moves_to_thread
            && let Threads::Shared(pools) = &self.threads
            && let Location::Inline(worker) = mem::replace(&mut self.location, Location::Lost)
        {
            self.location = run_on_pool(pools, worker, vec![work]);
            return true;
        }
        if moves_to_thread
            && let Location::Inline(worker) = mem::replace(&mut self.location, Location::Lost)
            && let Err((error, worker)) = self.move_to_thread(worker)
        {
            if matches!(&work, Work::Apply(works) if restores(works)) {
                let cause = format!(
                    "a snapshot cannot be restored, because no thread can be spawned for it: {error}"
                );
                feedback.push(Feedback::Failed(cause.into()));
                return true;
            }
            // Running slow work on the node's task is better than stopping the node.
            self.location = Location::Inline(worker);
        }
        match &mut self.location {
            Location::Inline(worker) => worker.run_timed(|worker| worker.execute(work, feedback)),
            Location::Thread { work: works, .. } => return works.send(work).is_ok(),
            Location::Pool { waiting, .. } => waiting.push(work),
            Location::Lost => return false,
        }
        true
    }

    /// Moves the worker to a new dedicated thread. Returns the worker with the error if the thread
    /// cannot be spawned.
    fn move_to_thread(&mut self, worker: Box<Worker>) -> Result<(), (io::Error, Box<Worker>)> {
        let (work, works) = mpsc::channel();
        let (return_to, returned) = oneshot::channel();
        let (sender, receiver) = mpsc::sync_channel(1);
        let span = Span::current();
        let run = move || {
            let _span = span.entered();
            // The worker is missing only if sending it failed.
            if let Ok(worker) = receiver.recv() {
                run(worker, works, return_to);
            }
        };
        let name = if let Threads::Own(node) = self.threads {
            format!("apply-{}", node.0)
        } else {
            String::new()
        };
        if let Err(error) = thread::Builder::new().name(name).spawn(run) {
            return Err((error, worker));
        }
        self.location = match sender.send(worker) {
            Ok(()) => Location::Thread { work, returned },
            Err(mpsc::SendError(worker)) => Location::Inline(worker),
        };
        Ok(())
    }

    /// Makes the worker skip its queued work, which the log still has, and end its running work as
    /// soon as possible.
    pub(crate) fn cancel(&self) {
        self.cancellation.0.cancel();
    }

    /// Waits until the [cancelled](Self::cancel) work has ended. Returns the worker if it is still
    /// alive, because dropping its state may be slow.
    pub(crate) async fn end(self) -> Option<Box<Worker>> {
        let Self {
            location, owner, ..
        } = self;
        let mut worker = match location {
            Location::Inline(worker) => worker,
            Location::Thread { work, returned } => {
                drop(work);
                returned.await.ok()?.worker
            }
            Location::Pool { returned, .. } => returned.await.ok()?,
            Location::Lost => return None,
        };
        worker.wait_for_background().await;
        drop(owner);
        Some(worker)
    }
}

/// Runs `works` as a single job on the pool, which then returns the worker.
fn run_on_pool(pools: &Pools, mut worker: Box<Worker>, works: Vec<Work>) -> Location {
    let (return_to, returned) = oneshot::channel();
    pools.machines.run(move || {
        let reports = worker.feedback.clone();
        let mut feedback = Vec::new();
        let result = caught(|| {
            let is_long = works.iter().any(is_long);
            run_off_task(&mut worker, is_long, |worker| {
                worker.execute_all(works.into_iter(), &mut feedback);
            });
        });
        // Return the worker before reporting, and always report. A report wakes the driver, which
        // then takes the worker back.
        feedback.push(result.map_or_else(panicked, |()| worker.progress()));
        drop(return_to.send(worker));
        for report in feedback {
            drop(reports.unbounded_send(report));
        }
    });
    Location::Pool {
        returned,
        waiting: Vec::new(),
    }
}

/// The main loop of a dedicated thread. Runs work until the worker's placement is inline, or the
/// node has ended.
fn run(mut worker: Box<Worker>, works: mpsc::Receiver<Work>, return_to: oneshot::Sender<Returned>) {
    let reports = worker.feedback.clone();
    let runtime = worker.runtime.clone();
    let mut feedback = Vec::new();
    let _guard = runtime.enter();
    // The node may have stopped meanwhile.
    let report = |feedback: &mut Vec<_>| {
        for report in feedback.drain(..) {
            drop(reports.unbounded_send(report));
        }
    };
    let moves_inline = caught(|| {
        for work in &works {
            if worker.is_on_disk() {
                worker.execute_all(std::iter::once(work).chain(works.try_iter()), &mut feedback);
            } else {
                run_off_task(&mut worker, is_long(&work), |worker| {
                    worker.execute(work, &mut feedback);
                });
            }
            if worker.placement.on() == ApplyOn::Inline {
                return true;
            }
            report(&mut feedback);
        }
        false
    });
    if moves_inline == Ok(true) {
        // Return the worker before reporting, and always report. A report wakes the driver, which
        // then takes the worker back.
        feedback.push(worker.progress());
        drop(return_to.send(Returned { worker, works }));
        return report(&mut feedback);
    }
    if let Err(message) = moves_inline {
        feedback.push(panicked(message));
    }
    report(&mut feedback);
    block_on(worker.wait_for_background());
    drop(worker);
    drop(return_to);
}

/// Runs `batch` on a thread. A batch that `is_long` never runs on the node's task, so its duration
/// does not affect the placement.
fn run_off_task(worker: &mut Worker, is_long: bool, batch: impl FnOnce(&mut Worker)) {
    if is_long {
        batch(worker);
    } else {
        worker.run_timed(batch);
    }
}

/// Returns whether `work` is too slow for the node's task.
fn is_long(work: &Work) -> bool {
    matches!(work, Work::Apply(works) if takes_long(works))
}

/// Returns whether `works` are too slow for the node's task. A snapshot or a comparison may copy
/// the whole state.
fn takes_long<P>(works: &[ApplyWork<P>]) -> bool {
    let mut commands = 0_u32;
    works.iter().any(|work| match work {
        ApplyWork::Entry { entry, .. } => {
            commands = commands.saturating_add(entry.count);
            commands > COMMANDS_MAX || Step::urgency_in(entry).is_some()
        }
        ApplyWork::Bootstrapped(_) => false,
        ApplyWork::Restore(_) | ApplyWork::Snapshot => true,
    })
}

/// Returns whether `works` restore a snapshot. A restore blocks on the snapshot storage, which may
/// need the blocked runtime.
fn restores<P>(works: &[ApplyWork<P>]) -> bool {
    works
        .iter()
        .any(|work| matches!(work, ApplyWork::Restore(_)))
}

fn panicked(message: String) -> Feedback {
    Feedback::Failed(StopCause::from(format!(
        "the thread of its state machine panicked: {message}"
    )))
}
