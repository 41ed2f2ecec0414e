//! [`LogState`]: the replica's view of its log: cached entries, pending writes and free space.

pub(crate) mod cache;
mod commit_record;
pub(crate) mod disk_space;
pub(crate) mod entry_blocks;
pub(crate) mod watermark_timer;
pub(crate) mod write_pipeline;

use std::time::Duration;

use quorate_consensus_api::health::Condition;
use quorate_consensus_api::{Batch, Effects, Index, Op, Time, WriteSeq};
use quorate_mutation::mutated;

use self::cache::Cache;
use self::commit_record::CommitRecord;
use self::disk_space::DiskSpaceMonitor;
use self::entry_blocks::EntryBlocks;
use self::write_pipeline::WritePipeline;
use crate::config::NodeConfig;
use crate::context::Context;
use crate::context::stored_origin::StoredOrigin;
use crate::health::local::{SlowSyncs, disk_full};

/// The replica's view of its log. `M` is the engine's message type.
#[derive(Debug)]
pub(crate) struct LogState<M> {
    commit: Index,
    /// The highest commit index that is written to the log, or queued for it.
    watermark: Index,
    pub(crate) commit_record: CommitRecord,
    /// The last compacted index.
    compacted: Index,
    pub(crate) cache: Cache,
    pub(crate) writes: WritePipeline<M>,
    /// The entries that are encoded or read from disk for peers.
    pub(crate) blocks: EntryBlocks,
    pub(crate) disk_space: DiskSpaceMonitor,
    /// The time since which the disk has reported no progress. Meaningful only while a write is in
    /// flight.
    last_disk_progress: Time,
    /// The recent slow syncs, for health checks.
    slow_syncs: SlowSyncs,
}

impl<M> LogState<M> {
    pub(crate) fn new(config: &NodeConfig, commit: Index, compacted: Index) -> Self {
        Self {
            commit,
            watermark: commit,
            commit_record: CommitRecord::new(commit),
            compacted,
            cache: Cache::new(config.cache_bytes_max),
            writes: WritePipeline::default(),
            blocks: EntryBlocks::default(),
            disk_space: DiskSpaceMonitor::new(),
            last_disk_progress: Time::ZERO,
            slow_syncs: SlowSyncs::default(),
        }
    }

    pub(crate) const fn commit(&self) -> Index {
        self.commit
    }

    /// Returns the highest commit index that is written to the log, or queued for it.
    pub(crate) const fn watermark(&self) -> Index {
        self.watermark
    }

    /// Returns the last compacted index.
    pub(crate) const fn compacted(&self) -> Index {
        self.compacted
    }

    /// Raises the commit index to `index`.
    pub(crate) fn commit_upto(&mut self, index: Index) {
        self.commit = self.commit.max(index);
    }

    /// Begins the log after the snapshot of the initial state, which ends at `index`.
    pub(crate) const fn begin_after(&mut self, index: Index) {
        self.commit = index;
    }

    /// Takes the engine's log writes, and [queues](Self::queue_write) them.
    pub(crate) fn take_writes(&mut self, effects: &mut Effects<M>, origin: &mut StoredOrigin) {
        if let Some((seq, batch)) = effects.take_batch() {
            self.queue_write(seq, batch, origin);
        }
    }

    /// Queues a log write and updates the cache. Adds the cluster ID in `origin` to each hard state.
    pub(crate) fn queue_write(&mut self, seq: WriteSeq, batch: Batch, origin: &mut StoredOrigin) {
        let mut has_hard_state = false;
        for op in batch.ops() {
            match op {
                Op::Put(entry) => {
                    self.blocks.invalidate_block(entry.index);
                    self.writes.put(seq, entry.index);
                    self.cache.put(entry.clone());
                }
                Op::TruncateFrom(from) => {
                    assert!(*from > self.commit, "a committed entry is never truncated");
                    self.blocks.invalidate_all();
                    if !mutated("node/truncated-entries-stay-cached") {
                        self.cache.truncate_from(*from);
                    }
                }
                Op::Compact { upto, .. } => {
                    self.compacted = self.compacted.max(*upto);
                    self.cache.compact(*upto);
                }
                Op::HardState(_) => has_hard_state = true,
                Op::Watermark(index) => self.watermark = self.watermark.max(*index),
                Op::SnapshotMark(_) => {}
            }
        }
        self.writes.queue(
            seq,
            if has_hard_state {
                origin.add_to(batch)
            } else {
                batch
            },
        );
    }

    /// Returns the highest index that is both committed and durable on this node.
    pub(crate) fn durable_commit(&self) -> Index {
        if mutated("node/applied-before-durable") {
            return self.commit;
        }
        self.commit.min(self.writes.first_undurable().prev())
    }

    /// Evicts all durable entries, and frees the buffers.
    pub(crate) fn shrink(&mut self) {
        self.cache.evict(self.writes.first_undurable());
        self.cache.shrink_to_fit();
        self.blocks.free_buffers();
    }

    /// Evicts durable entries that exceed the cache's budget. During a snapshot restore, evicts all
    /// durable entries.
    pub(crate) fn shrink_cache(&mut self, is_restoring: bool) {
        let undurable = self.writes.first_undurable();
        if is_restoring {
            return self.cache.evict(undurable);
        }
        if !mutated("node/cache-never-shrinks") {
            self.cache.shrink(undurable);
        }
    }

    /// Records that all writes up to `seq` are durable.
    pub(crate) fn mark_durable(&mut self, seq: WriteSeq, cx: &Context) {
        self.writes.durable(seq);
        let duration = cx.now.since(self.last_disk_progress);
        self.slow_syncs.record(cx.now, duration, &cx.config);
        self.last_disk_progress = cx.now;
    }

    /// Returns the next write to submit, if any.
    #[inline]
    pub(crate) fn next_write(&mut self, now: Time) -> Option<(WriteSeq, Batch)> {
        if !self.writes.is_writing() {
            self.last_disk_progress = now;
        }
        if self.writes.is_idle() {
            return None;
        }
        self.writes.next_write()
    }

    /// Returns whether a write is in flight, and the disk has reported no progress for `duration`.
    pub(crate) fn is_disk_silent(&self, now: Time, duration: Duration) -> bool {
        self.writes.is_writing() && now.since(self.last_disk_progress) >= duration
    }

    /// Returns the condition of a disk that is full or slow.
    pub(crate) fn disk_condition(&self, now: Time, config: &NodeConfig) -> Option<Condition> {
        // A write to a full disk waits for space.
        if self.disk_space.is_full() {
            return Some(disk_full());
        }
        let in_flight = if self.writes.is_writing() {
            now.since(self.last_disk_progress)
        } else {
            Duration::ZERO
        };
        self.slow_syncs.condition(now, in_flight, config)
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{Entry, Generation};

    use super::*;

    #[test]
    fn durable_commit_waits_for_local_write() {
        let mut log = LogState::new(&NodeConfig::default(), Index::ZERO, Index::ZERO);
        let mut effects = Effects::<()>::new();
        for index in [1, 2] {
            effects.write(Op::Put(Entry::noop(Generation::ZERO, Index(index))));
            log.take_writes(&mut effects, &mut StoredOrigin::default());
        }
        log.commit = Index(2);
        assert_eq!(log.durable_commit(), Index::ZERO);
        log.writes.durable(WriteSeq(1));
        assert_eq!(log.durable_commit(), Index(1));
        log.shrink_cache(true);
        assert!(log.cache.get(Index(1)).is_none() && log.cache.get(Index(2)).is_some());
    }
}
