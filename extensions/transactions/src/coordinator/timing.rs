//! The coordinator's timestamps: from its wall clock, within the range that partitions accept, and
//! from the partitions' responses.
//!
//! A wall clock is ahead of log time either because it is wrong, or because all clocks were stepped
//! forward and log time is catching up. Log time lags in this way only for steps of less than a
//! day. The coordinator need not tell the two cases apart: it uses log time, and so advances no
//! other clock.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::{Clock, LogTime, Time};
use quorate_lock::lock;

use crate::coordinator::Coordinator;
use crate::error::Error;
use crate::mutation::mutated;
use crate::protocol::{Limits, Reply, Resolution, Step};
use crate::time::{
    ClockAhead, HybridClock, HybridTime, IntervalClock, millis, sleep_until, within,
};

/// Lag behind a majority's wall clocks, in milliseconds, from which log time jumps to them at once.
const LOG_LAG_MS_MAX: u64 = 24 * 3_600_000;
/// Time within which the members of a partition compare their clocks. They do so every 20
/// heartbeats.
const COMPARED_WITHIN: Duration = Duration::from_secs(3);
/// Backoff between retries while the members compare their clocks.
const COMPARISON_BACKOFF: Duration = Duration::from_millis(250);
/// Key of the partition that is asked for its log time. A host returns to its wall clock once that
/// partition has caught up.
const REFERENCE_KEY: Bytes = Bytes::new();

/// The clock state of a coordinator.
pub(super) struct Timing {
    /// The highest timestamp that a partition has accepted. Excludes the local wall clock, so
    /// correcting that clock takes effect at once.
    observed: HybridClock,
    anchor: Anchor,
}

/// A time that partitions accept: log time, or the wall clock before a step. While the wall clock
/// is too far ahead, the coordinator counts from the anchor on its monotonic clock.
#[derive(Clone, Copy)]
struct Anchor {
    time: LogTime,
    /// The monotonic time at which `time` was read.
    read_at: Time,
}

impl Anchor {
    /// Returns an anchor at the wall clock. Reads the monotonic clock first: in the other order, a
    /// pause of the process between the readings would look like a step of the wall clock.
    fn read(clock: &dyn Clock) -> Self {
        let read_at = clock.now();
        Self {
            time: clock.wall(),
            read_at,
        }
    }
}

impl Timing {
    pub(super) fn new(clock: &dyn Clock) -> Self {
        Self {
            observed: HybridClock::default(),
            anchor: Anchor::read(clock),
        }
    }
}

impl Coordinator {
    /// Returns the current timestamp: the wall clock or its substitute, but at least every
    /// timestamp that a partition has returned.
    pub(crate) fn now(&self) -> HybridTime {
        let wall = self.clock.wall();
        let mut timing = lock(&self.timing);
        // With the clock-bound wait, a timestamp far in the future would block every commit that it
        // is propagated to.
        let mut is_harmful =
            self.config.clock_bound_wait && self.is_too_far(timing.observed.last().wall(), wall);
        is_harmful &= !mutated("timing/future-passed-on");
        if is_harmful && let Ok(Some(latest)) = self.time_upper_bound() {
            timing.observed = HybridClock::default();
            timing.observed.advance(latest);
        }
        timing
            .observed
            .peek(self.substitute_for(wall, &timing).unwrap_or(wall))
    }

    /// Returns the wall clock, or its substitute after a step.
    pub(super) fn wall(&self) -> LogTime {
        let wall = self.clock.wall();
        self.substitute_for(wall, &lock(&self.timing))
            .unwrap_or(wall)
    }

    /// Returns a substitute for the wall clock while log time may still be catching up with a step.
    /// Always `None` with the clock-bound wait, which needs the true time.
    fn substitute_for(&self, wall: LogTime, timing: &Timing) -> Option<LogTime> {
        if mutated("timing/step-followed") {
            return None;
        }
        let anchor = timing.anchor;
        // The anchor is usually recent, which saves a read of the monotonic clock.
        if !self.is_too_far(wall, anchor.time) || self.config.clock_bound_wait {
            return None;
        }
        let elapsed_ms = millis(self.clock.now().since(anchor.read_at));
        let steady = LogTime(anchor.time.0.saturating_add(elapsed_ms));
        let is_catching_up =
            self.is_too_far(wall, steady) && wall.millis_since(steady) < LOG_LAG_MS_MAX;
        is_catching_up.then_some(steady)
    }

