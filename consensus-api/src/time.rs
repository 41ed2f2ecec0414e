//! Three kinds of time that are never mixed: [`Time`] on the monotonic clock of one process, [`LogTime`] in the log, and [`WallInterval`]
//! on the wall clock. [`Clock`] and [`Timer`] provide them.

use std::hash::{Hash, Hasher};
use std::ops::{Add, Sub};
use std::task::{Context, Poll};
use std::time::Duration;

/// A moment on a monotonic clock, in nanoseconds since an arbitrary start. Meaningless to another process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Time(pub u64);

impl Time {
    /// The clock's arbitrary start.
    pub const ZERO: Self = Self(0);
    /// Later than any real moment; it means never.
    pub const MAX: Self = Self(u64::MAX);

    /// The time since `earlier`; zero if `earlier` is not earlier.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Time {
    type Output = Self;
    fn add(self, wait: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Time {
    type Output = Self;
    fn sub(self, wait: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// A [`Time`] that is left out of fingerprints: two states of an engine that differ only here are the same protocol state.
#[derive(Clone, Copy, Debug)]
pub struct UnhashedTime(pub Time);

impl Hash for UnhashedTime {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// A moment in the log, in milliseconds since the Unix epoch: the wall-clock time of a majority when the entry was placed. Each node
/// reads it as a running maximum. It is for expiry and the like, and proves nothing about the order of events outside the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct LogTime(pub u64);

impl LogTime {
    /// The start of the Unix epoch.
    pub const ZERO: Self = Self(0);

    /// Milliseconds since `earlier`; 0 if `earlier` is not earlier.
    pub const fn millis_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Bounds of the wall clock: the true time lies in `earliest ..= latest`, both in milliseconds since the Unix epoch. *Patterns of
/// Distributed Systems*, "Clock-Bound Wait".
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WallInterval {
    /// The true time is not before this.
    pub earliest: LogTime,
    /// The true time is not after this.
    pub latest: LogTime,
}

/// The source of a node's time.
///
/// 1. [`now`](Self::now) never goes back, and is the clock of [`timer`](Self::timer). It continues while the machine sleeps, because leases
///    depend on it. A timer may fire late after such a sleep.
/// 2. [`wall`](Self::wall) is an estimate for people and for log time; no promise of this library depends on it.
/// 3. [`wall_bound`](Self::wall_bound) is a true bound or `None`; a guess is not a bound.
pub trait Clock: Send + Sync + 'static {
    /// The monotonic clock.
    fn now(&self) -> Time;

    /// The wall clock's best estimate.
    fn wall(&self) -> LogTime;

    /// The wall clock as an interval, if a bound is known.
    fn wall_bound(&self) -> Option<WallInterval> {
        None
    }

    /// A timer on the monotonic clock. Each driver makes one and reuses it.
    fn timer(&self) -> Box<dyn Timer>;
}

/// A timer that can be reset without allocating.
pub trait Timer: Send + 'static {
    /// Ready once the clock has reached `deadline`; until then the task is registered to be woken. A later call with another deadline
    /// replaces the earlier one.
    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Time) -> Poll<()>;
}
