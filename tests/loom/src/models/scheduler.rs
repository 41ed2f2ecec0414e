//! Models of a host's `Scheduler`. Each model ends with `close`, after which all workers must end.

use std::future::{pending, poll_fn};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::task::Poll;
use std::thread::{self, JoinHandle};

use quorate_consensus_api::GroupId;

use super::wait_until_idle;
use crate::host::scheduler::Scheduler;
use crate::prefetch::Region;
use crate::worker::block_on::block_on;

models! {
    scheduler_job_woken_during_poll_sees_every_event: [2, 3],
    scheduler_job_beside_blocked_job_runs: [2, 3],
    scheduler_requeued_job_beside_blocked_job_runs: [3, 3],
    scheduler_spawn_during_close_drops_job: [3, 4],
}

/// Starts a scheduler with a thread for each worker.
pub(super) fn start(workers: usize) -> (Arc<Scheduler>, Vec<JoinHandle<()>>) {
    let scheduler = Scheduler::new(workers);
    let threads = scheduler
        .workers()
        .map(|worker| thread::spawn(|| block_on(worker.run())))
        .collect();
    (scheduler, threads)
}

/// Spawns a job in the queue of the worker `home`.
pub(super) fn spawn(
    scheduler: &Arc<Scheduler>,
    home: usize,
    job: impl Future<Output = ()> + Send + 'static,
) {
    let group = (0..)
        .map(GroupId)
        .find(|group| scheduler.home(*group) == home)
        .unwrap();
    scheduler.spawn(group, Box::pin(job), Region::default());
}

/// Closes the scheduler. Loom explores only one schedule of the shutdown, which has a model of its
/// own.
fn finish(scheduler: &Scheduler) {
    loom::skip_branch();
    scheduler.close();
}

fn scheduler_job_woken_during_poll_sees_every_event() {
    let (scheduler, _) = start(2);
    let events = Arc::new(AtomicUsize::new(0));
    let (send_waker, waker) = mpsc::channel();
    let (done, finished) = mpsc::channel();
    let seen = events.clone();
    let mut send_waker = Some(send_waker);
    let job = poll_fn(move |cx| {
        send_waker
            .take()
            .into_iter()
            .for_each(|sender| sender.send(cx.waker().clone()).unwrap());
        if seen.load(Relaxed) < 2 {
            return Poll::Pending;
        }
        done.send(()).unwrap();
        Poll::Ready(())
    });
    spawn(&scheduler, 0, job);
    let waker = waker.recv().unwrap();
    for _ in 0..2 {
        // Only the wake-up makes the event visible.
        events.fetch_add(1, Relaxed);
        waker.wake_by_ref();
    }
    finished.recv().unwrap();
    finish(&scheduler);
}

fn scheduler_job_beside_blocked_job_runs() {
    let (scheduler, _) = start(2);
    let (unblock, blocked) = mpsc::channel();
    let (done, finished) = mpsc::channel();
    spawn(
        &scheduler,
        0,
        async move { done.send(blocked.recv()).unwrap() },
    );
    spawn(&scheduler, 0, async move { unblock.send(()).unwrap() });
    finished.recv().unwrap().unwrap();
    finish(&scheduler);
}

/// A job that is woken during its poll is queued again without a wake-up of a worker. Its worker
/// may block in another job next.
fn scheduler_requeued_job_beside_blocked_job_runs() {
    let scheduler = Scheduler::new(2);
    let (unblock, blocked) = mpsc::channel();
    let (done, finished) = mpsc::channel();
    let mut blocking = Some((scheduler.clone(), async move {
        done.send(blocked.recv()).unwrap()
    }));
    let requeued = poll_fn(move |cx| {
        let Some((scheduler, blocking)) = blocking.take() else {
            unblock.send(()).unwrap();
            return Poll::Ready(());
        };
        spawn(&scheduler, 1, blocking);
        cx.waker().wake_by_ref();
        Poll::Pending
    });
    spawn(&scheduler, 0, requeued);
    scheduler
        .workers()
        .for_each(|worker| drop(thread::spawn(|| block_on(worker.run()))));
    finished.recv().unwrap().unwrap();
    finish(&scheduler);
}

fn scheduler_spawn_during_close_drops_job() {
    let (scheduler, _) = start(1);
    let held = Arc::new(());
    let closed = scheduler.clone();
    let in_job = held.clone();
    thread::spawn(move || closed.close());
    spawn(&scheduler, 0, async move {
        let _held = in_job;
        pending::<()>().await;
    });
    wait_until_idle();
    assert_eq!(Arc::strong_count(&held), 1, "the job is not dropped");
    assert_eq!(
        Arc::strong_count(&scheduler),
        1,
        "a job or a worker keeps the scheduler alive"
    );
}
