//! [`IdleTimer`]: the idle timeout of a connection.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

/// Number of checks per idle timeout. A ping is due at each check.
const CHECKS_PER_TIMEOUT: u32 = 4;

/// An idle timer that needs no clock on the hot path: activity sets a flag, and a periodic tick
/// checks the flag.
#[derive(Debug, Default)]
pub(crate) struct IdleTimer {
    is_active: AtomicBool,
}

impl IdleTimer {
    /// Records activity of the peer.
    pub(crate) fn reset(&self) {
        self.is_active.store(true, Ordering::Relaxed);
    }

    /// Returns once there was no activity for 1 to 1.25 times `idle_timeout`. Calls `on_check`
    /// every quarter of `idle_timeout`.
    pub(crate) async fn wait_for_timeout(
        &self,
        idle_timeout: Duration,
        mut on_check: impl FnMut(),
    ) {
        let mut ticks = interval(idle_timeout / CHECKS_PER_TIMEOUT);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.tick().await; // the first tick is immediate
        let mut idle_checks = 0;
        while idle_checks < CHECKS_PER_TIMEOUT {
            on_check();
            ticks.tick().await;
            idle_checks = if self.is_active.swap(false, Ordering::Relaxed) {
                0
            } else {
                idle_checks + 1
            };
        }
    }
}
