//! Log time is real time wherever it is needed, as long as a majority of wall clocks is right.

use consensus_api::{Engine, LogTime, Time};

use super::require;
use crate::cluster::{Member, Violation};

pub(crate) const NAME: &str = "log time";

/// How far a wall clock may be off and still count as right: the largest difference between clocks that do not jump.
const RIGHT_MS: u64 = 5_000;
/// How far log time may be off beyond that: reports between members are late or lost, and monotonic clocks drift.
const LATE_MS: u64 = 5_000;

#[derive(Debug, Default)]
pub(crate) struct LogTimes {
    /// A majority of clocks was wrong at some time: then log time may have any value.
    was_lost: bool,
    has_begun: bool,
    /// All members that knew the log time were down at once, or none knew it yet, and the running members with right
    /// clocks were no majority. Then log time may begin with the earlier of two clocks, even if that is wrong.
    may_be_late: bool,
}

impl LogTimes {
    /// A node has taken a step at this time. Returns what was checked.
    pub(crate) fn stepped<E: Engine>(
        &mut self,
        now: Time,
        member: &Member<E>,
        members: &[Member<E>],
    ) -> Result<u64, Violation> {
        let real = Member::<E>::real(now);
        let off = |shown: LogTime| shown.0.abs_diff(real.0);
        let Some(engine) = member.engine() else { return Ok(0) };
        let right = |node| members.iter().any(|it| it.id == node && off(it.wall(now)) <= RIGHT_MS);
        self.was_lost |= !engine.membership().quorum_holds(right);
        let Some(time) = member.log_time(now) else {
            let runs = |node| members.iter().any(|it| it.id == node && it.engine().is_some());
            let can_be_known = engine.membership().quorum_holds(|node| runs(node) && right(node));
            let is_known = members.iter().any(|it| it.log_time(now).is_some());
            self.may_be_late |= !is_known && (self.has_begun || !can_be_known);
            return Ok(0);
        };
        self.has_begun = true;
        let is_real = off(time) <= RIGHT_MS + LATE_MS || self.may_be_late && time < real;
        require(self.was_lost || is_real, "log time is real time", || {
            format!("node {} goes by {time:?} at {real:?}, and most clocks are right", member.id)
        })?;
        Ok(1)
    }
}
