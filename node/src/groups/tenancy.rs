//! [`Tenancy`]: a replica's part in its host. It decides when the replica rests.
//!
//! * A **leader** rests once it has been idle for a while, for as long as it stays idle and the hosts of a quorum answer pulses. It lists
//!   the group with the hosts of all members, dead or alive.
//! * A **follower** rests while it is idle, is where the listing says, and pulses vouch for it. If it is not, it asks the leader to wake.
//!
//! Safety does not depend on any of this. A replica that rests only gets no ticks, as if its process stood still, and pulses only delay
//! elections.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use bytes::Bytes;
use consensus_api::mutation::mutated;
use consensus_api::{Clock, Engine, Generation, GroupId, Index, Membership, NodeId, Role, Standing, Time};

use crate::applier::pool::Pools;
use crate::groups::bundle::HEARTBEAT_BYTES_MAX;
use crate::groups::exchange::{Exchange, Peers};
use crate::groups::link::{Listing, Signal, Trust};
use crate::groups::mailbox::Notices;
use crate::groups::post::Claim;
use crate::panics::lock;
use crate::replica::Replica;
use crate::replica::rest::Activity;
use crate::status::SHUT_DOWN;

#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Tenancy {
    claim: Claim,
    /// When this leader last had something to do.
    active_at: Time,
    /// What another host has listed.
    listed: Option<Listed>,
    /// When to ask that host to wake the leader.
    wake_at: Time,
    /// The commit index at the end of the last turn, and when it last grew; never, once the buffers were trimmed.
    commit: Index,
    committed_at: Time,
    /// The mailbox lets messages wait.
    is_unhurried: bool,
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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Listed {
    generation: Generation,
    commit: Index,
}

impl Listed {
    fn is_followed(self, standing: &Standing) -> bool {
        standing.generation == self.generation && standing.leader == Some(self.generation.node)
    }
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
            replica.set_hosted();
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
            commit: Index::ZERO,
            committed_at: Time::MAX,
            is_unhurried: false,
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

