//! [`Clock`]: times one measurement interval, excluding the time spent on generating input.

use std::time::{Duration, Instant};

/// Stopwatch for one measurement interval that can be paused.
pub(crate) struct Clock {
    begin: Instant,
    interval: Duration,
    paused: Duration,
}

impl Clock {
    pub(crate) fn start(seconds: f64) -> Self {
        let interval = Duration::from_secs_f64(seconds);
        Self {
            begin: Instant::now(),
            interval,
            paused: Duration::ZERO,
        }
    }

    /// Returns whether the interval is still running.
    pub(crate) fn is_running(&self) -> bool {
        self.elapsed() < self.interval
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.begin.elapsed().saturating_sub(self.paused)
    }

    /// Runs `work` with the clock paused.
    pub(crate) fn while_paused<T>(&mut self, work: impl FnOnce() -> T) -> T {
        let begin = Instant::now();
        let done = work();
        self.paused += begin.elapsed();
        done
    }
}
