//! The table of a [`Replica`]'s timers. Each part keeps its own, and reports [`Time::MAX`] while it is not set.
//!
//! Nothing dispatches on which timer has fired: [`Replica::advance`] lets every part do what is due.

use consensus_api::{Engine, Time};

use crate::replica::Replica;
use crate::replica::rest::Activity;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// When the engine is due: for its election timeout, heartbeat or retry.
    #[inline]
    pub(crate) fn tick_at(&self) -> Time {
        let Self { cx, engine, members, .. } = self;
        let may_act = members.is_steady() || members.may_act(engine.membership(), cx);
        if may_act && cx.activity != Activity::Resting { engine.deadline() } else { Time::MAX }
    }

    /// When to call [`advance`](Self::advance) again if nothing happens before.
    pub fn deadline(&self) -> Time {
        let Self { cx, log, requests, transfers, members, .. } = self;
        let timers = [
            self.tick_at(),
            // A proposal reaches its deadline.
            requests.proposals.next_expiry(),
            // The backoff after a proposal that no leader took ends.
            if requests.proposals.is_idle() { Time::MAX } else { requests.forwarding.pause.ends_at() },
            // A read reaches its deadline, or its round is retried.
            if requests.reads.have_no_work() { Time::MAX } else { requests.reads.next_deadline() },
            // A leader whose disk is full offers leadership again.
            log.disk_space.next_offer(cx),
            if transfers.are_none() { Time::MAX } else { self.deadline_of_transfers() },
            if members.is_steady() { Time::MAX } else { self.deadline_of_members() },
        ];
        timers.into_iter().fold(Time::MAX, Time::min)
    }

    #[cold]
    fn deadline_of_transfers(&self) -> Time {
        // A chunk of a snapshot is sent again, its progress is reported, or its peer is given up.
        let sending = self.transfers.sending.next_deadline();
        // A follower that sends a snapshot for this leader has been silent for too long.
        sending.min(self.transfers.delegations.next_deadline())
    }

    #[cold]
    fn deadline_of_members(&self) -> Time {
        let Self { cx, members, .. } = self;
        let if_awake = |deadline| if cx.activity == Activity::Awake { deadline } else { Time::MAX };
        let timers = [
            // The initial members are asked again, or the missing ones are reported to the operator.
            members.bootstrap.as_ref().map_or(Time::MAX, |bootstrap| bootstrap.deadline()),
            // An admin request reaches its deadline, or is sent again.
            members.admin.next_deadline(),
            // Addresses are asked for or recorded, or the transport forgets a removed member.
            if_awake(members.peers.next_deadline()),
            // This node checks whether it was removed, or asks for its vote back.
            members.removal.next_deadline(),
            // Members are asked for their versions, or the wait for their versions or command forms ends.
            if_awake(members.versions.next_deadline()),
        ];
        timers.into_iter().min().unwrap_or(Time::MAX)
    }
}
