//! [`Timekeeper`]: computes log time, by which sessions and keys expire.
//!
//! No single clock is trusted, not even this member's own clock:
//!
//! * **The median clock counts.** Members exchange their wall-clock readings. A clock that is
//!   wrong, by an hour or by 10 years, has no effect as long as a majority of clocks is correct.
//! * **Time is slewed.** Between corrections, a member advances log time by its monotonic clock. If
//!   log time differs from the median, it runs 10 % faster or slower until they agree. So a timeout
//!   of 10 minutes takes 9 to 11 minutes, whatever the wall clocks do.
//! * **A starting member adopts the log time of the running members.** If none is running, as after
//!   a power failure, it uses the median.
//! * **Time is stepped if it is a day behind.** This happens on machines whose clocks are set only
//!   after they have started. Log time never goes back. It runs slower instead.
//!
//! The timekeeper reads no clock. Its callers pass the readings.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_consensus_api::{LogTime, Membership, NodeId, Time};
use quorate_mutation::mutated;

use crate::message::peer_message::ClockReading;

/// Slew rate: during a correction, log time runs faster or slower than the monotonic clock by 1
/// part in this number. Stored clock records depend on it.
pub(super) const SLEW_DIVISOR: i64 = 10;
/// Interval between corrections. Comparing all clocks for every entry would be too slow.
const CORRECTION_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum difference in microseconds at which log time counts as synchronized with the wall
/// clocks.
const SYNCED_MICROS: i64 = 1_000_000;
/// Difference in microseconds from the majority's log time above which a member adopts the
/// majority's time. A smaller difference may only mean that the reports predate a correction.
const RESYNC_MICROS: i64 = 30 * 1_000_000;
/// Maximum round-trip time whose midpoint is a good estimate of when the peer read its clock.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// Maximum difference in microseconds between clocks that count as agreeing.
const AGREEMENT_MICROS: i64 = 10 * 1_000_000;
/// Lag in microseconds from which log time is stepped instead of slewed.
const STEP_MICROS: i64 = 24 * 3600 * 1_000_000;
/// The start of 2020, in milliseconds. A clock that shows an earlier time has not been set since
/// its machine started.
const EARLIEST_VALID_MS: u64 = 1_577_836_800_000;
/// Minimum number of clocks that can show which clock is wrong.
const COMPARED_CLOCKS_MIN: usize = 3;

/// A clock, represented by its offset in microseconds from this member's monotonic clock. The
/// offset is constant while both clocks run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
struct Offset(i64);

impl Offset {
    /// Returns the clock that shows `reading_time` at the monotonic time `now`.
    fn of(reading_time: LogTime, now: Time) -> Self {
        let reading_time = i64::try_from(reading_time.0)
            .unwrap_or(i64::MAX)
            .saturating_mul(1000);
        Self(reading_time.saturating_sub(micros(now)))
    }

    /// Returns what this clock shows at the monotonic time `now`.
    fn time_at(self, now: Time) -> LogTime {
        LogTime(u64::try_from(self.0.saturating_add(micros(now)) / 1000).unwrap_or_default())
    }

    /// Returns the monotonic time at which this clock shows `reading_time`.
    fn monotonic_time_of(self, reading_time: LogTime) -> Time {
        let reading_time = i64::try_from(reading_time.0)
            .unwrap_or(i64::MAX)
            .saturating_mul(1000);
        Time(
            u64::try_from(reading_time.saturating_sub(self.0))
                .unwrap_or_default()
                .saturating_mul(1000),
        )
    }

    /// Returns the microseconds by which this clock is ahead of `other`.
    const fn ahead_of(self, other: Self) -> i64 {
        self.0.saturating_sub(other.0)
    }
}

fn micros(time: Time) -> i64 {
    i64::try_from(time.0 / 1000).unwrap_or(i64::MAX)
}

/// The clocks that another member has reported.
#[derive(Clone, Copy, Debug)]
struct ClockOffsets {
    wall: Offset,
    log: Option<Offset>,
    /// The round trip of the query in milliseconds, which bounds the error of the offsets.
    round_trip_ms: u32,
}

impl ClockOffsets {
    /// Returns whether the round trip was short, so that the offsets are accurate.
    fn is_accurate(&self) -> bool {
        Duration::from_millis(self.round_trip_ms.into()) <= ROUND_TRIP_MAX
    }

