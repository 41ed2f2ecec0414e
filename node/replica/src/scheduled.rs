//! [`Scheduled`]: the entries that a node proposes on behalf of its applier. There are two kinds:
//!
//! * The timer is a command that the state machine wants applied at a given log time. It fires when
//!   an entry with that command is applied.
//! * The announcement is an entry that records this node's labels, such as its zone, in the log.
//!
//! A proposal may be lost, so the node repeats both kinds until the applier withdraws them.

use std::time::Duration;

use quorate_consensus_api::health::Condition;
use quorate_consensus_api::{Engine, Index, Membership, Role, Time};

use crate::context::{Context, Serving};
use crate::control_entry::{Announcement, PendingTimer};
use crate::health::timer::TimerWatch;
use crate::log_time::LogClock;
use crate::members::versions::Versions;
use crate::requests::Requests;
use crate::requests::proposals::InternalProposal;

/// The proposals that the applier has asked for. They are repeated until the applier withdraws
/// them, and the applier skips duplicates.
#[derive(Default, Debug)]
pub(crate) struct Scheduled {
    /// Set while the state machine has a timer, or this node has to announce its labels.
    schedule: Option<Box<Schedule>>,
}

/// The timer and the announcement, of which at least one is set.
#[derive(Debug)]
struct Schedule {
    /// The state machine's earliest timer.
    timer: Option<PendingTimer>,
    /// The earliest time at which the timer is proposed again.
    timer_retry_at: Time,
    /// The time at which this node saw the previous timer fire, or the first timer appear.
    timer_since: Time,
    timer_watch: TimerWatch,
    /// This node's labels, until the log has them.
    announcement: Option<Announcement>,
    /// The time at which `announcement` is proposed next. [`Time::MAX`] without an announcement.
    announce_at: Time,
}

impl Default for Schedule {
    fn default() -> Self {
        Self {
            timer: None,
            timer_retry_at: Time::ZERO,
            timer_since: Time::ZERO,
            timer_watch: TimerWatch::default(),
            announcement: None,
            announce_at: Time::MAX,
        }
    }
}

impl Scheduled {
    pub(crate) const fn is_empty(&self) -> bool {
        self.schedule.is_none()
    }

    /// Sets the state machine's earliest timer.
    pub(crate) fn set_timer<P, R>(
        &mut self,
        timer: Option<PendingTimer>,
        log_clock: &LogClock,
        requests: &mut Requests<P, R>,
        cx: &mut Context,
    ) {
        self.watch_timer(timer.as_ref(), log_clock, cx);
        let schedule = self.schedule.get_or_insert_default();
        let last_fired =
            |timer: &Option<PendingTimer>| timer.as_ref().map(|timer| timer.last_fired);
        if last_fired(&timer) != last_fired(&schedule.timer) {
            schedule.timer_retry_at = Time::ZERO;
            schedule.timer_since = cx.now;
        }
        schedule.timer = timer;
        if schedule.timer.is_none() {
            requests.proposals.cancel_internal(InternalProposal::Timer);
        }
        self.drop_empty_schedule();
    }

    /// Records that `timer` replaces the earliest timer, and warns once if it fires in a loop.
    fn watch_timer(
        &mut self,
        timer: Option<&PendingTimer>,
        log_clock: &LogClock,
        cx: &mut Context,
    ) {
        let now = cx.now;
        let log_time = log_clock.log_time(now);
        let config = &cx.config;
        let schedule = self.schedule.get_or_insert_default();
        let watch = &mut schedule.timer_watch;
        let was_loop = watch.is_loop(config);
        watch.record(now, log_time, schedule.timer.as_ref(), timer, config);
        if !was_loop && let Some(condition) = watch.condition(now, config) {
            cx.warn(condition.cause);
        }
    }

    /// Returns the condition of a timer that fires in a loop.
    pub(crate) fn timer_loop(&self, now: Time, cx: &Context) -> Option<Condition> {
        let schedule = self.schedule.as_deref()?;
        schedule.timer_watch.condition(now, &cx.config)
    }

    /// Returns the time by which the earliest timer is overdue.
    pub(crate) fn timer_overdue(&self, now: Time, log_clock: &LogClock) -> Duration {
        self.schedule.as_deref().map_or(Duration::ZERO, |schedule| {
            let timer = schedule.timer.as_ref();
            schedule
                .timer_watch
                .overdue(now, log_clock.log_time(now), timer)
        })
    }

