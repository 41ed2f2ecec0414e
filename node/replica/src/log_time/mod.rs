//! [`LogClock`]: polls the voters' clocks for the [`Timekeeper`], detects local clock skew, and
//! advances log time in an idle cluster.
//!
//! A *time tick* is an entry that only advances log time.

mod clock_record;
mod timekeeper;

use std::time::Duration;

use quorate_consensus_api::{
    Engine, Entry, EntryKind, Generation, LogTime, Membership, NodeId, Role, Time, record,
};
use quorate_retry::Backoff;

pub use self::clock_record::ClockRecord;
use crate::context::Context;
use crate::format::reserved_sessions::time_tick_payload;
use crate::log_time::clock_record::ClockRecorder;
use crate::log_time::timekeeper::{Skews, Timekeeper};
use crate::message::peer_message::{ClockMessage, PeerMessage};

/// Interval between polls of the voters' clocks, in heartbeats.
const POLL_HEARTBEATS: u32 = 20;
/// Time in heartbeats after which a voter of a leaderless engine proposes the clock records in
/// place of a silent voter.
const SILENCE_HEARTBEATS: u32 = 2 * POLL_HEARTBEATS;
/// Idle time in milliseconds before the leader writes the first time tick. Expired sessions are
/// removed only when an entry is applied. The interval doubles with each tick, so no session is
/// kept for more than twice its idle timeout.
const FIRST_TICK_MS: u64 = 60_000;
/// Interval in milliseconds at which time ticks stop. All sessions have expired by then, because
/// the longest idle timeout is one week.
const TICK_INTERVAL_MAX_MS: u64 = 14 * 24 * 3_600_000;
/// Backoff between leadership transfers of a leader with a skewed clock, in multiples of
/// `election_timeout_max`.
const TRANSFER_BACKOFF: Backoff<u32> = Backoff::new(10, 10_240);
/// Maximum difference in milliseconds from the leader's log time at which a forwarded entry keeps
/// its proposer's time.
const ENTRY_TIME_TOLERANCE_MS: u64 = 1_000;

/// This member's source of log time, with the timers for clock polls and time ticks.
#[derive(Default, Debug)]
pub(crate) struct LogClock {
    timekeeper: Timekeeper,
    /// The time of the next poll of the voters' clocks.
    query_at: Time,
    /// The last generation in which this member polled the clocks.
    polled_in: Generation,
    /// Set while this member's wall clock is skewed.
    skew: Option<Skew>,
    idle: IdlePeriod,
    recorder: ClockRecorder,
    /// The time until which a voter with a lower ID counts as running.
    preceded_until: Time,
}

/// The period without client writes, which determines when a time tick is due.
#[derive(Clone, Copy, Default, Debug)]
struct IdlePeriod {
    /// The log time of the last client write.
    since: LogTime,
    /// Milliseconds after `since` at which the next time tick is due.
    wait_ms: u64,
    /// Whether sessions may exist. Without sessions, no time tick is needed.
    has_sessions: bool,
}

/// The leadership transfers of a member with a skewed wall clock. The member transfers leadership
/// once. If it is elected again it stays the leader, because log time does not follow its clock.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct Skew {
    /// Number of transfer attempts. Writes stall during an attempt, so the backoff grows.
    attempts: u32,
    /// The earliest time of the next attempt.
    transfer_at: Time,
    /// Whether this member has lost leadership after an attempt.
    has_transferred: bool,
}

impl LogClock {
    /// Returns the log time, based on a majority of clocks. Returns `None` after startup, while
    /// responses that could change it are outstanding.
    pub(crate) fn log_time(&self, now: Time) -> Option<LogTime> {
        if !self.timekeeper.is_known(now) {
            return None;
        }
        self.timekeeper.time(now)
    }

    /// Returns the milliseconds by which log time is ahead of a majority's wall clocks, if known.
    pub(crate) fn ahead_ms(&self) -> Option<i64> {
        self.timekeeper.ahead_ms()
    }

    /// Returns the clock record that this member should propose. Only one member proposes records,
    /// because the members notice a step at different times.
    #[inline]
    pub(crate) fn take_due_record(
        &mut self,
        has_queued: bool,
        cx: &Context,
    ) -> Option<ClockRecord> {
        let status = &cx.engine_status;
        let is_first_peer = status.role == Role::Peer && cx.now >= self.preceded_until;
        if !cx.leads() && !is_first_peer {
            return None;
        }
        let log = self.log_time(cx.now)?;
        let wall = LogTime(log.0.saturating_sub_signed(self.ahead_ms()?));
        let last_index = if has_queued {
            status.last.next()
        } else {
            status.last
        };
        self.recorder
            .take_due(cx.now, ClockRecord { log, wall }, last_index)
    }

