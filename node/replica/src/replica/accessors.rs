//! The accessors of a [`Replica`], for its state and for its outputs.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::health::{Condition, Findings};
use quorate_consensus_api::{
    ClusterId, Engine, EngineStatus, Generation, Identity, Index, LogTime, NodeId, PeerProgress,
    StopCause, Time,
};

use crate::apply::committed_entries::AppliedEntries;
use crate::cluster_version::Upgrade;
use crate::config::NodeConfig;
use crate::context::outputs::{OutgoingFrame, Outputs};
use crate::context::{Activity, move_all};
use crate::leadership::ranking::Ranking;
use crate::leadership::why_leadership_ended;
use crate::members::leaderless::changes_leaderless;
use crate::message::attachment::Attachment;
use crate::message::impairment::Impairment;
use crate::message::peer_message::PeerMessage;
use crate::origin::SharedOrigin;
use crate::placement_status::PlacementStatus;
use crate::replica::Replica;
use crate::requests::proposals::InternalProposal;
use crate::status::{Removal, StoreRefusal};

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Returns the pending outputs. The driver executes and clears them.
    #[inline]
    pub fn outputs(&mut self) -> &mut Outputs<P, R> {
        move_all(&mut self.cx.frames, &mut self.out.frames);
        self.failures_and_actions()
    }

    /// Returns the outputs with the failures and the actions collected, but not the frames.
    pub fn failures_and_actions(&mut self) -> &mut Outputs<P, R> {
        move_all(&mut self.cx.actions, &mut self.out.actions);
        move_all(&mut self.requests.proposals.failed, &mut self.out.failed);
        move_all(&mut self.requests.reads.failed, &mut self.out.failed_reads);
        &mut self.out
    }

    /// Returns the outputs without collecting anything. The next write, the apply work and the
    /// reads are always complete in them.
    pub const fn direct_outputs(&mut self) -> &mut Outputs<P, R> {
        &mut self.out
    }

    /// Returns the frames to send. Use either this method or [`outputs`](Self::outputs) to get
    /// frames.
    #[inline]
    pub fn frames(&mut self) -> &mut Vec<OutgoingFrame> {
        debug_assert!(
            self.out.frames.is_empty(),
            "frames are taken from one place"
        );
        &mut self.cx.frames
    }

    /// Returns whether any failures or actions are pending.
    #[inline]
    pub fn has_failures_or_actions(&self) -> bool {
        let Self {
            cx, requests, out, ..
        } = self;
        let uncollected =
            cx.actions.len() + requests.proposals.failed.len() + requests.reads.failed.len();
        uncollected + out.actions.len() + out.failed.len() + out.failed_reads.len() > 0
    }

    /// Returns whether no request, log write or leadership transfer is in progress.
    pub fn is_quiet(&self) -> bool {
        (self.members.is_steady() || !self.members.admin.is_transferring)
            && !self.has_requests()
            && self.log.writes.is_idle()
    }

    /// Returns whether a proposal or a read of this node's clients is in progress.
    pub fn has_requests(&self) -> bool {
        !(self.requests.proposals.is_empty() && self.requests.reads.is_empty())
    }

    /// Returns the highest index that is both committed and durable on this node.
    pub fn durable_commit(&self) -> Index {
        self.log.durable_commit()
    }

    /// Returns whether a log write is in flight.
    pub fn is_writing(&self) -> bool {
        self.log.writes.is_writing()
    }

    /// Returns whether the log's backlog is so large that the driver should stop receiving frames.
    pub fn is_log_behind(&self) -> bool {
        self.log.writes.is_behind()
    }

    /// Returns whether the engine has an unsent commit index or similar state, which the next
    /// entries would carry at no cost. See [`Engine::has_unsent_commit`].
    pub fn has_unsent_commit(&self) -> bool {
        self.stopped.is_none() && self.engine.has_unsent_commit()
    }

    /// Returns the cause of the stop, or `None` while the replica runs.
    pub const fn stopped(&self) -> Option<&StopCause> {
        self.stopped.as_ref()
    }

    /// Returns the node's identity.
    pub const fn identity(&self) -> &Identity {
        &self.cx.identity
    }

    /// Returns the time that the last call passed.
    pub const fn now(&self) -> Time {
        self.cx.now
    }

    /// Returns the node's options.
    pub fn config(&self) -> &NodeConfig {
        &self.cx.config
    }

    /// Returns the engine.
    pub const fn engine(&self) -> &E {
        &self.engine
    }

    /// Returns the engine's status: its role, generation, leader and log indexes.
    pub const fn standing(&self) -> EngineStatus {
        self.cx.engine_status
    }

    /// Returns the applied index.
    pub const fn applied_index(&self) -> Index {
        self.apply.queue.applied()
    }

    /// Returns the highest index of a snapshot that this node does not need. After a restart, a
    /// state on disk may be ahead of the log, which then still needs a snapshot.
    pub fn obsolete_snapshot_index(&self) -> Index {
        self.applied_index().min(self.log.commit())
    }

    /// Returns the last index of the newest snapshot.
    pub const fn snapshot_index(&self) -> Index {
        self.apply.snapshot()
    }

    /// Returns the last compacted index.
    pub const fn compacted_index(&self) -> Index {
        self.log.compacted()
    }

    /// Returns the argument for
    /// [`SnapshotStorage::keep_bases`](quorate_consensus_api::SnapshotStorage::keep_bases).
    #[inline]
    pub fn bases_from(&self) -> Option<Index> {
        self.apply.bases_from(&self.log, &self.cx.config)
    }

    /// Returns whether the stagger made the last snapshot begin before the end of its interval.
    pub const fn is_snapshot_early(&self) -> bool {
        self.apply.is_snapshot_early()
    }

    /// Returns the applied entries from `first` on, for a change stream. Cached entries are
    /// returned up to about `bytes_max` bytes.
    pub fn applied_entries(&self, first: Index, bytes_max: usize) -> AppliedEntries {
        self.apply.applied_entries(first, bytes_max, &self.log)
    }

    /// Returns whether this node is sending a snapshot to `to`.
    pub fn is_sending_snapshot(&self, to: NodeId) -> bool {
        self.transfers.sending.is_sending(to)
    }

    /// Returns the size of the entry cache in bytes.
    pub const fn cached_bytes(&self) -> usize {
        self.log.cache.bytes()
    }

    /// Returns whether the entry at `index` is in the cache.
    pub fn caches(&self, index: Index) -> bool {
        self.log.cache.get(index).is_some()
    }

    /// Returns a counter that increases whenever the warnings change.
    pub const fn noted(&self) -> u64 {
        self.cx.warnings.count
    }

    /// Returns the cause of the last snapshot failure, or `None` once a snapshot has succeeded.
    pub fn snapshot_failure(&self) -> Option<&str> {
        self.cx.warnings.snapshot_failure.as_deref()
    }

    /// Returns the recent warnings for the operator, with the newest last.
    pub fn warnings(&self) -> &[String] {
        self.cx.warnings.texts()
    }

    /// Returns the log time, based on a majority of clocks. Returns `None` after startup, while
    /// responses that could change it are outstanding.
    pub fn log_time(&self, now: Time) -> Option<LogTime> {
        self.log_clock.log_time(now)
    }

    /// Returns the ID of the cluster. Returns `None` until the node has bootstrapped or joined a
    /// cluster. A cluster that was bootstrapped without an ID gets one once all members have run.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cx.origin.get().map(|origin| origin.id)
    }

    /// Returns the cell that holds the cluster's origin once it is known.
    pub fn shared_origin(&self) -> SharedOrigin {
        self.cx.origin.shared.clone()
    }

    /// Returns the coordinator, or the leader if the engine needs no coordinator.
    pub const fn coordinator(&self) -> Option<NodeId> {
        if changes_leaderless::<E>() {
            self.cx.contacts.coordinator
        } else {
            self.cx.engine_status.leader
        }
    }

    /// Returns the evidence that this node was removed from the cluster, if any.
    pub fn removal(&self) -> Option<Removal> {
        self.members.removal.removal()
    }

    /// Returns the stores that are rejected because the membership records another store for their
    /// node. This node's own store may be among them.
    pub fn refused_stores(&self) -> Vec<StoreRefusal> {
        self.members
            .refused_stores(self.engine.membership(), &self.cx)
    }

    /// Returns in `peers`, which must be empty, the replication progress of each peer.
    ///
    /// The engine gets no message from a store that is refused or was rolled back, and so keeps a
    /// match index that the peer no longer has. Such a peer has the match index zero here.
    pub fn progress(&self, peers: &mut Vec<PeerProgress>) {
        self.engine.progress(peers);
        let effective = self.engine.membership();
        for progress in peers {
            let peer = progress.peer;
            if self.members.stores.refuses(peer)
                || self.health.handshake_refusal(peer, effective).is_some()
                || self.rollback.is_peer_rolled_back(peer, effective, &self.cx)
            {
                progress.matched = Index::ZERO;
            }
        }
    }

    /// Returns the [progress](Self::progress) of each peer.
    pub(super) fn peer_progress(&self) -> Vec<PeerProgress> {
        let mut peers = Vec::new();
        self.progress(&mut peers);
        peers
    }

    /// Returns the ranking of the other voters as successors of this leader.
    pub(super) fn ranking(&self) -> Ranking {
        self.succession
            .ranking(self.peer_progress(), &self.engine, &self.cx)
    }

    /// Returns the progress of a rolling upgrade.
    pub fn upgrade(&self) -> Upgrade {
        self.members
            .versions
            .upgrade(self.cx.identity.node, self.engine.membership())
    }

    /// Returns a counter that increases whenever [`upgrade`](Self::upgrade) changes.
    pub fn upgrade_changes(&self) -> u64 {
        self.members.upgrade_changes()
    }

    /// Returns the likely reason why this node has just lost the leadership of generation `led`.
    pub fn why_leadership_ended(&self, now: Time, led: Generation) -> &'static str {
        let deadline = self.members.admin.transfer_deadline;
        why_leadership_ended(
            now,
            led,
            deadline,
            self.engine.membership(),
            &self.log,
            &self.cx,
        )
    }

    /// Returns the state of leader placement. Returns `None` if this node has no placement options,
    /// unless it leads members that have them.
    pub fn leader_placement(&self) -> Option<PlacementStatus> {
        self.placement.status()
    }

    /// Returns a number that changes whenever [`leader_placement`](Self::leader_placement) changes.
    pub fn placement_changes(&self) -> u64 {
        self.placement.changes()
    }

    /// Returns whether this member knows a reason why it would be a poor leader.
    pub fn is_impaired(&self) -> bool {
        self.impairment().is_some()
    }

    /// Returns the most severe impairment of this member.
    pub(super) fn impairment(&self) -> Option<Impairment> {
        self.succession.impairment(
            &self.log,
            &self.apply,
            &self.transfers,
            &self.log_clock,
            &self.cx,
        )
    }

    /// Returns whether this node refuses new requests with `RESTORING`, so that the callers can
    /// ask another member. A transfer and a restore that end within a round fail no request.
    #[inline]
    pub(super) fn is_in_long_restore(&self, now: Time) -> bool {
        self.succession.is_in_long_restore(
            now,
            self.log.commit(),
            &self.apply,
            &self.transfers,
            &self.cx,
        )
    }

    /// Returns whether the node has stopped because its disk was rolled back.
    pub const fn is_rolled_back(&self) -> bool {
        self.rollback.is_rolled_back()
    }

    /// Returns whether the snapshot of the initial state is being written.
    pub fn is_saving_initial_state(&self) -> bool {
        self.members.saving_initial_state().is_some()
    }

    /// Returns the level of background work.
    pub const fn activity(&self) -> Activity {
        self.cx.activity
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
        self.apply.has_applied_all(self.log.commit())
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
            && !self.placement.is_moving(self.cx.now)
    }

    /// Returns whether nothing is in progress outside the engine.
    fn is_idle(&self) -> bool {
        self.is_quiet()
            && self.requests.is_idle()
            && self.has_applied_all()
            && self.stopped.is_none()
            && self.tail_recovery.is_none()
            && self.transfers.is_empty()
            && self.log.blocks.is_idle()
            && self.commit_checks.is_idle()
            && !self.log.disk_space.is_full()
            && (self.members.is_steady() || self.members.is_settled())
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

    /// Returns a digest of this node's command schema and version. Members with different digests
    /// may decode different commands.
    pub fn program_digest(&self) -> u32 {
        self.members.versions.program_digest()
    }

    /// Returns whether an announcement waits to be proposed.
    pub fn is_announcing(&self) -> bool {
        self.requests
            .proposals
            .has_internal(InternalProposal::Labels)
    }

    /// Returns the time by which the earliest timer is overdue.
    pub fn timer_overdue(&self, now: Time) -> Duration {
        self.scheduled.timer_overdue(now, &self.log_clock)
    }

    /// Returns the time for which this member has tried to deliver the oldest event of the outbox.
    pub fn outbox_wait(&self, now: Time) -> Duration {
        self.health.outbox_wait(now)
    }

    /// Returns the conditions of the service's outbox, timers and replicas, and of a lost tail.
    /// They need no health check.
    pub fn service_conditions(&self, now: Time) -> Vec<Condition> {
        let outbox = self.health.outbox_condition(now, &self.cx);
        let recovery = self.tail_recovery.as_ref();
        let effective = self.engine.membership();
        outbox
            .into_iter()
            .chain(recovery.and_then(|it| it.condition(now, effective, &self.cx)))
            .chain(self.scheduled.timer_loop(now, &self.cx))
            .chain(
                self.comparisons
                    .iter()
                    .flat_map(|it| it.conditions(&self.cx)),
            )
            .collect()
    }

    /// Adds the condition of a node that waits for its state.
    pub fn check_state(&self, findings: &mut Findings) {
        self.transfers.check_state(findings);
    }

    /// Returns the time at which [`advance_health`](Self::advance_health) has work.
    #[inline]
    pub fn health_deadline(&self) -> Time {
        self.health.deadline()
    }
}
