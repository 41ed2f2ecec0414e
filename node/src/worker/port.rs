//! [`WorkerPort`]: hands work to a worker, on the node's task, on a thread, or on the threads of a host.

use std::sync::{Arc, mpsc};
use std::{io, mem, thread};

use consensus_api::{Failure, NodeId, SnapshotStorage, StateMachine};
use futures::channel::mpsc::{UnboundedReceiver, unbounded};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::sync::watch;
use tracing::Span;

use crate::handle::ticket::ReadTicket;
use crate::worker::block_on::{beside, block_on};
use crate::worker::pool::Pools;
use crate::worker::{ApplyWorkOf, Feedback, Work, Worker, WorkerSetup};
use replica::ApplyOn;
use replica::ApplyWork;
use replica::caught;

/// A batch with more commands runs on a thread whatever the placement, because it would delay heartbeats even if each command is fast.
const COMMANDS_MAX: u32 = 5000;

pub(crate) struct WorkerPort<S: StateMachine> {
    executor: Executor<S>,
    threads: Threads,
    pub(crate) snapshots: Arc<dyn SnapshotStorage>,
    /// Dropped with the node, whatever ends it: then its snapshot is not finished.
    owner: watch::Sender<()>,
}

/// Where work goes that does not belong on the node's task.
pub(crate) enum Threads {
    /// To a thread of this node's own.
    Own(NodeId),
    /// To those of its host.
    Shared(Arc<Pools>),
}

/// What runs the worker.
enum Executor<S: StateMachine> {
    /// On the node's task.
    Inline(Box<Worker<S>>),
    /// On a thread, which returns the worker once that belongs on the node's task.
    Thread { work: mpsc::Sender<Work<S>>, back: oneshot::Receiver<Returned<S>> },
    /// On a thread of the host, which returns the worker after one turn. So a busy state machine keeps no thread from the others.
    Pool { back: oneshot::Receiver<Box<Worker<S>>>, waiting: Vec<Work<S>> },
    /// No thread could be had, and the worker must not run here.
    Gone,
}

/// What a thread returns when it ends.
struct Returned<S: StateMachine> {
    worker: Box<Worker<S>>,
    /// With the work that came too late for the thread.
    works: mpsc::Receiver<Work<S>>,
}

impl<S: StateMachine> WorkerPort<S> {
    /// A port whose worker is on the node's task, and the reports that it makes from elsewhere.
    pub(crate) fn new(setup: WorkerSetup<S>, threads: Threads) -> (Self, UnboundedReceiver<Feedback>) {
        let ((feedback, reports), snapshots) = (unbounded(), setup.snapshots.clone());
        let writers =
            if let Threads::Shared(pools) = &threads { Some(pools.snapshots.clone()) } else { None };
        let (worker, owner) = Worker::new(setup, feedback, writers);
        (Self { executor: Executor::Inline(Box::new(worker)), threads, snapshots, owner }, reports)
    }

    /// Starts the node's own thread, if the worker belongs there.
    ///
    /// # Errors
    /// The system's, when it grants none.
    pub(crate) fn place(&mut self) -> io::Result<()> {
        match (mem::replace(&mut self.executor, Executor::Gone), &self.threads) {
            (Executor::Inline(worker), Threads::Own(_)) if worker.placement.on() == ApplyOn::Thread => {
                return self.send_away(worker).map_err(|(error, _)| error);
            }
            (executor, _) => self.executor = executor,
        }
        Ok(())
    }

    /// Whether the worker is on the node's task, and so has no work.
    pub(crate) const fn is_idle(&self) -> bool {
        matches!(self.executor, Executor::Inline(_))
    }

    /// Hands over work, and empties `works`. A worker on this task adds its feedback at once. Returns `false` if the worker is gone.
    pub(crate) fn apply(&mut self, works: &mut Vec<ApplyWorkOf<S>>, feedback: &mut Vec<Feedback>) -> bool {
        match &mut self.executor {
            Executor::Inline(worker) if worker.placement.on() == ApplyOn::Inline && !takes_long(works) => {
                worker.timed(|worker| worker.apply_all(works.drain(..), feedback));
                true
            }
            // A snapshot goes to a thread alone: from there each answer to a command before it would wake the runtime.
            Executor::Inline(_) if matches!(works[..], [_, .., ApplyWork::Snapshot]) => {
                let snapshot = Work::Apply(works.split_off(works.len() - 1));
                self.apply(works, feedback) && self.hand_over(snapshot, feedback)
            }
            _ => self.hand_over(Work::Apply(mem::take(works)), feedback),
        }
    }

