//! [`BoundedClock`]: a clock whose error bound is reported by a time service.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_consensus_api::{Clock, LogTime, Time, Timer, WallInterval};
use quorate_lock::lock;

use crate::time::millis;

/// A [`Clock`] with a [bound](Clock::wall_bound), for machines whose time service reports its
/// maximum error, as chrony and PTP do. Pass a clone to the host, and [`report`](Self::report) each
/// new measurement.
///
/// Between two reports the interval advances by the monotonic clock, and widens by the drift. There
/// is no bound before the first report, once the error exceeds `error_max`, and while the wall
/// clock is outside the interval, which means that the wall clock was stepped.
///
/// ```
/// use std::time::Duration;
/// use quorate::transport::{Clock, SystemClock};
/// use quorate_transactions::time::BoundedClock;
///
/// let clock = BoundedClock::new(SystemClock::new(), 200, Duration::from_secs(60));
/// assert_eq!(clock.wall_bound(), None);
/// clock.report(Duration::from_secs(1)); // the time service's error estimate, now and every few seconds
/// assert!(clock.wall_bound().is_some());
/// ```
#[derive(Clone)]
pub struct BoundedClock {
    clock: Arc<dyn Clock>,
    /// Maximum drift of the monotonic clock from the true time, in parts per million.
    drift_ppm_max: u32,
    /// The error above which the clock has no bound.
    error_max: Duration,
    report: Arc<Mutex<Option<Measurement>>>,
}

/// The last measurement of the time service: the wall clock showed `wall`, and was within `error`
/// of the true time.
#[derive(Clone, Copy, Debug)]
struct Measurement {
    /// The wall clock was read between `before` and `after`, even if the thread was paused.
    before: Time,
    after: Time,
    wall: LogTime,
    error: Duration,
}

impl BoundedClock {
    /// Wraps `clock`. `drift_ppm_max` is the maximum drift of the monotonic clock from true time,
    /// in parts per million, including the time service's own corrections.
    pub fn new(clock: impl Clock, drift_ppm_max: u32, error_max: Duration) -> Self {
        Self {
            clock: Arc::new(clock),
            drift_ppm_max,
            error_max,
            report: Arc::default(),
        }
    }

    /// Reports that the wall clock is now within `error` of the true time.
    pub fn report(&self, error: Duration) {
        let before = self.clock.now();
        let wall = self.clock.wall();
        let after = self.clock.now();
        *self.last_report() = Some(Measurement {
            before,
            after,
            wall,
            error,
        });
    }

    /// Discards the last report. Call it when the time service loses synchronization.
    pub fn retract(&self) {
        *self.last_report() = None;
    }

    fn last_report(&self) -> MutexGuard<'_, Option<Measurement>> {
        lock(&self.report)
    }
}

impl Clock for BoundedClock {
    fn now(&self) -> Time {
        self.clock.now()
    }

    fn wall(&self) -> LogTime {
        self.clock.wall()
    }

    fn wall_bound(&self) -> Option<WallInterval> {
        let report = (*self.last_report())?;
        let before = self.clock.now();
        let wall = self.clock.wall();
        let after = self.clock.now();
        // The bounds of the monotonic time between the two readings of the wall clock.
        let least = before.since(report.after);
        let most = after.since(report.before);
        // A slow clock has counted less than the elapsed time, so its error is a larger fraction of
        // its reading.
        let rate = 1_000_000_u32.checked_sub(self.drift_ppm_max)?;
        let drift = most.checked_mul(self.drift_ppm_max)?.checked_div(rate)?;
        let error = report.error.checked_add(drift)?;
        if error > self.error_max {
            return None;
        }
        // Wall clocks and durations are whole milliseconds here. An extra millisecond on each side
        // covers the truncation.
        let error = millis(error).saturating_add(1);
        let LogTime(reported_ms) = report.wall;
        let earliest = LogTime(
            reported_ms
                .saturating_add(millis(least))
                .saturating_sub(error),
        );
        let latest = LogTime(
            reported_ms
                .saturating_add(millis(most))
                .saturating_add(error),
        );
        (earliest..=latest)
            .contains(&wall)
            .then_some(WallInterval { earliest, latest })
    }

    fn timer(&self) -> Box<dyn Timer> {
        self.clock.timer()
    }
}

impl fmt::Debug for BoundedClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BoundedClock")
            .field(&self.wall_bound())
            .finish()
    }
}
