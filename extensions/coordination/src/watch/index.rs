//! [`WatchIndex`]: finds the watches that match a changed key.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;

use crate::event::Event;
use crate::key_range::{End, KeyRange};

/// The identifier of a watch.
pub(super) type WatchId = u64;

/// An index of watches by key range. Most watches cover a single key or a prefix, and are found by
/// hash lookup. Other ranges are scanned.
#[derive(Default, Debug)]
pub(super) struct WatchIndex {
    /// The watches on a single key, by that key.
    keys: HashMap<Bytes, BTreeSet<WatchId>>,
    /// The watches on all keys with a prefix, by that prefix.
    prefixes: HashMap<Bytes, BTreeSet<WatchId>>,
    /// The number of watched prefixes of each length.
    lengths: BTreeMap<usize, usize>,
    /// The watches on any other range.
    others: BTreeMap<WatchId, KeyRange>,
}

impl WatchIndex {
    pub(super) fn add(&mut self, id: WatchId, range: &KeyRange) {
        if range.end == End::Start {
            self.keys.entry(range.start.clone()).or_default().insert(id);
        } else if is_prefix(range) {
            let watches = self.prefixes.entry(range.start.clone()).or_default();
            if watches.is_empty() {
                *self.lengths.entry(range.start.len()).or_default() += 1;
            }
            watches.insert(id);
        } else {
            self.others.insert(id, range.clone());
        }
    }

    pub(super) fn remove(&mut self, id: WatchId, range: &KeyRange) {
        if range.end == End::Start {
            remove(&mut self.keys, &range.start, id);
        } else if !is_prefix(range) {
            self.others.remove(&id);
        } else if remove(&mut self.prefixes, &range.start, id)
            && let Some(count) = self.lengths.get_mut(&range.start.len())
        {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&range.start.len());
            }
        }
    }

    /// Returns the IDs of the watches that match any of `events`, sorted and without duplicates.
    pub(super) fn matching(&self, events: &[Event]) -> Vec<WatchId> {
        let mut found = Vec::new();
        let mut distinct = 0;
        for key in events.iter().map(|event| &event.now.key[..]) {
            found.extend(self.keys.get(key).into_iter().flatten());
            for length in self
                .lengths
                .keys()
                .take_while(|length| **length <= key.len())
            {
                found.extend(self.prefixes.get(&key[..*length]).into_iter().flatten());
            }
            found.extend(
                self.others
                    .iter()
                    .filter(|(_, range)| range.contains(key))
                    .map(|(id, _)| id),
            );
            // Deduplicate early, because many events may match the same watches.
            if found.len() > 2 * distinct {
                distinct = sort_and_dedup(&mut found);
            }
        }
        sort_and_dedup(&mut found);
        found
    }
}

/// Sorts and deduplicates `watches`, and returns the new length.
fn sort_and_dedup(watches: &mut Vec<WatchId>) -> usize {
    watches.sort_unstable();
    watches.dedup();
    watches.len()
}

fn is_prefix(range: &KeyRange) -> bool {
    KeyRange::prefix(range.start.clone()) == *range
}

/// Removes the watch `id` from `key`. Returns true if it was the last watch on `key`.
fn remove(watches: &mut HashMap<Bytes, BTreeSet<WatchId>>, key: &Bytes, id: WatchId) -> bool {
    let Some(of_key) = watches.get_mut(key) else {
        return false;
    };
    of_key.remove(&id);
    let is_last = of_key.is_empty();
    if is_last {
        watches.remove(key);
    }
    is_last
}