    /// Hands over reads, in the same way as [`apply`](Self::apply) does work.
    pub(crate) fn read(&mut self, reads: &mut Vec<ReadTicket<S>>, feedback: &mut Vec<Feedback>) -> bool {
        match &mut self.executor {
            Executor::Inline(worker) if worker.placement.on() == ApplyOn::Inline => {
                worker.timed(|worker| worker.read_all(reads.drain(..)));
                true
            }
            _ => self.hand_over(Work::Read(mem::take(reads)), feedback),
        }
    }

    /// If a thread has returned the worker, does the work that came too late for the thread. Returns `false` if the worker is gone.
    pub(crate) fn resume(&mut self, feedback: &mut Vec<Feedback>) -> bool {
        let returned = match &mut self.executor {
            Executor::Thread { back, .. } => {
                back.try_recv().map(|back| (back.worker, back.works.try_iter().collect()))
            }
            Executor::Pool { back, waiting } => back.try_recv().map(|worker| (worker, mem::take(waiting))),
            Executor::Inline(_) | Executor::Gone => return true,
        };
        match (returned, &self.threads) {
            (Ok((worker, works)), Threads::Shared(pools))
                if !works.is_empty() && worker.placement.on() == ApplyOn::Thread =>
            {
                self.executor = take_turn(pools, worker, works);
                true
            }
            (Ok((worker, works)), _) => {
                self.executor = Executor::Inline(worker);
                works.into_iter().all(|work| self.hand_over(work, feedback))
            }
            (Err(state), _) => state == TryRecvError::Empty,
        }
    }

    fn hand_over(&mut self, work: Work<S>, feedback: &mut Vec<Feedback>) -> bool {
        let needs_thread = matches!(&work, Work::Apply(works) if takes_long(works));
        let leaves = matches!(&self.executor, Executor::Inline(worker) if needs_thread || worker.placement.on() == ApplyOn::Thread);
        if leaves
            && let Threads::Shared(pools) = &self.threads
            && let Executor::Inline(worker) = mem::replace(&mut self.executor, Executor::Gone)
        {
            self.executor = take_turn(pools, worker, vec![work]);
            return true;
        }
        if leaves
            && let Executor::Inline(worker) = mem::replace(&mut self.executor, Executor::Gone)
            && let Err((error, worker)) = self.send_away(worker)
        {
            if matches!(&work, Work::Apply(works) if restores(works)) {
                let cause = format!(
                    "a snapshot cannot be restored, because the system grants no thread for it: {error}"
                );
                feedback.push(Feedback::Failed(Failure(cause)));
                return true;
            }
            // Slow work here is better than a node that stops.
            self.executor = Executor::Inline(worker);
        }
        match &mut self.executor {
            Executor::Inline(worker) => worker.timed(|worker| worker.carry_out(work, feedback)),
            Executor::Thread { work: works, .. } => return works.send(work).is_ok(),
            Executor::Pool { waiting, .. } => waiting.push(work),
            Executor::Gone => return false,
        }
        true
    }

    /// Lets the worker do its work on a thread, until it belongs on the node's task. If there is no thread, returns it.
    fn send_away(&mut self, worker: Box<Worker<S>>) -> Result<(), (io::Error, Box<Worker<S>>)> {
        let ((work, works), (home, back)) = (mpsc::channel(), oneshot::channel());
        let (hand, handed) = mpsc::sync_channel(1);
        let span = Span::current();
        let run = move || {
            let _of_the_node = span.entered();
            // Without a worker there was an error below.
            if let Ok(worker) = handed.recv() {
                run(worker, works, home);
            }
        };
        let name =
            if let Threads::Own(node) = self.threads { format!("apply-{node}") } else { String::new() };
        if let Err(error) = thread::Builder::new().name(name).spawn(run) {
            return Err((error, worker));
        }
        self.executor = match hand.send(worker) {
            Ok(()) => Executor::Thread { work, back },
            Err(mpsc::SendError(worker)) => Executor::Inline(worker),
        };
        Ok(())
    }

