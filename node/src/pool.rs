//! [`Pool`]: a thread pool for blocking work. The groups of a host share their pools.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, Weak};
use std::thread;
use std::time::Duration;

use quorate_lock::{ignore_poison, lock};
use quorate_replica::internal::caught;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tracing::Span;

/// Idle time after which a thread exits.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of extra threads that are added while all other threads are blocked.
const EXTRA_THREADS_MAX: usize = 256;

/// Maximum number of threads for the reads of a node or a host that run beside the state machine.
pub(crate) const READ_THREADS: usize = 32;
/// Maximum number of threads that read and write the files of states on disk, in a node or a host.
pub(crate) const FILE_THREADS: usize = 4;

type Job = Box<dyn FnOnce() + Send>;

/// A job in the queue of a pool.
enum Queued {
    /// A job that always runs.
    Detached(Job),
    /// A job that a [`JobHandle`] owns.
    Owned(Weak<Mutex<Option<Job>>>),
}

impl Queued {
    fn is_withdrawn(&self) -> bool {
        matches!(self, Self::Owned(job) if job.strong_count() == 0)
    }

    /// Runs the job, unless it is withdrawn.
    fn run(self) {
        let job = match self {
            Self::Detached(job) => Some(job),
            Self::Owned(job) => job.upgrade().and_then(|job| lock(&job).take()),
        };
        if let Some(job) = job {
            job();
        }
    }
}

/// Owns a job until the job starts. Dropping the handle earlier withdraws the job, and frees all
/// that the job holds.
#[must_use]
pub(crate) struct JobHandle {
    _job: Arc<Mutex<Option<Job>>>,
}

/// Returns a job that runs in the current tracing span.
fn in_current_span(job: impl FnOnce() + Send + 'static) -> Job {
    let span = Span::current();
    Box::new(move || span.in_scope(job))
}

/// The thread pools of a host.
pub(crate) struct Pools {
    /// Applies commands, runs reads, restores snapshots.
    pub(crate) machines: Arc<Pool>,
    /// Writes snapshots and exports states on disk, which may take minutes.
    pub(crate) snapshots: Arc<Pool>,
    /// Runs the reads that do not delay the state machine.
    pub(crate) reads: Arc<Pool>,
    /// Reads and writes the chunks of states on disk.
    pub(crate) files: Arc<Pool>,
}

/// A FIFO thread pool that starts threads on demand.
pub(crate) struct Pool {
    name: &'static str,
    /// The usual maximum number of threads. With 0, each job runs at once on the caller's thread,
    /// for a simulator.
    threads_max: usize,
    runtime: Handle,
    state: Mutex<State>,
    job_queued: Condvar,
}

/// The job queue and the thread counts of a [`Pool`].
#[derive(Default)]
struct State {
    jobs: VecDeque<Queued>,
    threads: usize,
    idle: usize,
    /// Whether jobs were queued at the last check, and no job has started since.
    is_stuck: bool,
    is_closed: bool,
}

impl Pool {
    pub(crate) fn new(name: &'static str, threads_max: usize, runtime: Handle) -> Arc<Self> {
        Arc::new(Self {
            name,
            threads_max,
            runtime,
            state: Mutex::default(),
            job_queued: Condvar::new(),
        })
    }

    /// Queues a job. It runs in the runtime's context and in the current tracing span.
    pub(crate) fn run(self: &Arc<Self>, job: impl FnOnce() + Send + 'static) {
        self.push(Queued::Detached(in_current_span(job)));
    }

    /// Queues a job like [`run`](Self::run), for as long as the caller keeps the handle.
    pub(crate) fn submit(self: &Arc<Self>, job: impl FnOnce() + Send + 'static) -> JobHandle {
        let job = Arc::new(Mutex::new(Some(in_current_span(job))));
        self.push(Queued::Owned(Arc::downgrade(&job)));
        JobHandle { _job: job }
    }