    /// Returns true if `time` is more than `clock_ahead_max` after `ahead_of`.
    fn is_too_far(&self, time: LogTime, ahead_of: LogTime) -> bool {
        Duration::from_millis(time.millis_since(ahead_of)) > self.config.clock_ahead_max
    }

    /// Moves the anchor to the wall clock, unless the wall clock was stepped. Returns true if it
    /// was stepped.
    pub(super) fn refresh_anchor(&self) -> bool {
        let mut timing = lock(&self.timing);
        let anchor = Anchor::read(&*self.clock);
        let is_stepped = self.substitute_for(anchor.time, &timing).is_some();
        if !is_stepped {
            timing.anchor = anchor;
        }
        is_stepped
    }

    /// Sets the anchor to log time, by proposing to close `HybridTime::MAX`: the rejection contains
    /// the log time.
    pub(super) async fn ask_log_time(&self) {
        let step = Step::Close {
            key: REFERENCE_KEY,
            moment: HybridTime::MAX,
        };
        if let Ok(Reply::ClockAhead(refused)) = self.send(step, self.deadline()).await {
            lock(&self.timing).anchor = Anchor {
                time: refused.clock(),
                read_at: self.clock.now(),
            };
        }
    }

    /// Advances the coordinator's clock to a timestamp that a partition has accepted.
    pub(super) fn observe_time(&self, time: HybridTime) {
        lock(&self.timing).observed.advance(time);
    }

    /// Returns the highest timestamp that this coordinator has got from a partition.
    pub(super) fn accepted_time(&self) -> HybridTime {
        lock(&self.timing).observed.last()
    }

    /// Returns the limits for a command. A timestamp that one partition has accepted is exempt from
    /// `clock_ahead_max` in the others: a majority has confirmed it, and anything after a commit
    /// there needs a later timestamp. There is no exemption with the clock-bound wait, which would
    /// have to wait for such a timestamp.
    pub(crate) fn limits_for(&self, step: &Step, resolutions: &[Resolution]) -> Limits {
        let mut limits = self.config.limits();
        let latest = resolutions
            .iter()
            .map(Resolution::time)
            .fold(step.time(), HybridTime::max);
        let mut is_accepted = !self.config.clock_bound_wait && latest <= self.accepted_time();
        is_accepted &= !mutated("timing/accepted-time-refused");
        if is_accepted {
            limits.clock_ahead_max_ms = u64::MAX;
        }
        limits
    }

    /// Converts a rejected timestamp into an error. The error is transient if the timestamp came
    /// from another partition, whose log time may be slightly ahead. Otherwise it is permanent.
    pub(super) fn clock_error(&self, refused: ClockAhead) -> Error {
        let mut timing = lock(&self.timing);
        if self.is_too_far(self.clock.wall(), refused.clock()) {
            timing.anchor = Anchor {
                time: refused.clock(),
                read_at: self.clock.now(),
            };
        }
        if refused.time <= timing.observed.last() {
            Error::unavailable(refused)
        } else {
            Error::ClockAhead(refused)
        }
    }

    /// Returns true if a request should be retried after a partition rejected a timestamp from this
    /// host's wall clock.
    pub(super) async fn should_retry_rejected_time(
        &self,
        refused: ClockAhead,
        deadline: Time,
    ) -> bool {
        if self.is_too_far(refused.time.wall(), self.clock.wall()) {
            false
        } else if millis(refused.by) < LOG_LAG_MS_MAX {
            self.ask_reference_partition(refused.time, deadline).await
        } else {
            self.await_clock_comparison(deadline).await
        }
    }

