//! The read-only accessors of a [`Replica`].
//!
//! A *generation* is a term or a ballot. *Log time* is the timestamp of entries, which is equal on
//! all nodes. A *store* is a node's disk, identified by a random ID.

use quorate_consensus_api::{
    Engine, EngineStatus, Generation, Identity, Index, LogTime, NodeId, PeerProgress, StopCause,
    Time,
};

use crate::cluster_version::Upgrade;
use crate::config::NodeConfig;
use crate::replica::Replica;
use crate::status::{Removal, StoreRefusal};

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Returns whether no request, log write or leadership transfer is in progress.
    pub fn is_quiet(&self) -> bool {
        (self.members.is_steady() || !self.members.admin.is_transferring)
            && self.requests.proposals.is_empty()
            && self.requests.reads.is_empty()
            && self.log.writes.is_idle()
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
        self.applied_index().min(self.log.commit)
    }

    /// Returns the last index of the newest snapshot.
    pub const fn snapshot_index(&self) -> Index {
        self.apply.snapshot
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
        for progress in peers {
            let peer = progress.peer;
            if self.members.stores.refuses(peer)
                || self.handshake_refusal(peer).is_some()
                || self.is_peer_rolled_back(peer)
            {
                progress.matched = Index::ZERO;
            }
        }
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
        let disk_timeout = self.cx.config.election_timeout_min / 2;
        let has_newer_generation = self.cx.engine_status.generation > led;
        if !self.engine.membership().is_voter(self.cx.identity.node) {
            "it lost its vote"
        } else if has_newer_generation && self.log.disk_space.is_full() {
            "its disk is full, and it transferred leadership"
        } else if has_newer_generation && now <= self.members.admin.transfer_deadline {
            "it transferred leadership"
        } else if has_newer_generation {
            "it saw a higher term or ballot"
        } else if self.log.writes.is_writing()
            && now.since(self.log.last_disk_progress) >= disk_timeout
        {
            "its disk does not answer"
        } else {
            "it lost contact with a quorum"
        }
    }
}
