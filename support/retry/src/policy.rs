//! [`Retry`]: decides when and where a request is sent again, until its deadline.

use std::mem;
use std::time::Duration;

use quorate_consensus_api::Time;

use crate::FailureKind;
use crate::backoff::Backoff;
use crate::failures::{Failures, RetryError, RetrySafety};

/// The retry state of a request. After each failed attempt, the caller calls
/// [`record`](Self::record), sleeps for the returned delay, and sends the next attempt.
#[derive(Debug)]
pub struct Retry<E> {
    /// The failed attempts so far.
    pub failures: Failures<E>,
    deadline: Time,
    backoff: Backoff,
    /// The last delay of `backoff`, or zero before the first delay.
    last_delay: Duration,
    is_next_retry_immediate: bool,
    /// The position of the next target, modulo the number of targets.
    target: usize,
    /// The position of the first target.
    first_target: usize,
    target_count: usize,
    /// Number of consecutive attempts since the last delay whose target was down.
    down_count: usize,
}

impl<E: RetryError> Retry<E> {
    /// Creates the state of a request that backs off after each failed attempt.
    pub const fn new(safety: RetrySafety, deadline: Time, backoff: Backoff) -> Self {
        Self {
            failures: Failures::new(safety),
            deadline,
            backoff,
            last_delay: Duration::ZERO,
            is_next_retry_immediate: false,
            target: 0,
            first_target: 0,
            target_count: 1,
            down_count: 0,
        }
    }

    /// Tries `count` targets round-robin, beginning at position `first`. A target that is down
    /// causes no backoff until all targets were down, because the next may respond at once.
    #[must_use]
    pub fn round_robin(mut self, first: usize, count: usize) -> Self {
        self.target = first;
        self.first_target = first;
        self.target_count = count;
        self
    }

    /// Omits the backoff before the first retry, for callers whose failed attempt usually corrects
    /// their routing.
    #[must_use]
    pub fn first_retry_immediate(mut self) -> Self {
        self.is_next_retry_immediate = true;
        self
    }

    /// Returns the position of the target for the next attempt. The caller takes it modulo the
    /// number of targets, which may change during the request.
    pub const fn target(&self) -> usize {
        self.target
    }

    /// Advances past the targets whose position `is_avoided` selects. Only the first pass over the
    /// targets skips any, so an avoided target is still tried if no other target serves the
    /// request.
    pub fn skip_avoided(&mut self, is_avoided: impl Fn(usize) -> bool) {
        while self.target.wrapping_sub(self.first_target) < self.target_count
            && is_avoided(self.target)
        {
            self.target = self.target.wrapping_add(1);
        }
    }

    /// Returns the time at which the request times out.
    pub const fn deadline(&self) -> Time {
        self.deadline
    }

    /// Records an attempt that has failed at `now`, and advances to the next target. Returns the
    /// delay before the next attempt, which ends at the deadline at the latest.
    ///
    /// # Errors
    /// The error of the request, if a retry is useless or unsafe, or the deadline has passed.
    pub fn record(&mut self, kind: FailureKind, error: E, now: Time) -> Result<Duration, E> {
        self.failures.record(kind, error)?;
        self.check_deadline(now)?;
        self.target = self.target.wrapping_add(1);
        Ok(self.next_delay(kind).min(self.deadline.since(now)))
    }

    /// Checks whether there is time for another attempt. A caller whose attempts end at the
    /// deadline calls this after the delay, because such an attempt could only time out.
    ///
    /// # Errors
    /// The error of the request, if an attempt has failed and the deadline has passed.
    pub fn check_deadline(&self, now: Time) -> Result<(), E> {
        if now >= self.deadline
            && let Some(error) = self.failures.error()
        {
            return Err(error);
        }
        Ok(())
    }

    fn next_delay(&mut self, kind: FailureKind) -> Duration {
        if kind.is_target_down() && self.down_count + 1 < self.target_count {
            self.down_count += 1;
            return Duration::ZERO;
        }
        self.down_count = 0;
        if mem::take(&mut self.is_next_retry_immediate) {
            return Duration::ZERO;
        }
        self.last_delay = self.backoff.after(self.last_delay);
        self.last_delay
    }
}