    /// Returns true if the partition of `REFERENCE_KEY` accepts `timestamp`. Each log catches up
    /// with a clock step independently.
    async fn ask_reference_partition(&self, timestamp: HybridTime, deadline: Time) -> bool {
        if mutated("timing/no-witness") {
            return false;
        }
        if self.config.clock_bound_wait {
            return false;
        }
        let step = Step::Close {
            key: REFERENCE_KEY,
            moment: timestamp,
        };
        let is_accepted = self.send(step, deadline).await == Ok(Reply::Done);
        if is_accepted {
            self.observe_time(timestamp);
        }
        is_accepted
    }

    /// Sleeps and returns true if the members may not have compared their clocks yet. After the
    /// comparison, log time follows a step of `LOG_LAG_MS_MAX` or more at once.
    async fn await_clock_comparison(&self, deadline: Time) -> bool {
        let again = self.clock.now() + COMPARISON_BACKOFF;
        let spent = self
            .config
            .request_deadline
            .saturating_sub(deadline.since(again));
        let mut is_worth_it = spent < COMPARED_WITHIN.min(self.config.request_deadline);
        is_worth_it &= !mutated("timing/comparison-not-awaited");
        if is_worth_it {
            sleep_until(&*self.clock, again).await;
        }
        is_worth_it
    }

    /// With the clock-bound wait, rejects a partition's closed timestamp if it is too far ahead for
    /// a commit to wait for it.
    pub(super) fn check_closed(&self, time: HybridTime) -> Result<(), Error> {
        let mut is_ahead =
            self.config.clock_bound_wait && self.is_too_far(time.wall(), self.clock.wall());
        is_ahead &= !mutated("timing/future-written-to");
        if is_ahead && let Some(latest) = self.time_upper_bound()? {
            let by = Duration::from_millis(time.wall().millis_since(latest.wall()));
            return Err(Error::ClockAhead(ClockAhead { time, by }));
        }
        Ok(())
    }

    /// Returns true if this host has fallen back to log time since it issued the rejected
    /// timestamp.
    pub(crate) fn has_gone_back(&self, refused: ClockAhead) -> bool {
        !self.config.clock_bound_wait && self.now() < refused.time
    }

    /// Returns an upper bound of the true time, or `None` if the clock-bound wait is off.
    pub(super) fn time_upper_bound(&self) -> Result<Option<HybridTime>, Error> {
        if !self.config.clock_bound_wait {
            return Ok(None);
        }
        let now = IntervalClock::new(self.clock.clone())
            .now()
            .ok_or(Error::NoClockBound)?;
        Ok(Some(HybridTime::at(now.latest)))
    }

    /// Performs the clock-bound wait, if it is enabled. Returns false if the deadline passed first.
    pub(super) async fn wait_past(&self, timestamp: HybridTime, deadline: Time) -> bool {
        let mut waits = self.config.clock_bound_wait;
        waits &= !mutated("coordinator/no-clock-bound-wait");
        if !waits {
            return true;
        }
        let clock = IntervalClock::new(self.clock.clone());
        within(
            &*self.clock,
            deadline.max(self.short_deadline()),
            clock.wait_past(timestamp),
        )
        .await
        .is_some()
    }

    /// With the clock-bound wait, waits until the upper bound of the true time reaches `timestamp`.
    /// If a partition observed `timestamp` earlier, all its commits would have to wait for
    /// `timestamp`.
    pub(crate) async fn wait_for(
        &self,
        timestamp: HybridTime,
        deadline: Time,
    ) -> Result<(), Error> {
        if mutated("timing/future-closed") {
            return Ok(());
        }
        while let Some(latest) = self.time_upper_bound()?
            && latest.wall() < timestamp.wall()
        {
            let by = Duration::from_millis(timestamp.wall().millis_since(latest.wall()));
            if by > self.config.clock_ahead_max || self.clock.now() + by > deadline {
                return Err(Error::ClockAhead(ClockAhead {
                    time: timestamp,
                    by,
                }));
            }
            sleep_until(&*self.clock, self.clock.now() + by).await;
        }
        Ok(())
    }
}
