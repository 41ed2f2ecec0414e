//! [`Import`]: builds a store from the history of another kind of store.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::Failure;

use crate::contents::Contents;
use crate::event::Event;
use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::lease_id::LeaseId;
use crate::revision::Revision;
use crate::store::Store;
use crate::store::leases::{TTL_SECONDS_MAX, TTL_SECONDS_MIN};

/// A builder that creates a [`Store`] from changes in revision order, such as those of an
/// [`Export`](crate::Export). Deterministic: the same calls build the same store.
///
/// Keys keep their revisions and versions. An imported history cannot have gaps. If a revision is
/// missing, or a change is inconsistent with the key's previous state, the store is compacted up to
/// that point.
#[derive(Debug)]
pub struct Import {
    store: Store,
    /// The revision of the last change.
    newest: Revision,
    /// The events of revision `newest` so far.
    events: Vec<Event>,
}

impl Import {
    /// Starts an import whose oldest readable revision is `compacted`.
    pub fn new(compacted: Revision) -> Self {
        let mut store = Store::default();
        store.contents.set_revisions(Revision::FIRST, compacted);
        // Use monotonic time from the start, so that no wall clock of the new cluster expires a
        // lease early.
        store.leases.elapse(0, 0);
        Self {
            store,
            newest: Revision::FIRST,
            events: Vec::new(),
        }
    }

    /// Adds a lease, which restarts with its full TTL. The TTL is clamped to the store's limits.
    pub fn lease(&mut self, lease: LeaseId, ttl_seconds: u64) {
        if lease.0 != 0 && self.store.leases.get(lease).is_none() {
            self.store
                .leases
                .grant(lease, ttl_seconds.clamp(TTL_SECONDS_MIN, TTL_SECONDS_MAX));
        }
    }

    /// Puts a key at its `mod_revision`.
    ///
    /// # Errors
    /// Fails if `mod_revision` is below the revision of the previous change, or is
    /// [`Revision::FIRST`].
    pub fn put(&mut self, pair: KeyValue) -> Result<(), Failure> {
        self.begin(pair.mod_revision)?;
        self.events.push(self.store.contents.put_verbatim(pair));
        Ok(())
    }

    /// Deletes a key at `revision`. The key may be missing, because the source may have compacted
    /// its put.
    ///
    /// # Errors
    /// Fails if `revision` is below the revision of the previous change, or is [`Revision::FIRST`].
    pub fn delete(&mut self, key: Bytes, revision: Revision) -> Result<(), Failure> {
        self.begin(revision)?;
        self.events.push(self.store.contents.delete_verbatim(key));
        Ok(())
    }

    /// Returns the store, at `revision` or later. A lease that a key references but that was not
    /// added is created with the maximum TTL, so that the key is kept.
    pub fn finish(mut self, revision: Revision) -> Store {
        self.commit();
        let Store {
            contents, leases, ..
        } = &mut self.store;
        let revision = revision.max(self.newest).max(contents.compacted());
        let compacted = if revision > self.newest {
            revision
        } else {
            contents.compacted()
        };
        contents.set_revisions(revision, compacted);
        contents.reclaim(usize::MAX);
        contents.visit(&KeyRange::all(), revision, |pair| {
            if let Some(lease) = pair.lease
                && leases.get(lease).is_none()
            {
                leases.grant(lease, TTL_SECONDS_MAX);
            }
            leases.move_key(&pair.key, None, pair.lease);
        });
        self.store.watches.reset(&self.store.contents);
        self.store
    }

    /// Makes `revision` the revision of the next change, and commits the previous revision.
    fn begin(&mut self, revision: Revision) -> Result<(), Failure> {
        if revision < self.newest || revision == Revision::FIRST {
            return Err(Failure(format!(
                "a change of revision {revision} follows revision {}",
                self.newest
            )));
        }
        if revision > self.newest {
            self.commit();
            let contents = &mut self.store.contents;
            // An imported history has no gaps, so missing revisions count as compacted.
            let gap_ends = if revision.prev() > self.newest {
                revision.prev()
            } else {
                Revision::ZERO
            };
            contents.set_revisions(revision.prev(), contents.compacted().max(gap_ends));
            self.newest = revision;
        }
        Ok(())
    }

    /// Appends the pending events to the history, unless their revision is compacted.
    fn commit(&mut self) {
        let events = mem::take(&mut self.events);
        let contents = &mut self.store.contents;
        let mut compacted = contents.compacted();
        if !events.iter().all(is_consistent) {
            compacted = compacted.max(self.newest);
        }
        contents.set_revisions(self.newest.prev(), compacted);
        // The history is indexed by position, so everything before a gap must be removed.
        contents.reclaim(usize::MAX);
        if self.newest >= compacted {
            contents.commit(events);
        }
    }
}

/// Returns true if `event` is consistent with its previous value, as all events created by the
/// store are. Only the oldest revision of an imported history can contain inconsistent events.
pub(super) fn is_consistent(event: &Event) -> bool {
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

/// Writes that take revisions and versions as given, without checking them against the existing
/// key.
impl Contents {
    pub(super) fn put_verbatim(&mut self, pair: KeyValue) -> Event {
        let before = self.get(&pair.key).cloned();
        let now = Arc::new(pair);
        self.insert_verbatim(now.clone());
        Event {
            now,
            before,
            is_delete: false,
        }
    }

    pub(super) fn delete_verbatim(&mut self, key: Bytes) -> Event {
        let mod_revision = self.revision().next();
        self.delete(&key).unwrap_or_else(|| {
            let now = Arc::new(KeyValue {
                key,
                mod_revision,
                ..KeyValue::default()
            });
            Event {
                now,
                before: None,
                is_delete: true,
            }
        })
    }
}
