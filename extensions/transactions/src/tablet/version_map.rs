//! [`VersionMap`]: writes by key and time, with the newest of each key kept apart.

use std::mem;

use imbl::OrdMap;
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

use crate::protocol::Write;
use crate::small_bytes::SmallBytes;
use crate::tablet::take_where;
use crate::time::HybridTime;

/// So many replaced versions move into their tree together.
const REPLACED_MAX: usize = 128;

type ByKeyAndTime = OrdMap<(SmallBytes, HybridTime), Write>;

/// A commit needs only the newest versions, so it walks down one tree, whose size does not depend on the history. Where a version is kept
/// shows nowhere, so replicas may differ in that.
#[derive(Clone, Default, Debug, Deserialize)]
#[serde(from = "ByKeyAndTime")]
pub(super) struct VersionMap {
    newest: OrdMap<SmallBytes, (HybridTime, Write)>,
    /// The versions that were replaced last, in that order. Each is newer than those of its key in `older`.
    replaced: Vec<((SmallBytes, HybridTime), Write)>,
    older: ByKeyAndTime,
}

impl VersionMap {
    pub(super) fn len(&self) -> usize {
        self.newest.len() + self.replaced.len() + self.older.len()
    }

    /// The newest version at or before `moment`.
    pub(super) fn at(&self, key: &SmallBytes, moment: HybridTime) -> Option<(HybridTime, &Write)> {
        let (time, write) = self.newest.get(key)?;
        if *time <= moment {
            return Some((*time, write));
        }
        let mut replaced = self.replaced.iter().map(|(version, write)| (version, write));
        let replaced = replaced.rfind(|((held, time), _)| *time <= moment && held == key);
        let ((found, time), write) = replaced.or_else(|| self.older.get_prev(&(key.clone(), moment)))?;
        (found == key).then_some((*time, write))
    }

    /// Adds a version. It is nearly always the key's newest.
    pub(super) fn insert(&mut self, key: SmallBytes, time: HybridTime, write: Write) {
        match self.newest.get_mut(&key) {
            None => drop(self.newest.insert(key, (time, write))),
            Some(newest) if newest.0 < time => {
                let (time, write) = mem::replace(newest, (time, write));
                self.replaced.push(((key, time), write));
                if self.replaced.len() >= REPLACED_MAX {
                    self.flush();
                }
            }
            Some(newest) if newest.0 == time => newest.1 = write,
            Some(_) => {
                self.flush();
                self.older.insert((key, time), write);
            }
        }
    }

    pub(super) fn remove(&mut self, key: &SmallBytes, time: HybridTime) {
        let version = (key.clone(), time);
        if self.older.remove(&version).is_some() {
            return;
        }
        self.flush();
        if self.newest.get(key).is_none_or(|(newest, _)| *newest != time) {
            self.older.remove(&version);
            return;
        }
        self.newest.remove(key);
        let previous = self.older.get_prev(&version).map(|(previous, _)| previous.clone());
        let previous = previous.filter(|(found, _)| found == key);
        if let Some(((key, time), write)) =
            previous.and_then(|previous| self.older.remove_with_key(&previous))
        {
            self.newest.insert(key, (time, write));
        }
    }

    /// Takes out the keys from `at` on.
    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        self.flush();
        let newest = take_where(&mut self.newest, |key| **key >= *at);
        Self { newest, replaced: Vec::new(), older: take_where(&mut self.older, |(key, _)| **key >= *at) }
    }

    fn flushed(&self) -> Self {
        let mut flushed = self.clone();
        flushed.flush();
        flushed
    }

    fn flush(&mut self) {
        self.older.extend(self.replaced.drain(..));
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
        let Self { newest, older, .. } = self.flushed();
        let (mut all, mut older) = (serializer.serialize_map(Some(self.len()))?, older.iter().peekable());
        for (key, (time, write)) in &newest {
            while let Some((version, write)) = older.next_if(|((held, _), _)| held == key) {
                all.serialize_entry(version, write)?;
            }
            all.serialize_entry(&(key, time), write)?;
        }
        all.end()
    }
}

impl PartialEq for VersionMap {
    fn eq(&self, other: &Self) -> bool {
        self.newest == other.newest && self.flushed().older == other.flushed().older
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use consensus_api::{LogTime, Payload, Prng};

    use super::*;

    #[test]
    fn it_does_what_one_map_does_and_has_the_same_bytes() {
        let (mut map, mut model, mut prng) = (VersionMap::default(), BTreeMap::new(), Prng(1));
        for step in 100..6_000 {
            let key = SmallBytes::from(vec![(prng.roll() % 5) as u8]);
            let [now, earlier] = [0, prng.roll() % 20].map(|ago| HybridTime::at(LogTime(step - ago)));
            // Long stretches of new versions alone, so that the replaced ones fill their list.
            match if step % 1000 < 300 { 99 } else { prng.roll() % 100 } {
                0 => map = VersionMap::decode(map.into_bytes().unwrap()).unwrap(),
                1 => {
                    let upper = model.split_off(&(key.clone(), HybridTime::ZERO));
                    assert_eq!(map.split_off(&key).into_bytes(), upper.into_bytes());
                }
                2..50 => {
                    map.remove(&key, earlier);
                    model.remove(&(key.clone(), earlier));
                }
                roll => {
                    let (time, write) = (
                        if roll < 60 { earlier } else { now },
                        Write(step.into_bytes().ok().map(Into::into)),
                    );
                    map.insert(key.clone(), time, write.clone());
                    model.insert((key.clone(), time), write);
                }
            }
            for moment in [earlier, now] {
                let found = model.range((key.clone(), HybridTime::ZERO)..=(key.clone(), moment)).next_back();
                assert_eq!(map.at(&key, moment), found.map(|((_, time), write)| (*time, write)));
            }
            assert!(map.len() == model.len() && map.replaced.len() < REPLACED_MAX);
        }
        assert_eq!(map.into_bytes(), model.into_bytes());
    }
}
