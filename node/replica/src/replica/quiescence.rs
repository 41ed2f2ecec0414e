//! The methods of [`Replica`] that a host uses to quiesce an idle group and to limit its memory.
//! The host's `HostedGroup` decides when.
//!
//! A *host* is a process that runs replicas of many consensus *groups*. A *quiescent* group is
//! idle, and sends no heartbeats. *Host heartbeats* between the hosts replace the heartbeats of
//! such groups. The *cluster version* is the version that all members support, agreed through the
//! log.

use bytes::Bytes;
use quorate_consensus_api::{Effects, Engine, Frame, NodeId, Time};

use crate::context::Activity;
use crate::message::attachment::Attachment;
use crate::message::peer_message::PeerMessage;
use crate::replica::{Buffers, Replica};

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Returns the level of background work.
    pub const fn activity(&self) -> Activity {
        self.cx.activity
    }

    /// Sets the level of background work.
    pub const fn set_activity(&mut self, activity: Activity) {
        self.cx.activity = activity;
    }

    /// Returns whether the replica belongs to a host, in a group other than 0.
    pub const fn is_hosted(&self) -> bool {
        self.cx.is_hosted
    }

    /// Returns whether the replica is bootstrapping its cluster.
    pub fn is_bootstrapping(&self) -> bool {
        self.members.is_bootstrapping()
    }

    /// Returns whether all committed entries are applied, and no snapshot is due or in progress.
    pub fn has_applied_all(&self) -> bool {
        self.apply.queue.is_idle()
            && self.apply.queue.applied() == self.log.commit
            && self.apply.waiters.is_empty()
            && !self.apply.repairs.is_pending()
    }

    /// Returns whether an agreement on a new cluster version is pending.
    pub fn is_version_pending(&self) -> bool {
        !self.members.is_steady() && self.members.versions.is_undecided(self.engine.membership())
    }

    /// Returns whether the replica can quiesce: nothing is in progress, and only a request would
    /// cause new work.
    pub fn can_quiesce(&self) -> bool {
        self.is_idle()
            && self.engine.may_quiesce()
            && !self.is_version_pending()
            && !self
                .placement
                .as_ref()
                .is_some_and(|placement| placement.is_moving(self.cx.now))
    }

    /// Returns whether nothing is in progress outside the engine.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_quiet()
            && self.requests.is_idle()
            && self.has_applied_all()
            && self.stopped.is_none()
            && self.transfers.is_empty()
            && self.log.blocks.is_idle()
            && !self.log.disk_space.is_full()
            && (self.members.is_steady() || self.members.is_settled())
    }

    /// Reports that the host of `member` was alive at time `at`. See [`Engine::record_host_heartbeat`].
    pub fn record_host_heartbeat(&mut self, member: NodeId, at: Time) {
        self.engine.record_host_heartbeat(member, at);
    }

    /// Reports that the process of `member` has ended. See [`Engine::record_down`].
    pub fn record_down(&mut self, now: Time, member: NodeId) {
        self.engine.record_down(now, member);
    }

    /// Returns the frame head of this leader's heartbeat for the member `to`.
    pub fn heartbeat(&self, to: NodeId) -> Option<Bytes> {
        let message = PeerMessage::Engine(self.engine.heartbeat(to)?);
        let frame = message.to_frame(
            self.cx.identity.store,
            Attachment::default(),
            &mut bytes::BytesMut::new(),
        );
        Some(Bytes::copy_from_slice(&frame.head))
    }

    /// Handles the last heartbeat of a quiescent leader like a delayed frame. Drops the response,
    /// because it would wake the leader.
    pub fn handle_leader_heartbeat(&mut self, now: Time, from: NodeId, head: Bytes) {
        self.cx.now = now;
        let sent = self.cx.frames.len();
        self.handle_frame(
            from,
            Frame {
                head,
                body: Bytes::new(),
            },
        );
        self.cx.frames.truncate(sent);
        self.rollback.resend_history(from);
    }

    /// Returns a digest of this node's command schema and version. Members with different digests
    /// may decode different commands.
    pub fn program_digest(&self) -> u32 {
        let versions = &self.members.versions;
        versions.schemas.own_digest() ^ versions.own.machine ^ versions.own.core.reverse_bits()
    }

    /// Sends the digest of the command schema to all members, unless it has been sent.
    pub fn broadcast_schema_digest(&mut self, now: Time) {
        self.cx.now = now;
        self.members
            .versions
            .broadcast_schema_digest(self.engine.membership(), &mut self.cx);
    }

    /// Makes the engine campaign early. See [`Engine::campaign_early`].
    pub fn campaign_early(&mut self, now: Time, is_first: bool) {
        self.engine.campaign_early(now, is_first);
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

    /// Limits the entry cache and the apply queue to this replica's part of its host's budgets.
    pub fn limit_memory(&mut self, cache_bytes: usize, apply_bytes: usize) {
        self.log
            .cache
            .set_bytes_max(cache_bytes.min(self.cx.config.cache_bytes_max));
        self.apply
            .queue
            .set_bytes_max(apply_bytes.clamp(1, self.cx.config.apply_bytes_max));
    }
}
