//! [`Batch`]: the changes that are written to the log together, and how two batches are merged.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::{Entry, Generation, Index, Membership};

/// The sequence number of an engine's write. Numbers only increase, and a batch covers all writes
/// up to its number.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct WriteSeq(pub u64);

/// A snapshot's *mark*: the last entry that the snapshot covers, and the membership as of that
/// entry.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct SnapshotMark {
    /// The last index that the snapshot covers: the last *applied* index, not the last index of the
    /// log.
    pub index: Index,
    /// The generation of the entry at `index`.
    pub generation: Generation,
    /// The membership as of `index`.
    pub membership: Membership,
}

/// One change to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Op {
    /// Replaces the engine's hard state, such as its term and vote, which is opaque to the storage.
    /// An engine writes at most [`HARD_STATE_BYTES_MAX`] bytes, and the node adds up to 66 bytes
    /// for the cluster ID.
    HardState(Bytes),
    /// Removes every entry from this index on.
    TruncateFrom(Index),
    /// Puts an entry at its index and replaces any entry there. Removes nothing else, and may leave
    /// a hole below.
    Put(Entry),
    /// Removes every entry up to and including `upto`, which is never beyond the newest snapshot.
    /// The storage keeps the generation of that entry, which an engine needs for the consistency
    /// check of the first remaining entry. Has no effect if the log is already compacted that far.
    Compact {
        /// The index of the last entry to remove.
        upto: Index,
        /// The generation of the entry at `upto`.
        generation: Generation,
    },
    /// Records that a snapshot with this mark is durable in the snapshot storage.
    SnapshotMark(SnapshotMark),
    /// Records a lower bound of the commit index, as a hint for the next start. A storage may delay
    /// the hint until its next write. The watermark never decreases: a lower value has no effect.
    Watermark(Index),
}

/// The maximum size of an engine's hard state, in bytes.
pub const HARD_STATE_BYTES_MAX: usize = 256;

/// An ordered list of log changes that become durable atomically.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Batch {
    /// The changes. Most batches hold a single entry, which is stored inline.
    ops: SmallVec<[Op; 1]>,
}

impl Batch {
    /// Creates an empty batch.
    pub const fn new() -> Self {
        Self {
            ops: SmallVec::new_const(),
        }
    }

    /// Returns the changes, in the order in which they take effect.
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// Consumes the batch, and returns its changes in order.
    pub fn into_ops(self) -> impl ExactSizeIterator<Item = Op> {
        self.ops.into_iter()
    }

    /// Returns whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Returns whether the batch holds only hints ([`Op::Watermark`]), so that the storage may
    /// delay writing it.
    pub fn is_lazy(&self) -> bool {
        self.ops.iter().all(|op| matches!(op, Op::Watermark(_)))
    }

    /// Returns the size of the batch's entries as records, in bytes. A storage may need less space.
    pub fn entry_bytes(&self) -> usize {
        self.ops
            .iter()
            .map(|op| {
                if let Op::Put(entry) = op {
                    entry.record_len()
                } else {
                    0
                }
            })
            .sum()
    }

    /// Appends a change, and drops the changes that it supersedes: an older hard state, a lower
    /// watermark, or truncated entries. A truncation itself stays in the batch, because it also
    /// removes entries of earlier batches.
    pub fn push(&mut self, mut op: Op) {
        match &mut op {
            Op::HardState(_) => self.ops.retain(|old| !matches!(old, Op::HardState(_))),
            Op::Watermark(index) => self.ops.retain(|old| {
                let Op::Watermark(old) = old else { return true };
                *index = (*index).max(*old);
                false
            }),
            Op::TruncateFrom(from) => {
                self.ops
                    .retain(|old| !matches!(old, Op::Put(entry) if entry.index >= *from));
            }
            Op::Put(_) | Op::Compact { .. } | Op::SnapshotMark(_) => {}
        }
        self.ops.push(op);
    }

    /// Appends the changes of `later`. Writing the result has the same effect as writing both
    /// batches in order.
    pub fn merge(&mut self, later: Self) {
        if self.ops.is_empty() {
            self.ops = later.ops;
        } else {
            later.ops.into_iter().for_each(|op| self.push(op));
        }
    }
}

impl FromIterator<Op> for Batch {
    fn from_iter<I: IntoIterator<Item = Op>>(ops: I) -> Self {
        let ops = ops.into_iter();
        let mut batch = Self {
            ops: SmallVec::with_capacity(ops.size_hint().0),
        };
        ops.for_each(|op| batch.push(op));
        batch
    }
}
