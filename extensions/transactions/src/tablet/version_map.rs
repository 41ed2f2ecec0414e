//! [`VersionMap`]: writes by key and time.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;

use imbl::OrdMap;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

use crate::mutation::mutated;
use crate::protocol::Write;
use crate::small_bytes::SmallBytes;
use crate::tablet::tail_map::TailMap;
use crate::time::HybridTime;

type ByKeyAndTime = BTreeMap<(SmallBytes, HybridTime), Write>;

/// Adding a version and collecting one each walk down one tree, whose size does not depend on the history.
#[derive(Clone, PartialEq, Default, Debug, Deserialize)]
#[serde(from = "ByKeyAndTime")]
pub(super) struct VersionMap(OrdMap<SmallBytes, Chain>);

/// The versions of one key.
#[derive(Clone, PartialEq, Debug)]
struct Chain {
    newest: (HybridTime, Write),
    /// Never empty.
    older: Option<Arc<TailMap<HybridTime, Write>>>,
}

impl Chain {
    fn oldest(&self) -> &(HybridTime, Write) {
        self.older.as_ref().and_then(|older| older.first()).unwrap_or(&self.newest)
    }

    /// Takes the oldest version out, unless it is the only one.
    fn pop_oldest(&mut self) -> Option<(HybridTime, Write)> {
        let oldest = Arc::make_mut(self.older.as_mut()?).pop_first();
        self.older.take_if(|older| older.first().is_none());
        oldest
    }

    /// Oldest first.
    fn versions(&self) -> impl Iterator<Item = (&HybridTime, &Write)> {
        self.older.iter().flat_map(|older| older.entries()).chain([(&self.newest.0, &self.newest.1)])
    }
}

impl VersionMap {
    pub(super) fn key_count(&self) -> usize {
        self.0.len()
    }

    /// Visits all keys.
    pub(super) fn version_count(&self) -> usize {
        self.0.values().map(|chain| 1 + chain.older.as_deref().map_or(0, TailMap::len)).sum()
    }

    /// The newest version at or before `moment`.
    pub(super) fn at(&self, key: &SmallBytes, moment: HybridTime) -> Option<(HybridTime, &Write)> {
        let Chain { newest, older } = self.0.get(key)?;
        let (time, write) = if newest.0 <= moment { newest } else { older.as_ref()?.floor(&moment)? };
        Some((*time, write))
    }

    /// Adds a version. It is nearly always the key's newest.
    pub(super) fn insert(&mut self, key: SmallBytes, time: HybridTime, write: Write) {
        let Some(Chain { newest, older }) = self.0.get_mut(&key) else {
            self.0.insert(key, Chain { newest: (time, write), older: None });
            return;
        };
        let (time, write) = match time.cmp(&newest.0) {
            Ordering::Greater => mem::replace(newest, (time, write)),
            Ordering::Less => (time, write),
            Ordering::Equal => {
                newest.1 = write;
                return;
            }
        };
        Arc::make_mut(older.get_or_insert_default()).insert(time, write);
    }

    /// Removes the key's versions before that of `time`, and that one too if it is a deletion. Returns whether it is.
    pub(super) fn collect(&mut self, key: &SmallBytes, time: HybridTime) -> bool {
        let Some(chain) = self.0.get_mut(key) else { return false };
        let deletion = (time, Write(None));
        while chain.oldest().0 < time
            && let Some(replaced) = chain.pop_oldest()
        {
            if mutated("versions/deleted-value-returns") {
                if chain.newest != deletion {
                    continue;
                }
                chain.newest = replaced;
            }
        }
        let is_deletion = *chain.oldest() == deletion;
        if is_deletion && chain.pop_oldest().is_none() {
            self.0.remove(key);
        }
        is_deletion
    }

    /// Takes out the keys from `at` on.
    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        let (upper, lower) = mem::take(&mut self.0).into_iter().partition(|(key, _)| **key >= *at);
        self.0 = lower;
        Self(upper)
    }
}

impl From<ByKeyAndTime> for VersionMap {
    fn from(all: ByKeyAndTime) -> Self {
        let mut map = Self::default();
        all.into_iter().for_each(|((key, time), write)| map.insert(key, time, write));
        map
    }
}

/// As one map by key and time.
impl Serialize for VersionMap {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut all = serializer.serialize_map(Some(self.version_count()))?;
        for (key, chain) in &self.0 {
            chain.versions().try_for_each(|(time, write)| all.serialize_entry(&(key, time), write))?;
        }
        all.end()
    }
}

#[cfg(test)]
mod tests {
    use consensus_api::{LogTime, Payload, Prng};

    use super::*;

    #[test]
    fn it_does_what_one_map_does_and_has_the_same_bytes() {
        let (mut map, mut model, mut prng) = (VersionMap::default(), ByKeyAndTime::new(), Prng(1));
        for step in 1_000..9_000 {
            let key = SmallBytes::from(vec![(prng.roll() % 3) as u8]);
            let [now, earlier, old] =
                [0, prng.roll() % 20, prng.roll() % 500].map(|ago| HybridTime::at(LogTime(step - ago)));
            // Long stretches of new versions alone, so that a key's history fills a page.
            match if step % 1000 < 500 { 99 } else { prng.roll() % 100 } {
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
                    let Some((time, _)) = map.at(&key, earlier) else { continue };
                    let is_deletion = model[&(key.clone(), time)] == Write(None);
                    assert_eq!(map.collect(&key, time), is_deletion);
                    model.retain(|(held, at), _| *held != key || *at > time || *at == time && !is_deletion);
                }
                roll => {
                    let time = if roll < 60 { earlier } else { now };
                    let write = Write((step % 4 > 0).then(|| step.into_bytes().unwrap().into()));
                    map.insert(key.clone(), time, write.clone());
                    model.insert((key.clone(), time), write);
                }
            }
            for moment in [old, earlier, now] {
                let found = model.range((key.clone(), HybridTime::ZERO)..=(key.clone(), moment)).next_back();
                assert_eq!(map.at(&key, moment), found.map(|((_, time), write)| (*time, write)));
            }
            assert_eq!(map.version_count(), model.len());
        }
    }
}
