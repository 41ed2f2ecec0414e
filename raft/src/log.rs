//! [`RaftLog`]: the Raft-specific operations on a [`TrackedLog`].

use quorate_consensus_api::{Effects, Entry, Generation, Index, Op, Run, Time};
use quorate_engine::TrackedLog;

use crate::{Message, Term};

/// Operations on a Raft log, which has no holes and whose terms never decrease.
pub(crate) trait RaftLog {
    fn last_term(&self) -> Term;

    /// Returns whether the entry at `index` has `generation`. If so, the log matches every other
    /// such log up to `index` (log matching; thesis, section 3.5).
    fn agrees_at(&self, index: Index, generation: Generation) -> bool;

    /// Returns the index and term of the last entry at or below `index` whose term is at most
    /// `term`. If the search reaches the compacted prefix, the result is an upper bound at or below
    /// the last compacted index.
    fn find_conflict_hint(&self, index: Index, term: Term) -> (Index, Term);

    /// Appends an entry after the last entry.
    fn append(&mut self, now: Time, entry: Entry, effects: &mut Effects<Message>);
}

impl RaftLog for TrackedLog {
    fn last_term(&self) -> Term {
        Term(self.last_generation().round)
    }

    fn agrees_at(&self, index: Index, generation: Generation) -> bool {
        self.generation_at(index) == Some(generation)
    }

    fn find_conflict_hint(&self, index: Index, term: Term) -> (Index, Term) {
        let within = |run: &&Run| run.first <= index && run.generation.round <= term.0;
        if let Some(run) = self.runs().iter().rev().find(within) {
            return (run.last.min(index), Term(run.generation.round));
        }
        let compacted = self.compacted();
        let compacted_term = Term(self.generation_at(compacted).unwrap_or_default().round);
        if compacted <= index && compacted_term <= term {
            (compacted, compacted_term)
        } else {
            (compacted.prev().min(index), term)
        }
    }

    fn append(&mut self, now: Time, entry: Entry, effects: &mut Effects<Message>) {
        debug_assert_eq!(entry.index, self.last().next(), "a log has no holes");
        self.write(now, Op::Put(entry), effects);
    }
}
