//! [`Watermark`]: the persisted commit index, from which a member restarts after a crash.

use std::collections::VecDeque;

use quorate_consensus_api::{Effects, Index, Op, WriteSeq};

use super::{Message, MultiPaxos};

/// The commit index that was written to disk, and the commit index that is durable.
#[derive(Clone, Hash, Debug)]
pub(super) struct Watermark {
    written: Index,
    durable: Index,
    /// Watermarks that are written but not durable yet, oldest first.
    pending: VecDeque<(WriteSeq, Index)>,
}

impl Watermark {
    pub(super) const fn new(index: Index) -> Self {
        Self {
            written: index,
            durable: index,
            pending: VecDeque::new(),
        }
    }

    pub(super) const fn written(&self) -> Index {
        self.written
    }

    pub(super) const fn durable(&self) -> Index {
        self.durable
    }

    /// Records that write `seq` persists the commit index `index`.
    pub(super) fn record_write(&mut self, seq: WriteSeq, index: Index) {
        if index > self.written {
            self.written = index;
            self.pending.push_back((seq, index));
        }
    }

    /// Records that all writes up to `seq` are durable.
    pub(super) fn made_durable(&mut self, seq: WriteSeq) {
        while let Some(&(written, index)) = self.pending.front()
            && written <= seq
        {
            self.durable = index;
            self.pending.pop_front();
        }
    }
}

impl MultiPaxos {
    /// Piggybacks the commit index on a batch that is written anyway. Every slot up to the commit
    /// index is in that batch or an earlier batch, and chosen slots are never overwritten. So after
    /// a crash, all slots up to the watermark are on disk.
    ///
    /// After a change of voters, the watermark is written at once, together with the promise, which
    /// forces a sync. After a power failure, the new voters must know what the old voters decided
    /// without contacting them.
    pub(super) fn write_watermark(&mut self, effects: &mut Effects<Message>) {
        let commit = self.commit;
        let written_commit = self.watermark.written;
        let effective_from = self.configurations.effective_from();
        let must_sync = written_commit < effective_from && effective_from <= commit;
        let is_due = self.log.is_watermark_due(commit, written_commit);
        if must_sync {
            self.log.write(
                self.timers.now,
                Op::HardState(self.acceptor.encoded_promise()),
                effects,
            );
        }
        if must_sync || is_due {
            let seq = effects.write(Op::Watermark(commit));
            self.watermark.record_write(seq, commit);
        }
    }
}
