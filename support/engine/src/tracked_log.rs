//! [`TrackedLog`]: an engine's view of its log, which is the log summary and the durable index.
//!
//! Each engine decides what to write. This module keeps the summary consistent with the storage,
//! and tracks what a completed write proves.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};

use quorate_consensus_api::quorum::Vote;
use quorate_consensus_api::{
    Effects, Entry, Generation, Index, Invariants, LogSummary, LostTail, Membership, Op, Run,
    SnapshotMark, Time, Timing, UnhashedTime, WriteSeq,
};
use quorate_mutation::mutated;

/// An engine's view of its log: a [`LogSummary`] and the index up to which the log is durable.
///
/// Each method that changes the summary also queues the change for the storage, so the two differ
/// only by the writes in flight.
#[derive(Clone, Debug)]
pub struct TrackedLog {
    summary: LogSummary,
    durable: Index,
    /// The writes that are not yet durable, oldest first.
    pending: VecDeque<PendingWrite>,
    /// Whether anything was written since the last call of
    /// [`is_watermark_due`](Self::is_watermark_due).
    has_new_writes: bool,
}

/// A write that is not yet durable.
#[derive(Clone, Copy, Hash, Debug)]
struct PendingWrite {
    seq: WriteSeq,
    /// The index up to which the *current* log is durable once this write completes. A truncation
    /// lowers the index, because the late completion of an overwritten write proves nothing
    /// (etcd-io/raft#8).
    last: Index,
    /// The time at which the write was queued, by which a stalled disk is detected.
    since: UnhashedTime,
}

/// The number of entries by which the commit index must advance before it is piggybacked on another
/// write.
const WATERMARK_EVERY: u64 = 64;

impl TrackedLog {
    /// Creates the view of a recovered log, which is fully durable and committed up to `commit`.
    pub fn recover(mut summary: LogSummary, commit: Index) -> Self {
        summary.hard_state = None; // the engine keeps it decoded
        summary.watermark = summary.watermark.min(commit);
        let durable = summary.last();
        Self {
            summary,
            durable,
            pending: VecDeque::new(),
            has_new_writes: false,
        }
    }

    /// Returns the index of the last entry, or of the last compacted entry if the log is empty.
    pub fn last(&self) -> Index {
        self.summary.last()
    }

    /// Returns the generation of the entry at [`last`](Self::last).
    pub fn last_generation(&self) -> Generation {
        self.summary.last_generation()
    }

    /// Returns the index of the last compacted entry, whose generation is still known.
    pub const fn compacted(&self) -> Index {
        self.summary.compacted
    }

    /// Returns the mark of the newest snapshot.
    pub const fn snapshot(&self) -> Option<&SnapshotMark> {
        self.summary.snapshot.as_ref()
    }

    /// Returns the last index that the newest snapshot covers, or 0 without a snapshot.
    pub fn snapshot_index(&self) -> Index {
        self.summary.snapshot_index()
    }

    /// Returns the runs of entries, in ascending order.
    pub fn runs(&self) -> &[Run] {
        self.summary.runs()
    }

    /// Returns the membership entries, in ascending order.
    pub fn memberships(&self) -> &[Entry] {
        self.summary.memberships()
    }

    /// Returns the membership of the newest membership entry up to `index`, else the snapshot's
    /// membership, else `initial`.
    ///
    /// # Errors
    /// Returns a message if the membership entry cannot be decoded.
    pub fn membership_as_of(
        &self,
        index: Index,
        initial: &Membership,
    ) -> Result<Membership, String> {
        if let Some(entry) = self
            .memberships()
            .iter()
            .rev()
            .find(|entry| entry.index <= index)
        {
            return Membership::decode(&entry.body).map_err(|error| {
                format!(
                    "the membership in entry {} cannot be read: {error}",
                    entry.index
                )
            });
        }
        Ok(self
            .snapshot()
            .map_or(initial, |mark| &mark.membership)
            .clone())
    }

    /// Returns the generation of the entry at `index`, if the log holds it or was compacted exactly
    /// up to it.
    pub fn generation_at(&self, index: Index) -> Option<Generation> {
        self.summary.generation_at(index)
    }

    /// Returns the lost tail that this member's votes must carry. `commit` is its commit index.
    pub fn lost_tail(&self, commit: Index) -> Option<LostTail> {
        let tail = self.summary.lost_tail;
        tail.filter(|tail| !tail.is_covered_by(&self.summary, commit))
    }

    /// Records that the lost tail no longer matters.
    pub const fn forget_lost_tail(&mut self) {
        self.summary.lost_tail = None;
    }

    /// Returns how a vote that carries `tail` counts for this member, whose commit index is
    /// `commit`.
    pub fn judge(&self, tail: Option<LostTail>, commit: Index) -> Vote {
        let mut is_covered = tail.is_none_or(|tail| tail.is_covered_by(&self.summary, commit));
        is_covered |= mutated("quorum/any-tail-covered");
        if is_covered { Vote::Intact } else { Vote::Torn }
    }