    pub(crate) fn clock(&self) -> &Arc<dyn Clock> {
        &self.exchange().clock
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
        if notices.has(Notices::WAKE) && !mutated("host/leader-not-woken") {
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

    /// Finds the listing of the newest leader.
    #[cold]
    fn look_for_listing<E: Engine, P, R>(&mut self, replica: &mut Replica<E, P, R>, now: Time) {
        let post = &self.claim.0;
        if let Some((leader, vouched_at)) = post.mailbox.take_unlisted() {
            replica.hear_pulse(leader, vouched_at);
        }
        let mut peers = lock(&post.exchange.peers);
        let found = newest_listing(&mut peers, post.group).map(|listing| {
            let heartbeat = std::mem::take(&mut listing.heartbeat);
            (Listed { generation: listing.generation, commit: listing.commit }, listing.program, heartbeat)
        });
        drop(peers);
        self.listed = found.as_ref().map(|(listed, ..)| *listed);
        let Some((listed, program, heartbeat)) = found else { return };
        let standing = replica.standing();
        if !heartbeat.is_empty() && (!listed.is_followed(&standing) || standing.commit < listed.commit) {
            replica.take_heartbeat(now, listed.generation.node, heartbeat);
        }
        if program != replica.program() && replica.activity() == Activity::Listening {
            // The others must learn what this program reads before they propose anything.
            replica.set_activity(Activity::Awake);
        }
    }

    #[cold]
    fn hear_pulses<E: Engine, P, R>(&self, replica: &mut Replica<E, P, R>) {
        let peers = lock(&self.exchange().peers);
        if self.lists {
            for (node, peer) in &peers.by_node {
                peer.link.answered_at.into_iter().for_each(|at| replica.hear_pulse(*node, at));
            }
        }
        if let Some(listed) = self.listed.filter(|listed| listed.is_followed(&replica.standing()))
            && let Some(link) = peers.link(listed.generation.node)
            && !mutated("host/pulses-not-heard")
        {
            replica.hear_pulse(listed.generation.node, link.vouched_at);
        }
    }

    /// At the start of a turn. Returns whether frames have come that did not wake the task.
    pub(crate) fn begin_turn(&mut self) -> bool {
        std::mem::take(&mut self.is_unhurried) && self.claim.0.mailbox.set_unhurried(0)
    }

    /// At the end of a turn. On a busy host, the acknowledgements that follow those of a quorum wait for the leader's next turn.
    pub(crate) fn end_turn<E: Engine, P, R>(&mut self, replica: &Replica<E, P, R>) {
        let Standing { commit, last, .. } = replica.standing();
        if std::mem::replace(&mut self.commit, commit) == commit {
            return;
        }
        self.committed_at = replica.now();
        if self.leads && replica.is_economising() && commit == last && replica.is_quiet() {
            self.is_unhurried = true;
            self.claim.0.mailbox.set_unhurried((replica.engine().membership().voters().len().max(1) - 1) / 2);
        }
    }

    /// Whether a replica that cannot rest has been idle for long, and still has the buffers of its last work. Says so once.
    pub(crate) fn is_trim_due(&mut self, now: Time, is_idle: impl FnOnce() -> bool) -> bool {
        let is_due =
            now >= self.committed_at + self.exchange().settings.timing.election_timeout_min && is_idle();
        if is_due {
            self.committed_at = Time::MAX;
        }
        is_due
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
        replica.economise(self.exchange().counts.is_busy.load(Relaxed));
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

    /// Whether a leader rests whose host vouches for it, and this follower is where it says. Asks the leader to wake if it is elsewhere.
    fn is_as_listed(&mut self, standing: &Standing, now: Time) -> bool {
        let Some(listed) = self.listed else {
            self.wake_at = Time::MAX;
            return false;
        };
        let (post, leader) = (&self.claim.0, listed.generation.node);
        let mut peers = lock(&post.exchange.peers);
        let trust = peers.link(leader).map(|link| link.trust).unwrap_or_default();
        let is_there = listed.is_followed(standing) && standing.commit == listed.commit
            || mutated("host/rests-anywhere");
        if trust == Trust::Silent || trust == Trust::Vouched && is_there {
            self.wake_at = Time::MAX;
            return trust == Trust::Vouched;
        }
        let heartbeat = post.exchange.settings.timing.heartbeat;
        if self.wake_at <= now {
            peers.signal(leader, &Signal::Wake(post.group));
            self.wake_at = Time::MAX;
        }
        // Not at once: the signal that ends the listing may be just behind the entries that follow it.
        self.wake_at = self.wake_at.min(now + heartbeat);
        false
    }

    /// Lists the group with the hosts of its members, unless it is listed. Returns whether it is.
    fn list<E: Engine, P, R>(&mut self, replica: &Replica<E, P, R>) -> bool {
        if self.lists {
            return true;
        }
        let (post, Standing { generation, commit, .. }) = (&self.claim.0, replica.standing());
        let others =
            replica.engine().membership().members().filter(|member| *member != post.exchange.settings.node);
        let heartbeat =
            |member| Some((member, replica.heartbeat(member).filter(|it| it.len() <= HEARTBEAT_BYTES_MAX)?));
        let Some(heartbeats) = others.map(heartbeat).collect::<Option<Vec<(NodeId, Bytes)>>>() else {
            return false;
        };
        let mut peers = lock(&post.exchange.peers);
        // A member of group 0 may be a node without a host, which must get no bundle.
        if heartbeats.iter().any(|(member, _)| post.group == GroupId::ZERO && peers.link(*member).is_none()) {
            return false;
        }
        for (member, heartbeat) in heartbeats {
            let listing = Listing { generation, commit, program: replica.program(), heartbeat };
            let peer = peers.to(member);
            peer.outbox.signal(&peer.link.list(post.group, listing));
        }
        self.lists = true;
        true
    }

    /// Ends the listings of this leader.
    pub(crate) fn unlist(&mut self) {
        if !std::mem::take(&mut self.lists) || mutated("host/listed-for-ever") {
            return;
        }
        let post = &self.claim.0;
        let mut peers = lock(&post.exchange.peers);
        let ended =
            peers.by_node.iter_mut().filter_map(|(node, peer)| Some((*node, peer.link.unlist(post.group)?)));
        ended.collect::<Vec<_>>().iter().for_each(|(node, signal)| peers.signal(*node, signal));
    }

    /// For a replica that is packed, with this engine: ready once the host has something for it, or it may no longer rest.
    pub(crate) fn poll_needed(&mut self, cx: &mut Context<'_>, engine: &impl Engine) -> Poll<()> {
        let post = &self.claim.0;
        self.shared_by = 0;
        if post.mailbox.has_arrivals(cx) || !self.rests {
            return Poll::Ready(());
        }
        let notices = post.mailbox.take_notices();
        let stays = match notices {
            Notices::NONE => true,
            // One dead host keeps no group awake, and wakes no leader.
            Notices::CHECK => {
                self.lists && self.is_answered(engine.membership()) && !self.is_listed_elsewhere()
            }
            _ => false,
        };
        if stays {
            return Poll::Pending;
        }
        post.mailbox.leave(notices);
        Poll::Ready(())
    }

    fn is_listed_elsewhere(&self) -> bool {
        newest_listing(&mut lock(&self.exchange().peers), self.claim.0.group).is_some()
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

/// Only a leader's own host can list its group.
fn newest_listing(peers: &mut Peers, group: GroupId) -> Option<&mut Listing> {
    let listings = peers.by_node.iter_mut().filter_map(|(node, peer)| {
        let is_heard = peer.link.trust != Trust::Silent;
        Some((is_heard, peer.link.listing(group).filter(|listing| listing.generation.node == *node)?))
    });
    listings.max_by_key(|(is_heard, listing)| (listing.generation, *is_heard)).map(|(_, listing)| listing)
}

fn count(counter: &std::sync::atomic::AtomicUsize, is_more: bool) {
    if is_more {
        counter.fetch_add(1, Relaxed)
    } else {
        counter.fetch_sub(1, Relaxed)
    };
}
