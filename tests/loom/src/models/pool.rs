//! Models of `Pool`. Each model ends with `close`, after which all threads of the pool must exit.

use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use tokio::runtime::Handle;

use super::{Exclusive, wait_until_idle};
use crate::pool::Pool;
use crate::worker::block_on::block_on;

models! {
    pool_jobs_of_2_threads_run_within_thread_limit: [3, 4],
    pool_job_at_idle_timeout_runs: [3, 4],
    pool_job_behind_blocked_job_gets_second_thread: [3, 4],
    pool_stuck_at_thread_limit_gets_extra_thread: [3, 4],
    pool_job_during_close_runs: [3, 4],
}

/// The idle time after which a thread of the pool exits.
const IDLE_MAX: Duration = Duration::from_secs(10);

fn pool(threads_max: usize) -> Arc<Pool> {
    Pool::new("pool", threads_max, Handle)
}

fn call(pool: &Arc<Pool>, job: impl FnOnce() + Send + 'static) {
    block_on(pool.call(job)).expect("the job runs");
}

fn pool_jobs_of_2_threads_run_within_thread_limit() {
    let pool = pool(1);
    let section = Arc::<Exclusive>::default();
    let client = || {
        let pool = pool.clone();
        let section = section.clone();
        move || call(&pool, move || section.pass())
    };
    let other = thread::spawn(client());
    client()();
    other.join().unwrap();
    pool.close();
}

fn pool_job_at_idle_timeout_runs() {
    let pool = pool(1);
    call(&pool, || {});
    thread::sleep(IDLE_MAX);
    call(&pool, || {});
    pool.close();
}

fn pool_job_behind_blocked_job_gets_second_thread() {
    let pool = pool(2);
    let (unblock, blocked) = mpsc::channel();
    call(&pool, || {});
    // The first thread is idle, or about to become idle.
    pool.run(move || blocked.recv().unwrap());
    call(&pool, move || unblock.send(()).unwrap());
    pool.close();
}

fn pool_stuck_at_thread_limit_gets_extra_thread() {
    let pool = pool(1);
    let (unblock, blocked) = mpsc::channel();
    pool.run(move || blocked.recv().unwrap());
    pool.run(move || unblock.send(()).unwrap());
    wait_until_idle();
    pool.add_thread_if_stuck();
    pool.add_thread_if_stuck();
    call(&pool, || {});
    pool.close();
}

fn pool_job_during_close_runs() {
    let pool = pool(1);
    call(&pool, || {});
    let closed = pool.clone();
    thread::spawn(move || closed.close());
    call(&pool, || {});
}
