//! [`SkewedClock`]: a clock whose wall time is wrong.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use quorate::engine::Time;
use quorate::machine::LogTime;
use quorate::transport::{Clock, SystemClock, Timer};

/// The system's clock, with an adjustable error of its wall time. Clones share the error.
#[derive(Clone, Default)]
pub struct SkewedClock {
    system: SystemClock,
    ahead_ms: Arc<AtomicI64>,
}

impl SkewedClock {
    /// Sets the number of milliseconds by which the wall time is ahead.
    pub fn set_ahead_ms(&self, ahead_ms: i64) {
        self.ahead_ms.store(ahead_ms, Relaxed);
    }
}

impl Clock for SkewedClock {
    fn now(&self) -> Time {
        self.system.now()
    }

    fn wall(&self) -> LogTime {
        LogTime(
            self.system
                .wall()
                .0
                .saturating_add_signed(self.ahead_ms.load(Relaxed)),
        )
    }

    fn timer(&self) -> Box<dyn Timer> {
        self.system.timer()
    }
}
