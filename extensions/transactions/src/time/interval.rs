//! [`IntervalClock`]: *Patterns of Distributed Systems*, "Clock-Bound Wait".

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use consensus_api::{Clock, WallInterval};

use crate::time::{HybridTime, sleep_until};

/// How soon a wait looks at the clock again, at the latest: a bound may come back, or become narrower.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The true time as an interval, from [`Clock::wall_bound`]. It never guesses: a clock without a bound shows nothing.
#[derive(Clone)]
pub struct IntervalClock(Arc<dyn Clock>);

impl IntervalClock {
    /// Reads that clock.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self(clock)
    }

    /// The interval in which the true time lies. `None` without a bound, or with one that ends before it begins.
    pub fn now(&self) -> Option<WallInterval> {
        self.0.wall_bound().filter(|bound| bound.earliest <= bound.latest)
    }

    /// Waits until `moment` is certainly past. From then on, [`WallInterval::latest`] is beyond it on every clock with a true bound.
    ///
    /// While there is no bound, it waits for one.
    pub async fn wait_past(&self, moment: HybridTime) {
        loop {
            let left = match self.now() {
                Some(now) if now.earliest > moment.wall() => return,
                Some(now) => Duration::from_millis(moment.wall().millis_since(now.earliest) + 1),
                None => LOOK_AGAIN,
            };
            sleep_until(&*self.0, self.0.now() + left.min(LOOK_AGAIN)).await;
        }
    }
}

impl fmt::Debug for IntervalClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("IntervalClock").field(&self.now()).finish()
    }
}
