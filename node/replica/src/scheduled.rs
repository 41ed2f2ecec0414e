//! [`Scheduled`]: the entries that a node proposes on behalf of its applier. There are two kinds:
//!
//! * The *timer* is a command that the state machine wants applied at a given log time. It fires
//!   when an entry with that command is applied.
//! * The *announcement* is an entry that records this node's labels, such as its zone, in the log.
//!
//! A proposal may be lost, so the node repeats both kinds until the applier withdraws them.
//!
//! The *applier* owns the state machine, and applies committed entries to it. *Log time* is the
//! timestamp of entries, which is equal on all nodes.

use std::time::Duration;

use quorate_consensus_api::health::Condition;
use quorate_consensus_api::{Engine, Role, Time};

use crate::control_entry::{Announcement, PendingTimer};
use crate::health::timer::TimerWatch;
use crate::replica::Replica;
use crate::requests::proposals::InternalProposal;

/// The proposals that the applier has asked for. They are repeated until the applier withdraws
/// them, and the applier skips duplicates.
#[derive(Debug)]
pub(crate) struct Scheduled {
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

impl Default for Scheduled {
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

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Sets the state machine's earliest timer. Call it before you report the applied index of that
    /// state.
    pub fn set_timer(&mut self, timer: Option<PendingTimer>) {
        self.watch_timer(timer.as_ref());
        let scheduled = self.scheduled.get_or_insert_default();
        let last_fired =
            |timer: &Option<PendingTimer>| timer.as_ref().map(|timer| timer.last_fired);
        if last_fired(&timer) != last_fired(&scheduled.timer) {
            scheduled.timer_retry_at = Time::ZERO;
            scheduled.timer_since = self.cx.now;
        }
        scheduled.timer = timer;
        if scheduled.timer.is_none() {
            self.requests
                .proposals
                .cancel_internal(InternalProposal::Timer);
        }
        self.drop_empty_schedule();
    }

    /// Records that `timer` replaces the earliest timer, and warns once if it fires in a loop.
    fn watch_timer(&mut self, timer: Option<&PendingTimer>) {
        let now = self.cx.now;
        let log_time = self.log_time(now);
        let config = &self.cx.config;
        let scheduled = self.scheduled.get_or_insert_default();
        let watch = &mut scheduled.timer_watch;
        let was_loop = watch.is_loop(config);
        watch.record(now, log_time, scheduled.timer.as_ref(), timer, config);
        if !was_loop && let Some(condition) = watch.condition(now, config) {
            self.cx.warn(condition.cause);
        }
    }

    /// Returns the condition of a timer that fires in a loop.
    pub(super) fn timer_loop(&self, now: Time) -> Option<Condition> {
        let scheduled = self.scheduled.as_deref()?;
        scheduled.timer_watch.condition(now, &self.cx.config)
    }

    /// Returns the time by which the earliest timer is overdue.
    pub fn timer_overdue(&self, now: Time) -> Duration {
        self.scheduled
            .as_deref()
            .map_or(Duration::ZERO, |scheduled| {
                let timer = scheduled.timer.as_ref();
                scheduled
                    .timer_watch
                    .overdue(now, self.log_time(now), timer)
            })
    }

    /// Sets the announcement of its labels that this node has to propose. `None` withdraws it.
    pub fn set_announcement(&mut self, announcement: Option<Announcement>) {
        let scheduled = self.scheduled.get_or_insert_default();
        scheduled.announce_at = if announcement.is_some() {
            Time::ZERO
        } else {
            Time::MAX
        };
        scheduled.announcement = announcement;
        self.requests
            .proposals
            .cancel_internal(InternalProposal::Labels);
        self.drop_empty_schedule();
    }

    /// Returns whether an announcement waits to be proposed.
    pub fn is_announcing(&self) -> bool {
        self.requests
            .proposals
            .has_internal(InternalProposal::Labels)
    }

    /// Frees the schedule if it is empty, so that the replica skips it when it advances.
    fn drop_empty_schedule(&mut self) {
        self.scheduled
            .take_if(|scheduled| scheduled.timer.is_none() && scheduled.announcement.is_none());
    }

