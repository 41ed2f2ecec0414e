//! [`LostTail`] and [`Note`]: what a storage keeps beside the log, so that one damaged disk loses no
//! acknowledged write.

use bytes::Bytes;

use crate::{Generation, Index, LogSummary, wire};

/// Bounds on the entries that a storage has cut off the end of its log, although its node may have
/// acknowledged them. Damage to the last write before a crash looks like a torn write.
///
/// The vote of such a node does not prove that an entry was never committed. See
/// [`quorum::includes_every_commit`](crate::quorum::includes_every_commit).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LostTail {
    /// The lowest index of a lost entry.
    pub first: Index,
    /// The highest index of a lost entry.
    pub last: Index,
    /// The highest generation of a lost entry.
    pub generation: Generation,
}

wire!(LostTail {
    first,
    last,
    generation
});

impl LostTail {
    /// A tail whose entries cannot be identified. No log covers it.
    pub const UNKNOWN: Self = Self {
        first: Index(1),
        last: Index(u64::MAX),
        generation: Generation::ZERO,
    };

    /// Returns bounds on the entries of both tails.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            generation: self.generation.max(other.generation),
        }
    }

    /// Returns whether the lost entries are identified, and none is newer than `generation`.
    pub fn is_at_most(self, generation: Generation) -> bool {
        self.last < Self::UNKNOWN.last && self.generation <= generation
    }

    /// Returns whether a member with this `log` and commit index knows at least as much as the
    /// tail: each index of the tail is committed, or has an entry of at least the tail's generation.
    pub fn is_covered_by(self, log: &LogSummary, commit: Index) -> bool {
        if self.last <= commit {
            return true;
        }
        let first = self.first.max(commit.next());
        let mut runs = log.runs().iter();
        log.first_hole(first) > self.last
            && runs.all(|run| {
                run.generation >= self.generation || run.last < first || run.first > self.last
            })
    }
}

/// A fact that a node asks its storage to keep beside the log. A crash may lose the latest notes.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Note {
    /// The log has caught up, so later starts must not report its [`LogSummary::lost_tail`].
    TailRecovered,
    /// The node's record of its peers' progress, which
    /// [`LogStorage::peer_states`](crate::LogStorage::peer_states) returns from now on. The node
    /// detects a rolled-back disk by it.
    PeerStates(Bytes),
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeId, Run};

    #[test]
    fn tail_is_covered_by_committed_entries_and_by_entries_that_are_as_new() {
        let generation = |round| Generation::new(round, NodeId(1));
        let mut log = LogSummary::default();
        for (first, last, round) in [(1, 3, 1), (4, 6, 2), (8, 9, 3)] {
            log.put_run(Run {
                first: Index(first),
                last: Index(last),
                generation: generation(round),
            });
        }
        let is_covered = |first, last, round, commit| {
            let tail = LostTail {
                first: Index(first),
                last: Index(last),
                generation: generation(round),
            };
            tail.is_covered_by(&log, Index(commit))
        };
        assert!(is_covered(4, 6, 2, 0));
        assert!(is_covered(8, 9, 2, 0), "newer entries");
        assert!(!is_covered(3, 6, 2, 0), "an older entry");
        assert!(is_covered(3, 6, 2, 3), "a committed older entry");
        assert!(!is_covered(6, 8, 2, 0), "a hole");
        assert!(!is_covered(9, 10, 3, 9), "the end of the log");
        assert!(!LostTail::UNKNOWN.is_at_most(generation(9)));
        assert!(!LostTail::UNKNOWN.is_covered_by(&log, Index(9)));
    }
}
