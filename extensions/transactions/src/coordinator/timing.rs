//! The coordinator's time: its wall clock as far as partitions take it, and what it has heard from them.
//!
//! A wall clock that is ahead of log time is wrong, or all were stepped forward and log time is catching up. That is so for less than a
//! day only. Within that day the coordinator need not know which it is: it goes on by log time, and moves nobody's time in either case.

use std::time::Duration;

use consensus_api::{LogTime, Time};

use crate::coordinator::{Coordinator, locked};
use crate::error::Error;
use crate::mutation::mutated;
use crate::protocol::{Chore, Limits, Reply, Step};
use crate::small_bytes::SmallBytes;
use crate::time::{ClockAhead, HybridClock, HybridTime, IntervalClock, millis, sleep_until, within};

/// Log time that is so far behind the clocks of a majority follows them at once.
const LOG_LAG_MS_MAX: u64 = 24 * 3_600_000;
/// By then the members of a partition have compared their clocks, which they do every twenty heartbeats.
const COMPARED_WITHIN: Duration = Duration::from_secs(3);
const COMPARISON_PAUSE: Duration = Duration::from_millis(250);
/// The partition of this key is asked for the time. A host goes back to its wall clock once that one has caught up.
const WITNESS: SmallBytes = SmallBytes::new();

pub(super) struct Timing {
    /// Takes in only what partitions have accepted, and so recovers at once when a wrong wall clock is set.
    heard: HybridClock,
    /// A time that partitions take, and when it was that: the wall clock before it was stepped, or log time.
    anchor: (LogTime, Time),
}

impl Timing {
    pub(super) fn new(wall: LogTime, now: Time) -> Self {
        Self { heard: HybridClock::default(), anchor: (wall, now) }
    }
}

impl Coordinator {
    pub(crate) fn now(&self) -> HybridTime {
        let wall = self.clock.wall();
        let mut timing = locked(&self.timing);
        // With the wait, a time that is certainly far in the future would hold up every commit that it is passed on to.
        let mut is_harmful =
            self.config.clock_bound_wait && self.is_too_far(timing.heard.last().wall(), wall);
        is_harmful &= !mutated("timing/future-passed-on");
        if is_harmful && let Ok(Some(latest)) = self.latest() {
            timing.heard = HybridClock::default();
            timing.heard.advance(latest);
        }
        timing.heard.peek(self.instead_of(wall, &timing).unwrap_or(wall))
    }

    /// The wall clock, or what stands in for it after a step.
    pub(super) fn wall(&self) -> LogTime {
        let wall = self.clock.wall();
        self.instead_of(wall, &locked(&self.timing)).unwrap_or(wall)
    }

    /// The time to go by, if log time may have yet to catch up with the wall clock. The wait needs the true time, and takes no other.
    fn instead_of(&self, wall: LogTime, timing: &Timing) -> Option<LogTime> {
        if mutated("timing/step-followed") {
            return None;
        }
        let (then, since) = timing.anchor;
        // Mostly the anchor is a moment old, which spares a look at the monotonic clock.
        if !self.is_too_far(wall, then) || self.config.clock_bound_wait {
            return None;
        }
        let steady = LogTime(then.0.saturating_add(millis(self.clock.now().since(since))));
        (self.is_too_far(wall, steady) && wall.millis_since(steady) < LOG_LAG_MS_MAX).then_some(steady)
    }

    fn is_too_far(&self, time: LogTime, ahead_of: LogTime) -> bool {
        Duration::from_millis(time.millis_since(ahead_of)) > self.config.clock_ahead_max
    }

    /// Moves the anchor up to the wall clock, unless that was stepped. Returns whether it was.
    pub(super) fn check_wall(&self) -> bool {
        let mut timing = locked(&self.timing);
        let (wall, now) = (self.clock.wall(), self.clock.now());
        let is_stepped = self.instead_of(wall, &timing).is_some();
        if !is_stepped {
            timing.anchor = (wall, now);
        }
        is_stepped
    }

    /// Learns how far log time has come, from the refusal of a moment that no partition ever closes.
    pub(super) async fn ask_log_time(&self) {
        let step = Step::Close { key: WITNESS, moment: HybridTime::MAX };
        if let Ok(Reply::ClockAhead(refused)) = self.send(step, self.deadline()).await {
            locked(&self.timing).anchor = (refused.clock(), self.clock.now());
        }
    }

    pub(super) fn hear(&self, time: HybridTime) {
        locked(&self.timing).heard.advance(time);
    }

