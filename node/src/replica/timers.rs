//! The table of a [`Replica`]'s timers. Each part keeps its own, and reports [`Time::MAX`] while it is not set.
//!
//! Nothing dispatches on which timer has fired: [`Replica::advance`] lets every part do what is due.

use consensus_api::{Engine, Time};

use crate::replica::Replica;
use crate::replica::rest::Activity;

impl<E: Engine, P, R> Replica<E, P, R> {
    /// When to call [`advance`](Self::advance) again if nothing happens before.
    pub fn deadline(&self) -> Time {
        let Self { cx, engine, log, requests, transfers, members, .. } = self;
        let may_act = members.may_act(engine.membership(), cx) && cx.activity != Activity::Resting;
        let if_awake = |deadline| if cx.activity == Activity::Awake { deadline } else { Time::MAX };
        let timers = [
            // The engine's election timeout, heartbeat or retry.
            if may_act { engine.deadline().max(cx.thrift.ticks_from) } else { Time::MAX },
            // The initial members are asked again, or the missing ones are reported to the operator.
            members.bootstrap.as_ref().map_or(Time::MAX, |bootstrap| bootstrap.deadline()),
            // A proposal reaches its deadline.
            requests.proposals.next_expiry(),
            // The backoff after a proposal that no leader took ends.
            if requests.proposals.is_idle() { Time::MAX } else { requests.forwarding.pause.ends_at() },
            // A read reaches its deadline, or its round is retried.
            requests.reads.next_deadline(),
            // A chunk of a snapshot is sent again, its progress is reported, or its peer is given up.
            transfers.sending.next_deadline(),
            // A follower that sends a snapshot for this leader has been silent for too long.
            transfers.delegations.next_deadline(),
            // A leader whose disk is full offers leadership again.
            log.disk_space.next_offer(cx),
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
