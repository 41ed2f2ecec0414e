//! Clocks that order transactions. [`HybridClock`] gives causal order. [`IntervalClock`] gives
//! real-time order if the wall clock has an error bound, and [`BoundedClock`] takes that bound from
//! a time service.

mod bounded;
mod hybrid;
mod interval;
#[cfg(test)]
mod tests;

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use consensus_api::{Clock, Time};

pub use self::bounded::BoundedClock;
pub use self::hybrid::{ClockAhead, HybridClock, HybridTime};
pub use self::interval::IntervalClock;

/// Waits until the monotonic clock reaches `deadline`.
pub(crate) async fn sleep_until(clock: &dyn Clock, deadline: Time) {
    let mut timer = clock.timer();
    poll_fn(|cx| timer.poll_until(cx, deadline)).await;
}

/// Returns the output of `work`, or `None` if the deadline passes first.
pub(crate) async fn within<T>(
    clock: &dyn Clock,
    deadline: Time,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let mut over = pin!(sleep_until(clock, deadline));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending => over.as_mut().poll(cx).map(|()| None),
    })
    .await
}

/// Converts a duration to whole milliseconds, rounded up.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
