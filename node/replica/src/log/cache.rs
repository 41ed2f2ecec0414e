//! [`Cache`]: the recent log entries in memory. Other entries are read from the storage.

use std::collections::VecDeque;

use quorate_consensus_api::{Entry, Index};

/// Recent entries by index, within a budget in bytes. The budget evicts no entry that is not
/// durable yet, because the cache has its only copy.
///
/// Only a hole longer than [`HOLE_MAX`] drops such an entry. It is then applied once it is durable.
/// A read for a peer may find an older entry meanwhile, which the peer rejects by its ballot.
#[derive(Debug)]
pub(crate) struct Cache {
    /// The entry at `base + i` is `slots[i]`; `None` is a hole.
    slots: VecDeque<Option<Entry>>,
    base: Index,
    bytes: usize,
    bytes_max: usize,
}

impl Cache {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            slots: VecDeque::new(),
            base: Index(1),
            bytes: 0,
            bytes_max,
        }
    }

    pub(crate) const fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Inserts `entry`, and replaces any entry at the same index.
    pub(crate) fn put(&mut self, entry: Entry) {
        if self.slots.is_empty() {
            self.base = entry.index;
        }
        if entry.index < self.base {
            // This fills a hole below `base`, or rewrites an evicted entry. Until the entry is
            // durable, the cache has its only copy.
            if self.base.since(entry.index) as usize > HOLE_MAX {
                return;
            }
            for _ in 0..self.base.since(entry.index) {
                self.slots.push_front(None);
            }
            self.base = entry.index;
        }
        let at = entry.index.since(self.base) as usize;
        if at > self.slots.len() && at - self.slots.len() > HOLE_MAX {
            self.clear();
            return self.put(entry);
        }
        while self.slots.len() <= at {
            self.slots.push_back(None);
        }
        self.bytes += entry.record_len();
        if let Some(old) = self.slots[at].replace(entry) {
            self.bytes -= old.record_len();
        }
    }

    /// Removes all entries from `from` on.
    pub(crate) fn truncate_from(&mut self, from: Index) {
        let keep = from.0.saturating_sub(self.base.0) as usize;
        while self.slots.len() > keep {
            self.drop_last();
        }
    }

    /// Removes all entries up to `upto`.
    pub(crate) fn compact(&mut self, upto: Index) {
        while !self.slots.is_empty() && self.base <= upto {
            self.drop_first();
        }
    }

    /// Evicts the oldest entries until the cache fits its budget. Keeps all entries from
    /// `keep_from` on.
    pub(crate) fn shrink(&mut self, keep_from: Index) {
        self.shrink_to(self.bytes_max, keep_from);
    }

    /// Evicts all entries before `keep_from`.
    pub(crate) fn evict(&mut self, keep_from: Index) {
        self.shrink_to(0, keep_from);
    }

    fn shrink_to(&mut self, bytes_max: usize, keep_from: Index) {
        while self.bytes > bytes_max && self.base < keep_from && !self.slots.is_empty() {
            self.drop_first();
        }
    }

    pub(crate) fn get(&self, index: Index) -> Option<&Entry> {
        if index < self.base {
            return None;
        }
        self.slots.get(index.since(self.base) as usize)?.as_ref()
    }

    /// Frees the unused slots.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.slots.shrink_to_fit();
    }

    fn clear(&mut self) {
        self.slots.clear();
        self.bytes = 0;
    }

    fn drop_first(&mut self) {
        if let Some(Some(entry)) = self.slots.pop_front() {
            self.bytes -= entry.record_len();
        }
        self.base = self.base.next();
    }

    fn drop_last(&mut self) {
        if let Some(Some(entry)) = self.slots.pop_back() {
            self.bytes -= entry.record_len();
        }
    }
}

/// Maximum length of a hole, in entries. After a longer hole, the cache is cleared and restarts at
/// the new entry.
const HOLE_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use quorate_consensus_api::record::HEADER_BYTES;

    use super::*;
    use crate::fixtures::entry;

    fn cached_indexes(cache: &Cache) -> Vec<u64> {
        (0..100)
            .filter(|index| cache.get(Index(*index)).is_some())
            .collect()
    }

    #[test]
    fn shrink_over_budget_evicts_only_oldest_durable_entries() {
        let mut cache = Cache::new(3 * (HEADER_BYTES + 10));
        (1..=6).for_each(|index| cache.put(entry(index, vec![0; 10])));
        cache.shrink(Index(2));
        assert_eq!(cached_indexes(&cache), [2, 3, 4, 5, 6]);
        cache.shrink(Index(7));
        assert_eq!(cached_indexes(&cache), [4, 5, 6]);
        cache.evict(Index(6));
        assert_eq!(cached_indexes(&cache), [6]);
    }

    #[test]
    fn cache_holes_overwrites_and_truncation_keep_contents_correct() {
        let mut cache = Cache::new(1 << 20);
        [5, 7, 9, 7]
            .into_iter()
            .for_each(|index| cache.put(entry(index, vec![0; 10])));
        assert_eq!(cached_indexes(&cache), [5, 7, 9]);
        assert_eq!(cache.bytes, 3 * (HEADER_BYTES + 10));
        cache.truncate_from(Index(8));
        cache.compact(Index(5));
        assert_eq!(cached_indexes(&cache), [7]);
        cache.truncate_from(Index(1));
        assert_eq!((cached_indexes(&cache), cache.bytes), (vec![], 0));
        cache.put(entry(50, vec![0; 10]));
        assert_eq!(cached_indexes(&cache), [50]);
        cache.put(entry(47, vec![0; 10]));
        assert_eq!(
            (cached_indexes(&cache), cache.base),
            (vec![47, 50], Index(47))
        );
    }
}
