//! All timers of a [`Replica`]. Each part keeps its own timers, and reports [`Time::MAX`] for a
//! timer that is not set.
//!
//! There is no dispatch by timer. [`Replica::advance`] lets every part do the work that is due.
//!
//! The members are *steady* while their upkeep has no work and no timer. A *quiescent* group is
//! idle, and sends no heartbeats.

use quorate_consensus_api::{Engine, Time};

use crate::context::Activity;
use crate::replica::Replica;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Returns the engine's next deadline: an election timeout, a heartbeat or a retry.
    #[inline]
    pub(crate) fn tick_at(&self) -> Time {
        let Self {
            cx,
            engine,
            members,
            ..
        } = self;
        // A leaderless engine knows its store, and needs ticks to catch up.
        let may_tick = members.is_steady()
            || members.may_tick(engine.membership(), cx)
            || (Self::CHANGES_LEADERLESS && !members.is_bootstrapping());
        if may_tick && cx.activity != Activity::Quiescent {
            engine.deadline()
        } else {
            Time::MAX
        }
    }

    /// Returns the time at which the driver must call [`advance`](Self::advance) again, if no input
    /// arrives earlier.
    pub fn deadline(&self) -> Time {
        let Self {
            requests,
            transfers,
            members,
            ..
        } = self;
        let timers = [
            self.tick_at(),
            // A proposal reaches its deadline.
            requests.proposals.next_expiry(),
            // The backoff after a rejected proposal ends.
            if requests.proposals.is_idle() {
                Time::MAX
            } else {
                requests.forwarding.backoff.ends_at()
            },
            // A read reaches its deadline, or its round is retried.
            if requests.reads.has_no_work() {
                Time::MAX
            } else {
                requests.reads.next_deadline()
            },
            // A path for large frames is probed.
            self.cx.large_paths.deadline(),
            // The timer of the state machine is due, or the labels are proposed again.
            self.scheduled_at(),
            if transfers.is_empty() {
                Time::MAX
            } else {
                transfers.next_deadline()
            },
            if members.is_steady() {
                Time::MAX
            } else {
                self.deadline_of_members()
            },
        ];
        timers.into_iter().fold(Time::MAX, Time::min)
    }

    #[cold]
    fn deadline_of_members(&self) -> Time {
        let Self { cx, members, .. } = self;
        let if_awake = |deadline| {
            if cx.activity == Activity::Awake {
                deadline
            } else {
                Time::MAX
            }
        };
        let timers = [
            // The initial members are queried again, or a warning about the missing members is due.
            members
                .bootstrap
                .as_ref()
                .map_or(Time::MAX, |bootstrap| bootstrap.deadline()),
            // An admin request reaches its deadline, or is sent again.
            members.admin.next_deadline(),
            // Addresses are requested or recorded, or the transport forgets a removed member.
            if_awake(members.peers.next_deadline()),
            // This node checks whether it was removed, or requests its promotion.
            members.removal.next_deadline(),
            // Members are queried for their versions, or the wait for their versions or command
            // schemas ends.
            if_awake(members.versions.next_deadline()),
        ];
        timers.into_iter().min().unwrap_or(Time::MAX)
    }
}
