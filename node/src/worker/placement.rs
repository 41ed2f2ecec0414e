//! [`ApplyPlacement`]: whether a state machine runs on the node's task or on a worker thread.

use std::time::{Duration, Instant};

use quorate_replica::ApplyOn;
use quorate_replica::internal::AnyMachine;

/// The first stay on a thread, as a multiple of the slow batch's duration.
const STAY_FACTOR_FIRST: u32 = 100;
/// Longest stay on a thread after the last slow batch.
const STAY_MAX: Duration = Duration::from_hours(24);

/// The place where a state machine runs.
///
/// Unless an option sets the placement, a nonblocking state machine runs on the node's task from
/// its first command. It moves to a thread permanently once
/// [`may_block`](quorate_consensus_api::StateMachine::may_block) returns `true`.
///
/// It also moves after a batch that takes longer than half a heartbeat. The cause may be a stall of
/// the whole process, so it returns once its batches have been fast for a while. Each move doubles
/// that stay, so that rare slow commands soon stop delaying the heartbeats.
#[derive(Debug)]
pub(crate) struct ApplyPlacement {
    on: ApplyOn,
    /// `None` if the placement is final.
    timing: Option<Timing>,
}

/// The state of a placement that follows the duration of batches.
#[derive(Debug)]
struct Timing {
    /// Longest time that a batch may take on the node's task.
    batch_time_max: Duration,
    /// The stay on a thread, as a multiple of a slow batch's duration.
    stay_factor: u32,
    /// The end of the current stay on a thread.
    stay_until: Option<Instant>,
}

impl ApplyPlacement {
    /// Returns the initial placement of `machine`. `configured` is
    /// [`NodeConfig::apply_on`](crate::NodeConfig::apply_on).
    pub(crate) fn of(
        machine: &dyn AnyMachine,
        configured: Option<ApplyOn>,
        heartbeat: Duration,
    ) -> Self {
        match configured {
            Some(on) => Self::fixed(on),
            None if machine.applied().is_some() || machine.may_block() => {
                Self::fixed(ApplyOn::Thread)
            }
            None => Self::timed(heartbeat / 2),
        }
    }

    const fn fixed(on: ApplyOn) -> Self {
        Self { on, timing: None }
    }

    const fn timed(batch_time_max: Duration) -> Self {
        Self {
            on: ApplyOn::Inline,
            timing: Some(Timing {
                batch_time_max,
                stay_factor: STAY_FACTOR_FIRST,
                stay_until: None,
            }),
        }
    }

    /// Returns where the next batch runs.
    pub(crate) const fn on(&self) -> ApplyOn {
        self.on
    }

    /// Returns the start time of a batch, unless the placement is final.
    pub(crate) fn start_batch(&self) -> Option<Instant> {
        self.timing.as_ref().map(|_| Instant::now())
    }

    /// Places the state machine by the duration of the batch that began at `started`.
    pub(crate) fn end_batch(&mut self, started: Option<Instant>) {
        if let Some(started) = started {
            self.record_batch(started, Instant::now());
        }
    }

    fn record_batch(&mut self, started: Instant, ended: Instant) {
        let Some(timing) = &mut self.timing else {
            return;
        };
        let time = ended.duration_since(started);
        if time > timing.batch_time_max {
            let stay = time.saturating_mul(timing.stay_factor).min(STAY_MAX);
            timing.stay_until = timing.stay_until.max(Some(ended + stay));
            if self.on == ApplyOn::Inline {
                tracing::info!(
                    "the state machine took {time:?} on the node's task; it runs on a thread until it has been fast for {stay:.0?}"
                );
                self.on = ApplyOn::Thread;
            }
        } else if timing.stay_until.take_if(|until| *until <= ended).is_some() {
            tracing::info!("the state machine runs on the node's task again");
            timing.stay_factor = timing.stay_factor.saturating_mul(2);
            self.on = ApplyOn::Inline;
        }
    }

    /// Moves the state machine to a thread if it reports that it may block.
    pub(crate) fn check_may_block(&mut self, machine: &dyn AnyMachine) {
        if self.timing.is_some() && machine.may_block() {
            tracing::info!(
                "the state machine reports that it may block; it runs on a thread from now on"
            );
            *self = Self::fixed(ApplyOn::Thread);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records batches, each as its end and its duration in milliseconds. Returns the placement
    /// after each batch: `T` for a thread, and `I` for inline.
    fn placements(batches: &[(u64, u64)]) -> String {
        let mut placement = ApplyPlacement::timed(Duration::from_millis(50));
        let origin = Instant::now();
        let at = |millis| origin + Duration::from_millis(millis);
        let place = |&(end, time): &(u64, u64)| {
            placement.record_batch(at(end - time), at(end));
            if placement.on() == ApplyOn::Thread {
                'T'
            } else {
                'I'
            }
        };
        batches.iter().map(place).collect()
    }

    #[test]
    fn state_machine_returns_after_stall_and_stays_twice_as_long_after_next() {
        let first = [(50, 50), (1000, 100), (10_999, 1), (11_000, 1)];
        let second = [(12_000, 100), (31_999, 1), (32_000, 1)];
        assert_eq!(placements(&[&first[..], &second].concat()), "ITTITTI");
    }

    #[test]
    fn slow_batch_on_thread_prolongs_stay() {
        let batches = [(1000, 100), (9000, 100), (18_999, 1), (19_000, 1)];
        assert_eq!(placements(&batches), "TTTI");
    }

    #[test]
    fn stay_after_long_pause_ends_within_day() {
        let hour = 3_600_000;
        assert_eq!(placements(&[(hour, hour), (25 * hour, 1)]), "TI");
    }
}
