//! [`Pool`]: a few threads that the groups of a host share.

use std::collections::VecDeque;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use tokio::runtime::Handle;
use tracing::Span;

use crate::lock::lock;
use replica::caught;

/// A thread without work ends after so long.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// The most threads that are added because all others are stuck.
const RELIEF_MAX: usize = 256;

type Job = Box<dyn FnOnce() + Send>;

/// The pools of a host.
pub(crate) struct Pools {
    /// Applies commands, runs reads, restores snapshots.
    pub(crate) machines: Arc<Pool>,
    /// Writes snapshots, which may take minutes.
    pub(crate) snapshots: Arc<Pool>,
}

/// Runs jobs in the order in which they come. Threads are started when there is work for them.
pub(crate) struct Pool {
    name: &'static str,
    /// With 0 each job runs at once, in the caller's thread: for a simulator.
    threads_max: usize,
    runtime: Handle,
    state: Mutex<State>,
    news: Condvar,
}

#[derive(Default)]
struct State {
    jobs: VecDeque<Job>,
    threads: usize,
    idle: usize,
    /// Whether jobs waited at the last look, and none has begun since.
    is_stuck: bool,
    is_closed: bool,
}

impl Pool {
    pub(crate) fn new(name: &'static str, threads_max: usize, runtime: Handle) -> Arc<Self> {
        Arc::new(Self { name, threads_max, runtime, state: Mutex::default(), news: Condvar::new() })
    }

    /// Runs a job within the runtime, and within the span that this is called in.
    pub(crate) fn run(self: &Arc<Self>, job: impl FnOnce() + Send + 'static) {
        if self.threads_max == 0 {
            return job();
        }
        let span = Span::current();
        let mut state = lock(&self.state);
        state.jobs.push_back(Box::new(move || span.in_scope(job)));
        if state.idle < state.jobs.len() && state.threads < self.threads_max {
            self.add_thread(&mut state);
        }
        let is_awaited = state.idle > 0;
        drop(state);
        if is_awaited {
            self.news.notify_one();
        }
    }

    /// Called now and then. Adds a thread if no job has begun since the last call: a state machine that hangs must not stop the others.
    pub(crate) fn relieve(self: &Arc<Self>) {
        let mut state = lock(&self.state);
        if state.is_stuck && state.idle == 0 && state.threads < self.threads_max + RELIEF_MAX {
            self.add_thread(&mut state);
        }
        state.is_stuck = !state.jobs.is_empty();
    }

    /// Threads end as soon as they have no work.
    pub(crate) fn close(&self) {
        lock(&self.state).is_closed = true;
        self.news.notify_all();
    }

    /// If the system grants none, the next job or [`relieve`](Self::relieve) tries again.
    fn add_thread(self: &Arc<Self>, state: &mut State) {
        let pool = self.clone();
        let started = thread::Builder::new().name(self.name.to_owned()).spawn(move || pool.serve());
        state.threads += usize::from(started.is_ok());
    }

    fn serve(&self) {
        let _within = self.runtime.enter();
        let mut state = lock(&self.state);
        loop {
            if let Some(job) = state.jobs.pop_front() {
                state.is_stuck = false;
                drop(state);
                // The owner of the job notices that its answer is missing.
                let _ = caught(job);
                state = lock(&self.state);
                continue;
            }
            if state.is_closed || state.threads > self.threads_max {
                break;
            }
            state.idle += 1;
            let (woken, wait) =
                self.news.wait_timeout(state, IDLE_MAX).unwrap_or_else(PoisonError::into_inner);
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
    fn jobs_that_hang_get_the_others_another_thread() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let pool = Pool::new("test", 1, runtime.handle().clone());
        let ((release, hung), (done, finished)) = (channel::<()>(), channel());
        let began = done.clone();
        pool.run(move || {
            began.send("hangs").unwrap();
            let _ = hung.recv();
        });
        assert_eq!(finished.recv(), Ok("hangs"));
        pool.run(move || done.send("other").unwrap());
        pool.relieve();
        assert_eq!(lock(&pool.state).threads, 1, "it has only just begun to wait");
        pool.relieve();
        assert_eq!(finished.recv(), Ok("other"));
        drop(release);
    }
}
