//! Three kinds of time that are never mixed: [`Time`] on the monotonic clock of one process,
//! [`LogTime`] in the log, and [`WallInterval`] on the wall clock. [`Clock`] and [`Timer`] provide
//! them.

use std::hash::{Hash, Hasher};
use std::ops::{Add, Sub};
use std::task::{Context, Poll};
use std::time::Duration;

/// An instant on a monotonic clock, in nanoseconds since an arbitrary start. Meaningless in another
/// process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Time(pub u64);

impl Time {
    /// The clock's arbitrary start.
    pub const ZERO: Self = Self(0);
    /// An instant later than any real time, used for "never".
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the time elapsed since `earlier`, or 0 if `earlier` is later.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Self;
    fn add(self, wait: Duration) -> Self {
        Self(
            self.0
                .saturating_add(u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX)),
        )
    }
}

impl Sub<Duration> for Time {
    type Output = Self;
    fn sub(self, wait: Duration) -> Self {
        Self(
            self.0
                .saturating_sub(u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX)),
        )
    }
}

/// A [`Time`] that [`Hash`] ignores, so that engine states that differ only in timestamps have the
/// same fingerprint.
#[derive(Clone, Copy, Debug)]
pub struct UnhashedTime(pub Time);

impl Hash for UnhashedTime {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// The timestamp of a log entry, in milliseconds since the Unix epoch: the wall-clock time of a
/// majority when the entry was appended.
///
/// Each node takes the running maximum, so log time never decreases. Use log time for expiry and
/// similar purposes. It proves nothing about the order of events outside the log.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, serde::Serialize, serde::Deserialize,
)]
pub struct LogTime(pub u64);

impl LogTime {
    /// The start of the Unix epoch.
    pub const ZERO: Self = Self(0);

    /// Returns the milliseconds elapsed since `earlier`, or 0 if `earlier` is later.
    pub const fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Bounds of the wall clock: the true time lies in `earliest ..= latest`, both in milliseconds
/// since the Unix epoch. *Patterns of Distributed Systems*, "Clock-Bound Wait".
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WallInterval {
    /// The lower bound of the true time.
    pub earliest: LogTime,
    /// The upper bound of the true time.
    pub latest: LogTime,
}

/// The source of a node's time and timers.
///
/// # Contract
///
/// 1. [`now`](Self::now) never decreases, and is the clock that [`timer`](Self::timer) uses. The
///    clock keeps running while the machine is suspended, because leases depend on it. A timer may
///    fire late after a suspension.
/// 2. [`wall`](Self::wall) is an estimate for display and for log time. No guarantee of this
///    library depends on it.
/// 3. [`wall_bound`](Self::wall_bound) returns a guaranteed bound or `None`, never an estimate.
pub trait Clock: Send + Sync + 'static {
    /// Returns the current monotonic time.
    fn now(&self) -> Time;

    /// Returns the best estimate of the wall-clock time.
    fn wall(&self) -> LogTime;

    /// Returns an interval that contains the true wall-clock time, if the clock's error is bounded.
    fn wall_bound(&self) -> Option<WallInterval> {
        None
    }

    /// Creates a timer on the monotonic clock. Each replica's task creates a single timer and
    /// reuses it.
    fn timer(&self) -> Box<dyn Timer>;
}

/// A timer that can be reset without allocating.
pub trait Timer: Send + 'static {
    /// Polls until the clock has reached `deadline`, and registers the task's waker meanwhile. Each
    /// call replaces the previous deadline.
    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Time) -> Poll<()>;
}