    /// Returns how this member's own vote counts.
    pub fn own_vote(&self, commit: Index) -> Vote {
        self.judge(self.summary.lost_tail, commit)
    }

    /// Returns the index up to which the current log is durable.
    pub const fn durable(&self) -> Index {
        self.durable
    }

    /// Returns whether the disk is stalled: a write has been pending for the minimum election
    /// timeout.
    pub fn is_disk_hung(&self, now: Time, timing: &Timing) -> bool {
        let oldest = self.pending.front();
        oldest.is_some_and(|pending| now.since(pending.since.0) >= timing.election_timeout_min)
    }

    /// Applies `op` to the summary and queues it for the storage. Returns the sequence number of
    /// the write.
    pub fn write<M>(&mut self, now: Time, op: Op, effects: &mut Effects<M>) -> WriteSeq {
        if let Op::TruncateFrom(from) = &op {
            self.forget_durable_from(*from);
        }
        if !matches!(op, Op::HardState(_)) {
            self.summary.replay(&op);
        }
        let seq = effects.write(op);
        self.has_new_writes = true;
        let last = self.last();
        match self.pending.back_mut() {
            Some(pending) if pending.seq == seq => pending.last = last,
            _ => self.pending.push_back(PendingWrite {
                seq,
                last,
                since: UnhashedTime(now),
            }),
        }
        seq
    }

    /// Lowers the durable index and all pending writes for a truncation at `from`.
    fn forget_durable_from(&mut self, from: Index) {
        self.durable = self.durable.min(from.prev());
        if mutated("raft/replaced-write-counts") {
            return;
        }
        for pending in &mut self.pending {
            pending.last = pending.last.min(from.prev());
        }
    }

    /// Records the snapshot `mark`, and removes the entries up to `upto`. Later entries remain
    /// (TigerBeetle PR #364 lost a suffix here).
    pub fn compact<M>(
        &mut self,
        now: Time,
        mark: SnapshotMark,
        upto: Index,
        effects: &mut Effects<M>,
    ) {
        let generation = if upto == mark.index {
            Some(mark.generation)
        } else {
            self.generation_at(upto)
        };
        if mark.index > self.snapshot_index() {
            self.write(now, Op::SnapshotMark(mark), effects);
        }
        if let Some(generation) = generation
            && upto > self.compacted()
        {
            self.write(now, Op::Compact { upto, generation }, effects);
        }
    }

    /// Records a snapshot that this member took, and [compacts](Self::compact) the covered entries
    /// below `keep_from`.
    ///
    /// # Panics
    /// Panics if the snapshot reaches beyond `commit`.
    pub fn snapshot_taken<M>(
        &mut self,
        (now, commit): (Time, Index),
        (mark, keep_from): (SnapshotMark, Index),
        effects: &mut Effects<M>,
    ) {
        assert!(
            mark.index <= commit,
            "a snapshot covers only committed entries"
        );
        let upto = keep_from.prev().min(mark.index);
        self.compact(now, mark, upto, effects);
    }

    /// Records that all writes up to `seq` are durable.
    pub fn made_durable(&mut self, seq: WriteSeq) {
        while let Some(pending) = self.pending.front()
            && pending.seq <= seq
        {
            self.durable = self.durable.max(pending.last);
            self.pending.pop_front();
        }
    }

    /// Returns the commit index last written by [`write_watermark`](Self::write_watermark).
    pub const fn watermark(&self) -> Index {
        self.summary.watermark
    }

    /// Piggybacks the commit index on the current batch, if [due](Self::is_watermark_due). Call
    /// this method at the end of every step.
    ///
    /// Every committed entry is in that batch or an earlier batch, and is never replaced. After a
    /// crash, the entries up to the persisted commit index (the watermark) are therefore on disk.
    pub fn write_watermark<M>(&mut self, commit: Index, effects: &mut Effects<M>) {
        if self.is_watermark_due(commit, self.watermark()) {
            self.summary.watermark = commit;
            effects.write(Op::Watermark(commit));
        }
    }

    /// Returns whether anything was written since the last call, and `commit` is at least 64 above
    /// the persisted commit index `written`.
    pub fn is_watermark_due(&mut self, commit: Index, written: Index) -> bool {
        std::mem::take(&mut self.has_new_writes) && commit.since(written) >= WATERMARK_EVERY
    }

    /// Asserts the invariants of the pending writes and the durable index.
    pub fn check(&self, invariants: &mut Invariants) {
        invariants.hold(
            self.durable <= self.last(),
            "the durable index does not exceed the last index",
        );
        let mut newest = None;
        for pending in &self.pending {
            invariants.hold(newest < Some(pending.seq), "writes become durable in order");
            invariants.hold(
                pending.last <= self.last(),
                "a write covers no more than the log",
            );
            newest = Some(pending.seq);
        }
    }
}

