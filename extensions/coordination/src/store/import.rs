//! [`Import`]: builds a store from the changes that a store of another kind has kept.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use consensus_api::Failure;

use crate::contents::Contents;
use crate::event::Event;
use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::lease_id::LeaseId;
use crate::revision::Revision;
use crate::store::Store;
use crate::store::leases::{TTL_SECONDS_MAX, TTL_SECONDS_MIN};

/// Builds a [`Store`] from changes in the order of their revisions, such as those of an [`Export`](crate::Export). The same calls give the
/// same store.
///
/// Keys keep their revisions and versions. The store's history has no gaps: where a revision is missing, or a change does not follow from
/// the one before, the store is compacted up to there.
#[derive(Debug)]
pub struct Import {
    store: Store,
    /// The revision of the last change.
    newest: Revision,
    /// Its changes so far.
    events: Vec<Event>,
}

impl Import {
    /// Begins a store whose oldest readable revision is this one.
    pub fn new(compacted: Revision) -> Self {
        let mut store = Store::default();
        store.contents.set_revisions(Revision::FIRST, compacted);
        // Leases count measured time from the start: no wall clock of the new cluster ends one early.
        store.leases.elapse(0, 0);
        Self { store, newest: Revision::FIRST, events: Vec::new() }
    }

    /// Adds a lease, which begins anew. Its TTL is brought within the store's limits.
    pub fn lease(&mut self, lease: LeaseId, ttl_seconds: u64) {
        if lease.0 != 0 && self.store.leases.get(lease).is_none() {
            self.store.leases.grant(lease, ttl_seconds.clamp(TTL_SECONDS_MIN, TTL_SECONDS_MAX));
        }
    }

    /// Puts a key, at its `mod_revision`.
    ///
    /// # Errors
    /// If that revision lies before the one of the last change, or is that of a new store.
    pub fn put(&mut self, pair: KeyValue) -> Result<(), Failure> {
        self.begin(pair.mod_revision)?;
        self.events.push(self.store.contents.put_as_stated(pair));
        Ok(())
    }

    /// Deletes a key, which a compaction may have left out.
    ///
    /// # Errors
    /// As [`put`](Self::put).
    pub fn delete(&mut self, key: Bytes, revision: Revision) -> Result<(), Failure> {
        self.begin(revision)?;
        self.events.push(self.store.contents.delete_as_stated(key));
        Ok(())
    }

    /// The store, at this revision at least. A key whose lease was not added gets that lease with the longest TTL, so that the key stays.
    pub fn finish(mut self, revision: Revision) -> Store {
        self.commit();
        let Store { contents, leases, .. } = &mut self.store;
        let revision = revision.max(self.newest).max(contents.compacted());
        let compacted = if revision > self.newest { revision } else { contents.compacted() };
        contents.set_revisions(revision, compacted);
        contents.reclaim(usize::MAX);
        contents.visit(&KeyRange::all(), revision, |pair| {
            if let Some(missing) = pair.lease.filter(|lease| leases.get(*lease).is_none()) {
                leases.grant(missing, TTL_SECONDS_MAX);
            }
            leases.move_key(&pair.key, None, pair.lease);
        });
        self.store.watches.reset(&self.store.contents);
        self.store
    }

    /// Makes this the revision of the next change.
    fn begin(&mut self, revision: Revision) -> Result<(), Failure> {
        if revision < self.newest || revision == Revision::FIRST {
            return Err(Failure(format!("a change of revision {revision} follows revision {}", self.newest)));
        }
        if revision > self.newest {
            self.commit();
            let contents = &mut self.store.contents;
            let gap_ends = if revision.prev() > self.newest { revision.prev() } else { Revision::ZERO };
            contents.set_revisions(revision.prev(), contents.compacted().max(gap_ends));
            self.newest = revision;
        }
        Ok(())
    }

    /// Makes the last changes a revision of the history, unless they are from before the compaction.
    fn commit(&mut self) {
        let (events, contents) = (mem::take(&mut self.events), &mut self.store.contents);
        let mut compacted = contents.compacted();
        if !events.iter().all(follows) {
            compacted = compacted.max(self.newest);
        }
        contents.set_revisions(self.newest.prev(), compacted);
        // The history numbers its revisions by their places, so nothing may be left of it before a gap.
        contents.reclaim(usize::MAX);
        if self.newest >= compacted {
            contents.commit(events);
        }
    }
}

/// Whether the store itself would have made this change of what was there before. Only the oldest revision of an imported history has
/// others.
pub(super) fn follows(event: &Event) -> bool {
    let now = &event.now;
    match &event.before {
        before if event.is_delete => before.is_some(),
        Some(before) => {
            now.create_revision == before.create_revision
                && now.version.checked_sub(1) == Some(before.version)
        }
        None => now.create_revision == now.mod_revision && now.version == 1,
    }
}

/// Changes that need not follow from what is there.
impl Contents {
    pub(super) fn put_as_stated(&mut self, pair: KeyValue) -> Event {
        let (before, now) = (self.get(&pair.key).cloned(), Arc::new(pair));
        self.place(now.clone());
        Event { now, before, is_delete: false }
    }

    pub(super) fn delete_as_stated(&mut self, key: Bytes) -> Event {
        let mod_revision = self.revision().next();
        self.delete(&key).unwrap_or_else(|| {
            let now = Arc::new(KeyValue { key, mod_revision, ..KeyValue::default() });
            Event { now, before: None, is_delete: true }
        })
    }
}
