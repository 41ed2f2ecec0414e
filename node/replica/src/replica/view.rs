//! What can be seen of a [`Replica`] from outside.

use consensus_api::{Engine, EngineStatus, Generation, Identity, Index, LogTime, NodeId, Time};

use crate::cluster_version::Upgrade;
use crate::options::NodeConfig;
use crate::replica::Replica;
use crate::status::{Removal, StoreRefusal};

impl<E: Engine, P, R> Replica<E, P, R> {
    /// Whether no request, no write and no handover of leadership is under way.
    pub fn is_quiet(&self) -> bool {
        (self.members.is_steady() || !self.members.admin.handing_over)
            && self.requests.proposals.is_empty()
            && self.requests.reads.is_empty()
            && self.log.writes.is_idle()
    }

    /// Whether a write is under way that the log has yet to report durable.
    pub fn is_writing(&self) -> bool {
        self.log.writes.is_writing()
    }

    /// Whether so much waits for the log that no further frames should be taken in.
    pub fn is_log_behind(&self) -> bool {
        self.log.writes.is_behind()
    }

    /// Whether peers still lack what the next entries would carry at no cost, such as the commit index. See [`Engine::has_news`].
    pub fn has_news(&self) -> bool {
        self.stopped.is_none() && self.engine.has_news()
    }

    /// Why the replica has stopped, if it has.
    pub fn stopped(&self) -> Option<&str> {
        self.stopped.as_deref()
    }

    /// The node's identity.
    pub const fn identity(&self) -> &Identity {
        &self.cx.identity
    }

    /// When the last call began.
    pub const fn now(&self) -> Time {
        self.cx.now
    }

    pub fn options(&self) -> &NodeConfig {
        &self.cx.options
    }

    /// The engine, for reading.
    pub const fn engine(&self) -> &E {
        &self.engine
    }

    /// The engine's role, generation, leader and positions in the log.
    pub const fn standing(&self) -> EngineStatus {
        self.cx.standing
    }

    /// Everything up to here is applied.
    pub const fn applied_index(&self) -> Index {
        self.apply.queue.applied()
    }

    /// The last entry covered by the newest snapshot.
    pub const fn snapshot_index(&self) -> Index {
        self.apply.snapshot
    }

    /// Whether this peer is being sent a snapshot.
    pub fn is_sending_snapshot(&self, to: NodeId) -> bool {
        self.transfers.sending.is_sending(to)
    }

    /// Bytes of recent entries held in memory.
    pub const fn cached_bytes(&self) -> usize {
        self.log.cache.bytes()
    }

    /// Whether the entry at `index` is among the recent ones held in memory.
    pub fn caches(&self, index: Index) -> bool {
        self.log.cache.get(index).is_some()
    }

    /// Counts all notes so far.
    pub const fn noted(&self) -> u64 {
        self.cx.notes.count
    }

    /// Notes for the operator, the newest last.
    pub fn notes(&self) -> &[String] {
        self.cx.notes.texts()
    }

    /// The log time, by the clocks of a majority. `None` after a start, while missing voters may change it and have time to answer.
    pub fn log_time(&self, now: Time) -> Option<LogTime> {
        self.requests.forwarding.clocks.log_time(now)
    }

    /// How this node learned that it was removed from the cluster, if it was.
    pub fn removal(&self) -> Option<Removal> {
        self.members.removal.removal()
    }

    /// Disks that send as members for which other disks are recorded. This node's own may be among them.
    pub fn refused_stores(&self) -> Vec<StoreRefusal> {
        self.members.refused_stores(self.engine.membership(), &self.cx)
    }

    /// How far the members have come with an upgrade.
    pub fn upgrade(&self) -> Upgrade {
        self.members.versions.upgrade(self.cx.identity.node, self.engine.membership())
    }

    /// Counts changes of [`upgrade`](Self::upgrade).
    pub fn upgrade_changes(&self) -> u64 {
        self.members.upgrade_changes()
    }

    /// Why this node, which led that generation a moment ago, no longer leads, as far as it knows.
    pub fn why_leadership_ended(&self, now: Time, led: Generation) -> &'static str {
        let silence_max = self.cx.options.election_timeout_min / 2;
        let another_leads = self.cx.standing.generation > led;
        if !self.engine.membership().is_voter(self.cx.identity.node) {
            "it lost its vote"
        } else if another_leads && self.log.disk_space.is_full() {
            "its disk is full, and it transferred leadership"
        } else if another_leads && now <= self.members.admin.handing_over_until {
            "it transferred leadership"
        } else if another_leads {
            "it saw a higher term or ballot"
        } else if self.log.writes.is_writing() && now.since(self.log.disk_silent_since) >= silence_max {
            "its disk does not answer"
        } else {
            "it lost contact with a quorum"
        }
    }
}
