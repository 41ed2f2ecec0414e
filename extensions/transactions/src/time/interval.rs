//! [`IntervalClock`]: *Patterns of Distributed Systems*, "Clock-Bound Wait".

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus_api::{Clock, WallInterval};

use crate::time::{HybridTime, sleep_until};

/// Maximum interval between clock reads during a wait. A bound may return or become narrower
/// meanwhile.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A clock that returns the true time as an interval, from [`Clock::wall_bound`]. It returns
/// nothing while there is no bound.
#[derive(Clone)]
pub struct IntervalClock(Arc<dyn Clock>);

impl IntervalClock {
    /// Wraps `clock`.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self(clock)
    }

    /// Returns the interval that contains the true time, or `None` if there is no bound or the
    /// bound ends before it begins.
    pub fn now(&self) -> Option<WallInterval> {
        self.0
            .wall_bound()
            .filter(|bound| bound.earliest <= bound.latest)
    }

    /// Waits until `timestamp` is certainly in the past. From then on, [`WallInterval::latest`]
    /// exceeds `timestamp` on every clock with a correct bound.
    ///
    /// Keeps waiting while there is no bound.
    pub async fn wait_past(&self, timestamp: HybridTime) {
        loop {
            let left = match self.now() {
                Some(now) if now.earliest > timestamp.wall() => return,
                Some(now) => Duration::from_millis(timestamp.wall().millis_since(now.earliest) + 1),
                None => POLL_INTERVAL,
            };
            sleep_until(&*self.0, self.0.now() + left.min(POLL_INTERVAL)).await;
        }
    }
}

impl fmt::Debug for IntervalClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("IntervalClock").field(&self.now()).finish()
    }
}