    /// Sets the announcement of its labels that this node has to propose. `None` withdraws it.
    pub(crate) fn set_announcement<P, R>(
        &mut self,
        announcement: Option<Announcement>,
        requests: &mut Requests<P, R>,
    ) {
        let schedule = self.schedule.get_or_insert_default();
        schedule.announce_at = if announcement.is_some() {
            Time::ZERO
        } else {
            Time::MAX
        };
        schedule.announcement = announcement;
        requests.proposals.cancel_internal(InternalProposal::Labels);
        self.drop_empty_schedule();
    }

    /// Frees the schedule if it is empty, so that the replica skips it when it advances.
    fn drop_empty_schedule(&mut self) {
        self.schedule
            .take_if(|schedule| schedule.timer.is_none() && schedule.announcement.is_none());
    }

    /// Returns the time at which [`propose`](Self::propose) has work.
    pub(crate) fn deadline(
        &self,
        engine: &impl Engine,
        log_clock: &LogClock,
        cx: &Context,
    ) -> Time {
        let Some(schedule) = self.schedule.as_deref() else {
            return Time::MAX;
        };
        let timer_at = schedule.timer_at(engine.membership(), log_clock, cx);
        if cx.engine_status.leader.is_some() {
            timer_at.min(schedule.announce_at)
        } else {
            timer_at
        }
    }

    /// Queues the proposals that are due. A quiescent group wakes for them, as for any proposal.
    pub(crate) fn propose<P, R>(
        &mut self,
        applied: Index,
        effective: &Membership,
        versions: &Versions,
        log_clock: &LogClock,
        requests: &mut Requests<P, R>,
        cx: &mut Context,
    ) {
        let now = cx.now;
        let Some(schedule) = &mut self.schedule else {
            return;
        };
        let is_timer_due = schedule.timer_at(effective, log_clock, cx) <= now;
        let retry_at = now + cx.config.election_timeout_min;
        if is_timer_due && let Some(timer) = &schedule.timer {
            schedule.timer_retry_at = retry_at;
            let bytes_max = cx.config.command_bytes_max;
            match &timer.command {
                Err(cause) => cx.warn(format!("a timer cannot fire: its command cannot be encoded: {cause}")),
                Ok(command) if command.len() > bytes_max => cx.warn(format!(
                    "a timer cannot fire: its command has {} bytes, and command_bytes_max is {bytes_max}",
                    command.len()
                )),
                Ok(command)
                    if !versions.schemas.is_known_to_all(command, effective, cx) =>
                {
                    cx.warn(
                        "a timer cannot fire: a member does not know its command; upgrade that member".to_owned(),
                    );
                }
                Ok(_) => {
                    if let Some(body) = timer.entry_body(applied) {
                        requests.proposals.push_internal(now, InternalProposal::Timer, body);
                    }
                }
            }
        }
        if schedule.announce_at <= now && cx.engine_status.leader.is_some() {
            schedule.announce_at = retry_at;
            if let Some(announcement) = &schedule.announcement
                && let Some(body) = announcement.entry_body()
            {
                requests
                    .proposals
                    .push_internal(now, InternalProposal::Labels, body);
            }
        }
    }
}

impl Schedule {
    /// Returns the time at which this node proposes the timer.
    ///
    /// The leader proposes it. With a leaderless engine, each voter waits an election timeout
    /// longer than the voter before it, also for a timer that is already overdue when it appears.
    fn timer_at(&self, effective: &Membership, log_clock: &LogClock, cx: &Context) -> Time {
        // The timer comes from the state, which may be wrong.
        let Some(timer) = self.timer.as_ref().filter(|_| cx.serving == Serving::Yes) else {
            return Time::MAX;
        };
        let Some(position) = position_among_proposers(effective, cx) else {
            return Time::MAX;
        };
        let now = cx.now;
        let Some(log_time) = log_clock.log_time(now) else {
            // Log time is unknown for a moment after startup.
            return now + cx.config.heartbeat;
        };
        let delay = cx
            .config
            .election_timeout_min
            .saturating_mul(position as u32);
        // The timer is due at a log time, and the result is a monotonic time.
        let delayed_due = Duration::from_millis(timer.due.0).saturating_add(delay);
        let due_at = now + delayed_due.saturating_sub(Duration::from_millis(log_time.0));
        let not_before = self.timer_retry_at.max(self.timer_since + delay);
        due_at.max(not_before)
    }
}

/// Returns the number of members that propose a timer before this node does, or `None` if this
/// node proposes no timers.
fn position_among_proposers(effective: &Membership, cx: &Context) -> Option<usize> {
    match cx.engine_status.role {
        Role::Leader => Some(0),
        Role::Peer => {
            let voters = effective.voters();
            voters.iter().position(|voter| *voter == cx.identity.node)
        }
        _ => None,
    }
}
