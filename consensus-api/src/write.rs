//! [`Batch`]: the changes that are written to the log together, and how two batches are merged.

use bytes::Bytes;
use smallvec::SmallVec;

use crate::{Entry, Generation, Index, Membership};

/// Counts an engine's writes. A batch covers all writes up to its number; numbers only grow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct WriteSeq(pub u64);

/// The log prefix that a snapshot covers: up to and including `index`.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct SnapshotMark {
    /// The last entry it covers: the last *applied* one, never the last one in the log.
    pub index: Index,
    /// That entry's generation.
    pub generation: Generation,
    /// The membership as of that entry.
    pub membership: Membership,
}

/// One change to the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Op {
    /// Replaces the engine's hard state: its votes and promises. Opaque. An engine writes at most [`HARD_STATE_BYTES_MAX`], and
    /// the node adds up to 66 bytes for the ID of the cluster.
    HardState(Bytes),
    /// Removes every entry from this index on.
    TruncateFrom(Index),
    /// Puts an entry at its index and replaces any entry there. Removes nothing else, and may leave a hole below.
    Put(Entry),
    /// Removes every entry up to and including `upto`, and remembers its generation, which an engine compares with the predecessor of the
    /// first remaining entry. Never beyond the last snapshot.
    Compact {
        /// The last entry removed.
        upto: Index,
        /// Its generation.
        generation: Generation,
    },
    /// A snapshot is durable in the snapshot storage, and covers the log up to its index.
    SnapshotMark(SnapshotMark),
    /// The commit index is at least this. A hint for the next start: a storage may keep it back until it writes something
    /// else. It never falls: a lower one after a higher one has no effect.
    Watermark(Index),
}

/// The largest hard state of an engine, in bytes.
pub const HARD_STATE_BYTES_MAX: usize = 256;

/// An ordered list of changes that become durable together: after a crash either all of them are there or none.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Batch {
    /// Mostly a single entry, stored inline.
    ops: SmallVec<[Op; 1]>,
}

impl Batch {
    /// An empty batch.
    pub const fn new() -> Self {
        Self { ops: SmallVec::new_const() }
    }

    /// The changes, in the order in which they take effect.
    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    /// The changes, taken out.
    pub fn into_ops(self) -> impl ExactSizeIterator<Item = Op> {
        self.ops.into_iter()
    }

    /// Whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Whether the batch may be written lazily: it holds hints only.
    pub fn is_lazy(&self) -> bool {
        self.ops.iter().all(|op| matches!(op, Op::Watermark(_)))
    }

    /// The size of its entries as records; a storage may need less.
    pub fn entry_bytes(&self) -> usize {
        self.ops.iter().map(|op| if let Op::Put(entry) = op { entry.record_len() } else { 0 }).sum()
    }

    /// Appends a change, and drops the changes that it makes void: an older hard state or lower watermark, and entries that a truncation
    /// removes. The truncation itself stays, because it also removes entries of earlier batches.
    pub fn push(&mut self, mut op: Op) {
        match &mut op {
            Op::HardState(_) => self.ops.retain(|old| !matches!(old, Op::HardState(_))),
            Op::Watermark(index) => self.ops.retain(|old| {
                let Op::Watermark(old) = old else { return true };
                *index = (*index).max(*old);
                false
            }),
            Op::TruncateFrom(from) => {
                self.ops.retain(|old| !matches!(old, Op::Put(entry) if entry.index >= *from));
            }
            Op::Put(_) | Op::Compact { .. } | Op::SnapshotMark(_) => {}
        }
        self.ops.push(op);
    }

    /// Appends the changes of `later`. Writing the result has the same effect as writing both batches in order.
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
        let mut batch = Self { ops: SmallVec::with_capacity(ops.size_hint().0) };
        ops.for_each(|op| batch.push(op));
        batch
    }
}