    fn push(self: &Arc<Self>, job: Queued) {
        if self.threads_max == 0 {
            return job.run();
        }
        let mut state = lock(&self.state);
        let jobs = &mut state.jobs;
        if jobs.len() == jobs.capacity() {
            // Withdrawn jobs must not accumulate while all threads are blocked. The spare capacity
            // keeps the amortized cost of this scan constant.
            jobs.retain(|job| !job.is_withdrawn());
            jobs.reserve(jobs.len());
        }
        jobs.push_back(job);
        if state.idle < state.jobs.len() && state.threads < self.threads_max {
            self.add_thread(&mut state);
        }
        let is_awaited = state.idle > 0;
        drop(state);
        if is_awaited {
            self.job_queued.notify_one();
        }
    }

    /// Runs a job, and returns its result or the message of its panic. Dropping the future
    /// withdraws a job that has not started.
    pub(crate) async fn call<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        let (sender, receiver) = oneshot::channel();
        // The caller may have stopped waiting.
        let _job = self.submit(move || drop(sender.send(caught(job))));
        receiver
            .await
            .unwrap_or_else(|error| Err(error.to_string()))
    }

    /// Adds a thread if no queued job has started since the last call, so that a blocked state
    /// machine does not stall the others. Call it periodically.
    pub(crate) fn add_thread_if_stuck(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        if state.is_stuck && state.idle == 0 && state.threads < self.threads_max + EXTRA_THREADS_MAX
        {
            self.add_thread(&mut state);
        }
        state.is_stuck = !state.jobs.is_empty();
    }

    /// Makes each thread exit as soon as it has no work.
    pub(crate) fn close(&self) {
        lock(&self.state).is_closed = true;
        self.job_queued.notify_all();
    }

    /// Spawns a thread. If that fails, the next job or
    /// [`add_thread_if_stuck`](Self::add_thread_if_stuck) tries again.
    fn add_thread(self: &Arc<Self>, state: &mut State) {
        let pool = self.clone();
        let started = thread::Builder::new()
            .name(self.name.to_owned())
            .spawn(move || pool.serve());
        state.threads += usize::from(started.is_ok());
    }

    /// The main loop of a pool thread.
    fn serve(&self) {
        let _guard = self.runtime.enter();
        let mut state = lock(&self.state);
        loop {
            if let Some(job) = state.jobs.pop_front() {
                state.is_stuck = false;
                drop(state);
                // The job's owner detects a panic by the missing result.
                let _ = caught(|| job.run());
                state = lock(&self.state);
                continue;
            }
            if state.is_closed || state.threads > self.threads_max {
                break;
            }
            state.idle += 1;
            let (woken, wait) = ignore_poison(self.job_queued.wait_timeout(state, IDLE_MAX));
            state = woken;
            state.idle -= 1;
            if wait.timed_out() && state.jobs.is_empty() {
                break;
            }
        }
        state.threads -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn blocked_jobs_cause_extra_thread() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let pool = Pool::new("test", 1, runtime.handle().clone());
        let (release, hung) = channel::<()>();
        let (done, finished) = channel();
        let began = done.clone();
        pool.run(move || {
            began.send("hangs").unwrap();
            let _ = hung.recv();
        });
        assert_eq!(finished.recv(), Ok("hangs"));
        pool.run(move || done.send("other").unwrap());
        pool.add_thread_if_stuck();
        assert_eq!(
            lock(&pool.state).threads,
            1,
            "the first check only marks the pool as stuck"
        );
        pool.add_thread_if_stuck();
        assert_eq!(finished.recv(), Ok("other"));
        drop(release);
    }

    #[test]
    fn withdrawn_jobs_behind_blocked_job_are_freed_and_never_run() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        let pool = Pool::new("test", 1, runtime.handle().clone());
        let (release, hung) = channel::<()>();
        pool.run(move || _ = hung.recv());
        let (done, finished) = channel();
        for number in 0..1000 {
            let done = done.clone();
            drop(pool.submit(move || done.send(number).unwrap()));
        }
        assert!(lock(&pool.state).jobs.len() < 100);
        let _kept = pool.submit(move || done.send(1000).unwrap());
        drop(release);
        assert!(finished.iter().eq([1000]));
    }
}