    /// Returns the time at which [`propose_scheduled`](Self::propose_scheduled) has work.
    pub(crate) fn scheduled_at(&self) -> Time {
        let Some(scheduled) = self.scheduled.as_deref() else {
            return Time::MAX;
        };
        if self.members.is_bootstrapping() {
            return Time::MAX;
        }
        let timer_at = self.timer_at(scheduled);
        if self.cx.engine_status.leader.is_some() {
            timer_at.min(scheduled.announce_at)
        } else {
            timer_at
        }
    }

    /// Returns the time at which this node proposes the timer.
    ///
    /// The leader proposes it. With a leaderless engine, each voter waits an election timeout
    /// longer than the voter before it, also for a timer that is already overdue when it appears.
    fn timer_at(&self, scheduled: &Scheduled) -> Time {
        let Some(timer) = &scheduled.timer else {
            return Time::MAX;
        };
        let Some(position) = self.position_among_proposers() else {
            return Time::MAX;
        };
        let now = self.cx.now;
        let Some(log_time) = self.log_time(now) else {
            // Log time is unknown for a moment after startup.
            return now + self.cx.config.heartbeat;
        };
        let delay = self
            .cx
            .config
            .election_timeout_min
            .saturating_mul(position as u32);
        // The timer is due at a log time, and the result is a monotonic time.
        let delayed_due = Duration::from_millis(timer.due.0).saturating_add(delay);
        let due_at = now + delayed_due.saturating_sub(Duration::from_millis(log_time.0));
        let not_before = scheduled.timer_retry_at.max(scheduled.timer_since + delay);
        due_at.max(not_before)
    }

    /// Returns the number of members that propose a timer before this node does, or `None` if this
    /// node proposes no timers.
    fn position_among_proposers(&self) -> Option<usize> {
        match self.cx.engine_status.role {
            Role::Leader => Some(0),
            Role::Peer => {
                let voters = self.engine.membership().voters();
                voters
                    .iter()
                    .position(|voter| *voter == self.cx.identity.node)
            }
            _ => None,
        }
    }

    /// Queues the proposals that are due. A quiescent group wakes for them, as for any proposal.
    pub(crate) fn propose_scheduled(&mut self) {
        let now = self.cx.now;
        let is_timer_due = self
            .scheduled
            .as_deref()
            .is_some_and(|scheduled| self.timer_at(scheduled) <= now);
        let Self {
            scheduled: Some(scheduled),
            requests,
            members,
            engine,
            apply,
            cx,
            ..
        } = self
        else {
            return;
        };
        let retry_at = now + cx.config.election_timeout_min;
        if is_timer_due && let Some(timer) = &scheduled.timer {
            scheduled.timer_retry_at = retry_at;
            let bytes_max = cx.config.command_bytes_max;
            match &timer.command {
                Err(cause) => cx.warn(format!("a timer cannot fire: its command cannot be encoded: {cause}")),
                Ok(command) if command.len() > bytes_max => cx.warn(format!(
                    "a timer cannot fire: its command has {} bytes, and command_bytes_max is {bytes_max}",
                    command.len()
                )),
                Ok(command)
                    if !members.versions.schemas.is_known_to_all(command, engine.membership(), cx) =>
                {
                    cx.warn(
                        "a timer cannot fire: a member does not know its command; upgrade that member"
                            .to_owned(),
                    );
                }
                Ok(_) => {
                    if let Some(body) = timer.entry_body(apply.queue.applied()) {
                        requests.proposals.push_internal(now, InternalProposal::Timer, body);
                    }
                }
            }
        }
        if scheduled.announce_at <= now && cx.engine_status.leader.is_some() {
            scheduled.announce_at = retry_at;
            if let Some(announcement) = &scheduled.announcement
                && let Some(body) = announcement.entry_body()
            {
                requests
                    .proposals
                    .push_internal(now, InternalProposal::Labels, body);
            }
        }
    }
}
