//! [`History`]: the changes of consecutive revisions.

use std::sync::Arc;

use imbl::Vector;

use crate::event::Event;
use crate::revision::Revision;

/// The changes of consecutive revisions. Cloning is cheap.
///
/// No revision is without changes, so a vector finds each by its number. A map would take three times the memory.
#[derive(Clone, Default, Debug)]
pub(crate) struct History {
    /// The revision of the first changes.
    oldest: Revision,
    changes: Vector<Arc<[Event]>>,
}

impl History {
    /// Appends the revision after the last one.
    pub(crate) fn push(&mut self, revision: Revision, events: Arc<[Event]>) {
        if self.changes.is_empty() {
            self.oldest = revision;
        }
        self.changes.push_back(events);
    }

    /// Comes to hold what `ahead` does, which is this history after some more commands. It takes only the difference: after a clone, the
    /// next change of `ahead` would copy a whole chunk of revisions.
    pub(crate) fn follow(&mut self, ahead: &Self) {
        if !(self.oldest <= ahead.oldest && ahead.oldest < self.end() && self.end() <= ahead.end()) {
            return self.clone_from(ahead);
        }
        self.changes.extend(ahead.since(self.end()).map(|(_, events)| events.clone()));
        while self.oldest < ahead.oldest {
            self.forget_oldest();
        }
    }

    /// The revision after the last one.
    fn end(&self) -> Revision {
        Revision(self.oldest.0.saturating_add(self.changes.len() as u64))
    }

    pub(crate) fn oldest(&self) -> Option<(Revision, &Arc<[Event]>)> {
        Some((self.oldest, self.changes.front()?))
    }

    pub(crate) fn forget_oldest(&mut self) {
        self.changes.pop_front();
        self.oldest = self.oldest.next();
    }

    /// The changes from this revision on, as far as they are kept.
    pub(crate) fn since(&self, first: Revision) -> impl Iterator<Item = (Revision, &Arc<[Event]>)> {
        let skipped = usize::try_from(first.0.saturating_sub(self.oldest.0)).unwrap_or(usize::MAX);
        let revision = |at: usize| Revision(self.oldest.0.saturating_add(at as u64));
        (skipped..self.changes.len()).map(move |at| (revision(at), &self.changes[at]))
    }
}
