//! [`TailMap`]: an ordered map that is cheap to clone, and to change at its upper end.

use std::ops::Bound;

use imbl::OrdMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// When the tail has so many entries, all but the last few move to the tree.
const TAIL_MAX: usize = 128;
const TAIL_KEPT: usize = 16;

/// A persistent tree, and a short sorted list of the greatest keys.
///
/// Most of a tablet's maps are sorted by time or hold a few locks. So a commit seldom has to walk down a tree, whose nodes have left the
/// processor's cache since the last one. Where an entry is kept shows nowhere, so replicas may differ in that.
#[derive(Clone, Debug)]
pub(super) struct TailMap<K: Ord, V> {
    tree: OrdMap<K, V>,
    /// Above all keys of the tree.
    tail: Vec<(K, V)>,
}

impl<K: Ord + Clone, V: Clone> TailMap<K, V> {
    /// The place of the key in the tail, or where it would go there; `None` if it belongs in the tree.
    fn place(&self, key: &K) -> Option<Result<usize, usize>> {
        if self.tail.last().is_some_and(|(last, _)| last < key) {
            return Some(Err(self.tail.len()));
        }
        let place = self.tail.binary_search_by(|(held, _)| held.cmp(key));
        (place != Err(0) || self.tree.get_max().is_none_or(|(max, _)| max < key)).then_some(place)
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.place(key).map_or_else(|| self.tree.get(key), |place| Some(&self.tail[place.ok()?].1))
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        match self.place(&key) {
            None => drop(self.tree.insert(key, value)),
            Some(Ok(at)) => self.tail[at].1 = value,
            Some(Err(at)) => self.tail.insert(at, (key, value)),
        }
        if self.tail.len() >= TAIL_MAX {
            self.tree.extend(self.tail.drain(..TAIL_MAX - TAIL_KEPT));
        }
    }

    /// Changes the value of a key, which begins as the default.
    pub(super) fn update(&mut self, key: K, change: impl FnOnce(&mut V))
    where
        V: Default,
    {
        let mut value = self.remove(&key).unwrap_or_default();
        change(&mut value);
        self.insert(key, value);
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        match self.place(key) {
            None => self.tree.remove(key),
            Some(place) => Some(self.tail.remove(place.ok()?).1),
        }
    }

    pub(super) fn first(&self) -> Option<&(K, V)> {
        self.tree.get_min().or(self.tail.first())
    }

    pub(super) fn pop_first(&mut self) -> Option<(K, V)> {
        let key = self.first()?.0.clone();
        self.remove(&key).map(|value| (key, value))
    }

    /// In ascending order.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries_from(Bound::Unbounded)
    }

    /// In ascending order.
    pub(super) fn entries_from(&self, start: Bound<K>) -> impl Iterator<Item = (&K, &V)> {
        let skipped = self.tail.partition_point(|(key, _)| match &start {
            Bound::Included(start) => key < start,
            Bound::Excluded(start) => key <= start,
            Bound::Unbounded => false,
        });
        self.tree
            .range((start, Bound::Unbounded))
            .chain(self.tail[skipped..].iter().map(|(key, value)| (key, value)))
    }

    /// Takes the entries out whose keys are wanted.
    pub(super) fn take_where(&mut self, is_wanted: impl Fn(&K) -> bool) -> Self {
        let tail = self.tail.extract_if(.., |(key, _)| is_wanted(key)).collect();
        Self { tree: super::take_where(&mut self.tree, is_wanted), tail }
    }
}

impl<K: Ord, V> Default for TailMap<K, V> {
    fn default() -> Self {
        Self { tree: OrdMap::new(), tail: Vec::new() }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for TailMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.entries().eq(other.entries())
    }
}

/// As any map.
impl<K: Ord + Clone + Serialize, V: Clone + Serialize> Serialize for TailMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut all = self.tree.clone();
        all.extend(self.tail.iter().cloned());
        all.serialize(serializer)
    }
}

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Clone + Deserialize<'de>> Deserialize<'de> for TailMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self { tree: OrdMap::deserialize(deserializer)?, tail: Vec::new() })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use consensus_api::{Payload, Prng};

    use super::*;

    #[test]
    fn it_does_what_a_map_does_and_has_the_same_bytes() {
        let (mut map, mut model, mut prng) = (TailMap::<u64, u64>::default(), BTreeMap::new(), Prng(1));
        let mut tree_max = 0;
        for step in 0..5_000 {
            // Keys mostly grow, as times do.
            let key = step / 2 + prng.roll() % 60;
            match prng.roll() % 100 {
                0 => map = TailMap::decode(map.into_bytes().unwrap()).unwrap(),
                1 => {
                    let taken = map.take_where(|held| held % 2 == key % 2);
                    assert!(taken.entries().eq(model.iter().filter(|(held, _)| *held % 2 == key % 2)));
                    model.retain(|held, _| held % 2 != key % 2);
                }
                2..20 => assert_eq!(map.remove(&key), model.remove(&key)),
                20..30 => assert_eq!(map.pop_first(), model.pop_first()),
                30..40 => {
                    map.update(key, |value| *value += 1);
                    *model.entry(key).or_default() += 1;
                }
                _ => {
                    map.insert(key, step);
                    model.insert(key, step);
                }
            }
            assert_eq!(map.get(&(key ^ 1)), model.get(&(key ^ 1)));
            for start in [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded] {
                assert!(map.entries_from(start).eq(model.range((start, Bound::Unbounded))));
            }
            tree_max = tree_max.max(map.tree.len());
        }
        assert!(tree_max > TAIL_MAX, "both parts were used");
        assert_eq!(map.into_bytes().unwrap(), model.into_bytes().unwrap());
    }
}
