//! [`Scheduler`]: runs the replicas of a host on a few tokio tasks, its *workers*.
//!
//! Each worker has a FIFO queue of ready replicas. In a round, a worker polls the replicas that are
//! ready when the round begins, once each. Their frames and log writes accumulate meanwhile. The
//! host's task is woken [after the round](after_round), and so sends once and syncs once for all of
//! them.
//!
//! * **No lost wake-up.** A worker registers its waker before it looks at the queues for the last
//!   time. A replica is queued before an idle worker is looked for.
//! * **No starvation.** A round serves the worker's own queue and one other queue, in rotation. A
//!   worker takes one replica at a time. So a replica that blocks its worker holds no other
//!   replica, as long as another worker exists.
//!
//! The scheduler has no clock, and measures no load.

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::Ordering::{AcqRel, Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use quorate_consensus_api::GroupId;
use quorate_lock::lock;
use quorate_replica::internal::caught;
use tokio::task::{unconstrained, yield_now};

use crate::prefetch::Region;

/// Maximum number of replicas that a round takes from one queue. It bounds the time that frames and
/// log writes wait for the round's end.
const ROUND_JOBS_MAX: usize = 256;

/// The bit of [`Job::state`] that says that the job has been woken since its last poll began.
const WOKEN: u8 = 1;
/// The bit of [`Job::state`] that says that a worker polls the job. It stays set once the job has
/// ended.
const RUNNING: u8 = 2;

thread_local! {
    /// The wakers to use at the end of the round that this thread runs. `None` outside a round.
    static AFTER_ROUND: RefCell<Option<Vec<Waker>>> = const { RefCell::new(None) };
}

/// The run queues of a host's workers, and the futures of its replicas.
pub(crate) struct Scheduler {
    slots: Box<[Slot]>,
    /// Number of workers whose waker is registered. It spares a busy host the search for an idle
    /// worker.
    idle: AtomicUsize,
    /// Number of jobs that were queued again after their poll. Such a job wakes no worker.
    requeued: AtomicUsize,
    /// The jobs that have not ended, by ID.
    jobs: Mutex<BTreeMap<u64, Arc<Job>>>,
    next_id: AtomicU64,
    is_closed: AtomicBool,
}

/// The shared state of one worker. The alignment keeps workers out of each other's cache lines.
#[derive(Default)]
#[repr(align(128))]
struct Slot {
    queue: Mutex<VecDeque<Arc<Job>>>,
    /// The worker's waker, from the end of a round until the worker is woken.
    waker: Mutex<Option<Waker>>,
}

/// The future of a replica, and the target of its waker. A job is in its queue exactly while its
/// state is [`WOKEN`].
struct Job {
    state: AtomicU8,
    /// `None` once the job has ended. Only [`Scheduler::close`] can contend for the lock.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    /// The number of the job's queue.
    home: usize,
    id: u64,
    /// The future and the replica's state, which are prefetched while the previous job runs.
    regions: [Region; 2],
    scheduler: Arc<Scheduler>,
}

impl Wake for Job {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, AcqRel) == 0 {
            self.scheduler.schedule(self.clone());
        }
    }
}

impl Scheduler {
    /// Returns a scheduler for `workers` workers, and at least one. Run each worker with
    /// [`Worker::run`].
    pub(crate) fn new(workers: usize) -> Arc<Self> {
        Arc::new(Self {
            slots: (0..workers.max(1)).map(|_| Slot::default()).collect(),
            idle: AtomicUsize::new(0),
            requeued: AtomicUsize::new(0),
            jobs: Mutex::default(),
            next_id: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
        })
    }

    /// Returns all workers. Call it once.
    pub(crate) fn workers(self: &Arc<Self>) -> impl Iterator<Item = Worker> {
        (0..self.slots.len()).map(|number| Worker {
            scheduler: self.clone(),
            number,
            other: number,
            has_backlog: false,
            deferred: Vec::new(),
        })
    }

    pub(crate) fn worker_count(&self) -> usize {
        self.slots.len()
    }

    /// Returns the number of the worker whose queue `group` uses.
    pub(crate) fn home(&self, group: GroupId) -> usize {
        // Leaders rotate with the group ID, so the plain remainder could give one worker all the
        // leaders of a host.
        ((u64::from(group.0.wrapping_mul(0x9E37_79B9)) * self.slots.len() as u64) >> 32) as usize
    }

