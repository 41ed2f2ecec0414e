//! [`Timekeeper`]: log time, by which sessions and keys expire.
//!
//! No single clock is trusted, this member's own no more than another's:
//!
//! * **The median clock counts.** Members tell each other what their wall clocks show. One that is wrong, by an hour or by ten years,
//!   changes nothing as long as a majority is right.
//! * **Time advances evenly.** Between two looks at the wall clocks a member counts by its monotonic clock. Where they differ, log time
//!   runs a tenth faster or slower until it agrees. So a timeout of ten minutes takes nine to eleven, whatever wall clocks do.
//! * **A member that starts takes over the time of the running ones.** If none ran, as after a power failure, it takes the median clock.
//! * **A day is too much to wait for.** If the median clock is that far ahead, as on a machine whose clock was set only after its start,
//!   log time follows at once. It never goes back: it runs slower instead.
//!
//! It has no clock of its own: its callers say what clocks show.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus_api::mutation::mutated;
use consensus_api::{LogTime, Membership, NodeId, Time};

use crate::message::peer_message::ClockReading;

/// While log time is corrected, it runs faster or slower than the monotonic clock by one part in so many.
const CORRECTION: i64 = 10;
/// Time between two corrections. Looking at all clocks for every entry would cost too much.
const STEP: Duration = Duration::from_millis(100);
/// Log time agrees with the wall clocks if it is no further from them, in microseconds.
const MOMENT: i64 = 1_000_000;
/// A member whose log time is further than this from that of a majority, in microseconds, takes theirs. A smaller difference may only
/// mean that their reports are old, and log time was corrected since.
const ASTRAY: i64 = 30 * 1_000_000;
/// The longest round trip whose midpoint is a good estimate of when the other member read its clock.
const PROMPT: Duration = Duration::from_secs(1);
/// Clocks agree if they are no further apart, in microseconds.
const AGREED: i64 = 10 * 1_000_000;
/// Log time that is so far behind, in microseconds, is not corrected but set.
const TOO_FAR_BEHIND: i64 = 24 * 3600 * 1_000_000;
/// A clock that shows an earlier time, in milliseconds, was never set since its machine started: 2020 began then.
const SET_SINCE: u64 = 1_577_836_800_000;

/// A clock, as its offset from this member's monotonic clock in microseconds. The offset is constant while both run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
struct Offset(i64);

impl Offset {
    fn of(shown: LogTime, now: Time) -> Self {
        let shown = i64::try_from(shown.0).unwrap_or(i64::MAX).saturating_mul(1000);
        Self(shown.saturating_sub(micros(now)))
    }

    fn shows(self, now: Time) -> LogTime {
        LogTime(u64::try_from(self.0.saturating_add(micros(now)) / 1000).unwrap_or_default())
    }

    /// When the clock shows this.
    fn when(self, shown: LogTime) -> Time {
        let shown = i64::try_from(shown.0).unwrap_or(i64::MAX).saturating_mul(1000);
        Time(u64::try_from(shown.saturating_sub(self.0)).unwrap_or_default().saturating_mul(1000))
    }

    const fn ahead_of(self, other: Self) -> i64 {
        self.0.saturating_sub(other.0)
    }
}

fn micros(time: Time) -> i64 {
    i64::try_from(time.0 / 1000).unwrap_or(i64::MAX)
}

/// What another member has reported of its clocks.
#[derive(Clone, Copy, Debug)]
struct ClockOffsets {
    wall: Option<Offset>,
    log: Option<Offset>,
    /// The answer came without delay, so the offsets are accurate.
    is_prompt: bool,
}

/// What time it is in the log, by the clocks of all voters. See the top of this file.
#[derive(Default, Debug)]
pub(crate) struct Timekeeper {
    node: NodeId,
    /// When log time settles: some time after a majority was heard. Until then every report sets it anew.
    settles: Option<Time>,
    wall: Offset,
    others: BTreeMap<NodeId, ClockOffsets>,
    /// Log time of this member; `None` until a majority of voters has reported.
    log: Option<Offset>,
    /// Whether `log` rests on a majority of clocks.
    is_sure: bool,
    /// Whether the voters not heard yet can change nothing.
    has_heard_enough: bool,
    corrected: Time,
    /// A report has come that sets log time anew.
    has_news: bool,
    /// The newest time in the log. Log time never falls behind it.
    newest: LogTime,
}

