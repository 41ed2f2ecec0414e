//! [`Timeline`]: the time that a request has spent in each stage.

use std::time::Duration;

use quorate_consensus_api::Time;
use quorate_replica::internal::Stage;

/// All stages, in the order of their discriminants.
const STAGES: [Stage; 5] = [
    Stage::Queue,
    Stage::Forward,
    Stage::Sync,
    Stage::Quorum,
    Stage::Apply,
];

/// The time that a request has spent in each stage. Every moment since the request began belongs to
/// exactly one stage, so the stages add up to the total.
///
/// Each pending request has a timeline, so the type is small: it counts microseconds, and stops
/// counting after 71 minutes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeline {
    started: Time,
    micros: [u32; STAGES.len()],
    stage: Stage,
}

impl Timeline {
    /// Returns the timeline of a request that has been queued since `started`.
    pub(crate) const fn new(started: Time) -> Self {
        Self {
            started,
            micros: [0; STAGES.len()],
            stage: Stage::Queue,
        }
    }

    /// Ends the current stage at `now`, and begins `stage`.
    #[inline]
    pub(crate) fn enter(&mut self, stage: Stage, now: Time) {
        let elapsed = now.0.saturating_sub(self.started.0) / 1000;
        let elapsed = u32::try_from(elapsed).unwrap_or(u32::MAX);
        self.micros[self.stage as usize] += elapsed.saturating_sub(self.total_micros());
        self.stage = stage;
    }

    /// Returns the timeline of the request if it ends at `now`.
    #[inline]
    pub(super) fn ended(mut self, now: Time) -> Self {
        self.enter(self.stage, now);
        self
    }

    /// Returns the time at which the request began.
    pub(super) const fn started(&self) -> Time {
        self.started
    }

    /// Returns the time in `stage`, without the stage that is in progress.
    pub(super) const fn spent(&self, stage: Stage) -> Duration {
        Duration::from_micros(self.micros[stage as usize] as u64)
    }

    /// Returns the sum of the stages.
    pub(super) fn total(&self) -> Duration {
        Duration::from_micros(self.total_micros().into())
    }

    fn total_micros(&self) -> u32 {
        self.micros.iter().sum()
    }

    /// Returns the stage that has taken most time.
    pub(super) fn longest(&self) -> Stage {
        let longest = STAGES.into_iter().max_by_key(|stage| self.spent(*stage));
        longest.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Prng;

    use super::*;

    /// Threads read the clock independently, so a time may be earlier than the time before it.
    #[test]
    fn stages_at_any_times_add_up_to_latest_time() {
        let mut prng = Prng(1);
        for range in [1 << 12, 1 << 32, 1 << 44] {
            let started = range / 4;
            let mut timeline = Timeline::new(Time(started));
            let mut latest = started;
            for _ in 0..1000 {
                let now = prng.roll() % range;
                timeline.enter(STAGES[(prng.roll() % 5) as usize], Time(now));
                latest = latest.max(now);
                let micros = ((latest - started) / 1000).min(u32::MAX.into());
                let sum: Duration = STAGES.map(|stage| timeline.spent(stage)).iter().sum();
                assert_eq!([sum, timeline.total()], [Duration::from_micros(micros); 2]);
            }
        }
    }
}
