//! Positions in the log: [`Index`], [`Generation`] (term or ballot), and [`ApplyContext`], the
//! position at which a command is applied.

use bytes::{Buf, BufMut, TryGetError};
use serde::{Deserialize, Serialize};

use crate::{LogTime, NodeId};

/// The position of an entry in the log. The first entry has index 1; [`Index::ZERO`] is before the
/// log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Index(pub u64);

impl Index {
    /// Returns the value at which a restored counter continues. `self` is its restored value, and
    /// `start` is the argument of
    /// [`StateMachine::cluster_restored`](crate::StateMachine::cluster_restored).
    ///
    /// The result is `start`, which is a time in microseconds, and so is above any counter that
    /// grows by less than a million in a second. If a wrong clock has put the counter ahead of
    /// `start`, the counter skips 2^32 values instead.
    #[must_use]
    pub const fn skip_issued(self, start: Self) -> Self {
        if self.0 <= start.0 {
            start
        } else {
            Self(self.0.saturating_add(1 << 32))
        }
    }

    /// The position before the first entry.
    pub const ZERO: Self = Self(0);

    /// Returns the next index, saturating at `u64::MAX`.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// Returns the previous index, saturating at [`Index::ZERO`].
    #[must_use]
    pub const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// Returns the number of entries after `earlier` up to and including this index, or 0 if
    /// `earlier` is not lower.
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Returns this index plus `count`, saturating at `u64::MAX`.
    #[must_use]
    pub const fn plus(self, count: u64) -> Self {
        Self(self.0.saturating_add(count))
    }
}

/// A Raft term together with its leader, or a Paxos ballot.
///
/// Generations only increase. They are ordered by round and then by node, so two nodes never own
/// the same generation. See *Patterns of Distributed Systems*, "Generation Clock".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[doc(alias("term", "ballot", "epoch"))]
pub struct Generation {
    /// The election counter: the term in Raft, the ballot number in Paxos.
    #[doc(alias("term", "ballot"))]
    pub round: u64,
    /// The node that won this round or, in Paxos, tries to win it.
    pub node: NodeId,
}

impl Generation {
    /// The generation before the first election.
    pub const ZERO: Self = Self {
        round: 0,
        node: NodeId(0),
    };

    /// Creates a generation from a round and its owner.
    pub const fn new(round: u64, node: NodeId) -> Self {
        Self { round, node }
    }

    /// Appends the encoding to `out`: round and node, 8 bytes each, little-endian.
    pub fn encode(self, out: &mut impl BufMut) {
        out.put_u64_le(self.round);
        out.put_u64_le(self.node.0);
    }

    /// Decodes a generation from the front of `from`.
    ///
    /// # Errors
    /// Returns a [`TryGetError`] if fewer than 16 bytes remain.
    pub fn decode(from: &mut impl Buf) -> Result<Self, TryGetError> {
        Ok(Self::new(
            from.try_get_u64_le()?,
            NodeId(from.try_get_u64_le()?),
        ))
    }
}

/// The log position and time of a command, passed to
/// [`StateMachine::apply`](crate::StateMachine::apply).
///
/// The context is equal on every replica, and is a state machine's only input besides the command.
/// Derive timestamps and unique IDs from it. The pair of `index` and `offset` never repeats,
/// because a restored cluster begins above the indexes of the old cluster. In partitions, that
/// holds for each key: different partitions may have the same index.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ApplyContext {
    /// The index of the entry that holds the command.
    pub index: Index,
    /// The command's position within its entry, from 0.
    pub offset: u32,
    /// The log time: the wall-clock time according to a majority. Never decreases.
    pub time: LogTime,
}
