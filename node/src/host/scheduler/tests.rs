//! Tests of the scheduler under seeded random schedules, and on real runtimes.

use std::future::pending;
use std::sync::mpsc;
use std::time::Duration;

use quorate_consensus_api::Prng;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

use super::*;

const TIMEOUT: Duration = Duration::from_secs(60);

fn spawn(
    scheduler: &Arc<Scheduler>,
    group: u32,
    future: impl Future<Output = ()> + Send + 'static,
) {
    scheduler.spawn(GroupId(group), Box::pin(future), Region::of(&()));
}

/// A waker that records whether it was used.
#[derive(Default)]
struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, SeqCst);
    }
}

/// The model's view of a job.
#[derive(Default)]
struct JobModel {
    waker: Option<Waker>,
    is_woken: bool,
    is_running: bool,
    /// Whether the job wakes itself in each poll.
    is_busy: bool,
}

/// Workers and jobs under a random schedule. While a job is polled, jobs are woken and other
/// workers run rounds, as on other threads.
struct World {
    random: Mutex<Prng>,
    /// Each worker, unless it is in a round, and the flag that says that it has to run.
    workers: Vec<(Mutex<Option<Worker>>, Arc<Flag>)>,
    jobs: Vec<Mutex<JobModel>>,
    /// Number of random steps that are left.
    steps: AtomicUsize,
    /// Whether a check has failed. A panic would only end the job that is being polled.
    has_failed: AtomicBool,
}

impl World {
    fn start(seed: u64) -> Arc<Self> {
        let mut random = Prng(seed);
        let scheduler = Scheduler::new(1 + random.below(4) as usize);
        let count = if seed.is_multiple_of(50) {
            3 * ROUND_JOBS_MAX as u64
        } else {
            1 + random.below(12)
        };
        let busy_percent = [0, 30, 90][random.below(3) as usize];
        let job = |_| JobModel {
            is_woken: true,
            is_busy: random.below(100) < busy_percent,
            ..JobModel::default()
        };
        let world = Arc::new(Self {
            jobs: (0..count).map(job).map(Mutex::new).collect(),
            random: Mutex::new(random),
            workers: scheduler
                .workers()
                .map(|it| (Mutex::new(Some(it)), Arc::new(Flag(true.into()))))
                .collect(),
            steps: AtomicUsize::new(200),
            has_failed: AtomicBool::new(false),
        });
        for job in 0..count as u32 {
            let world = Arc::downgrade(&world);
            let poll = move |cx: &mut Context<'_>| {
                world.upgrade().unwrap().poll_job(job as usize, cx.waker());
                Poll::Pending
            };
            spawn(&scheduler, job, poll_fn(poll));
        }
        world
    }

    fn below(&self, end: usize) -> usize {
        lock(&self.random).below(end as u64) as usize
    }

    fn step(&self) {
        if self
            .steps
            .try_update(SeqCst, SeqCst, |steps| steps.checked_sub(1))
            .is_err()
        {
            return;
        }
        if self.below(2) == 0 {
            self.run_worker(self.below(self.workers.len()));
        } else {
            self.wake(self.below(self.jobs.len()));
        }
    }

    fn wake(&self, job: usize) {
        let mut job = lock(&self.jobs[job]);
        job.is_woken = true;
        job.waker.iter().for_each(Waker::wake_by_ref);
    }

    /// Runs a round of a worker, if it has been woken and is not in a round.
    fn run_worker(&self, number: usize) {
        let (slot, flag) = &self.workers[number];
        let Some(mut worker) = lock(slot).take_if(|_| flag.0.swap(false, SeqCst)) else {
            return;
        };
        worker.resume();
        if worker.round(&flag.clone().into()) {
            flag.0.store(true, SeqCst);
        }
        *lock(slot) = Some(worker);
    }

    fn poll_job(&self, number: usize, waker: &Waker) {
        let mut job = lock(&self.jobs[number]);
        // A job is polled only after a wake-up, and by one worker at a time.
        self.has_failed
            .fetch_or(job.is_running || !(job.is_woken || job.is_busy), SeqCst);
        job.is_woken = false;
        job.is_running = true;
        job.waker = Some(waker.clone());
        let is_busy = job.is_busy;
        drop(job);
        (0..self.below(3)).for_each(|_| self.step());
        if self.below(20) == 0
            && self.steps.load(SeqCst) > 0
            && self.workers.iter().any(|(it, _)| lock(it).is_some())
        {
            // This job blocks its worker, so the other workers have to serve all queues.
            self.check_all_are_polled();
        }
        if is_busy {
            waker.wake_by_ref();
        }
        lock(&self.jobs[number]).is_running = false;
    }

    /// Runs only the workers that are woken. Checks that they poll every woken job within a bounded
    /// number of rounds.
    fn check_all_are_polled(&self) {
        let steps = self.steps.swap(0, SeqCst);
        for _ in 0..self.workers.len() * (2 + self.jobs.len() / ROUND_JOBS_MAX) {
            (0..self.workers.len()).for_each(|worker| self.run_worker(worker));
        }
        if self
            .jobs
            .iter()
            .map(lock)
            .any(|job| job.is_woken && !job.is_running)
        {
            self.has_failed.store(true, SeqCst);
        }
        self.steps.store(steps, SeqCst);
    }
}

