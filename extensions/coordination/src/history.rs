//! [`History`]: the event log of the store, indexed by revision.

use std::sync::Arc;

use imbl::Vector;

use crate::event::Event;
use crate::revision::Revision;

/// The events of consecutive revisions. Cloning is cheap.
///
/// Every revision has events, so a vector can be indexed by revision. A map would take three times
/// the memory.
#[derive(Clone, Default, Debug)]
pub(crate) struct History {
    /// The revision of `changes[0]`.
    oldest: Revision,
    changes: Vector<Arc<[Event]>>,
}

impl History {
    /// Appends the events of `revision`, which must directly follow the last revision.
    pub(crate) fn push(&mut self, revision: Revision, events: Arc<[Event]>) {
        if self.changes.is_empty() {
            self.oldest = revision;
        }
        self.changes.push_back(events);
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

    pub(crate) fn oldest(&self) -> Option<(Revision, &Arc<[Event]>)> {
        Some((self.oldest, self.changes.front()?))
    }

    pub(crate) fn pop_oldest(&mut self) {
        self.changes.pop_front();
        self.oldest = self.oldest.next();
    }

    /// Returns the stored events of each revision from `first` on.
    pub(crate) fn since(&self, first: Revision) -> impl Iterator<Item = (Revision, &Arc<[Event]>)> {
        let skipped = usize::try_from(first.0.saturating_sub(self.oldest.0)).unwrap_or(usize::MAX);
        let revision = |at: usize| Revision(self.oldest.0.saturating_add(at as u64));
        (skipped..self.changes.len()).map(move |at| (revision(at), &self.changes[at]))
    }
}
