//! Log time stays close to true time, as long as a majority of the wall clocks is correct.

use quorate_consensus_api::{Engine, LogTime, Time};

use super::require;
use crate::cluster::{Member, Violation};

pub(crate) const NAME: &str = "log time";

/// Maximum skew of a wall clock that counts as correct. It equals the largest skew of clocks that
/// do not jump.
const CORRECT_SKEW_MS_MAX: u64 = 5_000;
/// Further error that is allowed for log time: clock reports are delayed or lost, and monotonic
/// clocks drift.
const EXTRA_ERROR_MS_MAX: u64 = 5_000;

/// The checker that compares log time with true time.
#[derive(Debug, Default)]
pub(crate) struct LogTimes {
    /// Whether the correct clocks were ever fewer than a majority. From then on, log time may have
    /// any value.
    lost_correct_majority: bool,
    /// Whether any member has known the log time.
    has_begun: bool,
    /// Whether log time may lag. That is the case once no running member knew the log time, either
    /// after it had been known, or while the running members with correct clocks were no majority.
    /// Log time may then restart from the earlier of two clocks, even a wrong clock.
    may_be_late: bool,
}

impl LogTimes {
    /// Checks a member after a step. Returns the number of checks.
    pub(crate) fn stepped<E: Engine>(
        &mut self,
        now: Time,
        member: &Member<E>,
        members: &[Member<E>],
    ) -> Result<u64, Violation> {
        let real = Member::<E>::real(now);
        let skew_ms = |shown: LogTime| shown.0.abs_diff(real.0);
        let Some(engine) = member.engine() else {
            return Ok(0);
        };
        let has_correct_clock = |node| {
            members
                .iter()
                .any(|member| member.id == node && skew_ms(member.wall(now)) <= CORRECT_SKEW_MS_MAX)
        };
        self.lost_correct_majority |= !engine.membership().quorum_holds(has_correct_clock);
        let Some(time) = member.log_time(now) else {
            let is_running = |node| {
                members
                    .iter()
                    .any(|member| member.id == node && member.engine().is_some())
            };
            let can_be_known = engine
                .membership()
                .quorum_holds(|node| is_running(node) && has_correct_clock(node));
            let is_known = members.iter().any(|member| member.log_time(now).is_some());
            self.may_be_late |= !is_known && (self.has_begun || !can_be_known);
            return Ok(0);
        };
        self.has_begun = true;
        let is_accurate = skew_ms(time) <= CORRECT_SKEW_MS_MAX + EXTRA_ERROR_MS_MAX
            || self.may_be_late && time < real;
        require(
            self.lost_correct_majority || is_accurate,
            "log time is real time",
            || {
                format!(
                    "node {} has log time {time:?} at true time {real:?}, although most clocks are correct",
                    member.id
                )
            },
        )?;
        Ok(1)
    }
}