#[test]
fn random_schedules_lose_no_wake_up_and_starve_no_job() {
    for seed in 0..1000 {
        let world = World::start(seed);
        while world.steps.load(SeqCst) > 0 {
            world.step();
        }
        world.check_all_are_polled();
        assert!(!world.has_failed.load(SeqCst), "seed {seed}");
    }
}

#[test]
fn round_polls_ready_jobs_once_in_order_and_then_wakes_host() {
    let scheduler = Scheduler::new(1);
    let (sender, polls) = mpsc::channel();
    let host = Arc::new(Flag::default());
    for group in 0..ROUND_JOBS_MAX as u32 + 2 {
        let (sender, host, waker) = (
            sender.clone(),
            host.clone(),
            after_round(host.clone().into()),
        );
        let poll = move |cx: &mut Context<'_>| {
            waker.wake_by_ref();
            cx.waker().wake_by_ref();
            sender.send((group, host.0.load(SeqCst))).unwrap();
            Poll::Pending
        };
        spawn(&scheduler, group, poll_fn(poll));
    }
    let mut worker = scheduler.workers().next().unwrap();
    let max = ROUND_JOBS_MAX as u32;
    for expected in [
        (0..max).collect::<Vec<_>>(),
        (max..max + 2).chain(0..max - 2).collect(),
    ] {
        assert!(worker.round(Waker::noop()));
        assert!(
            polls
                .try_iter()
                .eq(expected.into_iter().map(|group| (group, false)))
        );
        assert!(host.0.swap(false, SeqCst));
    }
}

fn start(threads: usize) -> (Runtime, Arc<Scheduler>) {
    let runtime = Builder::new_multi_thread()
        .worker_threads(threads)
        .build()
        .unwrap();
    let scheduler = Scheduler::new(threads);
    scheduler
        .workers()
        .for_each(|worker| drop(runtime.spawn(worker.run())));
    (runtime, scheduler)
}

#[test]
fn jobs_beside_blocked_and_panicked_jobs_get_every_wake_up() {
    let (_runtime, scheduler) = start(2);
    let (unblock, blocked) = mpsc::channel::<()>();
    let (done, responses) = mpsc::channel();
    let has_blocked = done.clone();
    spawn(&scheduler, 0, async { panic!("a replica panics") });
    spawn(&scheduler, 0, async move {
        has_blocked.send(()).unwrap();
        blocked.recv().unwrap_err();
    });
    responses.recv_timeout(TIMEOUT).unwrap();
    let start_job = |group| {
        let (sender, mut requests) = tokio::sync::mpsc::unbounded_channel();
        let done = done.clone();
        spawn(&scheduler, group, async move {
            while requests.recv().await.is_some() {
                done.send(()).unwrap();
            }
        });
        sender
    };
    let jobs: Vec<_> = (0..4).map(start_job).collect();
    for job in jobs.iter().cycle().take(1000) {
        job.send(()).unwrap();
        responses.recv_timeout(TIMEOUT).unwrap();
    }
    drop(unblock);
}

#[test]
fn dropped_runtime_drops_all_jobs() {
    let (runtime, scheduler) = start(2);
    let start_job = || {
        let (held, dropped) = oneshot::channel::<()>();
        spawn(&scheduler, 1, async move {
            let _held = held;
            pending::<()>().await;
        });
        dropped
    };
    let before = start_job();
    drop(runtime);
    for mut dropped in [before, start_job()] {
        assert_eq!(
            dropped.try_recv(),
            Err(oneshot::error::TryRecvError::Closed)
        );
    }
    assert_eq!(
        Arc::strong_count(&scheduler),
        1,
        "no job keeps the scheduler alive"
    );
}
