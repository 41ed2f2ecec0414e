//! [`HybridTime`] and [`HybridClock`]: *Patterns of Distributed Systems*, "Hybrid Clock" and "Lamport Clock".

use std::fmt;
use std::time::Duration;

use consensus_api::LogTime;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::mutation::mutated;
use crate::time::millis;

const COUNTER_BITS: u32 = 16;
const MILLIS_MAX: u64 = u64::MAX >> COUNTER_BITS;

/// A moment: 48 bits of milliseconds since the Unix epoch, and 16 of a counter that orders what happened within one of them.
///
/// Moments sort as these pairs do. A counter that overflows carries into the milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct HybridTime(u64);

impl HybridTime {
    /// Before everything.
    pub const ZERO: Self = Self(0);
    /// After everything.
    pub const MAX: Self = Self(u64::MAX);

    /// The first moment of that millisecond. Times beyond the year 10,000 all count as the last one.
    pub fn at(wall: LogTime) -> Self {
        Self(wall.0.min(MILLIS_MAX) << COUNTER_BITS)
    }

    /// Its millisecond.
    pub const fn wall(self) -> LogTime {
        LogTime(self.0 >> COUNTER_BITS)
    }

    /// Its place within that millisecond.
    pub const fn counter(self) -> u16 {
        self.0 as u16
    }

    /// The moment after this one.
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

/// A time was refused: it is too far in the future.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error, Serialize, Deserialize)]
#[error("the time {time} is {} ms in the future", by.as_millis())]
pub struct ClockAhead {
    /// The time.
    pub time: HybridTime,
    /// How far it is ahead of the clock that refused it.
    pub by: Duration,
}

impl ClockAhead {
    /// What the clock showed that refused it.
    pub(crate) fn clock(self) -> LogTime {
        LogTime(self.time.wall().0.saturating_sub(millis(self.by)))
    }
}

/// A clock by which an effect is always later than its cause, and which stays near the wall clock.
///
/// It reads no clock itself, so a state machine can hold one: callers say what the wall clock shows. If they never do, its counter alone
/// remains, which is a Lamport clock.
///
/// ```
/// use std::time::Duration;
/// use consensus_api::LogTime;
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
    /// The latest time that it gave out or took in.
    pub const fn last(self) -> HybridTime {
        self.last
    }

    /// What it shows. Unlike [`tick`](Self::tick) this remembers nothing, so a wall clock that was wrong leaves no trace.
    pub fn peek(self, wall: LogTime) -> HybridTime {
        self.last.max(HybridTime::at(wall))
    }

    /// The time of a new event: later than all before, also if the wall clock stands still or goes back.
    pub fn tick(&mut self, wall: LogTime) -> HybridTime {
        self.last = self.last.next().max(HybridTime::at(wall));
        self.last
    }

    /// Takes in a time from elsewhere: all ticks from now on are later.
    ///
    /// # Errors
    /// [`ClockAhead`] if that would move the clock to more than `ahead_max` beyond `wall`. The clock stays as it was: it never goes back,
    /// so one wrong time would keep it, and all who hear from it, in the future.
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

    /// Takes in a time that needs no check, because a trusted clock has [observed](Self::observe) it.
    pub fn advance(&mut self, time: HybridTime) {
        self.last = self.last.max(time);
    }
}