    /// Lets the worker finish its work, and waits for it. Returns a worker of the node's task, because its state may take long to drop.
    pub(crate) async fn end(mut self) -> Option<Box<Worker<S>>> {
        while let Executor::Pool { back, waiting } = &mut self.executor {
            let (worker, works) = (back.await.ok()?, mem::take(waiting));
            self.executor = match &self.threads {
                Threads::Shared(pools) if !works.is_empty() => take_turn(pools, worker, works),
                _ => Executor::Inline(worker),
            };
        }
        let Self { executor, owner, .. } = self;
        let mut worker = match executor {
            Executor::Inline(worker) => worker,
            Executor::Thread { work, back } => {
                drop(work);
                let Returned { mut worker, works } = back.await.ok()?;
                // What came too late for the thread has to be done, too, and may take long.
                let finish = move || {
                    works.iter().for_each(|work| worker.carry_out(work, &mut Vec::new()));
                    worker
                };
                beside(finish).await.ok()?
            }
            Executor::Pool { .. } | Executor::Gone => return None,
        };
        worker.written().await;
        drop(owner);
        Some(worker)
    }
}

/// Has a thread of the pool do this work, and return the worker.
fn take_turn<S: StateMachine>(pools: &Pools, mut worker: Box<Worker<S>>, works: Vec<Work<S>>) -> Executor<S> {
    let (home, back) = oneshot::channel();
    pools.machines.run(move || {
        let (reports, mut feedback) = (worker.feedback.clone(), Vec::new());
        let worked = caught(|| works.into_iter().for_each(|work| worker.carry_out(work, &mut feedback)));
        // A report wakes the node, which then looks for its worker: so it is back before that, and there is always one.
        feedback.push(worked.map_or_else(panicked, |()| worker.progress()));
        drop(home.send(worker));
        feedback.into_iter().for_each(|it| drop(reports.unbounded_send(it)));
    });
    Executor::Pool { back, waiting: Vec::new() }
}

/// Does the work that comes, on this thread, until the worker belongs on the node's task or the node has ended.
fn run<S: StateMachine>(
    mut worker: Box<Worker<S>>,
    works: mpsc::Receiver<Work<S>>,
    home: oneshot::Sender<Returned<S>>,
) {
    let (reports, runtime, mut feedback) = (worker.feedback.clone(), worker.runtime.clone(), Vec::new());
    let _within = runtime.enter();
    // The node may have stopped meanwhile.
    let report = |feedback: &mut Vec<_>| feedback.drain(..).for_each(|it| drop(reports.unbounded_send(it)));
    let worked = caught(|| {
        for work in &works {
            worker.carry_out(work, &mut feedback);
            if worker.placement.on() == ApplyOn::Inline {
                return true;
            }
            report(&mut feedback);
        }
        false
    });
    if worked == Ok(true) {
        // A report wakes the node, which then looks for its worker: so it is back before that, and there is always one.
        feedback.push(worker.progress());
        drop(home.send(Returned { worker, works }));
        return report(&mut feedback);
    }
    feedback.extend(worked.err().map(panicked));
    report(&mut feedback);
    block_on(worker.written());
    drop(worker);
    drop(home);
}

/// Whether this work takes time that the node's task does not have: a snapshot may copy the whole state.
fn takes_long<P>(works: &[ApplyWork<P>]) -> bool {
    let mut commands = 0_u32;
    works.iter().any(|work| match work {
        ApplyWork::Entry { entry, .. } => {
            commands = commands.saturating_add(entry.count);
            commands > COMMANDS_MAX
        }
        ApplyWork::Bootstrapped(_) => false,
        ApplyWork::Restore(_) | ApplyWork::Snapshot => true,
    })
}

/// Whether any of this work has to wait for the snapshot storage, which may need the very runtime that would wait for it.
fn restores<P>(works: &[ApplyWork<P>]) -> bool {
    works.iter().any(|work| matches!(work, ApplyWork::Restore(_)))
}

fn panicked(message: String) -> Feedback {
    Feedback::Failed(Failure(format!("the thread of its state machine panicked: {message}")))
}
