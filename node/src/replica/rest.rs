//! What a host needs of a replica in order to let it rest. The host decides when: see `groups/tenancy.rs`.

use std::time::Duration;

use bytes::Bytes;
use consensus_api::{Engine, Event, Frame, NodeId, Time};

use crate::message::attachment::Attachment;
use crate::message::peer_message::PeerMessage;
use crate::replica::Replica;
use crate::replica::context::Context;
use crate::replica::pacing::Pacing;

/// After a message that carries only the commit index, the next one waits until the group has had no entry for so long.
const NOTICES_APART: Duration = Duration::from_millis(8);

/// What a replica does without being asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Activity {
    /// Everything.
    Awake,
    /// It has just restarted, and its group may be resting. So it asks no member for clocks, versions or addresses yet.
    Listening,
    /// Nothing: its engine gets no ticks either.
    Resting,
}

impl<E: Engine, P, R> Replica<E, P, R> {
    pub(crate) const fn activity(&self) -> Activity {
        self.cx.activity
    }

    pub(crate) const fn set_activity(&mut self, activity: Activity) {
        self.cx.activity = activity;
    }

    pub(crate) const fn is_hosted(&self) -> bool {
        self.cx.is_hosted
    }

    pub(crate) fn is_bootstrapping(&self) -> bool {
        self.members.is_bootstrapping()
    }

    /// Whether the state machine has all that is committed, and no snapshot is due or being taken.
    pub(crate) fn has_applied_all(&self) -> bool {
        self.apply.queue.is_idle()
            && self.apply.queue.applied() == self.log.commit
            && self.apply.waiters.is_empty()
    }

    /// Whether the members have yet to find out if they can agree on a later version.
    pub(crate) fn seeks_agreement(&self) -> bool {
        !self.members.is_steady() && self.members.versions.is_undecided(self.engine.membership())
    }

    /// Whether nothing is under way, and nothing would be without a request.
    pub(crate) fn may_rest(&self) -> bool {
        self.is_idle() && self.engine.may_rest() && !self.seeks_agreement()
    }

