//! [`Scheduled`]: proposes the state machine's timer when it is due, and this node's labels until the log has them.

use std::time::Duration;

use consensus_api::{Engine, Role, Time};

use crate::control_entry::{Announcement, PendingTimer};
use crate::replica::Replica;
use crate::replica::requests::proposals::InternalProposal;

/// The proposals that the applier has asked for. They are repeated until the applier withdraws
/// them, and the applier skips duplicates.
#[derive(Debug)]
pub(crate) struct Scheduled {
    timer: Option<PendingTimer>,
    /// The earliest time at which the timer is proposed again.
    timer_retry_at: Time,
    /// The time at which this node saw the previous timer fire, or the first timer appear.
    timer_since: Time,
    announcement: Option<Announcement>,
    announce_at: Time,
}

impl Default for Scheduled {
    fn default() -> Self {
        Self {
            timer: None,
            timer_retry_at: Time::ZERO,
            timer_since: Time::ZERO,
            announcement: None,
            announce_at: Time::MAX,
        }
    }
}

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Sets the state machine's earliest timer. Call it before you report the applied index of that
    /// state.
    #[doc(hidden)]
    pub fn set_timer(&mut self, timer: Option<PendingTimer>) {
        let scheduled = self.scheduled.get_or_insert_default();
        let last_fired =
            |timer: &Option<PendingTimer>| timer.as_ref().map(|timer| timer.last_fired);
        if last_fired(&timer) != last_fired(&scheduled.timer) {
            (scheduled.timer_retry_at, scheduled.timer_since) = (Time::ZERO, self.cx.now);
        }
        scheduled.timer = timer;
        if scheduled.timer.is_none() {
            self.requests
                .proposals
                .cancel_internal(InternalProposal::Timer);
        }
        self.drop_empty_schedule();
    }

    /// Sets the announcement that this node has to propose.
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn is_announcing(&self) -> bool {
        self.requests
            .proposals
            .has_internal(InternalProposal::Labels)
    }

    fn drop_empty_schedule(&mut self) {
        self.scheduled
            .take_if(|scheduled| scheduled.timer.is_none() && scheduled.announcement.is_none());
    }

    /// Returns the time at which [`propose_scheduled`](Self::propose_scheduled) has work.
    pub(crate) fn scheduled_at(&self) -> Time {
        let scheduled = self
            .scheduled
            .as_deref()
            .filter(|_| !self.members.is_bootstrapping());
        scheduled.map_or(Time::MAX, |scheduled| {
            let has_leader = self.cx.engine_status.leader.is_some();
            self.timer_at(scheduled).min(if has_leader {
                scheduled.announce_at
            } else {
                Time::MAX
            })
        })
    }

    /// Returns the time at which this node proposes the timer.
    ///
    /// The leader proposes it. With a leaderless engine, each voter waits an election timeout
    /// longer than the voter before it, also for a timer that is already overdue when it appears.
    fn timer_at(&self, scheduled: &Scheduled) -> Time {
        let rank = match self.cx.engine_status.role {
            Role::Leader => Some(0),
            Role::Peer => self
                .engine
                .membership()
                .voters()
                .iter()
                .position(|voter| *voter == self.cx.identity.node),
            _ => None,
        };
        let Some((timer, rank)) = scheduled.timer.as_ref().zip(rank) else {
            return Time::MAX;
        };
        let Some(time) = self.log_time(self.cx.now) else {
            return self.cx.now + self.cx.config.heartbeat;
        };
        let delay = self
            .cx
            .config
            .election_timeout_min
            .saturating_mul(rank as u32);
        let wait = Duration::from_millis(timer.due.0)
            .saturating_add(delay)
            .saturating_sub(Duration::from_millis(time.0));
        scheduled
            .timer_retry_at
            .max(scheduled.timer_since + delay)
            .max(self.cx.now + wait)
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
        if let Some(timer) = scheduled.timer.as_ref().filter(|_| is_timer_due) {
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
            let body = scheduled
                .announcement
                .as_ref()
                .and_then(Announcement::entry_body);
            body.into_iter().for_each(|body| {
                requests
                    .proposals
                    .push_internal(now, InternalProposal::Labels, body)
            });
        }
    }
}