impl Timekeeper {
    /// The current log time; `None` until a majority of voters was heard.
    pub(crate) fn time(&self, now: Time) -> Option<LogTime> {
        let mut log = self.log;
        if mutated("node/own-clock-believed") {
            log = log.and(Some(self.wall));
        }
        log.map(|log| log.shows(now).max(self.newest))
    }

    /// What this member reports of its own clocks.
    pub(crate) fn reading(&self, now: Time, wall: LogTime) -> ClockReading {
        let is_sure = self.is_sure && self.is_settled(now);
        ClockReading { wall: Some(wall), log: self.time(now).filter(|_| is_sure) }
    }

    /// Another member has reported its clocks, in answer to a question of time `asked`.
    pub(crate) fn hear(&mut self, from: NodeId, asked: Time, now: Time, reading: ClockReading) {
        let known = self.others.get(&from).and_then(|told| told.wall).zip(reading.wall);
        let took = now.since(asked);
        let then = match known {
            _ if took <= PROMPT => asked + took / 2,
            // One of the two processes was paused. The other's wall clock, compared with its earlier report, shows when it answered.
            Some((before, wall)) => before.when(wall).max(asked).min(now),
            None => now,
        };
        self.has_news |= !self.is_settled(now);
        let offset = |shown| Offset::of(shown, then);
        let (wall, log) = (reading.wall.map(offset), reading.log.map(offset));
        self.others.insert(from, ClockOffsets { wall, log, is_prompt: took <= PROMPT });
    }

    /// The log or a snapshot holds an entry of that time.
    pub(crate) fn passes(&mut self, now: Time, time: LogTime) {
        if time > self.newest {
            self.newest = time;
            self.log = self.log.max(self.log.map(|_| Offset::of(time, now)));
        }
    }

    /// Advances log time, and corrects it towards the voters' wall clocks. `node` is this member. Log time settles `patience` after a
    /// majority was heard, which should be over before any member leads.
    pub(crate) fn advance(
        &mut self,
        (now, wall): (Time, LogTime),
        members: &Membership,
        node: NodeId,
        patience: Duration,
    ) {
        self.node = node;
        if self.log.is_none() || now >= self.corrected + STEP || self.has_news {
            self.correct((now, wall), members, patience);
        }
    }

    #[cold]
    fn correct(&mut self, (now, wall): (Time, LogTime), members: &Membership, patience: Duration) {
        let passed = now.since(self.corrected);
        (self.corrected, self.has_news) = (now, false);
        self.wall = Offset::of(wall, now);
        self.others.retain(|node, _| members.contains(*node));
        let (middle, is_majority) = self.middle_wall(now, members);
        let (common, all_go_by_it) = self.common(now, members);
        let newest = Offset::of(self.newest, now);
        let Some(log) = self.log.filter(|_| self.is_settled(now)) else {
            if members.quorum_holds(|node| node == self.node || self.others.contains_key(&node)) {
                let settles = now + patience;
                self.settles = Some(self.settles.map_or(settles, |before| before.min(settles)));
                self.is_sure = is_majority || common.is_some();
                self.has_heard_enough = self.can_miss_others(members) || all_go_by_it;
                self.log = Some(common.unwrap_or(middle).max(newest));
            }
            return;
        };
        let behind = middle.ahead_of(log);
        // This member's monotonic clock was stopped, as on a suspended machine, or it set its log time before it knew enough.
        let is_astray = |common: &Offset| common.ahead_of(log).saturating_abs() > ASTRAY;
        let corrected = if let Some(common) = common.filter(is_astray).filter(|_| all_go_by_it) {
            common
        } else if behind >= TOO_FAR_BEHIND {
            middle
        } else {
            let most = micros(Time::ZERO + passed) / CORRECTION;
            Offset(log.0.saturating_add(behind.clamp(-most, most)))
        };
        self.log = Some(corrected.max(newest));
        self.is_sure |= is_majority && behind.saturating_abs() < MOMENT;
    }

    /// Whether the missing voters can change nothing: a majority of wall clocks agrees, or all were heard. Members of the first release
    /// report no clocks, so with one of them there is nothing to wait for either.
    fn can_miss_others(&self, members: &Membership) -> bool {
        self.others.values().any(|told| told.wall.is_none())
            || members.voters().iter().all(|voter| self.wall_of(*voter).is_some())
            || agreed(members, |voter| self.wall_of(voter)).is_some()
    }

