//! [`WatchIndex`]: finds the watches that match a changed key.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;

use crate::event_list::EventList;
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
    pub(super) fn matching(&self, events: &EventList) -> Vec<WatchId> {
        // The caller holds the dispatcher's lock, so a large delete must not be scanned.
        let searches = (self.keys.len() + self.prefixes.len()).saturating_mul(events.run_count());
        let mut found = if searches < events.len() {
            self.search_events(events)
        } else {
            self.look_up_events(events)
        };
        let others = self
            .others
            .iter()
            .filter(|(_, range)| events.touches(range));
        found.extend(others.map(|(id, _)| id));
        sort_and_dedup(&mut found);
        found
    }

    /// Returns the matching watches on keys and prefixes, by a search of `events` for each range.
    fn search_events(&self, events: &EventList) -> Vec<WatchId> {
        let mut found: Vec<WatchId> = Vec::new();
        for (key, watches) in &self.keys {
            if events.touches(&KeyRange::key(key.clone())) {
                found.extend(watches);
            }
        }
        for (prefix, watches) in &self.prefixes {
            if events.touches(&KeyRange::prefix(prefix.clone())) {
                found.extend(watches);
            }
        }
        found
    }

    /// Returns the matching watches on keys and prefixes, by a lookup of each event's key.
    fn look_up_events(&self, events: &EventList) -> Vec<WatchId> {
        let mut found: Vec<WatchId> = Vec::new();
        let mut previous: Option<&[u8]> = None;
        let mut distinct = 0;
        for key in events.iter().map(|event| &event.now.key[..]) {
            found.extend(self.keys.get(key).into_iter().flatten());
            for length in self
                .lengths
                .keys()
                .take_while(|length| **length <= key.len())
            {
                let prefix = &key[..*length];
                // The previous key has already found the watches on a shared prefix.
                if !previous.is_some_and(|previous| previous.starts_with(prefix)) {
                    found.extend(self.prefixes.get(prefix).into_iter().flatten());
                }
            }
            previous = Some(key);
            // Deduplicate early, because many events may match the same watches.
            if found.len() > 2 * distinct {
                distinct = sort_and_dedup(&mut found);
            }
        }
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
