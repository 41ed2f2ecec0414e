//! [`History`]: the event log of the store, indexed by revision.

use std::mem;

use imbl::Vector;

use crate::event_list::EventList;
use crate::revision::Revision;

/// The revisions that a restore has skipped. The old cluster may have issued those between `last`
/// and `start`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Gap {
    /// The revision of the restored state.
    pub(crate) last: Revision,
    /// The revision at which the restored cluster has the same state. It has no events.
    pub(crate) start: Revision,
}

/// The events of consecutive revisions, apart from the gaps of restores. Cloning is cheap.
///
/// The store keeps the events of past revisions until they are compacted.
///
/// Outside of gaps, every revision has events, so a vector can be indexed by revision. A map would
/// take three times the memory.
#[derive(Clone, Default, Debug)]
pub(crate) struct History {
    /// The revision of `changes[0]`.
    oldest: Revision,
    changes: Vector<EventList>,
    /// The gaps, in ascending order.
    gaps: Vec<Gap>,
}

impl History {
    /// Appends the events of `revision`, which must directly follow the last revision or gap.
    pub(crate) fn push(&mut self, revision: Revision, events: EventList) {
        if self.changes.is_empty() {
            self.oldest = revision;
        }
        self.changes.push_back(events);
    }

    /// Appends a gap, which must follow all earlier gaps.
    pub(crate) fn push_gap(&mut self, gap: Gap) {
        self.gaps.push(gap);
    }

    /// Returns the gaps, in ascending order.
    pub(crate) fn gaps(&self) -> &[Gap] {
        &self.gaps
    }

    /// Returns the end of the gap that has `revision`, if a restore has discarded that revision.
    pub(crate) fn end_of_gap(&self, revision: Revision) -> Option<Revision> {
        let has_revision = |gap: &&Gap| gap.last < revision && revision < gap.start;
        self.gaps.iter().find(has_revision).map(|gap| gap.start)
    }

    /// Returns the gaps after the oldest stored revision.
    fn stored_gaps(&self) -> impl Iterator<Item = &Gap> {
        self.gaps.iter().filter(|gap| gap.last >= self.oldest)
    }

    /// Returns the position in `changes` of the first revision from `revision` on. It may be beyond
    /// the end.
    pub(crate) fn count_before(&self, revision: Revision) -> usize {
        let last = revision.prev();
        let skipped = |gap: &Gap| gap.start.min(last).0.saturating_sub(gap.last.0);
        let skipped: u64 = self.stored_gaps().map(skipped).sum();
        let count = revision.0.saturating_sub(self.oldest.0);
        usize::try_from(count.saturating_sub(skipped)).unwrap_or(usize::MAX)
    }

    /// Returns the revision at the position `at` of `changes`.
    fn revision_at(&self, at: usize) -> Revision {
        let mut revision = self.oldest.0.saturating_add(at as u64);
        for gap in self.stored_gaps() {
            if revision > gap.last.0 {
                revision = revision.saturating_add(gap.start.0 - gap.last.0);
            }
        }
        Revision(revision)
    }

    /// Replaces the events of `revision`, if it is stored, and returns its previous events.
    pub(crate) fn replace(&mut self, revision: Revision, events: EventList) -> Option<EventList> {
        let at = self.position(revision)?;
        Some(mem::replace(self.changes.get_mut(at)?, events))
    }

    /// Returns the number of stored revisions before `revision`, or `None` if it is not stored.
    pub(crate) fn position(&self, revision: Revision) -> Option<usize> {
        let at = self.count_before(revision);
        (at < self.changes.len() && self.revision_at(at) == revision).then_some(at)
    }

    /// Updates this history to equal `ahead`, a later state of the same history. Copies only the
    /// difference: after a clone, the next write to `ahead` would copy a whole chunk of revisions.
    pub(crate) fn catch_up_to(&mut self, ahead: &Self) {
        let overlaps =
            self.oldest <= ahead.oldest && ahead.oldest < self.end() && self.end() <= ahead.end();
        if !overlaps || self.gaps != ahead.gaps {
            return self.clone_from(ahead);
        }
        self.changes
            .extend(ahead.since(self.end()).map(|(_, events)| events.clone()));
        while self.oldest < ahead.oldest {
            self.pop_oldest();
        }
    }

    /// Returns the revision after the last stored revision.
    fn end(&self) -> Revision {
        self.revision_at(self.changes.len())
    }

    pub(crate) fn oldest(&self) -> Option<(Revision, &EventList)> {
        Some((self.oldest, self.changes.front()?))
    }

    pub(crate) fn pop_oldest(&mut self) {
        self.changes.pop_front();
        self.oldest = self.revision_at(1);
    }

    /// Returns the stored events of each revision from `first` on.
    pub(crate) fn since(&self, first: Revision) -> impl Iterator<Item = (Revision, &EventList)> {
        (self.count_before(first)..self.changes.len()).map(|at| self.get(at))
    }

    /// Returns the revision and the events at the position `at`, which must be stored.
    pub(crate) fn get(&self, at: usize) -> (Revision, &EventList) {
        (self.revision_at(at), &self.changes[at])
    }
}