    /// Returns whether this member's wall clock is skewed.
    pub(crate) const fn is_skewed(&self) -> bool {
        self.skew.is_some()
    }

    /// Records that an entry or a snapshot has the log time `time`.
    pub(crate) fn observe(&mut self, now: Time, time: LogTime) {
        self.timekeeper.observe(now, time);
    }

    /// Advances log time, and polls the other voters' clocks when due. Log time settles `timeout`
    /// after a majority has responded. Returns whether this node should propose a time tick.
    #[inline]
    fn exchange(
        &mut self,
        members: &Membership,
        timeout: Duration,
        may_have_sessions: bool,
        cx: &mut Context,
    ) -> bool {
        self.timekeeper
            .advance(cx.now, cx.wall, members, cx.identity.node, timeout);
        let is_new_leader = cx.leads() && self.polled_in < cx.engine_status.generation;
        if cx.now < self.query_at && !is_new_leader {
            return false;
        }
        self.poll(members, cx);
        self.is_time_tick_due(members, may_have_sessions, cx)
    }

    /// Sends a clock query to all other voters, and schedules the next poll.
    #[cold]
    fn poll(&mut self, members: &Membership, cx: &mut Context) {
        let node = cx.identity.node;
        let incarnation = cx.identity.incarnation;
        self.polled_in = cx.engine_status.generation;
        let others = members
            .voters()
            .iter()
            .copied()
            .filter(|voter| *voter != node);
        let has_all_reports = self.timekeeper.is_settled(cx.now)
            || self.timekeeper.has_accurate_reports(others.clone());
        self.query_at =
            cx.now + cx.config.heartbeat * if has_all_reports { POLL_HEARTBEATS } else { 1 };
        for voter in others {
            cx.send(
                voter,
                PeerMessage::Clocks(ClockMessage::Query {
                    incarnation,
                    asked: cx.now,
                }),
            );
        }
    }

    /// Records an entry that is dispatched to the state machine.
    pub(crate) fn observe_entry(&mut self, now: Time, entry: &Entry) {
        self.observe(now, entry.time);
        if time_tick_payload(entry).is_some() {
            if let Some(record) = ClockRecord::in_entry(entry) {
                return self.recorder.observe(entry.index, record);
            }
            self.idle.wait_ms = entry.time.millis_since(self.idle.since).saturating_mul(2);
        } else if entry.kind.has_commands() {
            let has_sessions = self.idle.has_sessions || entry.kind == EntryKind::Sessions;
            self.idle = IdlePeriod {
                since: entry.time,
                wait_ms: FIRST_TICK_MS,
                has_sessions,
            };
        }
    }

    /// Returns whether this node should propose a time tick. Sessions expire by log time, which
    /// only entries advance. So without client writes, the leader or the first voter proposes ticks
    /// at growing intervals.
    #[cold]
    fn is_time_tick_due(
        &mut self,
        members: &Membership,
        may_have_sessions: bool,
        cx: &Context,
    ) -> bool {
        let Some(time) = self.log_time(cx.now) else {
            return false;
        };
        let is_first_voter = || members.voters().first() == Some(&cx.identity.node);
        let is_proposer = cx.leads() || cx.engine_status.role == Role::Peer && is_first_voter();
        let idle = &mut self.idle;
        if idle.since == LogTime::ZERO {
            *idle = IdlePeriod {
                since: time,
                wait_ms: FIRST_TICK_MS,
                has_sessions: may_have_sessions,
            };
        }
        let is_needed = idle.has_sessions && idle.wait_ms <= TICK_INTERVAL_MAX_MS;
        let is_due = is_proposer && is_needed && time.millis_since(idle.since) >= idle.wait_ms;
        if is_due {
            idle.wait_ms = idle.wait_ms.saturating_mul(2);
        }
        is_due
    }

