//! [`Ballots`]: what the engines of Paxos ask of their log. A slot holds what was accepted in it last, at the ballot that is its entry's
//! generation. There may be holes.

use consensus_api::{
    Effects, Entry, EntryKind, Generation, Index, Membership, Op, Run, Time, TrackedLog, WriteSeq,
};

/// A log whose entries were accepted at ballots.
pub(crate) trait Ballots {
    /// The ballot at which the slot's value was accepted.
    fn ballot_at(&self, slot: Index) -> Option<Generation>;

    /// The run that `from` lies in, or else the next one above it.
    fn run_from(&self, from: Index) -> Option<Run>;

    /// The first slots at or above `from` that hold something of this ballot: from there to the end of the run.
    fn of_ballot(&self, from: Index, ballot: Generation) -> Option<(Index, Index)>;

    /// Whether every slot of `first ..= last` that is not compacted holds something of this ballot or a higher one.
    fn holds(&self, slots: (Index, Index), least: Generation) -> bool;

    /// Puts a value into its slot, over what was accepted there at a lower ballot.
    fn put<M>(&mut self, now: Time, entry: Entry, effects: &mut Effects<M>) -> WriteSeq;
}

impl Ballots for TrackedLog {
    #[inline]
    fn ballot_at(&self, slot: Index) -> Option<Generation> {
        if slot > self.last() {
            return None; // a new slot, as most are
        }
        self.run_from(slot).filter(|run| run.first <= slot).map(|run| run.generation)
    }

    fn run_from(&self, from: Index) -> Option<Run> {
        runs_from(self, from).first().copied()
    }

    fn of_ballot(&self, from: Index, ballot: Generation) -> Option<(Index, Index)> {
        let run = runs_from(self, from).iter().find(|run| run.generation == ballot)?;
        Some((run.first.max(from), run.last))
    }

    fn holds(&self, (first, last): (Index, Index), least: Generation) -> bool {
        let mut reached = self.compacted().max(first.prev());
        for run in runs_from(self, reached.next()).iter().take_while(|run| run.first <= last) {
            if run.first > reached.next() || run.generation < least {
                break;
            }
            reached = run.last;
        }
        reached >= last
    }

    #[inline]
    fn put<M>(&mut self, now: Time, entry: Entry, effects: &mut Effects<M>) -> WriteSeq {
        assert!(entry.index > self.compacted(), "what is compacted stays compacted");
        assert!(
            self.ballot_at(entry.index).is_none_or(|old| old < entry.generation),
            "the ballot of a slot only grows"
        );
        self.write(now, Op::Put(entry), effects)
    }
}

/// The runs that end at this slot or above. Most slots in question are in the newest run or behind it, and need no search.
fn runs_from(log: &TrackedLog, from: Index) -> &[Run] {
    match log.runs() {
        [.., newest] if newest.last < from => &[],
        [.., newest] if newest.first <= from => std::slice::from_ref(newest),
        runs => &runs[runs.partition_point(|run| run.last < from)..],
    }
}

/// Whether a correct member could have sent these: entries without a gap, memberships that can be read.
pub(crate) fn is_well_formed(entries: &[Entry]) -> bool {
    let in_order = entries.windows(2).all(|pair| pair[0].index.0.checked_add(1) == Some(pair[1].index.0));
    let readable =
        |entry: &Entry| entry.kind != EntryKind::Membership || Membership::decode(&entry.body).is_ok();
    let within = entries.iter().all(|entry| entry.index > Index::ZERO && entry.index.0 < u64::MAX);
    in_order && within && entries.iter().all(readable)
}

/// Whether a correct member could have sent these as chosen up to `commit`, at this ballot.
pub(crate) fn are_chosen(entries: &[Entry], ballot: Generation, commit: Index) -> bool {
    is_well_formed(entries) && entries.iter().all(|entry| entry.generation == ballot && entry.index <= commit)
}