    /// Returns the offset closest to `other` that the member's wall clock may have.
    fn wall_closest_to(&self, other: Offset) -> Offset {
        let wall = self.wall;
        let error = i64::from(self.round_trip_ms) * 1000;
        let correction = other.ahead_of(wall).clamp(-error, error);
        Offset(wall.0.saturating_add(correction))
    }
}

/// The median of the clocks that the voters have reported.
#[derive(Clone, Copy, Debug)]
struct Median {
    offset: Offset,
    /// Whether a majority of the voters has reported a clock.
    is_majority: bool,
}

/// The milliseconds by which two wall clocks are ahead of the median. A negative value means that
/// the clock is behind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Skews {
    pub(crate) own_ms: i64,
    pub(crate) peer_ms: i64,
}

/// Computes log time from the clocks of all voters. The module documentation has the rules.
#[derive(Default, Debug)]
pub(crate) struct Timekeeper {
    node: NodeId,
    /// The time at which log time settles, some time after a majority has reported. Until then,
    /// every report sets log time again.
    settles_at: Option<Time>,
    /// This member's wall clock.
    wall: Offset,
    others: BTreeMap<NodeId, ClockOffsets>,
    /// This member's log time. `None` until a majority of voters has reported.
    log: Option<Offset>,
    /// Whether `log` is based on a majority of clocks.
    is_majority_based: bool,
    /// Whether the outstanding reports can no longer change log time.
    has_enough_reports: bool,
    /// The time of the last correction.
    corrected_at: Time,
    /// Whether a report has arrived before log time settled, and has not been applied yet.
    has_new_report: bool,
    /// The highest time in the log. Log time never falls behind it.
    newest: LogTime,
    /// The microseconds by which log time was ahead of the wall clocks at the last correction.
    /// `None` unless the reports show the time of a majority.
    ahead_micros: Option<i64>,
}

impl Timekeeper {
    /// Returns the current log time, or `None` until a majority of voters has reported.
    pub(crate) fn time(&self, now: Time) -> Option<LogTime> {
        let mut log = self.log;
        if mutated("node/own-clock-believed") {
            log = log.and(Some(self.wall));
        }
        log.map(|log| log.time_at(now).max(self.newest))
    }

    /// Returns the milliseconds by which log time is ahead of a majority's wall clocks, if known.
    pub(crate) fn ahead_ms(&self) -> Option<i64> {
        self.ahead_micros.map(|micros| micros / 1000)
    }

    /// Returns the readings that this member reports to its peers.
    pub(crate) fn reading(&self, now: Time, wall: LogTime) -> ClockReading {
        let is_majority_based = self.is_majority_based && self.is_settled(now);
        let log = if is_majority_based {
            self.time(now)
        } else {
            None
        };
        ClockReading { wall, log }
    }

    /// Records a peer's readings, which respond to a query that was sent at `asked`.
    pub(crate) fn record_reading(
        &mut self,
        from: NodeId,
        asked: Time,
        now: Time,
        reading: ClockReading,
    ) {
        let round_trip = now.since(asked);
        let read_at = match self.others.get(&from) {
            _ if round_trip <= ROUND_TRIP_MAX => asked + round_trip / 2,
            // One of the two processes was paused. The peer's wall clock, compared with its earlier
            // report, shows when it responded.
            Some(before) => before
                .wall
                .monotonic_time_of(reading.wall)
                .max(asked)
                .min(now),
            None => now,
        };
        self.has_new_report |= !self.is_settled(now);
        let offset = |reading_time| Offset::of(reading_time, read_at);
        let wall = offset(reading.wall);
        let log = reading.log.map(offset);
        self.others.insert(
            from,
            ClockOffsets {
                wall,
                log,
                round_trip_ms: u32::try_from(round_trip.as_millis()).unwrap_or(u32::MAX),
            },
        );
    }

    /// Records that an entry or a snapshot has the log time `time`.
    pub(crate) fn observe(&mut self, now: Time, time: LogTime) {
        if time > self.newest {
            self.newest = time;
            if let Some(log) = self.log {
                self.log = Some(log.max(Offset::of(time, now)));
            }
        }
    }

    /// Advances log time, and corrects it towards the voters' wall clocks. `node` is this member.
    /// Log time settles `timeout` after a majority has reported, which should be before any member
    /// becomes the leader.
    pub(crate) fn advance(
        &mut self,
        now: Time,
        wall: LogTime,
        members: &Membership,
        node: NodeId,
        timeout: Duration,
    ) {
        self.node = node;
        if self.log.is_none()
            || now >= self.corrected_at + CORRECTION_INTERVAL
            || self.has_new_report
        {
            self.correct(now, wall, members, timeout);
        }
    }

