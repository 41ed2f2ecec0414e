//! [`HybridTime`] and [`HybridClock`]: *Patterns of Distributed Systems*, "Hybrid Clock" and
//! "Lamport Clock".

use std::fmt;
use std::time::Duration;

use quorate_consensus_api::LogTime;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::mutation::mutated;
use crate::time::millis;

const COUNTER_BITS: u32 = 16;
const MILLIS_MAX: u64 = u64::MAX >> COUNTER_BITS;

/// A hybrid logical timestamp: 48 bits of milliseconds since the Unix epoch, and a 16-bit counter
/// that orders events within a millisecond.
///
/// Timestamps sort by milliseconds, then by counter. A counter that overflows carries into the
/// milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct HybridTime(u64);

impl HybridTime {
    /// The lowest timestamp.
    pub const ZERO: Self = Self(0);
    /// The highest timestamp.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the first timestamp of the millisecond `wall`. Times beyond 48 bits (after the year
    /// 10,000) saturate.
    pub fn at(wall: LogTime) -> Self {
        Self(wall.0.min(MILLIS_MAX) << COUNTER_BITS)
    }

    /// Returns the timestamp with these milliseconds and this counter. Milliseconds beyond 48 bits
    /// saturate.
    pub(crate) fn from_parts(millis: u64, counter: u16) -> Self {
        Self(Self::at(LogTime(millis)).0 | u64::from(counter))
    }

    /// Returns the physical part, in milliseconds since the Unix epoch.
    pub const fn wall(self) -> LogTime {
        LogTime(self.0 >> COUNTER_BITS)
    }

    /// Returns the logical counter.
    pub const fn counter(self) -> u16 {
        self.0 as u16
    }

    /// Returns the next higher timestamp.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for HybridTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.wall().0, self.counter())
    }
}

impl fmt::Debug for HybridTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The error for a timestamp that is too far in the future.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
#[error("the time {time} is {} ms in the future", by.as_millis())]
pub struct ClockAhead {
    /// The rejected timestamp.
    pub time: HybridTime,
    /// The lead of `time` over the clock that rejected it.
    pub by: Duration,
}

impl ClockAhead {
    /// Returns the reading of the clock that rejected the timestamp.
    pub(crate) fn clock(self) -> LogTime {
        LogTime(self.time.wall().0.saturating_sub(millis(self.by)))
    }
}

/// A hybrid logical clock: an effect always has a later timestamp than its cause, and timestamps
/// stay close to the wall clock.
///
/// Callers pass in the wall clock, so a state machine can hold a `HybridClock`. If they always pass
/// zero, only the counter advances, which makes it a Lamport clock.
///
/// ```
/// use std::time::Duration;
/// use quorate::machine::LogTime;
/// use quorate_transactions::time::HybridClock;
///
/// let (mut sender, mut receiver) = (HybridClock::default(), HybridClock::default());
/// let sent = sender.tick(LogTime(5_000));
/// receiver.observe(sent, LogTime(4_000), Duration::from_secs(10))?; // its wall clock is a second behind
/// assert!(receiver.tick(LogTime(4_000)) > sent);
/// # Ok::<(), quorate_transactions::time::ClockAhead>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct HybridClock {
    last: HybridTime,
}

impl HybridClock {
    /// Returns the highest timestamp that the clock has issued or observed.
    pub const fn last(self) -> HybridTime {
        self.last
    }

    /// Returns the current timestamp. Unlike [`tick`](Self::tick), does not change the clock, so a
    /// wrong `wall` has no lasting effect.
    pub fn peek(self, wall: LogTime) -> HybridTime {
        self.last.max(HybridTime::at(wall))
    }

    /// Issues the timestamp of a new event. It is higher than all earlier timestamps, even if the
    /// wall clock stalls or goes back.
    pub fn tick(&mut self, wall: LogTime) -> HybridTime {
        self.last = self.last.next().max(HybridTime::at(wall));
        self.last
    }

    /// Advances the clock to a received timestamp, so that all later ticks are higher.
    ///
    /// # Errors
    /// [`ClockAhead`] if the clock would move more than `ahead_max` beyond `wall`. The clock is
    /// then unchanged: it never goes back, so one wrong timestamp would keep it, and every clock
    /// that observes it, in the future.
    pub fn observe(
        &mut self,
        time: HybridTime,
        wall: LogTime,
        ahead_max: Duration,
    ) -> Result<(), ClockAhead> {
        let by = Duration::from_millis(time.wall().millis_since(wall));
        let mut is_refused = time > self.last && by > ahead_max;
        is_refused &= !mutated("time/any-clock-believed");
        if is_refused {
            return Err(ClockAhead { time, by });
        }
        self.advance(time);
        Ok(())
    }

    /// Advances the clock without a check, to a timestamp that a trusted clock has already
    /// [observed](Self::observe).
    pub fn advance(&mut self, time: HybridTime) {
        self.last = self.last.max(time);
    }
}
