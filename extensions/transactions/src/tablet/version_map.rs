//! [`VersionMap`]: writes by key and commit timestamp.

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::mutation::mutated;
use crate::protocol::Write;
use crate::tablet::ord_map;
use crate::time::HybridTime;

/// Approximate memory of a version without its key and value.
const VERSION_BYTES: u64 = 160;

/// Returns the approximate memory of a version.
pub(super) fn version_bytes(key: &Bytes, value: Option<&Bytes>) -> u64 {
    VERSION_BYTES + (key.len() + value.map_or(0, Bytes::len)) as u64
}

/// The versions of all keys, including tombstones. Encoded as one map by key and timestamp.
#[derive(Clone, PartialEq, Default, Debug)]
pub(super) struct VersionMap {
    versions: OrdMap<(Bytes, HybridTime), Write>,
    /// Number of distinct keys in `versions`.
    key_count: usize,
    /// Approximate memory of `versions`.
    bytes: u64,
}

impl VersionMap {
    fn new(versions: OrdMap<(Bytes, HybridTime), Write>) -> Self {
        let mut previous = None;
        let key_count = versions
            .keys()
            .filter(|&(key, _)| previous.replace(key) != Some(key))
            .count();
        let bytes = versions
            .iter()
            .map(|((key, _), write)| version_bytes(key, write.0.as_ref()))
            .sum();
        Self {
            versions,
            key_count,
            bytes,
        }
    }

    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the first key, other than the lowest key, below which the newest versions take at
    /// least `bytes`; or else the highest key.
    pub(super) fn key_after(&self, bytes: u64) -> Option<&Bytes> {
        let mut below = 0;
        let mut found = None;
        for (((key, _), write), (next, _)) in self.versions.iter().zip(self.versions.keys().skip(1))
        {
            // The last entry of a key is its newest version.
            if key != next {
                below += version_bytes(key, write.0.as_ref());
                found = Some(next);
                if below >= bytes {
                    break;
                }
            }
        }
        found
    }

    /// Returns the lowest key at or above `from`.
    pub(super) fn next_key(&self, from: &Bytes) -> Option<&Bytes> {
        self.versions
            .get_next(&(from.clone(), HybridTime::ZERO))
            .map(|((key, _), _)| key)
    }

    pub(super) const fn key_count(&self) -> usize {
        self.key_count
    }

    #[cfg(test)]
    pub(super) fn version_count(&self) -> usize {
        self.versions.len()
    }

    /// Returns the newest version of `key` at or before `timestamp`.
    pub(super) fn at(&self, key: &Bytes, timestamp: HybridTime) -> Option<(HybridTime, &Write)> {
        let ((found, time), write) = self.versions.get_prev(&(key.clone(), timestamp))?;
        (found == key).then_some((*time, write))
    }

    /// Returns the oldest version of `key`.
    fn oldest(&self, key: &Bytes) -> Option<(HybridTime, &Write)> {
        let ((found, time), write) = self.versions.get_next(&(key.clone(), HybridTime::ZERO))?;
        (found == key).then_some((*time, write))
    }

    /// Adds the version of `key` at `time`, or replaces the version at that timestamp.
    pub(super) fn insert(&mut self, key: Bytes, time: HybridTime, write: Write) {
        self.key_count += usize::from(self.oldest(&key).is_none());
        self.insert_for_existing(key, time, write);
    }

    /// Works like [`insert`](Self::insert) for a key that has a version, and saves a lookup.
    pub(super) fn insert_for_existing(&mut self, key: Bytes, time: HybridTime, write: Write) {
        self.bytes += version_bytes(&key, write.0.as_ref());
        if let Some(Write(replaced)) = self.versions.insert((key.clone(), time), write) {
            self.bytes -= version_bytes(&key, replaced.as_ref());
        }
    }

