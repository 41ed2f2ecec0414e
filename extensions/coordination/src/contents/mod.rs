//! [`Contents`]: the multi-version (MVCC) key-value map.
//!
//! A *pair* is a [`KeyValue`]. A compaction makes old revisions unreadable at once, and later
//! commands *reclaim* their memory. An *accounted size* includes a fixed overhead for each record,
//! and is equal on all replicas.

mod version_tree;

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;

use bytes::Bytes;
use imbl::Vector;

use crate::contents::version_tree::{NEVER, Position, Version, VersionTree};
use crate::event::Event;
use crate::event_list::EventList;
use crate::history::{Gap, History};
use crate::key_range::KeyRange;
use crate::key_value::KeyValue;
use crate::lease_id::LeaseId;
use crate::range_query::{Detail, RangeAnswer, RangeQuery, Selection};
use crate::refusal::Refusal;
use crate::revision::Revision;

/// The keys of a store at every revision since the last compaction.
///
/// Cloning is cheap, because clones share structure. A read therefore clones the contents on the
/// apply path and searches the clone elsewhere. Each change is stored once, with the previous
/// value. Historical reads, watches and previous values all use that record.
#[derive(Clone, Debug)]
pub struct Contents {
    revision: Revision,
    /// The oldest revision that can be read.
    compacted: Revision,
    /// The current pair of each key. It counts from the creation of the key.
    keys: VersionTree,
    history: History,
    /// The previous value of a key, by key and by the revision that replaced or deleted it. A
    /// creation needs no entry: the key's own `mod_revision` identifies it. Only a deleted value
    /// counts, from the creation of its key, so that overwrites do not slow a count down.
    replaced: VersionTree,
    /// Whether an imported pair was put before its `create_revision`, so that the trees may count
    /// wrongly.
    has_misdated_creation: bool,
    /// Number of events of the oldest revision in `history` that were already removed from
    /// `replaced`.
    reclaimed: usize,
    /// Total size of the current keys and values.
    live_bytes: u64,
    /// Total size of the replaced and deleted keys and values that are not reclaimed yet.
    history_bytes: u64,
    /// The accounted size of the current keys.
    keys_size_bytes: u64,
    /// The accounted size of all events that were ever committed.
    events_size_bytes: u64,
    /// The value of `events_size_bytes` before each revision in `history`.
    events_size_before: Vector<u64>,
    /// The highest number of events that a committed revision had.
    revision_events_max: usize,
    /// The wrapping sum of the digests of the current pairs.
    digest: u64,
}

impl Default for Contents {
    fn default() -> Self {
        Self {
            revision: Revision::FIRST,
            compacted: Revision::ZERO,
            keys: VersionTree::default(),
            history: History::default(),
            replaced: VersionTree::default(),
            has_misdated_creation: false,
            reclaimed: 0,
            live_bytes: 0,
            history_bytes: 0,
            keys_size_bytes: 0,
            events_size_bytes: 0,
            events_size_before: Vector::new(),
            revision_events_max: 0,
            digest: 0,
        }
    }
}

/// Reads.
impl Contents {
    /// Returns the current revision.
    pub const fn revision(&self) -> Revision {
        self.revision
    }

    /// Returns the compaction revision, which is the oldest revision that can be read.
    pub const fn compacted(&self) -> Revision {
        self.compacted
    }

    /// Returns the number of current keys.
    pub const fn key_count(&self) -> usize {
        self.keys.len()
    }

    /// Returns the number of events of the largest revision that this replica has applied or
    /// restored. A compaction may have to free that many events at once. Replicas may differ.
    pub const fn revision_events_max(&self) -> usize {
        self.revision_events_max
    }

    /// Returns the total size of the current keys and values, in bytes.
    pub const fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// Returns the size of the old keys and values that are kept for historical reads, in bytes. A
    /// compaction frees them incrementally.
    pub const fn history_bytes(&self) -> u64 {
        self.history_bytes
    }

    /// Returns the accounted size of the current keys and the uncompacted history. It does not
    /// depend on how much is reclaimed.
    pub(crate) fn size_bytes(&self) -> u64 {
        // The history begins with the compacted revisions that are not reclaimed yet.
        let unreclaimed = self.history.count_before(self.compacted);
        let mut size = self.keys_size_bytes;
        if let Some(before) = self.events_size_before.get(unreclaimed) {
            size += self.events_size_bytes - before;
        }
        size
    }

