//! Timers on the host's clock, which a simulator may replace.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use consensus_api::{Clock, Time};
use futures::future::{Either, select};

use crate::error::Error;

pub(crate) async fn sleep_until(clock: &dyn Clock, deadline: Time) {
    let mut timer = clock.timer();
    poll_fn(|cx| timer.poll_until(cx, deadline)).await;
}

pub(crate) async fn sleep(clock: &dyn Clock, time: Duration) {
    sleep_until(clock, clock.now() + time).await;
}

/// Returns the output of `work`, or `None` if `end` completes first. If both are ready, `work` wins.
pub(crate) async fn unless<T>(end: impl Future, work: impl Future<Output = T>) -> Option<T> {
    match select(pin!(work), pin!(end)).await {
        Either::Left((outcome, _)) => Some(outcome),
        Either::Right(_) => None,
    }
}

/// The backoff and the deadline of an operation that is repeated until it succeeds.
pub(crate) struct Attempts<'a> {
    pub(crate) clock: &'a dyn Clock,
    pub(crate) backoff: Duration,
    pub(crate) deadline: Time,
}

impl Attempts<'_> {
    /// Returns true if the attempt has succeeded. After a transient error, waits for the next attempt and returns false, or fails with
    /// [`Error::Unfinished`] at the deadline.
    pub(crate) async fn is_over(&mut self, outcome: Result<(), Error>) -> Result<bool, Error> {
        match outcome {
            Ok(()) => Ok(true),
            Err(Error::Unavailable { reason } | Error::OutcomeUnknown { reason }) => {
                if self.clock.now() >= self.deadline {
                    return Err(Error::Unfinished { reason });
                }
                sleep(self.clock, self.backoff).await;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}
