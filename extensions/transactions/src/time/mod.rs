//! Time that orders transactions: [`HybridClock`] follows cause and effect, [`IntervalClock`] follows real time where a bound on the wall
//! clock is known, and [`BoundedClock`] takes such a bound from whoever has one.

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

/// Waits until the monotonic clock shows `deadline`.
pub(crate) async fn sleep_until(clock: &dyn Clock, deadline: Time) {
    let mut timer = clock.timer();
    poll_fn(|cx| timer.poll_until(cx, deadline)).await;
}

/// What `work` returns, unless the deadline comes first.
pub(crate) async fn within<T>(clock: &dyn Clock, deadline: Time, work: impl Future<Output = T>) -> Option<T> {
    let (mut work, mut over) = (pin!(work), pin!(sleep_until(clock, deadline)));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending => over.as_mut().poll(cx).map(|()| None),
    })
    .await
}

/// In whole milliseconds, rounded up.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