    /// Whether log time is known: the other voters were heard, or had time to answer.
    pub(crate) fn is_known(&self, now: Time) -> bool {
        self.has_heard_enough || self.is_settled(now)
    }

    /// Whether another report of these voters would add nothing yet: each has answered without delay.
    pub(crate) fn has_prompt_reports(&self, mut voters: impl Iterator<Item = NodeId>) -> bool {
        voters.all(|voter| self.others.get(&voter).is_some_and(|report| report.is_prompt))
    }

    /// Whether log time has settled, and is only corrected from now on.
    pub(crate) fn is_settled(&self, now: Time) -> bool {
        self.settles.is_some_and(|settles| now >= settles)
    }

    /// How far the wall clocks of this member and of another voter are ahead of the median (negative: behind it), in milliseconds. `None`
    /// while too few voters have reported theirs to tell whose is wrong.
    pub(crate) fn errors(
        &mut self,
        (now, wall): (Time, LogTime),
        members: &Membership,
        other: NodeId,
    ) -> Option<(i64, i64)> {
        self.wall = Offset::of(wall, now);
        let middle = self.middle_wall(now, members).0;
        let told = members.voters().iter().filter(|voter| self.wall_of(**voter).is_some()).count();
        let others = self.wall_of(other).filter(|_| told >= 3 && members.is_voter(other))?;
        Some((self.wall.ahead_of(middle) / 1000, others.ahead_of(middle) / 1000))
    }

    fn wall_of(&self, node: NodeId) -> Option<Offset> {
        if node == self.node { Some(self.wall) } else { self.others.get(&node)?.wall }
    }

    /// The median of the voters' wall clocks, and whether a majority of them has reported one.
    fn middle_wall(&self, now: Time, members: &Membership) -> (Offset, bool) {
        let is_set = |wall: &Offset| wall.shows(now).0 >= SET_SINCE;
        let of = |voter| self.wall_of(voter).filter(is_set);
        // What a majority agrees on is right, whichever voter is missing. Any time is better than none.
        let is_missing = members.voters().iter().any(|voter| of(*voter).is_none());
        let agreed = if is_missing { agreed(members, of) } else { None };
        agreed.map(|agreed| (agreed, true)).or_else(|| middle(members, of)).unwrap_or((self.wall, false))
    }

    /// The log time of the voters that are sure of theirs, and whether they are a majority.
    fn common(&self, now: Time, members: &Membership) -> (Option<Offset>, bool) {
        let own = self.log.filter(|_| self.is_sure && self.is_settled(now));
        let of = |voter| if voter == self.node { own } else { self.others.get(&voter)?.log };
        middle(members, of).map_or((None, false), |(common, is_majority)| (Some(common), is_majority))
    }
}

/// What a majority of the voters reports, within [`AGREED`].
fn agreed(members: &Membership, of: impl Fn(NodeId) -> Option<Offset>) -> Option<Offset> {
    let mut told: Vec<Offset> = members.voters().iter().filter_map(|voter| of(*voter)).collect();
    told.sort_unstable();
    let agrees = |first: Offset, told: Offset| told >= first && told.ahead_of(first) <= AGREED;
    let first = *told
        .iter()
        .find(|first| members.quorum_holds(|node| of(node).is_some_and(|told| agrees(**first, told))))?;
    told.retain(|told| agrees(first, *told));
    told.get((told.len() - 1) / 2).copied()
}

/// The median of the voters' reports, and whether a majority has reported. With some missing it is a lower one, so that it is never ahead
/// of all correct clocks, as long as a majority of all is correct.
fn middle(members: &Membership, of: impl Fn(NodeId) -> Option<Offset>) -> Option<(Offset, bool)> {
    let mut told: Vec<Offset> = members.voters().iter().filter_map(|voter| of(*voter)).collect();
    told.sort_unstable();
    let last = told.len().checked_sub(1)?;
    let wrong_max = (members.voters().len() - 1) / 2;
    let middle = *told.get((last / 2).min(last.saturating_sub(wrong_max)))?;
    Some((middle, members.quorum_holds(|node| of(node).is_some())))
}

#[cfg(test)]
mod tests;
