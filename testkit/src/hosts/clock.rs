//! [`SimulatedClock`]: the clocks of one process, in virtual time.

use std::fmt;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_consensus_api::{Clock, LogTime, Time, Timer, WallInterval};

use super::executor::PollState;
use super::scheduler::{Event, Scheduler};
use crate::Random;
use crate::kernel::queue::EventKey;
use crate::shared::Shared;

/// The true wall time at which every simulation begins.
pub const WALL_START: LogTime = LogTime(1_800_000_000_000);
const MILLION: u128 = 1_000_000;

/// The skew of a machine's wall clock, and the error bound that the clock reports.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct WallClock {
    pub(super) skew_millis: i64,
    pub(super) bound: Option<Duration>,
}

/// The clocks of a process: a monotonic clock with a random origin and drift, and a wall clock that
/// may be skewed.
#[derive(Clone)]
pub struct SimulatedClock {
    scheduler: Shared<Scheduler>,
    wall: Shared<WallClock>,
    poll_state: Shared<PollState>,
    start: Time,
    /// The clock's rate relative to true time, in millionths.
    rate: u128,
}

impl SimulatedClock {
    pub(super) fn new(
        scheduler: Shared<Scheduler>,
        wall: Shared<WallClock>,
        poll_state: Shared<PollState>,
        drift_ppm_max: u64,
        rng: &mut Random,
    ) -> Self {
        let drift_max = drift_ppm_max.min(MILLION as u64 / 2);
        let rate = MILLION - u128::from(drift_max) + u128::from(rng.between(0, 2 * drift_max));
        Self {
            scheduler,
            wall,
            poll_state,
            start: Time(rng.below(1 << 50)),
            rate,
        }
    }

    /// Returns the earliest true time at which this clock reads `deadline`.
    fn true_time(&self, deadline: Time) -> Duration {
        let nanos = (deadline.since(self.start).as_nanos() * MILLION).div_ceil(self.rate);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

impl Clock for SimulatedClock {
    fn now(&self) -> Time {
        self.poll_state.lock().count_clock_read();
        let nanos = self.scheduler.lock().queue.elapsed().as_nanos() * self.rate / MILLION;
        self.start + Duration::from_nanos(nanos as u64)
    }

    fn wall(&self) -> LogTime {
        let millis = WALL_START.0 + self.scheduler.lock().queue.elapsed().as_millis() as u64;
        LogTime(millis.saturating_add_signed(self.wall.lock().skew_millis))
    }

    fn wall_bound(&self) -> Option<WallInterval> {
        let bound = self.wall.lock().bound?.as_millis() as u64;
        let LogTime(wall) = self.wall();
        Some(WallInterval {
            earliest: LogTime(wall.saturating_sub(bound)),
            latest: LogTime(wall.saturating_add(bound)),
        })
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(SimulatedTimer {
            clock: self.clone(),
            slot: None,
        })
    }
}

impl fmt::Debug for SimulatedClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimulatedClock")
            .field("pace", &self.rate)
            .finish_non_exhaustive()
    }
}

/// A timer that fires in virtual time.
struct SimulatedTimer {
    clock: SimulatedClock,
    slot: Option<EventKey>,
}

impl SimulatedTimer {
    fn cancel(&mut self) {
        // The waker is dropped after the lock is released, because it may be the last reference to
        // a task that owns timers.
        let _waker = self
            .slot
            .take()
            .and_then(|slot| self.clock.scheduler.lock().queue.cancel(slot));
    }
}

impl Timer for SimulatedTimer {
    fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Time) -> Poll<()> {
        self.cancel();
        if self.clock.now() >= deadline {
            return Poll::Ready(());
        }
        if deadline != Time::MAX {
            let at = self.clock.true_time(deadline);
            let wake = Event::Wake(cx.waker().clone());
            self.slot = Some(self.clock.scheduler.lock().queue.schedule_at(at, wake));
        }
        Poll::Pending
    }
}

impl Drop for SimulatedTimer {
    fn drop(&mut self) {
        self.cancel();
    }
}