    /// Handles a clock query or reading. Returns whether leadership should be transferred to the
    /// sender, because the sender's clock is correct and this node's clock is skewed. Returns
    /// `false` unless `can_transfer` is set.
    pub(crate) fn handle_message(
        &mut self,
        from: NodeId,
        message: ClockMessage,
        members: &Membership,
        can_transfer: bool,
        cx: &mut Context,
    ) -> bool {
        match message {
            ClockMessage::Query { incarnation, asked } => {
                let reading = self.timekeeper.reading(cx.now, cx.wall);
                cx.send(
                    from,
                    PeerMessage::Clocks(ClockMessage::Reading {
                        incarnation,
                        asked,
                        reading,
                    }),
                );
                false
            }
            // The query came from an earlier incarnation, which had another monotonic clock.
            ClockMessage::Reading {
                incarnation, asked, ..
            } if incarnation != cx.identity.incarnation || asked > cx.now => false,
            ClockMessage::Reading { asked, reading, .. } => {
                self.timekeeper.record_reading(from, asked, cx.now, reading);
                if from < cx.identity.node {
                    self.preceded_until = cx.now + cx.config.heartbeat * SILENCE_HEARTBEATS;
                }
                let skews = self.timekeeper.skews(cx.now, cx.wall, members, from);
                let is_peer_correct = self.check_own_skew(skews, members, cx);
                is_peer_correct && self.is_transfer_due(can_transfer, cx)
            }
        }
    }

    /// Warns when this member's wall clock becomes skewed or correct again. Returns whether the
    /// peer's clock is correct.
    fn check_own_skew(
        &mut self,
        skews: Option<Skews>,
        members: &Membership,
        cx: &mut Context,
    ) -> bool {
        let Some(Skews { own_ms, peer_ms }) = skews else {
            return false;
        };
        let skew = Duration::from_millis(own_ms.unsigned_abs());
        let skew_max = cx.config.clock_ahead_max;
        match self.skew {
            None if skew > skew_max && self.timekeeper.own_skew_min(cx.now, members) > skew_max => {
                let seconds = skew.as_secs();
                let direction = if own_ms > 0 { "ahead of" } else { "behind" };
                cx.warn(format!(
                    "this node's wall clock is {seconds} s {direction} those of the other members; set it right, \
                     and see that it is kept so (NTP). Log time follows the other members' clocks"
                ));
                self.skew = Some(Skew::default());
            }
            Some(_) if skew <= skew_max / 2 => {
                cx.warn(
                    "this node's wall clock agrees with those of the other members again"
                        .to_owned(),
                );
                self.skew = None;
            }
            _ => {}
        }
        Duration::from_millis(peer_ms.unsigned_abs()) <= skew_max / 2
    }

    /// Returns whether this node is a leader with a skewed clock whose transfer backoff has passed.
    /// If so, starts the next backoff.
    fn is_transfer_due(&mut self, can_transfer: bool, cx: &Context) -> bool {
        let Some(skew) = self.skew.as_mut().filter(|skew| !skew.has_transferred) else {
            return false;
        };
        if !cx.leads() {
            skew.has_transferred = skew.attempts > 0;
            return false;
        }
        let is_due = can_transfer && cx.now >= skew.transfer_at;
        if is_due {
            let backoff = TRANSFER_BACKOFF.delay(skew.attempts);
            skew.transfer_at = cx.now + cx.config.election_timeout_max.saturating_mul(backoff);
            skew.attempts = skew.attempts.saturating_add(1);
        }
        is_due
    }

    /// Advances log time, and queries the other voters' clocks when due. Returns whether this node
    /// should propose a time tick.
    #[inline]
    pub(crate) fn advance<E: Engine>(
        &mut self,
        engine: &E,
        may_have_sessions: bool,
        cx: &mut Context,
    ) -> bool {
        let timing = cx.config.timing();
        // A leaderless engine has no election to wait for first, so the other voters get more time
        // to respond.
        let timeout = if E::CAPABILITIES.leader {
            timing.election_timeout_min
        } else {
            timing.election_timeout_max * 2
        };
        let members = engine.membership();
        self.exchange(members, timeout, may_have_sessions, cx)
    }
}

/// Returns `entry` with its time set to `time`, unless its own time is close enough.
pub(crate) fn with_log_time(mut entry: Entry, time: LogTime) -> Entry {
    if entry.time.0.abs_diff(time.0) > ENTRY_TIME_TOLERANCE_MS {
        entry.time = time;
        entry.checksum = record::checksum(&entry);
    }
    entry
}
