//! [`Ballots`]: the log queries of the Paxos engines. A slot holds the value last accepted in it,
//! and the entry's generation is the ballot of that acceptance. The log may have holes.

use quorate_consensus_api::{
    Effects, Entry, EntryKind, Generation, Index, Membership, Op, Run, Time, WriteSeq,
};
use quorate_engine::TrackedLog;

/// A log whose entries were accepted at ballots.
pub(crate) trait Ballots {
    /// Returns the ballot at which the value in `slot` was accepted.
    fn ballot_at(&self, slot: Index) -> Option<Generation>;

    /// Returns the run that contains `from`, or else the next higher run.
    fn run_from(&self, from: Index) -> Option<Run>;

    /// Returns the first and last slot of the lowest range at or above `from` that was accepted at
    /// `ballot`.
    fn range_at_ballot(&self, from: Index, ballot: Generation) -> Option<(Index, Index)>;

    /// Returns true if every uncompacted slot in `first..=last` holds a value of ballot `least` or
    /// higher.
    fn holds(&self, first: Index, last: Index, least: Generation) -> bool;

    /// Writes an entry into its slot, replacing a value that was accepted at a lower ballot.
    fn put<M>(&mut self, now: Time, entry: Entry, effects: &mut Effects<M>) -> WriteSeq;
}

impl Ballots for TrackedLog {
    #[inline]
    fn ballot_at(&self, slot: Index) -> Option<Generation> {
        if slot > self.last() {
            return None; // the common case: a new slot
        }
        self.run_from(slot)
            .filter(|run| run.first <= slot)
            .map(|run| run.generation)
    }

    fn run_from(&self, from: Index) -> Option<Run> {
        runs_from(self, from).first().copied()
    }

    fn range_at_ballot(&self, from: Index, ballot: Generation) -> Option<(Index, Index)> {
        let run = runs_from(self, from)
            .iter()
            .find(|run| run.generation == ballot)?;
        Some((run.first.max(from), run.last))
    }

    fn holds(&self, first: Index, last: Index, least: Generation) -> bool {
        let mut reached = self.compacted().max(first.prev());
        for run in runs_from(self, reached.next())
            .iter()
            .take_while(|run| run.first <= last)
        {
            if run.first > reached.next() || run.generation < least {
                break;
            }
            reached = run.last;
        }
        reached >= last
    }

    #[inline]
    fn put<M>(&mut self, now: Time, entry: Entry, effects: &mut Effects<M>) -> WriteSeq {
        assert!(
            entry.index > self.compacted(),
            "compacted entries stay compacted"
        );
        assert!(
            self.ballot_at(entry.index)
                .is_none_or(|old| old < entry.generation),
            "the ballot of a slot only grows"
        );
        self.write(now, Op::Put(entry), effects)
    }
}

/// Returns the runs that end at or above `from`. Most queries concern the newest run or the slots
/// after it, and need no search.
fn runs_from(log: &TrackedLog, from: Index) -> &[Run] {
    match log.runs() {
        [.., newest] if newest.last < from => &[],
        [.., newest] if newest.first <= from => std::slice::from_ref(newest),
        runs => &runs[runs.partition_point(|run| run.last < from)..],
    }
}

/// Returns true if a correct member could have sent `entries`: the indices are valid and
/// consecutive, and all memberships decode.
pub(crate) fn is_well_formed(entries: &[Entry]) -> bool {
    let in_order = entries
        .windows(2)
        .all(|pair| pair[0].index.0.checked_add(1) == Some(pair[1].index.0));
    let readable = |entry: &Entry| {
        entry.kind != EntryKind::Membership || Membership::decode(&entry.body).is_ok()
    };
    let within = entries
        .iter()
        .all(|entry| entry.index > Index::ZERO && entry.index.0 < u64::MAX);
    in_order && within && entries.iter().all(readable)
}

/// Returns true if a correct member could have sent `entries` as chosen at `ballot`, with the
/// commit index `commit`.
pub(crate) fn are_chosen(entries: &[Entry], ballot: Generation, commit: Index) -> bool {
    is_well_formed(entries)
        && entries
            .iter()
            .all(|entry| entry.generation == ballot && entry.index <= commit)
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::{LogSummary, NodeId};

    use super::*;

    fn ballot(round: u64) -> Generation {
        Generation::new(round, NodeId(1))
    }

    #[test]
    fn range_with_hole_or_lower_ballot_is_not_held() {
        let mut summary = LogSummary::default();
        for (slot, round) in [(1, 2), (2, 1), (4, 2)] {
            summary.replay(&Op::Put(Entry::noop(ballot(round), Index(slot))));
        }
        let log = TrackedLog::recover(summary, Index::ZERO);
        assert!(log.holds(Index(1), Index(2), ballot(1)));
        assert!(!log.holds(Index(1), Index(2), ballot(2)));
        assert!(!log.holds(Index(1), Index(4), ballot(1)));
    }

    #[test]
    fn entries_with_gap_invalid_slot_or_bad_membership_are_malformed() {
        let noop = |slot| Entry::noop(ballot(1), Index(slot));
        let mut unreadable = noop(1);
        unreadable.kind = EntryKind::Membership;
        assert!(is_well_formed(&[noop(1), noop(2)]));
        assert!(!is_well_formed(&[noop(1), noop(3)]));
        for entry in [noop(0), noop(u64::MAX), unreadable] {
            assert!(!is_well_formed(std::slice::from_ref(&entry)), "{entry:?}");
        }
    }
}