    /// The limits for a command. Times that one partition has accepted need no check by another: a majority has vouched for them, and
    /// whatever comes after a commit there must have a later time. Not so with the wait, which would have to wait them out.
    pub(super) fn limits_for(&self, step: &Step, chores: &[Chore]) -> Limits {
        let mut limits = self.config.limits();
        let latest = chores.iter().map(Chore::time).fold(step.time(), HybridTime::max);
        let mut is_vouched_for = !self.config.clock_bound_wait && latest <= locked(&self.timing).heard.last();
        is_vouched_for &= !mutated("timing/accepted-time-refused");
        if is_vouched_for {
            limits.clock_ahead_max_ms = u64::MAX;
        }
        limits
    }

    /// A time that came from one partition may be a little too early for another, and is right a moment later. Any other is wrong.
    pub(super) fn clock_error(&self, refused: ClockAhead) -> Error {
        let mut timing = locked(&self.timing);
        if self.is_too_far(self.clock.wall(), refused.clock()) {
            timing.anchor = (refused.clock(), self.clock.now());
        }
        if refused.time <= timing.heard.last() {
            Error::unavailable(refused)
        } else {
            Error::ClockAhead(refused)
        }
    }

    /// Whether a time of this host's wall clock that was refused is worth another try, for a request with that deadline.
    pub(super) async fn appeal(&self, refused: ClockAhead, deadline: Time) -> bool {
        if self.is_too_far(refused.time.wall(), self.clock.wall()) {
            false
        } else if millis(refused.by) < LOG_LAG_MS_MAX {
            self.ask_witness(refused.time, deadline).await
        } else {
            self.await_comparison(deadline).await
        }
    }

    /// Each log catches up by itself. Returns whether another partition vouches for the time.
    async fn ask_witness(&self, moment: HybridTime, deadline: Time) -> bool {
        if mutated("timing/no-witness") {
            return false;
        }
        if self.config.clock_bound_wait {
            return false;
        }
        let is_accepted = self.send(Step::Close { key: WITNESS, moment }, deadline).await == Ok(Reply::Done);
        if is_accepted {
            self.hear(moment);
        }
        is_accepted
    }

    /// Log time follows so far a step at once, as soon as the members have seen that all made it. Pauses, if they may not have yet.
    async fn await_comparison(&self, deadline: Time) -> bool {
        let again = self.clock.now() + COMPARISON_PAUSE;
        let spent = self.config.request_deadline.saturating_sub(deadline.since(again));
        let mut is_worth_it = spent < COMPARED_WITHIN.min(self.config.request_deadline);
        is_worth_it &= !mutated("timing/comparison-not-awaited");
        if is_worth_it {
            sleep_until(&*self.clock, again).await;
        }
        is_worth_it
    }

    /// Refuses, with the clock-bound wait, a partition's time that no commit could wait out.
    pub(super) fn check_closed(&self, time: HybridTime) -> Result<(), Error> {
        let mut is_ahead = self.config.clock_bound_wait && self.is_too_far(time.wall(), self.clock.wall());
        is_ahead &= !mutated("timing/future-written-to");
        if is_ahead && let Some(latest) = self.latest()? {
            let by = Duration::from_millis(time.wall().millis_since(latest.wall()));
            return Err(Error::ClockAhead(ClockAhead { time, by }));
        }
        Ok(())
    }

    /// Whether this host has gone back to log time since it gave out the time that was refused.
    pub(crate) fn has_gone_back(&self, refused: ClockAhead) -> bool {
        !self.config.clock_bound_wait && self.now() < refused.time
    }

    /// With the clock-bound wait, a time that is not before the true one.
    pub(super) fn latest(&self) -> Result<Option<HybridTime>, Error> {
        if !self.config.clock_bound_wait {
            return Ok(None);
        }
        let now = IntervalClock::new(self.clock.clone()).now().ok_or(Error::NoClockBound)?;
        Ok(Some(HybridTime::at(now.latest)))
    }

    /// The clock-bound wait, if the table has it. Returns whether it ended in time.
    pub(super) async fn wait_past(&self, moment: HybridTime, deadline: Time) -> bool {
        let mut waits = self.config.clock_bound_wait;
        waits &= !mutated("coordinator/no-clock-bound-wait");
        if !waits {
            return true;
        }
        let clock = IntervalClock::new(self.clock.clone());
        within(&*self.clock, deadline, clock.wait_past(moment)).await.is_some()
    }

    /// With the clock-bound wait, waits until the moment may have come. If a partition took it in earlier, all commits would wait for it.
    pub(crate) async fn wait_for(&self, moment: HybridTime, deadline: Time) -> Result<(), Error> {
        if mutated("timing/future-closed") {
            return Ok(());
        }
        while let Some(latest) = self.latest()?
            && latest.wall() < moment.wall()
        {
            let by = Duration::from_millis(moment.wall().millis_since(latest.wall()));
            if by > self.config.clock_ahead_max || self.clock.now() + by > deadline {
                return Err(Error::ClockAhead(ClockAhead { time: moment, by }));
            }
            sleep_until(&*self.clock, self.clock.now() + by).await;
        }
        Ok(())
    }
}
