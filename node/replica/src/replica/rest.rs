//! What a host needs of a replica in order to let it rest. The host decides when: see `groups/tenancy.rs`.

use bytes::Bytes;
use consensus_api::{Effects, Engine, Frame, NodeId, Time};

use crate::message::attachment::Attachment;
use crate::message::peer_message::PeerMessage;
use crate::replica::{Buffers, Replica};

/// What a replica does without being asked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Activity {
    /// Everything.
    Awake,
    /// It has just restarted, and its group may be resting. So it asks no member for clocks, versions or addresses yet.
    Listening,
    /// Nothing: its engine gets no ticks either.
    Resting,
}

impl<E: Engine, P, R> Replica<E, P, R> {
    pub const fn activity(&self) -> Activity {
        self.cx.activity
    }

    pub const fn set_activity(&mut self, activity: Activity) {
        self.cx.activity = activity;
    }

    pub const fn is_hosted(&self) -> bool {
        self.cx.is_hosted
    }

    pub fn is_bootstrapping(&self) -> bool {
        self.members.is_bootstrapping()
    }

    /// Whether the state machine has all that is committed, and no snapshot is due or being taken.
    pub fn has_applied_all(&self) -> bool {
        self.apply.queue.is_idle()
            && self.apply.queue.applied() == self.log.commit
            && self.apply.waiters.is_empty()
    }

    /// Whether the members have yet to find out if they can agree on a later version.
    pub fn seeks_agreement(&self) -> bool {
        !self.members.is_steady() && self.members.versions.is_undecided(self.engine.membership())
    }

    /// Whether nothing is under way, and nothing would be without a request.
    pub fn may_rest(&self) -> bool {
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
            && !self.log.disk_space.is_full()
            && (self.members.is_steady() || self.members.is_settled())
    }

    /// The host of this member was alive at that time. See [`Engine::hear_pulse`].
    pub fn hear_pulse(&mut self, member: NodeId, at: Time) {
        self.engine.hear_pulse(member, at);
    }

    /// The head of a frame with this leader's heartbeat for that member.
    pub fn heartbeat(&self, to: NodeId) -> Option<Bytes> {
        let message = PeerMessage::Engine(self.engine.heartbeat(to)?);
        let frame = message.seal(self.cx.identity.store, Attachment::default(), &mut bytes::BytesMut::new());
        Some(Bytes::copy_from_slice(&frame.head))
    }

    /// Takes the last heartbeat of a resting leader, like any late frame. The answer is dropped, because it would wake the leader.
    pub fn take_heartbeat(&mut self, now: Time, from: NodeId, head: Bytes) {
        self.cx.now = now;
        let sent = self.cx.frames.len();
        self.frame(from, Frame { head, body: Bytes::new() });
        self.cx.frames.truncate(sent);
        self.rollback.resend_history(from);
    }

    /// Tells members apart whose programs differ in what they can read.
    pub fn program(&self) -> u32 {
        let versions = &self.members.versions;
        versions.forms.own_digest() ^ versions.own.machine ^ versions.own.core.reverse_bits()
    }

    /// Tells all members what this program reads, unless it has.
    pub fn greet_all(&mut self, now: Time) {
        self.cx.now = now;
        self.members.versions.greet_all(self.engine.membership(), &mut self.cx);
    }

    /// See [`Engine::hasten_election`].
    pub fn hasten_election(&mut self, now: Time, is_first: bool) {
        self.engine.hasten_election(now, is_first);
    }

    /// Frees the entry cache and the buffers of a quiescent replica.
    pub fn shrink(&mut self) {
        self.log.shrink();
        self.buffers = Buffers::default();
        self.cx.scratch = bytes::BytesMut::new();
        self.cx.frames.shrink_to_fit();
        self.out.apply.shrink_to_fit();
        self.out.reads.shrink_to_fit();
        self.requests.proposals.shrink();
        if self.effects.is_empty() {
            self.effects = Effects::after(self.effects.newest_write());
        }
    }

    /// Keeps no more than this replica's part of its host's budgets.
    pub fn limit_memory(&mut self, cache_bytes: usize, apply_bytes: usize) {
        self.log.cache.set_bytes_max(cache_bytes.min(self.cx.options.cache_bytes_max));
        self.apply.queue.set_bytes_max(apply_bytes.clamp(1, self.cx.options.apply_bytes_max));
    }

    /// The log that it shares needs the room of its entries: it takes a snapshot, and keeps only what lagging members need.
    pub fn compact(&mut self) {
        self.apply.queue.want_compaction();
    }
}
