//! [`IdleTimer`]: the idle timeout of a connection.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

/// Number of checks per idle timeout. A ping is due at each check.
const STEPS: u32 = 4;

/// An idle timer that needs no clock on the hot path: activity sets a flag, and a periodic tick checks the flag.
#[derive(Debug, Default)]
pub(crate) struct IdleTimer {
    heard: AtomicBool,
}

impl IdleTimer {
    /// Records activity of the peer.
    pub(crate) fn reset(&self) {
        self.heard.store(true, Ordering::Relaxed);
    }

    /// Returns once there was no activity for 1 to 1.25 times `idle_timeout`. Calls `step` every quarter of `idle_timeout`.
    pub(crate) async fn exceeds(&self, silence_max: Duration, mut step: impl FnMut()) {
        let mut ticks = interval(silence_max / STEPS);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.tick().await; // the first tick is immediate
        let mut silent = 0;
        while silent < STEPS {
            step();
            ticks.tick().await;
            silent = if self.heard.swap(false, Ordering::Relaxed) { 0 } else { silent + 1 };
        }
    }
}