    /// Runs `future` until it completes or panics. Drops it if the scheduler is closed, like a
    /// runtime that has shut down. `state` is the memory that most polls of `future` use.
    pub(crate) fn spawn(
        self: &Arc<Self>,
        group: GroupId,
        future: BoxFuture<'static, ()>,
        state: Region,
    ) {
        let job = Arc::new(Job {
            state: AtomicU8::new(WOKEN),
            regions: [Region::of(&*future), state],
            future: Mutex::new(Some(future)),
            home: self.home(group),
            id: self.next_id.fetch_add(1, Relaxed),
            scheduler: self.clone(),
        });
        lock(&self.jobs).insert(job.id, job.clone());
        if self.is_closed.load(SeqCst) {
            self.end(&job);
        } else {
            self.schedule(job);
        }
    }

    /// Drops all futures, and ends the workers. Waits for the polls in progress.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, SeqCst);
        let jobs = lock(&self.jobs).values().cloned().collect::<Vec<_>>();
        for job in &jobs {
            self.end(job);
        }
        for (number, slot) in self.slots.iter().enumerate() {
            lock(&slot.queue).clear();
            if let Some(waker) = self.take_waker(number) {
                waker.wake();
            }
        }
    }

    /// Drops the future of `job`, and forgets the job.
    fn end(&self, job: &Job) {
        let future = lock(&job.future).take();
        // The panic hook has reported a panic.
        let _ = caught(|| drop(future));
        lock(&self.jobs).remove(&job.id);
    }

    fn push(&self, job: Arc<Job>) {
        let mut queue = lock(&self.slots[job.home].queue);
        // A job in a closed scheduler's queue would keep the scheduler alive forever.
        if !self.is_closed.load(SeqCst) {
            queue.push_back(job);
        }
    }

    /// Queues a job, and wakes a worker for it.
    fn schedule(&self, job: Arc<Job>) {
        let first = job.home;
        self.push(job);
        self.wake_idle_worker(first);
    }

    /// Wakes one idle worker, if there is any. Prefers the worker `first`.
    fn wake_idle_worker(&self, first: usize) {
        if self.idle.load(SeqCst) > 0 {
            let waker = (first..self.slots.len())
                .chain(0..first)
                .find_map(|number| self.take_waker(number));
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Marks a worker as not idle. Returns its waker if it was idle.
    fn take_waker(&self, number: usize) -> Option<Waker> {
        let mut registered = lock(&self.slots[number].waker);
        let waker = registered.take()?;
        self.idle.fetch_sub(1, SeqCst);
        Some(waker)
    }

    /// Polls the jobs that are now in the queue `number`, up to [`ROUND_JOBS_MAX`].
    fn serve(&self, number: usize) {
        let queue = &self.slots[number].queue;
        let ready = lock(queue).len().min(ROUND_JOBS_MAX);
        for _ in 0..ready {
            let mut jobs = lock(queue);
            let Some(job) = jobs.pop_front() else { return };
            // Prefetch the state of the next job, and the `Job` that says where the state of the
            // job after that is.
            let next = jobs.front().map(|next| next.regions);
            if let Some(later) = jobs.get(1) {
                Region::of(&**later).prefetch();
            }
            drop(jobs);
            if let Some([future, state]) = next {
                future.prefetch();
                state.prefetch();
            }
            self.poll(job);
        }
    }

    /// Polls a job that was taken from its queue. A job that is woken meanwhile goes to the end of
    /// the queue.
    fn poll(&self, job: Arc<Job>) {
        job.state.swap(RUNNING, AcqRel);
        let waker = Waker::from(job.clone());
        let poll = || {
            lock(&job.future)
                .as_mut()
                .map(|future| future.as_mut().poll(&mut Context::from_waker(&waker)))
        };
        if caught(poll) != Ok(Some(Poll::Pending)) {
            self.end(&job);
        } else if job.state.fetch_and(!RUNNING, AcqRel) & WOKEN != 0 {
            // No idle worker is needed, because this worker has become free.
            self.push(job);
            self.requeued.fetch_add(1, Relaxed);
        }
    }

    /// Returns whether any job may be ready.
    ///
    /// The queues are read one after another. Meanwhile a worker may requeue its job in a queue
    /// that was read, take the last job from a later queue, and block in that job. The lock of the
    /// later queue then makes the new value of `requeued` visible.
    fn has_ready_job(&self) -> bool {
        let requeued = self.requeued.load(Relaxed);
        self.slots.iter().any(|slot| !lock(&slot.queue).is_empty())
            || self.requeued.load(Relaxed) != requeued
    }
}

/// A worker of a [`Scheduler`]. Dropping it closes the scheduler, so that the replicas end with
/// their runtime.
pub(crate) struct Worker {
    scheduler: Arc<Scheduler>,
    number: usize,
    /// The other queue that the last round has served.
    other: usize,
    /// Whether any replica was ready at the end of the last round.
    has_backlog: bool,
    /// The empty buffer for [`AFTER_ROUND`], which all rounds reuse.
    deferred: Vec<Waker>,
}

impl Worker {
    /// Runs rounds until the scheduler is closed.
    pub(crate) async fn run(mut self) {
        let mut is_first_poll = false;
        let rounds = poll_fn(|cx| {
            is_first_poll = !is_first_poll;
            if is_first_poll {
                // Tokio polls a woken task before the other ready tasks. Queue behind them, so that
                // their requests and frames share the round.
                self.resume();
                cx.waker().wake_by_ref();
            } else if self.round(cx.waker()) {
                // `yield_now` schedules the next poll after the runtime has polled its sockets.
                let _pending = pin!(yield_now()).poll(cx);
            }
            if self.scheduler.is_closed.load(SeqCst) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });
        // Tokio's budget is meant for one replica. Here it would make the later replicas of a round
        // miss their events.
        unconstrained(rounds).await;
    }

    /// Marks this worker as not idle. If it was woken for a new replica although it has a backlog,
    /// passes the wake-up on.
    fn resume(&self) {
        if self.scheduler.take_waker(self.number).is_none() && self.has_backlog {
            self.scheduler.wake_idle_worker(self.number);
        }
    }

    /// Runs a round, and then registers `waker` for the next replica that becomes ready. Returns
    /// whether any replica is ready already.
    fn round(&mut self, waker: &Waker) -> bool {
        let scheduler = &*self.scheduler;
        let slots = &self.scheduler.slots;
        let outer = AFTER_ROUND.replace(Some(std::mem::take(&mut self.deferred)));
        scheduler.serve(self.number);
        let is_ready = |number: &usize| !lock(&slots[*number].queue).is_empty();
        let others = (self.other + 1..slots.len()).chain(0..=self.other);
        if let Some(other) = others.filter(|other| *other != self.number).find(is_ready) {
            self.other = other;
            scheduler.serve(other);
        }
        self.deferred = AFTER_ROUND.replace(outer).unwrap_or_default();
        for deferred in self.deferred.drain(..) {
            deferred.wake();
        }
        let mut registered = lock(&slots[self.number].waker);
        if registered.replace(waker.clone()).is_none() {
            scheduler.idle.fetch_add(1, SeqCst);
        }
        drop(registered);
        self.has_backlog = scheduler.has_ready_job();
        self.has_backlog
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.scheduler.close();
    }
}

/// Returns a waker for `task` that takes effect at the end of the round, if it is used during a
/// round, and otherwise at once.
///
/// That also keeps `task` independent of a replica that blocks: tokio reserves the task that a
/// thread has woken last for that thread.
pub(crate) fn after_round(task: Waker) -> Waker {
    Arc::new(AfterRound(task)).into()
}

/// The target of a waker from [`after_round`].
struct AfterRound(Waker);

impl Wake for AfterRound {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let defer = |wakers: &RefCell<Option<Vec<Waker>>>| {
            let mut wakers = wakers.borrow_mut();
            let Some(wakers) = wakers.as_mut() else {
                return false;
            };
            wakers.push(self.0.clone());
            true
        };
        // A thread that is exiting has lost its thread-local, and runs no round.
        if AFTER_ROUND.try_with(defer) != Ok(true) {
            self.0.wake_by_ref();
        }
    }
}
