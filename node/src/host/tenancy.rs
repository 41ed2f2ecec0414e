//! [`Tenancy`]: a replica's part in its host. It decides when the replica rests.
//!
//! * A **leader** rests once it has been idle for a while, for as long as it stays idle and the hosts of a quorum answer pulses. It lists
//!   the group with the hosts of all members, dead or alive.
//! * A **follower** rests while it is idle, is where the listing says, and pulses vouch for it. If it is not, it asks the leader to wake.
//!
//! Safety does not depend on any of this. A replica that rests only gets no ticks, as if its process stood still, and pulses only delay
//! elections.

mod listings;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use consensus_api::mutation::mutated;
use consensus_api::{Engine, Generation, GroupId, Membership, Role, Time};

use crate::host::exchange::Exchange;
use crate::host::link::Trust;
use crate::host::mailbox::Notices;
use crate::host::post::Claim;
use crate::host::tenancy::listings::Listed;
use crate::lock::lock;
use crate::worker::pool::Pools;
use replica::Activity;
use replica::Replica;
use replica::SHUT_DOWN;

#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Tenancy {
    claim: Claim,
    /// When this leader last had something to do.
    active_at: Time,
    /// What another host has listed.
    listed: Option<Listed>,
    /// When to ask that host to wake the leader.
    wake_at: Time,
    /// The replica has become quiescent, and the driver has not freed its buffers yet.
    has_quiesced: bool,
    /// How many replicas were awake when this one got its part of the budgets.
    shared_by: u32,
    /// This host has listed the group.
    lists: bool,
    /// As the host has counted it.
    leads: bool,
    rests: bool,
    /// It is the first to ask for votes after a start, and has not yet.
    hastens: bool,
}

impl Tenancy {
    pub(crate) fn new<E: Engine, P, R>(claim: Claim, replica: &mut Replica<E, P, R>) -> Self {
        let (exchange, group) = (&claim.0.exchange, claim.0.group);
        let (me, members) = (exchange.settings.node, replica.engine().membership());
        // Each voter is the first of some groups, so that the hosts lead about as many.
        let first = members.voters().get(group.0 as usize % members.voters().len().max(1));
        let hastens = group != GroupId::ZERO && first == Some(&me);
        if group != GroupId::ZERO {
            let mut peers = lock(&exchange.peers);
            members.members().filter(|member| *member != me).for_each(|member| _ = peers.to(member));
            drop(peers);
            replica.hasten_election(exchange.clock.now(), false);
            if exchange.settings.rest_after.is_some() && E::CAPABILITIES.leader && !replica.is_bootstrapping()
            {
                replica.set_activity(Activity::Listening);
            }
        }
        exchange.counts.running.fetch_add(1, Relaxed);
        claim.0.mailbox.leave(Notices::CHECK);
        let (active_at, wake_at) = (exchange.clock.now(), Time::MAX);
        Self {
            claim,
            active_at,
            listed: None,
            wake_at,
            has_quiesced: false,
            shared_by: 0,
            lists: false,
            leads: false,
            rests: false,
            hastens,
        }
    }

    fn exchange(&self) -> &Exchange {
        &self.claim.0.exchange
    }

    pub(crate) fn pools(&self) -> &Arc<Pools> {
        &self.exchange().pools
    }

    /// When the replica needs another round, besides its own deadline.
    pub(crate) const fn deadline(&self) -> Time {
        self.wake_at
    }

    /// Before the replica gets the events of a round: tells it what the host wants and has heard. Returns whether it is to shut down.
    pub(crate) fn before_events<E: Engine, P, R>(
        &mut self,
        replica: &mut Replica<E, P, R>,
        now: Time,
        has_frames: bool,
    ) -> bool {
        let notices = self.claim.0.mailbox.take_notices();
        if notices.has(Notices::CHECK) {
            self.look_for_listing(replica, now);
        }
        if self.lists || self.listed.is_some() {
            self.hear_pulses(replica);
        }
        let mut is_woken = notices.has(Notices::WAKE);
        is_woken &= !mutated("host/leader-not-woken");
        if is_woken {
            self.active_at = now;
        }
        if notices.has(Notices::COMPACT) {
            replica.compact();
        }
        if has_frames && replica.activity() == Activity::Listening {
            replica.set_activity(Activity::Awake);
        }
        let Exchange { settings, counts, stopped, .. } = &*self.claim.0.exchange;
        let awake = counts.awake();
        if std::mem::replace(&mut self.shared_by, awake as u32) != awake as u32 {
            replica.limit_memory(settings.cache_bytes_max / awake, settings.apply_bytes_max / awake);
        }
        if let Some(failure) =
            stopped.get().filter(|cause| notices.has(Notices::STOP) && ***cause != *SHUT_DOWN)
        {
            replica.stop(failure.to_string());
        }
        notices.has(Notices::STOP)
    }

