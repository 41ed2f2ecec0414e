//! Clocks that order transactions. [`HybridClock`] gives causal order. [`IntervalClock`] gives
//! real-time order if the wall clock has an error bound, and [`BoundedClock`] takes that bound from
//! a time service.
//!
//! # Wrong clocks
//!
//! A partition rejects a timestamp that is more than
//! [`clock_ahead_max`](crate::TableConfig::clock_ahead_max) ahead of its log time, which follows
//! the clocks of a majority of its replicas. With fewer than three replicas, the clock of a single
//! host can determine log time. In every case below, correcting the clock is enough, and no restart
//! is needed.
//!
//! Clock skew can invalidate a host's first transaction name. The error is `ClockAhead` if the host
//! has just started and its clock is ahead. It is `Forgotten` if the host was idle and its clock is
//! behind. The host's next name is valid.
//!
//! ## By default
//!
//! A partition also accepts any timestamp that another partition has accepted.
//!
//! * If one host's clock jumps ahead by a day or more, that host gets `ClockAhead` after 3 s. After
//!   a smaller jump beyond `clock_ahead_max`, the host uses log time instead. Other hosts are not
//!   affected.
//! * If one host's clock is behind, that host learns the time from the partitions.
//! * If all clocks jump ahead by less than a day, the hosts use log time until it has caught up.
//! * If all clocks jump ahead by a day or more, log time follows within seconds, and transactions
//!   wait for that. The jump exceeds `outcome_retention`, so a running transaction can get
//!   `Forgotten`.
//! * If a majority of one partition's hosts jumps far ahead, transactions continue. The other
//!   partitions adopt that time, and timestamps stay ahead of the wall clocks.
//! * If the timestamp of a read or a name is ahead by up to `clock_ahead_max`, later commits in
//!   that partition get later timestamps.
//!
//! ## With `clock_bound_wait`
//!
//! * If one host's clock is wrong, that host gets `NoClockBound`. If its clock is ahead and still
//!   reports a bound, the host gets `ClockAhead`.
//! * If all clocks jump ahead by more than `clock_ahead_max` and less than a day, commits and reads
//!   fail until log time has caught up, which takes ten times the length of the jump.
//! * If all clocks jump ahead by a day or more, log time follows within seconds, and transactions
//!   wait for that.
//! * If a majority of one partition's hosts jumps far ahead, transactions that read in that
//!   partition get `ClockAhead` until that time is reached. Other transactions work.
//! * A blind write to a partition that is far ahead also fails. If that partition is the
//!   transaction's primary, the error is `OutcomeUnknown`, and the clocks of the secondaries jump
//!   ahead too. `read` works in those partitions until `history_retention` after such a write, and
//!   then fails.
//! * If the timestamp of a read or a name is ahead by up to `clock_ahead_max`, only that caller
//!   waits for the timestamp.

mod bounded;
mod hybrid;
mod interval;
#[cfg(test)]
mod tests;

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use quorate_consensus_api::{Clock, Time};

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
