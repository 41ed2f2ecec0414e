//! [`CommitRecord`]: makes the commit index durable before a snapshot begins.
//!
//! A node may crash after it has written a snapshot, and before its log has recorded the snapshot.
//! The next start keeps the log behind that snapshot only if those entries are committed. In a log
//! that may have holes, only the commit index shows that: the snapshot may come from a peer, and
//! any slot may hold a value that was never chosen.

use quorate_consensus_api::{Effects, Generation, Index, Op, WriteSeq};

use crate::log::write_pipeline::WritePipeline;

/// The commit index that is known to survive a crash.
#[derive(Debug)]
pub(crate) struct CommitRecord {
    durable: Index,
    /// The write that a snapshot waits for, and the commit index in that write.
    awaited: Option<(WriteSeq, Index)>,
}

impl CommitRecord {
    /// Returns the record of a log that was recovered with the commit index `durable`.
    pub(super) const fn new(durable: Index) -> Self {
        Self {
            durable,
            awaited: None,
        }
    }

    /// Returns the last index that may be dispatched, while a snapshot waits.
    #[inline]
    pub(crate) fn limit(&self) -> Option<Index> {
        self.awaited.map(|(_, commit)| commit)
    }

    /// Ends the wait of a snapshot. Returns whether a snapshot has waited.
    pub(crate) fn end_wait(&mut self) -> bool {
        self.awaited.take().is_some()
    }

    /// Returns whether a commit index of at least `index` is durable. Otherwise writes `commit`,
    /// unless a sufficient write is in flight.
    pub(crate) fn ensure<M>(
        &mut self,
        index: Index,
        commit: Index,
        writes: &WritePipeline<M>,
        effects: &mut Effects<M>,
    ) -> bool {
        if let Some((seq, written)) = self.awaited
            && writes.is_durable(seq)
        {
            self.durable = written;
        }
        let index = index.min(commit);
        if index <= self.durable {
            return true;
        }
        if self.limit().is_none_or(|written| written < index) {
            effects.write(Op::Watermark(commit));
            // A storage does not sync a watermark alone. This compaction removes nothing.
            let seq = effects.write(Op::Compact {
                upto: Index::ZERO,
                generation: Generation::ZERO,
            });
            self.awaited = Some((seq, commit));
        }
        false
    }
}
