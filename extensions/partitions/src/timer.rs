//! Timers on the host's clock, which a simulator may replace.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use futures::future::{Either, select};
use quorate_consensus_api::{Clock, Time};

pub(crate) async fn sleep_until(clock: &dyn Clock, deadline: Time) {
    let mut timer = clock.timer();
    poll_fn(|cx| timer.poll_until(cx, deadline)).await;
}

pub(crate) async fn sleep(clock: &dyn Clock, time: Duration) {
    sleep_until(clock, clock.now() + time).await;
}

/// Returns the output of `work`, or `None` if `end` completes first. If both are ready, `work`
/// wins.
pub(crate) async fn cancel_on<T>(end: impl Future, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), pin!(end)).await {
        Either::Left((outcome, _)) => Some(outcome),
        Either::Right(_) => None,
    }
}
