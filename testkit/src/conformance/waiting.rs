//! Waiting without a runtime: the suites park the current thread, with a timeout.

use std::future::Future;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use quorate_lock::lock;

/// Time that a suite waits for an expected event.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// Interval at which a [`Ticker`] wakes its task.
const TICK: Duration = Duration::from_millis(10);

/// A waker that unparks the waiting thread.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Blocks this thread on `future`. Returns `None` after `timeout`.
pub(crate) fn wait_up_to<T>(timeout: Duration, future: impl Future<Output = T>) -> Option<T> {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let deadline = Instant::now() + timeout;
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Some(value);
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return None;
        }
        thread::park_timeout(left);
    }
}

/// Blocks this thread on `future`. Returns an error after [`TIMEOUT`].
pub(crate) fn wait<T>(future: impl Future<Output = T>) -> Result<T, String> {
    wait_up_to(TIMEOUT, future).ok_or_else(|| {
        format!(
            "nothing came within {} s; was the waker woken?",
            TIMEOUT.as_secs()
        )
    })
}

/// Wakes a task on any runtime every few milliseconds, so that the task can check its timeout.
pub(crate) struct Ticker(Arc<Mutex<Option<Waker>>>);

impl Ticker {
    /// Starts the ticker's thread. The thread ends when the ticker is dropped.
    pub(crate) fn new() -> Self {
        let waker: Arc<Mutex<Option<Waker>>> = Arc::default();
        let weak: Weak<_> = Arc::downgrade(&waker);
        thread::spawn(move || {
            while let Some(waker) = weak.upgrade() {
                let waker = lock(&waker).take();
                waker.into_iter().for_each(Waker::wake);
                thread::sleep(TICK);
            }
        });
        Self(waker)
    }

    /// Registers the current task to be woken at the next tick.
    pub(crate) fn register(&self, cx: &Context<'_>) {
        *lock(&self.0) = Some(cx.waker().clone());
    }
}
