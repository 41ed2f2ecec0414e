//! [`HostedGroup`]: connects a replica with its host, and decides when the replica quiesces.
//!
//! * A **leader** quiesces after it has been idle for a while. It stays quiescent while it is idle and the hosts of a quorum echo host
//!   heartbeats. It sends a quiescence record to the hosts of all members, reachable or not.
//! * A **follower** is quiescent while it is idle, its state matches the quiescence record, and host heartbeats confirm that record. If its
//!   state does not match, it asks the leader to wake.
//!
//! Safety does not depend on quiescence. A quiescent replica merely gets no ticks, as if its process were paused, and host heartbeats only
//! delay elections.

mod records;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use consensus_api::mutation::mutated;
use consensus_api::{Engine, Generation, GroupId, Membership, Role, Time};

use crate::host::group_transport::Claim;
use crate::host::hosted_group::records::Listed;
use crate::host::link::Trust;
use crate::host::mailbox::Notices;
use crate::host::shared::Exchange;
use crate::lock::lock;
use crate::worker::pool::Pools;
use replica::Activity;
use replica::Replica;
use replica::SHUT_DOWN;

/// The quiescence state of a replica on a host.
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Tenancy {
    claim: Claim,
    /// The last time at which this leader had work.
    active_at: Time,
    /// The position in the newest quiescence record from another host.
    listed: Option<Listed>,
    /// The time at which to ask that host to wake the leader.
    wake_at: Time,
    /// Whether the replica has become quiescent, and the driver has not freed its buffers yet.
    has_quiesced: bool,
    /// Number of awake replicas at the time when this replica's part of the budgets was computed.
    shared_by: u32,
    /// Whether this host has published a quiescence record for the group.
    lists: bool,
    /// Whether the host's counters include this replica as a leader.
    leads: bool,
    /// Whether the host's counters include this replica as quiescent.
    rests: bool,
    /// Whether this replica is the group's preferred first candidate, and has not started its election yet.
    hastens: bool,
}

impl Tenancy {
    pub(crate) fn new<E: Engine, P, R>(claim: Claim, replica: &mut Replica<E, P, R>) -> Self {
        let (exchange, group) = (&claim.0.exchange, claim.0.group);
        let (me, members) = (exchange.settings.node, replica.engine().membership());
        // The first candidate rotates with the group ID, so that each host leads about the same number of groups.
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

    /// Returns the time at which the group needs another round, apart from the replica's own deadline.
    pub(crate) const fn deadline(&self) -> Time {
        self.wake_at
    }

    /// Passes the host's notices, host heartbeats and memory limits to the replica. Call it before the events of a round. Returns whether
    /// the replica has to shut down.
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

    /// Quiesces or wakes the replica. Call it before the replica advances, so that it gets the ticks that are due, and again afterwards.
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

    /// Returns whether the records of all members' hosts are confirmed. If so, this host knows of any quiescent leader.
    fn reaches_all(&self, members: &Membership) -> bool {
        let Exchange { settings, peers, .. } = self.exchange();
        let peers = lock(peers);
        let vouches = |member| peers.link(member).is_some_and(|link| link.trust == Trust::Vouched);
        settings.rest_after.is_none()
            || members.members().all(|member| member == settings.node || vouches(member))
    }

    /// Returns whether the hosts of a quorum echo host heartbeats.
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

    /// Withdraws the quiescence record and updates the host's counters, once the replica has stopped. Closing the node may take longer.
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

/// Increments `counter` if `is_more` is set, and decrements it otherwise.
fn count(counter: &std::sync::atomic::AtomicUsize, is_more: bool) {
    if is_more {
        counter.fetch_add(1, Relaxed)
    } else {
        counter.fetch_sub(1, Relaxed)
    };
}