impl Hash for TrackedLog {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.summary, self.durable, &self.pending).hash(state);
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use quorate_consensus_api::{EntryKind, LogTime, NodeId, ProposalId};

    use super::*;

    const GENERATION: Generation = Generation::new(1, NodeId(1));

    fn empty() -> TrackedLog {
        TrackedLog::recover(LogSummary::default(), Index::ZERO)
    }

    fn noops(indices: RangeInclusive<u64>) -> impl Iterator<Item = Op> {
        indices.map(|index| Op::Put(Entry::noop(GENERATION, Index(index))))
    }

    /// Writes `ops` as a single batch at [`Time::ZERO`].
    fn write(
        log: &mut TrackedLog,
        effects: &mut Effects<()>,
        ops: impl IntoIterator<Item = Op>,
    ) -> WriteSeq {
        ops.into_iter()
            .for_each(|op| _ = log.write(Time::ZERO, op, effects));
        effects.take_batch().expect("something was written").0
    }

    #[test]
    fn late_completion_of_overwritten_write_is_not_durable() {
        let mut log = empty();
        let mut effects = Effects::new();
        let replaced = write(&mut log, &mut effects, noops(1..=5));
        let later = write(
            &mut log,
            &mut effects,
            [Op::TruncateFrom(Index(3))].into_iter().chain(noops(3..=4)),
        );
        log.made_durable(replaced);
        assert_eq!((log.durable(), log.last()), (Index(2), Index(4)));
        log.made_durable(later);
        assert_eq!(log.durable(), Index(4));
        write(&mut log, &mut effects, [Op::TruncateFrom(Index(2))]);
        assert_eq!(log.durable(), Index(1), "truncated entries are not durable");
    }

    #[test]
    fn disk_is_hung_after_write_pending_for_election_timeout() {
        let mut log = empty();
        let mut effects = Effects::new();
        let timing = Timing::default();
        let late = Time::ZERO + timing.election_timeout_min;
        assert!(!log.is_disk_hung(late, &timing));
        let seq = write(&mut log, &mut effects, noops(1..=1));
        assert!(log.is_disk_hung(late, &timing) && !log.is_disk_hung(Time(late.0 - 1), &timing));
        log.made_durable(seq);
        assert!(!log.is_disk_hung(late, &timing));
    }

    #[test]
    fn watermark_is_piggybacked_every_64_entries() {
        let mut log = empty();
        let mut effects = Effects::<()>::new();
        write(&mut log, &mut effects, noops(1..=99));
        log.write_watermark(Index(63), &mut effects);
        assert!(
            effects.is_empty(),
            "the commit index has advanced by less than 64"
        );
        log.write_watermark(Index(64), &mut effects);
        assert!(effects.is_empty(), "nothing was written since");
        write(&mut log, &mut effects, noops(100..=100));
        log.write_watermark(Index(64), &mut effects);
        assert_eq!((effects.is_empty(), log.watermark()), (false, Index(64)));
    }

    #[test]
    fn compact_removes_prefix_and_keeps_suffix() {
        let mut log = empty();
        let mut effects = Effects::<()>::new();
        write(&mut log, &mut effects, noops(1..=9));
        let members = |id| Membership::of_voters([NodeId(id)]).expect("the membership is valid");
        let mark = |index| SnapshotMark {
            index: Index(index),
            generation: GENERATION,
            membership: members(index),
        };
        log.compact(Time::ZERO, mark(6), Index(4), &mut effects);
        log.compact(Time::ZERO, mark(5), Index(3), &mut effects);
        assert_eq!(
            (log.snapshot_index(), log.compacted(), log.last()),
            (Index(6), Index(4), Index(9))
        );
        let ops = effects.take_batch().expect("a snapshot").1.into_ops().len();
        assert_eq!(ops, 2, "the older snapshot changed nothing");

        assert_eq!(log.membership_as_of(Index(9), &members(1)), Ok(members(6)));
        assert_eq!(
            empty().membership_as_of(Index(9), &members(1)),
            Ok(members(1))
        );
        let entry = |body| {
            Entry::new(
                EntryKind::Membership,
                0,
                ProposalId::default(),
                LogTime::ZERO,
                body,
            )
        };
        for (index, body) in [(10, members(7).encode()), (11, "no membership".into())] {
            log.write(
                Time::ZERO,
                Op::Put(Entry {
                    index: Index(index),
                    ..entry(body)
                }),
                &mut effects,
            );
        }
        assert_eq!(log.membership_as_of(Index(10), &members(1)), Ok(members(7)));
        assert!(
            log.membership_as_of(Index(11), &members(1))
                .is_err_and(|problem| problem.contains("entry 11"))
        );
    }
}
