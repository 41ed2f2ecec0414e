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
use std::task::{Context, Poll};

use consensus_api::mutation::mutated;
use consensus_api::prefetch::prefetch;
use consensus_api::{Clock, Engine, Generation, GroupId, Index, Membership, Role, Standing, Time};

use crate::applier::pool::Pools;
use crate::groups::exchange::Exchange;
use crate::groups::link::Trust;
use crate::groups::mailbox::Notices;
use crate::groups::post::Claim;
use crate::groups::tenancy::listings::Listed;
use crate::panics::lock;
use crate::replica::Replica;
use crate::replica::pacing::Pacing;
use crate::replica::rest::Activity;
use crate::status::SHUT_DOWN;

const MANY_AWAKE: u32 = 128;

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

    #[inline]
    pub(crate) fn prefetch_parts(&self) {
        prefetch(&*self.claim.0.mailbox);
    }

    /// At the start of a turn: from now on every frame wakes the task.
    pub(crate) fn begin_turn(&mut self) {
        if std::mem::take(&mut self.is_unhurried) {
            self.claim.0.mailbox.set_unhurried(0);
        }
    }

    /// At the end of a turn. On a busy host, answers that commit nothing wait for the leader's next turn: the acknowledgements that follow
    /// those of a quorum, and the answers to a batch of committed entries and its heartbeats.
    pub(crate) fn end_turn<E: Engine, P, R>(&mut self, replica: &mut Replica<E, P, R>) {
        let Standing { commit, last, .. } = replica.standing();
        let has_sent_batch = replica.has_served_surplus();
        if std::mem::replace(&mut self.commit, commit) != commit {
            self.committed_at = replica.now();
        } else if !has_sent_batch {
            return;
        }
        if self.leads && replica.is_economising() && commit == last && replica.needs_no_answer() {
            self.is_unhurried = true;
            let followers = replica.engine().membership().voters().len().max(1) - 1;
            self.claim.0.mailbox.set_unhurried(followers / 2 + if has_sent_batch { followers } else { 0 });
        }
    }

    /// Whether no entry is under way, and so many replicas are awake that the buffers of their heartbeats add up.
    pub(crate) fn is_idle_among_many(&self, standing: &Standing) -> bool {
        self.shared_by >= MANY_AWAKE && standing.commit == standing.last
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
        self.pace(replica.pacing(), now);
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

    /// Tells the other groups if this one writes little, and has it paced if it writes much beside such a one.
    fn pace(&self, pacing: &mut Pacing, now: Time) {
        let Exchange { settings, counts, .. } = self.exchange();
        if settings.paces {
            if let Some(at) = pacing.take_light_write() {
                counts.light_write_at.store(at.0, Relaxed);
            }
            pacing.review(now, Time(counts.light_write_at.load(Relaxed)));
        }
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

    /// The replica gives up its buffers, and with them its part of the budgets.
    pub(crate) fn shrink(&mut self) {
        self.shared_by = 0;
        self.claim.0.mailbox.shrink();
    }

    /// For a replica that is packed, with this engine: ready once the host has something for it, or it may no longer rest.
    pub(crate) fn poll_needed(&mut self, cx: &mut Context<'_>, engine: &impl Engine) -> Poll<()> {
        let post = &self.claim.0;
        if post.mailbox.has_arrivals(cx) {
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