    /// Returns a hash of the current keys, the revision and the compaction revision.
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
            .wrapping_add(self.revision.0)
            .wrapping_add(self.compacted.0 << 32)
    }

    /// Returns the current value and metadata of `key`.
    pub fn get(&self, key: &[u8]) -> Option<&Arc<KeyValue>> {
        let version = self.keys.first_from((key, NEVER))?;
        (version.key == key).then_some(&version.pair)
    }

    /// Executes a range query.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] or [`Refusal::Future`] if the requested revision cannot be read.
    pub fn range(&self, query: &RangeQuery) -> Result<RangeAnswer, Refusal> {
        let Selection {
            revision,
            pairs,
            has_more,
            count,
        } = self.select(query, u64::MAX)?.unwrap_or_default();
        let pairs = pairs.into_iter().map(|pair| {
            let mut pair = Arc::unwrap_or_clone(pair);
            if query.detail == Detail::WithoutValues {
                pair.value = Bytes::new();
            }
            pair
        });
        Ok(RangeAnswer {
            revision,
            pairs: pairs.collect(),
            has_more,
            count,
        })
    }

    /// Executes a range query without copying keys or values, for servers. Returns `None` after
    /// scanning more than `keys_max` keys. The caller can then repeat the query off the
    /// latency-critical path.
    ///
    /// A query in key order scans only up to its limit. For the count, it also visits the keys of
    /// its range that were created or deleted after its revision.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] or [`Refusal::Future`] if the requested revision cannot be read.
    pub fn select(&self, query: &RangeQuery, keys_max: u64) -> Result<Option<Selection>, Refusal> {
        self.check_readable(query.revision)?;
        let limit = query.limit.map_or(usize::MAX, |limit| {
            usize::try_from(limit).unwrap_or(usize::MAX)
        });
        // In key order, `limit` pairs suffice, plus 1 to detect `has_more`.
        let collect_max = match query.detail {
            Detail::Count => 0,
            _ if query.order.is_none() => limit.saturating_add(1),
            _ => usize::MAX,
        };
        let revision = query.revision.unwrap_or(self.revision);
        let mut scanned = 0;
        let mut count = 0;
        let mut pairs = Vec::new();
        let visited = self.visit_while(&query.range, revision, |pair| {
            if pairs.len() == collect_max && !self.has_misdated_creation {
                return Break(());
            }
            scanned += 1;
            if let Some(pair) = pair {
                count += 1;
                if pairs.len() < collect_max && query.includes(pair) {
                    pairs.push(pair.clone());
                }
            }
            if scanned > keys_max {
                Break(())
            } else {
                Continue(())
            }
        });
        if scanned > keys_max {
            return Ok(None);
        }
        if visited.is_break() {
            let Some(all) = self.count(&query.range, revision, keys_max) else {
                return Ok(None);
            };
            count = all;
        }
        if query.order.is_some() {
            pairs.sort_by(|one, other| query.compare(one, other));
        }
        let has_more = pairs.len() > limit;
        pairs.truncate(limit);
        Ok(Some(Selection {
            revision: self.revision,
            pairs,
            has_more,
            count,
        }))
    }

    /// Returns the number of keys in `range` at `revision`, or `None` after visiting more than
    /// `visits_max` keys and subtrees.
    fn count(&self, range: &KeyRange, revision: Revision, visits_max: u64) -> Option<u64> {
        let mut visits_left = visits_max;
        if revision >= self.revision {
            // The uncommitted writes of a transaction count too.
            return self.keys.count(range, NEVER.prev(), &mut visits_left);
        }
        let remaining = self.keys.count(range, revision, &mut visits_left)?;
        Some(remaining + self.replaced.count(range, revision, &mut visits_left)?)
    }

    /// Returns the first page of a range query, and whether more keys follow. The page ends once it
    /// reaches `bytes_max` or the query's limit.
    ///
    /// Pages are always in key order, and the scan stops at the end of the page. For the next page,
    /// query the same contents from after the last key.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] or [`Refusal::Future`] if the requested revision cannot be read.
    pub fn page(
        &self,
        query: &RangeQuery,
        bytes_max: usize,
    ) -> Result<(Vec<KeyValue>, bool), Refusal> {
        self.check_readable(query.revision)?;
        let limit = query.limit.map_or(usize::MAX, |limit| {
            usize::try_from(limit).unwrap_or(usize::MAX)
        });
        let mut found = Vec::new();
        let mut bytes = 0;
        let more = self.visit_while(
            &query.range,
            query.revision.unwrap_or(self.revision),
            |pair| {
                let Some(pair) = pair.filter(|pair| query.includes(pair)) else {
                    return Continue(());
                };
                if found.len() >= limit || bytes >= bytes_max {
                    return Break(());
                }
                let mut pair = (**pair).clone();
                if query.detail != Detail::Full {
                    pair.value = Bytes::new();
                }
                bytes += pair.key.len() + pair.value.len();
                found.push(pair);
                Continue(())
            },
        );
        Ok((found, more.is_break()))
    }

    /// Returns a hash of all keys at `revision`, with which operators compare replicas. Scans every
    /// key.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] or [`Refusal::Future`] if the requested revision cannot be read.
    pub fn digest_at(&self, revision: Revision) -> Result<u64, Refusal> {
        self.check_readable(Some(revision))?;
        let mut digest = 0_u64;
        self.visit(&KeyRange::all(), revision, |pair| {
            digest = digest.wrapping_add(pair.digest());
        });
        Ok(digest)
    }

    /// Checks that the revision `asked` is neither compacted, nor discarded by a restore, nor in
    /// the future. `None` is the current revision.
    pub(crate) fn check_readable(&self, asked: Option<Revision>) -> Result<(), Refusal> {
        match asked {
            Some(asked) if asked > self.revision => Err(Refusal::Future {
                asked,
                newest: self.revision,
            }),
            Some(asked) if asked < self.compacted => Err(Refusal::Compacted {
                asked,
                compacted: self.compacted,
            }),
            Some(asked) => match self.history.end_of_gap(asked) {
                Some(compacted) => Err(Refusal::Compacted { asked, compacted }),
                None => Ok(()),
            },
            None => Ok(()),
        }
    }

    /// Calls `each` for every key of `range` at `revision`, in key order.
    pub(crate) fn visit(
        &self,
        range: &KeyRange,
        revision: Revision,
        mut each: impl FnMut(&Arc<KeyValue>),
    ) {
        let _ = self.visit_while(range, revision, |pair| {
            if let Some(pair) = pair {
                each(pair);
            }
            Continue(())
        });
    }

    /// Calls `each` for every key of `range` at `revision` until `each` breaks. A key that exists
    /// only at other revisions is passed as `None`.
    pub(crate) fn visit_while(
        &self,
        range: &KeyRange,
        revision: Revision,
        mut each: impl FnMut(Option<&Arc<KeyValue>>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if revision >= self.revision {
            return self.keys.visit_while(range, |now| each(Some(&now.pair)));
        }
        // Merge the deleted keys with the current keys, in key order.
        let mut changed = self.changed_from((&range.start, Revision::ZERO), range);
        self.keys.visit_while(range, |now| {
            while let Some(key) = changed.filter(|key| **key <= now.key) {
                if *key != now.key {
                    self.visit_deleted(key, revision, &mut each)?;
                }
                changed = self.changed_from((key, NEVER), range);
            }
            let then = if_put_by(&now.pair, revision).or_else(|| {
                let before = self.replaced_from(&now.key, revision.next())?;
                if_put_by(before, revision)
            });
            each(then)
        })?;
        while let Some(key) = changed {
            self.visit_deleted(key, revision, &mut each)?;
            changed = self.changed_from((key, NEVER), range);
        }
        Continue(())
    }

    /// Calls `each` for a `key` that does not exist now, as [`visit_while`](Self::visit_while) does.
    fn visit_deleted(
        &self,
        key: &[u8],
        revision: Revision,
        each: &mut impl FnMut(Option<&Arc<KeyValue>>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        match self.replaced_from(key, revision.next()) {
            Some(pair) => each(if_put_by(pair, revision)),
            // Transactions count scanned keys. Skip keys from before the compaction, because
            // replicas reclaim those at different times.
            None if self.replaced_from(key, self.compacted).is_some() => each(None),
            None => Continue(()),
        }
    }

    /// Returns the first key of `range`, starting at `from`, that has an entry in `replaced`.
    fn changed_from(&self, from: Position<'_>, range: &KeyRange) -> Option<&Bytes> {
        let key = &self.replaced.first_from(from)?.key;
        range.contains(key).then_some(key)
    }

    /// Returns the value that `key` had before its first replacement or deletion at or after
    /// revision `first`.
    fn replaced_from(&self, key: &[u8], first: Revision) -> Option<&Arc<KeyValue>> {
        let before = self.replaced.first_from((key, first))?;
        (before.key == key).then_some(&before.pair)
    }

    /// Returns the number of entries in `replaced`.
    #[cfg(test)]
    pub(crate) const fn replaced_count(&self) -> usize {
        self.replaced.len()
    }

    /// Returns the events of each revision from `first` on, in the order of execution.
    pub(crate) fn changes_from(
        &self,
        first: Revision,
    ) -> impl Iterator<Item = (Revision, &EventList)> {
        self.history.since(first.max(self.compacted))
    }

    /// Returns the history, which may still include compacted revisions.
    pub(crate) const fn history(&self) -> &History {
        &self.history
    }
}

/// Returns `pair` unless it was put after `revision`.
fn if_put_by(pair: &Arc<KeyValue>, revision: Revision) -> Option<&Arc<KeyValue>> {
    (pair.mod_revision <= revision).then_some(pair)
}

/// Writes. Each write belongs to the next revision, which [`commit`](Self::commit) makes current.
impl Contents {
    /// Puts `key`. `content` computes the new value and lease from the previous key-value pair.
    pub(crate) fn put(
        &mut self,
        key: &Bytes,
        content: impl FnOnce(Option<&KeyValue>) -> (Bytes, Option<LeaseId>),
    ) -> Event {
        let mod_revision = self.revision.next();
        let Some(current) = self.keys.pair_mut((key, NEVER)) else {
            let (value, lease) = content(None);
            let key = key.clone();
            let now = KeyValue {
                key,
                value,
                create_revision: mod_revision,
                mod_revision,
                version: 1,
                lease,
            };
            let now = Arc::new(now);
            self.insert_verbatim(now.clone());
            return Event {
                now,
                before: None,
                is_delete: false,
            };
        };
        // All versions share the key's buffer, so a search among them hits the CPU cache.
        let (value, lease) = content(Some(current));
        let key = current.key.clone();
        let now = Arc::new(KeyValue {
            key,
            value,
            mod_revision,
            version: current.version + 1,
            lease,
            ..**current
        });
        let before = std::mem::replace(current, now.clone());
        self.add_to_totals(&now);
        self.remove_from_totals(&before);
        Event {
            now,
            before: Some(before),
            is_delete: false,
        }
    }

    /// Deletes `key`. Returns `None` if the key does not exist.
    pub(crate) fn delete(&mut self, key: &[u8]) -> Option<Event> {
        let before = self.keys.remove((key, NEVER))?.pair;
        self.remove_from_totals(&before);
        let mod_revision = self.revision.next();
        let now = Arc::new(KeyValue {
            key: before.key.clone(),
            mod_revision,
            ..KeyValue::default()
        });
        Some(Event {
            now,
            before: Some(before),
            is_delete: true,
        })
    }

    /// Records `events` as the next revision. Does nothing if `events` is empty.
    pub(crate) fn commit(&mut self, events: Vec<Event>) {
        if events.is_empty() {
            return;
        }
        self.revision = self.revision.next();
        self.revision_events_max = self.revision_events_max.max(events.len());
        self.events_size_before.push_back(self.events_size_bytes);
        // In reverse, so that the first event of a key wins: only that event has the value from
        // before the revision.
        for event in events.iter().rev() {
            if let Some(before) = &event.before {
                self.record_replaced(before, event.is_delete);
            }
            self.history_bytes += event.bytes_before();
            self.events_size_bytes += event.size_bytes();
        }
        self.history.push(self.revision, events.into());
    }

    /// Records that the current revision has replaced or deleted `before`. Overrides the value from
    /// an earlier call for the same key and revision.
    fn record_replaced(&mut self, before: &Arc<KeyValue>, is_delete: bool) {
        let end = self.revision;
        let version = |counts_from| Version {
            key: before.key.clone(),
            counts_from,
            end,
            pair: before.clone(),
        };
        let counts_from = if is_delete {
            before.create_revision
        } else {
            end
        };
        // A revision may overwrite a key, and then delete it.
        if let Some(overridden) = self.replaced.insert(version(counts_from))
            && overridden.counts_from < counts_from
        {
            self.replaced.insert(version(overridden.counts_from));
        }
    }

    /// Makes revisions below `revision` unreadable. [`reclaim`](Self::reclaim) frees their memory
    /// later.
    pub(crate) fn compact(&mut self, revision: Revision) -> Result<(), Refusal> {
        self.check_readable(Some(revision))?;
        if revision == self.compacted {
            return Err(Refusal::Compacted {
                asked: revision,
                compacted: self.compacted,
            });
        }
        self.compacted = revision;
        Ok(())
    }

    /// Frees the pairs that the compaction revision has deleted. Returns the new events of that
    /// revision, if they have changed.
    pub(crate) fn free_compacted_deletes(&mut self) -> Option<EventList> {
        let revision = self.compacted;
        let at = self.history.position(revision)?;
        let (_, events) = self.history.since(revision).next()?;
        // A restore replays the puts of this revision, and would recreate a pair that they wrote.
        let is_freed = |event: &Event| {
            let is_older = |before: &KeyValue| before.mod_revision < revision;
            event.is_delete && event.before.as_deref().is_some_and(is_older)
        };
        if !events.iter().any(is_freed) {
            return None;
        }
        let mut events = events.to_vec();
        // The accounted history begins at this total, so raising the total lowers the size.
        let uncounted_bytes = self.events_size_before.get_mut(at)?;
        for event in events.iter_mut().filter(|event| is_freed(event)) {
            let size_bytes = event.size_bytes();
            self.history_bytes -= event.bytes_before();
            self.replaced.remove((&event.now.key, revision));
            event.before = None;
            *uncounted_bytes += size_bytes - event.size_bytes();
        }
        let events = EventList::from(events);
        self.history.replace(revision, events.clone());
        Some(events)
    }

    /// Frees up to `changes_max` compacted events. The limit bounds the latency of the calling
    /// command. Returns the long lists that have left the history, so that the caller decides when
    /// they are dropped.
    pub(crate) fn reclaim(&mut self, changes_max: usize) -> Vec<EventList> {
        let mut long_lists = Vec::new();
        let mut left = changes_max;
        while left > 0
            && let Some((revision, events)) = self.history.oldest()
            && revision < self.compacted
        {
            let events = events.clone();
            let end = events.len().min(self.reclaimed + left);
            for event in &events[self.reclaimed..end] {
                self.replaced.remove((&event.now.key, revision));
                self.history_bytes -= event.bytes_before();
            }
            left -= end - self.reclaimed;
            self.reclaimed = end;
            if end == events.len() {
                self.history.pop_oldest();
                self.events_size_before.pop_front();
                self.reclaimed = 0;
                if events.is_long() {
                    long_lists.push(events);
                }
            }
        }
        long_lists
    }

    /// Inserts `pair` unchanged and without an event, for restores and imports.
    pub(crate) fn insert_verbatim(&mut self, pair: Arc<KeyValue>) {
        self.add_to_totals(&pair);
        self.has_misdated_creation |= pair.create_revision > pair.mod_revision;
        let version = Version {
            key: pair.key.clone(),
            counts_from: pair.create_revision,
            end: NEVER,
            pair,
        };
        if let Some(before) = self.keys.insert(version) {
            self.remove_from_totals(&before.pair);
        }
    }

    fn add_to_totals(&mut self, new: &KeyValue) {
        self.live_bytes += new.bytes();
        self.keys_size_bytes += new.size_bytes();
        self.digest = self.digest.wrapping_add(new.digest());
    }

    fn remove_from_totals(&mut self, removed: &KeyValue) {
        self.live_bytes -= removed.bytes();
        self.keys_size_bytes -= removed.size_bytes();
        self.digest = self.digest.wrapping_sub(removed.digest());
    }

    /// Continues at the end of `gap`, which must follow all revisions and gaps.
    pub(crate) fn skip(&mut self, gap: Gap) {
        self.history.push_gap(gap);
        self.revision = gap.start;
    }

    /// Sets the current revision and the compaction revision, for restores and imports.
    pub(crate) fn set_revisions(&mut self, revision: Revision, compacted: Revision) {
        self.revision = revision;
        self.compacted = compacted;
    }
}