    /// Whether nothing is under way, but perhaps in the engine.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_quiet()
            && self.requests.is_idle()
            && self.has_applied_all()
            && self.stopped.is_none()
            && self.transfers.are_none()
            && self.log.blocks.is_idle()
            && self.cx.surplus.is_idle()
            && !self.log.disk_space.is_full()
            && (self.members.is_steady() || self.members.is_settled())
    }

    /// The host of this member was alive at that time. See [`Engine::hear_pulse`].
    pub(crate) fn hear_pulse(&mut self, member: NodeId, at: Time) {
        self.engine.hear_pulse(member, at);
    }

    /// The head of a frame with this leader's heartbeat for that member.
    pub(crate) fn heartbeat(&self, to: NodeId) -> Option<Bytes> {
        let message = PeerMessage::Engine(self.engine.heartbeat(to)?);
        let frame = message.seal(self.cx.identity.store, Attachment::default(), &mut bytes::BytesMut::new());
        Some(Bytes::copy_from_slice(&frame.head))
    }

    /// Takes the last heartbeat of a resting leader, like any late frame. The answer is dropped, because it would wake the leader.
    pub(crate) fn take_heartbeat(&mut self, now: Time, from: NodeId, head: Bytes) {
        self.cx.now = now;
        let sent = self.cx.frames.len();
        self.frame(from, Frame { head, body: Bytes::new() });
        self.cx.frames.truncate(sent);
        self.rollback.resend_history(from);
    }

    /// Tells members apart whose programs differ in what they can read.
    pub(crate) fn program(&self) -> u32 {
        let versions = &self.members.versions;
        versions.forms.own_digest() ^ versions.own.machine ^ versions.own.core.reverse_bits()
    }

    /// Tells all members what this program reads, unless it has.
    pub(crate) fn greet_all(&mut self, now: Time) {
        self.cx.now = now;
        self.members.versions.greet_all(self.engine.membership(), &mut self.cx);
    }

    /// See [`Engine::hasten_election`].
    pub(crate) fn hasten_election(&mut self, now: Time, is_first: bool) {
        self.engine.hasten_election(now, is_first);
    }

    /// While its host is busy, a leader whose entries are being committed sends fewer heartbeats, and leaves the commit index to its next
    /// entry or heartbeat, unless a follower has requests. Each message would wake a task on each host. A follower frees entries as soon
    /// as they are applied, while the processor still has them in its cache.
    pub(crate) fn economise(&mut self, is_host_busy: bool) {
        let Self { cx, engine, log, apply, .. } = self;
        let (timing, has_committed) =
            (cx.options.timing, std::mem::replace(&mut cx.economy.commit, log.commit) < log.commit);
        cx.economy.is_on = is_host_busy;
        let has_appended = std::mem::replace(&mut cx.economy.last, cx.standing.last) < cx.standing.last;
        if has_appended && !is_host_busy && cx.leads() && cx.now < cx.economy.notices_from {
            // That entry has carried the commit index, and the next one probably will.
            cx.economy.notices_from = cx.now + NOTICES_APART;
        }
        if !cx.leads() || !is_host_busy {
            cx.economy.ticks_from = Time::ZERO;
        } else if has_committed {
            let delay_max = (timing.election_timeout_min / 4).saturating_sub(timing.heartbeat);
            cx.economy.ticks_from = (cx.now + timing.heartbeat).min(engine.deadline() + delay_max);
        }
        if is_host_busy && !cx.leads() {
            log.cache.evict(apply.queue.next().min(log.writes.first_undurable()));
        }
    }

    /// See [`Pacing`].
    pub(crate) const fn pacing(&mut self) -> &mut Pacing {
        &mut self.cx.pacing
    }

    pub(crate) const fn is_economising(&self) -> bool {
        self.cx.economy.is_on
    }

    /// Whether no request waits for an answer of another member, be it a follower's read or an operator's request.
    pub(crate) fn needs_no_answer(&self) -> bool {
        self.is_quiet() && self.requests.reads.is_idle() && self.members.is_steady()
    }

    /// Whether this leader has news that must not wait for its next entry or heartbeat.
    pub(crate) fn has_urgent_news(&self) -> bool {
        let Context { economy, now, .. } = &self.cx;
        (!economy.is_on && *now >= economy.notices_from || *now < economy.is_followed_until)
            && self.has_news()
    }

    /// When news becomes urgent. An entry under way counts already: setting the timer at its commit would delay the answer.
    #[inline]
    pub(crate) fn news_deadline(&self) -> Time {
        let Context { economy, now, standing, .. } = &self.cx;
        let waits = *now < economy.notices_from && (standing.commit < standing.last || self.has_news());
        if waits { economy.notices_from } else { Time::MAX }
    }

    /// Sends the commit index in a message of its own. The clients of a host often write to another group next, whose entry would queue
    /// behind each such message; so a thrifty leader there sends few.
    pub(super) fn send_commit_notice(&mut self) {
        if E::CAPABILITIES.leader && self.cx.is_hosted && self.cx.is_thrifty {
            self.cx.economy.notices_from = self.cx.now + NOTICES_APART;
        }
        self.step(Event::Lull);
    }

    /// Keeps no more than this replica's part of its host's budgets.
    pub(crate) fn limit_memory(&mut self, cache_bytes: usize, apply_bytes: usize) {
        self.log.cache.set_bytes_max(cache_bytes.min(self.cx.options.cache_bytes_max));
        self.apply.queue.set_bytes_max(apply_bytes.clamp(1, self.cx.options.apply_bytes_max));
    }

    /// The log that it shares needs the room of its entries: it takes a snapshot, and keeps only what lagging members need.
    pub(crate) const fn compact(&mut self) {
        self.apply.queue.want_compaction();
    }
}