    /// Lets the replica rest or wake. Called before it advances, so that it gets the ticks that are due, and afterwards.
    pub(crate) fn review<E: Engine, P, R>(
        &mut self,
        replica: &mut Replica<E, P, R>,
        now: Time,
        is_stopping: bool,
    ) {
        let standing = replica.standing();
        if std::mem::replace(&mut self.leads, standing.role == Role::Leader) != self.leads {
            count(&self.exchange().counts.leading, self.leads);
        }
        self.hastens &= standing.leader.is_none();
        if self.hastens && !replica.is_bootstrapping() && self.reaches_all(replica.engine().membership()) {
            self.hastens = false;
            replica.hasten_election(now, true);
        }
        let Some(rest_after) = self.exchange().settings.rest_after else { return };
        let rests = if self.leads {
            self.wake_at = Time::MAX;
            if is_stopping || !replica.may_rest() {
                self.active_at = now;
            }
            now >= self.active_at + rest_after
                && self.is_answered(replica.engine().membership())
                && self.list(replica)
        } else {
            self.active_at = now;
            self.is_as_listed(&standing, now) && !is_stopping && replica.may_rest()
        };
        if self.lists && !(rests && self.leads) {
            self.unlist();
        }
        let has_to_speak = || {
            !replica.is_quiet()
                || self.leads
                || standing.role == Role::Candidate
                || standing.leader.is_some() && replica.has_applied_all() && replica.seeks_agreement()
        };
        replica.set_activity(match replica.activity() {
            _ if rests => Activity::Resting,
            Activity::Listening if !has_to_speak() => Activity::Listening,
            _ => Activity::Awake,
        });
        self.set_resting(rests.then_some(standing.generation));
    }

    fn set_resting(&mut self, generation: Option<Generation>) {
        if self.rests || generation.is_some() {
            self.claim.0.mailbox.set_resting(generation);
        }
        if std::mem::replace(&mut self.rests, generation.is_some()) != self.rests {
            count(&self.exchange().counts.resting, self.rests);
            self.has_quiesced = self.rests;
        }
    }

    /// Whether the hosts of all members are in step with this one, which so knows of any leader that rests.
    fn reaches_all(&self, members: &Membership) -> bool {
        let Exchange { settings, peers, .. } = self.exchange();
        let peers = lock(peers);
        let vouches = |member| peers.link(member).is_some_and(|link| link.trust == Trust::Vouched);
        settings.rest_after.is_none()
            || members.members().all(|member| member == settings.node || vouches(member))
    }

    /// Whether the hosts of a quorum answer pulses.
    fn is_answered(&self, members: &Membership) -> bool {
        let Exchange { settings, peers, .. } = self.exchange();
        let peers = lock(peers);
        let answers = |member| peers.link(member).is_some_and(|link| link.answered_at.is_some());
        members.quorum_holds(|member| member == settings.node || answers(member))
    }

    /// Returns `true` once each time that the replica becomes quiescent.
    pub(crate) fn take_quiesced(&mut self) -> bool {
        std::mem::take(&mut self.has_quiesced)
    }

    /// Frees the unused capacity of the mailbox.
    pub(crate) fn shrink(&self) {
        self.claim.0.mailbox.shrink();
    }

    /// The replica has stopped, though it may take a while to end.
    pub(crate) fn end(&mut self) {
        self.unlist();
        self.set_resting(None);
        if std::mem::take(&mut self.leads) {
            count(&self.exchange().counts.leading, false);
        }
    }
}

impl Drop for Tenancy {
    fn drop(&mut self) {
        self.end();
        count(&self.exchange().counts.running, false);
    }
}

fn count(counter: &std::sync::atomic::AtomicUsize, is_more: bool) {
    if is_more {
        counter.fetch_add(1, Relaxed)
    } else {
        counter.fetch_sub(1, Relaxed)
    };
}
