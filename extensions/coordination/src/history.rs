//! [`History`]: the event log of the store, indexed by revision.

use std::mem;

use imbl::Vector;

use crate::event_list::EventList;
use crate::revision::Revision;

/// The events of consecutive revisions. Cloning is cheap.
///
/// The store keeps the events of past revisions until they are compacted.
///
/// Every revision has events, so a vector can be indexed by revision. A map would take three times
/// the memory.
#[derive(Clone, Default, Debug)]
pub(crate) struct History {
    /// The revision of `changes[0]`.
    oldest: Revision,
    changes: Vector<EventList>,
}

impl History {
    /// Appends the events of `revision`, which must directly follow the last revision.
    pub(crate) fn push(&mut self, revision: Revision, events: EventList) {
        if self.changes.is_empty() {
            self.oldest = revision;
        }
        self.changes.push_back(events);
    }

    /// Replaces the events of `revision`, if it is stored, and returns its previous events.
    pub(crate) fn replace(&mut self, revision: Revision, events: EventList) -> Option<EventList> {
        let at = self.position(revision)?;
        Some(mem::replace(self.changes.get_mut(at)?, events))
    }

    /// Returns the number of stored revisions before `revision`, or `None` if it is not stored.
    pub(crate) fn position(&self, revision: Revision) -> Option<usize> {
        let at = usize::try_from(revision.0.checked_sub(self.oldest.0)?).ok()?;
        (at < self.changes.len()).then_some(at)
    }

    /// Updates this history to equal `ahead`, a later state of the same history. Copies only the
    /// difference: after a clone, the next write to `ahead` would copy a whole chunk of revisions.
    pub(crate) fn catch_up_to(&mut self, ahead: &Self) {
        let overlaps =
            self.oldest <= ahead.oldest && ahead.oldest < self.end() && self.end() <= ahead.end();
        if !overlaps {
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
        Revision(self.oldest.0.saturating_add(self.changes.len() as u64))
    }

    pub(crate) fn oldest(&self) -> Option<(Revision, &EventList)> {
        Some((self.oldest, self.changes.front()?))
    }

    pub(crate) fn pop_oldest(&mut self) {
        self.changes.pop_front();
        self.oldest = self.oldest.next();
    }

    /// Returns the stored events of each revision from `first` on.
    pub(crate) fn since(&self, first: Revision) -> impl Iterator<Item = (Revision, &EventList)> {
        let skipped = usize::try_from(first.0.saturating_sub(self.oldest.0)).unwrap_or(usize::MAX);
        let revision = |at: usize| Revision(self.oldest.0.saturating_add(at as u64));
        (skipped..self.changes.len()).map(move |at| (revision(at), &self.changes[at]))
    }
}