    /// Sets log time from the reports until it has settled. Afterwards, slews or steps it towards
    /// the median.
    #[cold]
    fn correct(&mut self, now: Time, wall: LogTime, members: &Membership, timeout: Duration) {
        let elapsed = now.since(self.corrected_at);
        self.corrected_at = now;
        self.has_new_report = false;
        self.wall = Offset::of(wall, now);
        self.others.retain(|node, _| members.contains(*node));
        if let Some(log) = self.log
            && self.is_settled(now)
        {
            self.slew_or_step(log, now, elapsed, members);
        } else if members.quorum_holds(|node| node == self.node || self.others.contains_key(&node))
        {
            self.set_from_reports(now, members, timeout);
        }
        let wall_median = self.median_wall(now, members);
        let is_known = wall_median.is_majority && self.can_ignore_missing_reports(members);
        let log = self.log.filter(|_| is_known);
        self.ahead_micros = log.map(|log| log.ahead_of(wall_median.offset));
    }

    /// Sets log time before it has settled: to the log time of the running members, or else to the
    /// median wall clock. A majority must have reported. Log time settles within `timeout`.
    fn set_from_reports(&mut self, now: Time, members: &Membership, timeout: Duration) {
        let wall_median = self.median_wall(now, members);
        let log_median = self.median_log_time(now, members);
        self.settles_at = Some(self.settles_at.unwrap_or(Time::MAX).min(now + timeout));
        self.is_majority_based = wall_median.is_majority || log_median.is_some();
        self.has_enough_reports = self.can_ignore_missing_reports(members)
            || log_median.is_some_and(|median| median.is_majority);
        let adopted = log_median.unwrap_or(wall_median).offset;
        self.log = Some(adopted.max(Offset::of(self.newest, now)));
    }

    /// Corrects the settled log time `log`. `elapsed` is the time since the last correction.
    fn slew_or_step(&mut self, log: Offset, now: Time, elapsed: Duration, members: &Membership) {
        let wall_median = self.median_wall(now, members);
        let behind = wall_median.offset.ahead_of(log);
        let corrected = if let Some(log_median) = self.median_log_time(now, members)
            && log_median.is_majority
            && log_median.offset.ahead_of(log).saturating_abs() > RESYNC_MICROS
            && wall_median.offset.ahead_of(log_median.offset) < STEP_MICROS
        {
            // Either this member's monotonic clock stood still, as on a suspended machine, or it
            // set its log time from too few reports. Log times that are themselves about to step
            // are not adopted, because that would undo this member's step.
            log_median.offset
        } else if behind >= STEP_MICROS {
            wall_median.offset
        } else {
            let slew_max = micros(Time::ZERO + elapsed) / SLEW_DIVISOR;
            Offset(log.0.saturating_add(behind.clamp(-slew_max, slew_max)))
        };
        self.log = Some(corrected.max(Offset::of(self.newest, now)));
        self.is_majority_based |=
            wall_median.is_majority && behind.saturating_abs() < SYNCED_MICROS;
    }

    /// Returns whether the missing reports cannot change the result, because all voters have
    /// reported or a majority of clocks agrees.
    fn can_ignore_missing_reports(&self, members: &Membership) -> bool {
        members
            .voters()
            .iter()
            .all(|voter| self.wall_of(*voter).is_some())
            || agreed(members, |voter| self.wall_of(voter)).is_some()
    }

    /// Returns whether log time is known, because enough voters have reported or the time for
    /// responses has passed.
    pub(crate) fn is_known(&self, now: Time) -> bool {
        self.has_enough_reports || self.is_settled(now)
    }

    /// Returns whether each of `voters` has responded with a short round trip, so that another poll
    /// would add nothing yet.
    pub(crate) fn has_accurate_reports(&self, mut voters: impl Iterator<Item = NodeId>) -> bool {
        voters.all(|voter| {
            self.others
                .get(&voter)
                .is_some_and(ClockOffsets::is_accurate)
        })
    }

    /// Returns whether log time has settled. From then on it is only corrected.
    pub(crate) fn is_settled(&self, now: Time) -> bool {
        self.settles_at.is_some_and(|settles_at| now >= settles_at)
    }

