//! Models of `block_on` and `Readiness`. All other models wait with `block_on`, too.

use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::thread;
use std::time::{Duration, Instant};

use crate::readiness::Readiness;
use crate::worker::block_on::{block_on, block_on_timeout};

models! {
    block_on_woken_twice_sees_both_events: [4, 5],
    block_on_timeout_woken_in_vain_ends_at_deadline: [4, 5],
    readiness_woken_during_poll_sees_every_event: [4, 5],
}

/// Returns a source that is ready once another thread has counted two events. Only the wake-ups
/// make the events visible.
fn two_events() -> impl FnMut(&mut Context<'_>) -> Poll<()> {
    let events = Arc::new(AtomicUsize::new(0));
    let mut counted = Some(events.clone());
    move |cx| {
        if let Some(events) = counted.take() {
            let waker = cx.waker().clone();
            thread::spawn(move || {
                for _ in 0..2 {
                    events.fetch_add(1, Relaxed);
                    waker.wake_by_ref();
                }
            });
        }
        if events.load(Relaxed) == 2 {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }
}

fn block_on_woken_twice_sees_both_events() {
    block_on(poll_fn(two_events()));
}

fn block_on_timeout_woken_in_vain_ends_at_deadline() {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let started = Instant::now();
    let waiter = thread::current();
    thread::spawn(move || {
        thread::sleep(TIMEOUT / 2);
        waiter.unpark();
        thread::sleep(TIMEOUT);
    });
    assert_eq!(block_on_timeout(pending::<()>(), TIMEOUT), None);
    assert_eq!(started.elapsed().as_millis(), TIMEOUT.as_millis());
}

fn readiness_woken_during_poll_sees_every_event() {
    let mut readiness = Readiness::default();
    let mut source = two_events();
    block_on(poll_fn(|cx| {
        readiness.set_waker(cx.waker());
        readiness.poll(&mut source)
    }));
}
