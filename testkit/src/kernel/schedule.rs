//! [`FaultSchedule`]: numbers the random faults of a run, so that the shrinker can skip single
//! faults.

use std::time::Duration;

use super::delay::Resolution;
use crate::Random;

/// The state of fault injection in one run.
#[derive(Default, Debug)]
pub(crate) struct FaultSchedule {
    /// Bit mask of the faults to skip, by number. Faults from number 64 on are never skipped.
    skip: u64,
    next_number: u64,
    /// Start of the recovery phase, in which no fault is injected.
    stopped_at: Option<Duration>,
}

impl FaultSchedule {
    pub(crate) fn skipping(skip: u64) -> Self {
        Self {
            skip,
            ..Self::default()
        }
    }

    /// Numbers the next fault. Returns false if that fault is to be skipped.
    pub(crate) fn admit(&mut self) -> bool {
        let number = self.next_number;
        self.next_number += 1;
        number >= u64::from(u64::BITS) || self.skip >> number & 1 == 0
    }

    /// Numbers the next fault, and returns a random stream for its parameters, or `None` if the
    /// fault is to be skipped. The stream is derived from `parent` without a draw, so skipping a
    /// fault does not change the other faults.
    pub(crate) fn admit_with_stream(&mut self, parent: &Random) -> Option<Random> {
        let stream = parent.stream("strike", self.next_number); // the name is part of every regression seed
        self.admit().then_some(stream)
    }

    /// Starts the recovery phase.
    pub(crate) const fn stop(&mut self, now: Duration) {
        self.stopped_at = Some(now);
    }

    /// Ends the recovery phase.
    pub(crate) const fn resume(&mut self) {
        self.stopped_at = None;
    }

    pub(crate) const fn stopped_at(&self) -> Option<Duration> {
        self.stopped_at
    }
}

/// Draws the time until the next of a series of events that are `mean` apart on average. The result
/// is never zero.
pub(crate) fn draw_interval(
    random: &mut Random,
    mean: Duration,
    resolution: Resolution,
) -> Duration {
    resolution.uniform(random, &(resolution.unit()..=mean.saturating_mul(2)))
}
