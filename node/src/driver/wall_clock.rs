//! [`WallClock`]: the wall-clock time that belongs to a monotonic time.
//!
//! The replica compares clocks by the difference between wall-clock time and monotonic time. If the
//! process is paused between the two readings, the pause looks like clock skew. So both times must
//! describe the same moment.

use std::time::Duration;

use quorate_consensus_api::{Clock, LogTime, Time};

/// Minimum interval between wall-clock readings. Log time has a resolution of 1 ms.
const READ_EVERY: Duration = Duration::from_micros(250);
/// Maximum number of attempts at a reading without a pause. The limit matters only for a clock that
/// is always slow to read.
const ATTEMPTS_MAX: usize = 4;

/// A cached wall-clock reading.
#[derive(Default)]
pub(super) struct WallClock {
    reading: LogTime,
    /// The monotonic time of `reading`. `None` before the first reading.
    read_at: Option<Time>,
}

impl WallClock {
    /// Returns the current monotonic time, and the wall-clock time of the same moment.
    pub(super) fn read(&mut self, clock: &dyn Clock) -> (Time, LogTime) {
        let mut now = clock.now();
        if self.read_at.is_none_or(|at| now >= at + READ_EVERY) {
            for _ in 0..ATTEMPTS_MAX {
                let before = now;
                self.reading = clock.wall();
                now = clock.now();
                if now < before + READ_EVERY {
                    break;
                }
            }
            self.read_at = Some(now);
        }
        (now, self.reading)
    }

    /// Returns the wall-clock time at `now`, which may be long after the last reading.
    pub(super) fn at(&self, now: Time) -> LogTime {
        let elapsed_nanos = self.read_at.map_or(0, |at| now.0.saturating_sub(at.0));
        LogTime(self.reading.0.saturating_add(elapsed_nanos / 1_000_000))
    }
}