    /// Removes a version. The caller adjusts `key_count`.
    fn remove(&mut self, key: &Bytes, time: HybridTime) {
        if let Some(Write(removed)) = self.versions.remove(&(key.clone(), time)) {
            self.bytes -= version_bytes(key, removed.as_ref());
        }
    }

    /// Removes the versions of `key` before `time`. If the version at `time` is a tombstone,
    /// removes it too and returns true.
    pub(super) fn collect(&mut self, key: &Bytes, time: HybridTime) -> bool {
        if mutated("versions/deleted-value-returns") {
            let newest = self.at(key, HybridTime::MAX);
            if newest == Some((time, &Write(None))) {
                self.remove(key, time);
                return false;
            }
        }
        let mut last_removed = None;
        while let Some((oldest, Write(value))) = self.oldest(key) {
            let is_kept = oldest > time || (oldest == time && value.is_some());
            if is_kept {
                return last_removed == Some(time);
            }
            self.remove(key, oldest);
            last_removed = Some(oldest);
        }
        self.key_count -= usize::from(last_removed.is_some());
        last_removed == Some(time)
    }

    /// Removes and returns the keys at or above `at`.
    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        let upper = Self::new(ord_map::take_where(&mut self.versions, |(key, _)| {
            **key >= *at
        }));
        self.key_count -= upper.key_count;
        self.bytes -= upper.bytes;
        upper
    }
}

impl<'de> Deserialize<'de> for VersionMap {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        ord_map::deserialize(deserializer).map(Self::new)
    }
}

impl Serialize for VersionMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.versions.serialize(serializer)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::mem;

    use quorate_consensus_api::{LogTime, Payload, Prng};

    use super::*;

    type ByKeyAndTime = BTreeMap<(Bytes, HybridTime), Write>;

    #[test]
    fn version_map_random_operations_match_model_and_encoding() {
        let mut map = VersionMap::default();
        let mut model = ByKeyAndTime::new();
        let mut prng = Prng(1);
        for step in 1_000..9_000 {
            let key = Bytes::from(vec![(prng.roll() % 3) as u8]);
            let [now, earlier, old] = [0, prng.roll() % 20, prng.roll() % 500]
                .map(|ago| HybridTime::at(LogTime(step - ago)));
            // Long stretches of inserts only, so that a key's history spans several tree nodes.
            match if step % 1000 < 500 {
                99
            } else {
                prng.roll() % 100
            } {
                0 => {
                    assert_eq!(map.clone().into_bytes(), model.clone().into_bytes());
                    let restored = VersionMap::decode(map.clone().into_bytes().unwrap()).unwrap();
                    assert_eq!(mem::replace(&mut map, restored), map);
                }
                1 => {
                    let upper = model.split_off(&(key.clone(), HybridTime::ZERO));
                    assert_eq!(map.split_off(&key).into_bytes(), upper.into_bytes());
                }
                2..50 => {
                    let Some((time, _)) = map.at(&key, earlier) else {
                        continue;
                    };
                    let is_deletion = model[&(key.clone(), time)] == Write(None);
                    assert_eq!(map.collect(&key, time), is_deletion);
                    model.retain(|(model_key, at), _| {
                        *model_key != key || *at > time || *at == time && !is_deletion
                    });
                }
                roll => {
                    let time = if roll < 60 { earlier } else { now };
                    let write = Write((step % 4 > 0).then(|| step.into_bytes().unwrap()));
                    map.insert(key.clone(), time, write.clone());
                    model.insert((key.clone(), time), write);
                }
            }
            for timestamp in [old, earlier, now] {
                let found = model
                    .range((key.clone(), HybridTime::ZERO)..=(key.clone(), timestamp))
                    .next_back();
                assert_eq!(
                    map.at(&key, timestamp),
                    found.map(|((_, time), write)| (*time, write))
                );
            }
            assert_eq!(map.version_count(), model.len());
            assert_eq!(
                map.key_count(),
                model
                    .keys()
                    .map(|(key, _)| key)
                    .collect::<BTreeSet<_>>()
                    .len()
            );
        }
    }
}