    /// Compares this member's wall clock and `other`'s wall clock with the median. Returns `None`
    /// while too few voters have reported to determine which clock is wrong.
    pub(crate) fn skews(
        &mut self,
        now: Time,
        wall: LogTime,
        members: &Membership,
        other: NodeId,
    ) -> Option<Skews> {
        self.wall = Offset::of(wall, now);
        let median = self.median_wall(now, members).offset;
        let reported = members
            .voters()
            .iter()
            .filter(|voter| self.wall_of(**voter).is_some())
            .count();
        if reported < COMPARED_CLOCKS_MIN || !members.is_voter(other) {
            return None;
        }
        Some(Skews {
            own_ms: self.wall.ahead_of(median) / 1000,
            peer_ms: self.wall_of(other)?.ahead_of(median) / 1000,
        })
    }

    /// Returns the smallest skew of this member's wall clock that the reports allow. A late report
    /// does not show when the peer read its clock, because either process may have been paused.
    pub(crate) fn own_skew_min(&self, now: Time, members: &Membership) -> Duration {
        let closest = |voter| {
            if voter == self.node {
                Some(self.wall)
            } else {
                Some(self.others.get(&voter)?.wall_closest_to(self.wall))
            }
        };
        let median = self.median_of_walls(now, members, closest).offset;
        Duration::from_micros(self.wall.ahead_of(median).unsigned_abs())
    }

    fn wall_of(&self, node: NodeId) -> Option<Offset> {
        if node == self.node {
            Some(self.wall)
        } else {
            Some(self.others.get(&node)?.wall)
        }
    }

    /// Returns the median of the voters' wall clocks that have been set.
    fn median_wall(&self, now: Time, members: &Membership) -> Median {
        self.median_of_walls(now, members, |voter| self.wall_of(voter))
    }

    /// Returns the median like [`median_wall`](Self::median_wall), of the clocks that `wall_of`
    /// returns.
    fn median_of_walls(
        &self,
        now: Time,
        members: &Membership,
        wall_of: impl Fn(NodeId) -> Option<Offset>,
    ) -> Median {
        let is_set = |wall: &Offset| wall.time_at(now).0 >= EARLIEST_VALID_MS;
        let offset_of = |voter| wall_of(voter).filter(is_set);
        // A time that a majority agrees on is correct, whichever voter is missing. As a last
        // resort, use the local clock.
        let is_missing = members
            .voters()
            .iter()
            .any(|voter| offset_of(*voter).is_none());
        if is_missing && let Some(offset) = agreed(members, offset_of) {
            return Median {
                offset,
                is_majority: true,
            };
        }
        median(members, offset_of).unwrap_or(Median {
            offset: self.wall,
            is_majority: false,
        })
    }

    /// Returns the median log time of the voters whose log time is based on a majority of clocks.
    fn median_log_time(&self, now: Time, members: &Membership) -> Option<Median> {
        let own = if self.is_majority_based && self.is_settled(now) {
            self.log
        } else {
            None
        };
        let offset_of = |voter| {
            if voter == self.node {
                own
            } else {
                self.others.get(&voter)?.log
            }
        };
        median(members, offset_of)
    }
}

/// Returns the offset that a majority of the voters reports within [`AGREEMENT_MICROS`], if there
/// is one.
fn agreed(members: &Membership, offset_of: impl Fn(NodeId) -> Option<Offset>) -> Option<Offset> {
    let mut reported: Vec<Offset> = members
        .voters()
        .iter()
        .filter_map(|voter| offset_of(*voter))
        .collect();
    reported.sort_unstable();
    let agrees = |first: Offset, reported: Offset| {
        reported >= first && reported.ahead_of(first) <= AGREEMENT_MICROS
    };
    let first = *reported.iter().find(|first| {
        members
            .quorum_holds(|node| offset_of(node).is_some_and(|reported| agrees(**first, reported)))
    })?;
    reported.retain(|reported| agrees(first, *reported));
    reported.get((reported.len() - 1) / 2).copied()
}

/// Returns the median of the voters' reports, or `None` without a report. If reports are missing, a
/// lower value is chosen. So the result is never ahead of all correct clocks, as long as a majority
/// of all clocks is correct.
fn median(members: &Membership, offset_of: impl Fn(NodeId) -> Option<Offset>) -> Option<Median> {
    let mut reported: Vec<Offset> = members
        .voters()
        .iter()
        .filter_map(|voter| offset_of(*voter))
        .collect();
    reported.sort_unstable();
    let last = reported.len().checked_sub(1)?;
    let wrong_max = (members.voters().len() - 1) / 2;
    let position = (last / 2).min(last.saturating_sub(wrong_max));
    Some(Median {
        offset: *reported.get(position)?,
        is_majority: members.quorum_holds(|node| offset_of(node).is_some()),
    })
}

#[cfg(test)]
mod tests;
