//! [`TimerWatch`]: measures how overdue the earliest timer is, and detects a timer in a loop.
//!
//! A timer *repeats* if its command leaves the same time and the same command as the earliest
//! timer. A periodic timer changes its time, and so does a backlog of different times. Equal steps
//! through a backlog repeat too, and differ from a loop only in that they end. So only a timer that
//! repeats for long is a problem.

use std::time::Duration;

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{Index, LogTime, Time};

use crate::config::NodeConfig;
use crate::control_entry::PendingTimer;
use crate::health::text::approximate;

/// The time for which a timer may repeat, as a multiple of `request_timeout`.
const REPEAT_DEADLINES_MAX: u32 = 12;

/// The recent history of the earliest timer.
#[derive(Default, Debug)]
pub(crate) struct TimerWatch {
    /// The time at which the earliest timer last changed or fired.
    changed_at: Time,
    /// The time by which the previous timer was overdue at `changed_at`.
    overdue: Duration,
    repetition: Option<Repetition>,
}

/// The firings of a timer that repeats.
#[derive(Debug)]
struct Repetition {
    /// The entry and the time of the last firing.
    entry: Index,
    fired_at: Time,
    /// The time for which the timer has repeated.
    duration: Duration,
}

impl TimerWatch {
    /// Records that the earliest timer was `before`, and is now `after`.
    pub(crate) fn record(
        &mut self,
        now: Time,
        log_time: Option<LogTime>,
        before: Option<&PendingTimer>,
        after: Option<&PendingTimer>,
        config: &NodeConfig,
    ) {
        self.overdue = self.overdue(now, log_time, before);
        self.changed_at = now;
        let unchanged = before
            .zip(after)
            .filter(|(before, after)| before.due == after.due && before.command == after.command);
        let Some((before, after)) = unchanged else {
            self.repetition = None;
            return;
        };
        if after.last_fired == before.last_fired {
            return;
        }
        let duration = match &self.repetition {
            // A long pause is an outage, in which a backlog could not shrink.
            Some(last) => last.duration + now.since(last.fired_at).min(config.request_timeout),
            None if after.follows_firing => Duration::ZERO,
            // The firing may have removed the timer, and a later command may have set it again.
            None => return,
        };
        self.repetition = Some(Repetition {
            entry: after.last_fired,
            fired_at: now,
            duration,
        });
    }

    /// Returns the time by which the earliest `timer` is overdue. A state may choose any past time
    /// for work that is due at once, so only the time counts for which some timer has been due.
    pub(crate) fn overdue(
        &self,
        now: Time,
        log_time: Option<LogTime>,
        timer: Option<&PendingTimer>,
    ) -> Duration {
        let (Some(timer), Some(log_time)) = (timer, log_time) else {
            return Duration::ZERO;
        };
        Duration::from_millis(log_time.millis_since(timer.due))
            .min(self.overdue + now.since(self.changed_at))
    }

    /// Returns whether the timer has repeated for too long.
    pub(crate) fn is_loop(&self, config: &NodeConfig) -> bool {
        let duration_max = config.request_timeout * REPEAT_DEADLINES_MAX;
        self.repetition
            .as_ref()
            .is_some_and(|repetition| repetition.duration >= duration_max)
    }

    /// Returns the condition of a timer in a loop. A member that no longer sees the timer fire has
    /// none, because the loop may have ended on the other members.
    pub(crate) fn condition(&self, now: Time, config: &NodeConfig) -> Option<Condition> {
        let last = self.repetition.as_ref()?;
        if !self.is_loop(config) || now.since(last.fired_at) > config.request_timeout {
            return None;
        }
        let cause = format!(
            "a timer has kept firing for {} with the same time and the same command, last in entry {}",
            approximate(last.duration),
            last.entry
        );
        let remedy = "correct the service, so that this command removes or postpones its timer. If \
                      the command works through a backlog, the problem ends with the backlog";
        Some(Condition::warning(ProblemKind::TimerLoop, cause, remedy))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls `timer` with the number of each firing, at the given `seconds`. Returns whether there
    /// is a problem afterwards.
    fn is_reported(seconds: impl IntoIterator<Item = u64>, timer: fn(u64) -> PendingTimer) -> bool {
        let config = NodeConfig::default();
        let mut watch = TimerWatch::default();
        let mut now = Time::ZERO;
        for (firing, second) in (0..).zip(seconds) {
            now = Time::ZERO + Duration::from_secs(second);
            let before = timer(firing);
            watch.record(now, None, Some(&before), Some(&timer(firing + 1)), &config);
        }
        watch.condition(now, &config).is_some()
    }

    fn repeating(firing: u64) -> PendingTimer {
        PendingTimer {
            due: LogTime::ZERO,
            command: Ok("step".into()),
            last_fired: Index(firing),
            follows_firing: true,
        }
    }

    #[test]
    fn repeating_timer_is_a_problem_after_a_minute() {
        assert!(!is_reported(0..60, repeating));
        assert!(is_reported(0..=60, repeating));
    }

    #[test]
    fn outage_during_a_backlog_is_no_loop() {
        assert!(!is_reported((0..10).chain(3600..3610), repeating));
    }

    #[test]
    fn timer_with_another_time_or_command_is_no_loop() {
        assert!(!is_reported(0..600, |firing| PendingTimer {
            due: LogTime(firing / 50),
            ..repeating(firing)
        }));
        assert!(!is_reported(0..600, |firing| PendingTimer {
            command: Ok(firing.to_string().into()),
            ..repeating(firing)
        }));
    }

    #[test]
    fn timer_that_other_commands_set_again_is_no_loop() {
        assert!(!is_reported(0..600, |firing| PendingTimer {
            follows_firing: false,
            ..repeating(firing)
        }));
        assert!(is_reported(0..600, |firing| PendingTimer {
            follows_firing: firing == 100,
            ..repeating(firing)
        }));
    }
}
