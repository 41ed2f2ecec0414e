//! Blocks and wakes threads, and advances the virtual clock.
//!
//! The clock advances only while all threads are blocked and one of them is in
//! [`sleep`](crate::thread::sleep). So no timeout hides a lost wake-up: loom reports it as a
//! deadlock.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

std::thread_local! {
    /// The state of the current execution. All of loom's threads run on a single thread of the
    /// operating system.
    static CLOCK: RefCell<Clock> = RefCell::default();
}

#[derive(Default)]
struct Clock {
    now: Duration,
    /// Number of threads that have started, and have neither ended nor called [`Waiter::block`].
    running: usize,
    /// The blocked threads that have a deadline.
    timed: Vec<Arc<Waiter>>,
}

/// A single wait of a thread.
pub(crate) struct Waiter {
    thread: loom::thread::Thread,
    deadline: Option<Duration>,
    is_sleep: bool,
    is_woken: AtomicBool,
}

impl Waiter {
    /// Returns a wait of the current thread, which also ends after `timeout`.
    pub(crate) fn new(timeout: Option<Duration>, is_sleep: bool) -> Arc<Self> {
        let deadline = timeout.map(|timeout| now() + timeout);
        Arc::new(Self {
            thread: loom::thread::current(),
            deadline,
            is_sleep,
            is_woken: false.into(),
        })
    }

    /// Blocks the current thread until [`wake`](Self::wake) or the deadline. Returns whether the
    /// deadline has passed.
    pub(crate) fn block(self: &Arc<Self>) -> bool {
        CLOCK.with_borrow_mut(|clock| clock.timed.extend(self.deadline.map(|_| self.clone())));
        count_stopped_thread();
        loom::thread::park();
        assert!(
            self.is_woken.load(Relaxed),
            "loom has resumed a blocked thread"
        );
        self.deadline.is_some_and(|deadline| deadline <= now())
    }

    /// Ends the wait. Returns `false` if the wait had already ended.
    pub(crate) fn wake(self: &Arc<Self>) -> bool {
        if self.is_woken.swap(true, Relaxed) {
            return false;
        }
        CLOCK.with_borrow_mut(|clock| clock.timed.retain(|waiter| !Arc::ptr_eq(waiter, self)));
        count_started_thread();
        self.thread.unpark();
        true
    }
}

/// Resets the clock. Call it at the start of each execution.
pub fn reset_clock() {
    CLOCK.take();
}

/// Returns the virtual time since the start of the execution.
pub(crate) fn now() -> Duration {
    CLOCK.with_borrow(|clock| clock.now)
}

pub(crate) fn count_started_thread() {
    CLOCK.with_borrow_mut(|clock| clock.running += 1);
}

/// Records that the current thread blocks or ends. If no other thread runs and a thread sleeps,
/// advances to the next deadline.
pub(crate) fn count_stopped_thread() {
    let due: Vec<_> = CLOCK.with_borrow_mut(|clock| {
        clock.running -= 1;
        if clock.running > 0 || !clock.timed.iter().any(|waiter| waiter.is_sleep) {
            return Vec::new();
        }
        let next = clock
            .timed
            .iter()
            .filter_map(|waiter| waiter.deadline)
            .min();
        clock.now = next.unwrap_or(clock.now);
        clock
            .timed
            .iter()
            .filter(|waiter| waiter.deadline == next)
            .cloned()
            .collect()
    });
    due.iter().for_each(|waiter| _ = waiter.wake());
}

/// A step at which loom may switch threads. Loom explores both orders of any two steps on the same
/// value. A step synchronises no memory.
#[derive(Default, Debug)]
pub(crate) struct SwitchPoint(loom::sync::Condvar);

impl SwitchPoint {
    pub(crate) fn pass(&self) {
        self.0.notify_one();
    }
}
