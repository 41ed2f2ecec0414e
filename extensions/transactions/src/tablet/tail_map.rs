//! [`TailMap`]: an ordered map that is cheap to clone, and to change at both ends.

use std::collections::{BTreeMap, VecDeque};
use std::mem;
use std::ops::Bound;
use std::sync::Arc;

use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A page is split when it has so many entries.
const PAGE_ENTRIES_MAX: usize = 128;
/// A full tail keeps so many, because keys come only roughly in order.
const TAIL_KEPT: usize = 16;

/// Entries in ascending order.
type Page<K, V> = VecDeque<(K, V)>;

/// A sorted list in pages. Clones share all but the last page, the tail, and copy one when they change it.
///
/// A tablet's maps are sorted by time or hold a few locks: a commit adds at one end, and expires at the other. Both take constant time
/// here, where the nodes of a tree have left the processor's cache since the last commit. Where pages end shows nowhere, so replicas may
/// differ in that.
#[derive(Clone, Debug)]
pub(super) struct TailMap<K, V> {
    /// None is empty.
    pages: VecDeque<Arc<Page<K, V>>>,
    tail: Page<K, V>,
}

impl<K: Ord + Clone, V: Clone> TailMap<K, V> {
    fn page(&self, number: usize) -> &Page<K, V> {
        self.pages.get(number).map_or(&self.tail, |page| page)
    }

    /// The number of the key's page, and its place there or where it would go.
    #[inline]
    fn place(&self, key: &K) -> (usize, Result<usize, usize>) {
        match self.tail.back() {
            Some((last, _)) if last < key => (self.pages.len(), Err(self.tail.len())),
            None if self.pages.is_empty() => (0, Err(0)),
            _ => self.search(key),
        }
    }

    fn search(&self, key: &K) -> (usize, Result<usize, usize>) {
        let number = if self.tail.front().is_some_and(|(first, _)| first <= key) {
            self.pages.len()
        } else {
            self.pages.partition_point(|page| page.back().is_some_and(|(last, _)| last < key))
        };
        (number, self.page(number).binary_search_by(|(held, _)| held.cmp(key)))
    }

    pub(super) fn len(&self) -> usize {
        self.pages.iter().map(|page| page.len()).sum::<usize>() + self.tail.len()
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        let (number, place) = self.place(key);
        Some(&self.page(number)[place.ok()?].1)
    }

    /// The last entry at or before the key.
    pub(super) fn floor(&self, key: &K) -> Option<&(K, V)> {
        match self.place(key) {
            (number, Ok(at)) => self.page(number).get(at),
            (number, Err(0)) => self.page(number.checked_sub(1)?).back(),
            (number, Err(at)) => self.page(number).get(at - 1),
        }
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        let (number, place) = self.place(&key);
        let page = self.pages.get_mut(number).map_or(&mut self.tail, Arc::make_mut);
        match place {
            Ok(at) => page[at].1 = value,
            // The history of most keys never gets a second entry.
            Err(_) if page.capacity() == 0 => *page = [(key, value)].into(),
            Err(at) if at == page.len() => page.push_back((key, value)),
            Err(at) => page.insert(at, (key, value)),
        }
        if page.len() >= PAGE_ENTRIES_MAX {
            self.split(number);
        }
    }

    #[cold]
    fn split(&mut self, number: usize) {
        let (page, at) = match self.pages.get_mut(number) {
            Some(page) => (Arc::make_mut(page), PAGE_ENTRIES_MAX / 2),
            None => (&mut self.tail, PAGE_ENTRIES_MAX - TAIL_KEPT),
        };
        let lower = page.drain(..at).collect();
        self.pages.insert(number, Arc::new(lower));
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
        let (number, place) = self.place(key);
        let at = place.ok()?;
        self.take(number, |page| page.remove(at)).map(|(_, value)| value)
    }

    pub(super) fn first(&self) -> Option<&(K, V)> {
        self.page(0).front()
    }

    pub(super) fn pop_first(&mut self) -> Option<(K, V)> {
        self.take(0, Page::pop_front)
    }

    fn take(
        &mut self,
        number: usize,
        entry: impl FnOnce(&mut Page<K, V>) -> Option<(K, V)>,
    ) -> Option<(K, V)> {
        let page = self.pages.get_mut(number).map_or(&mut self.tail, Arc::make_mut);
        let taken = entry(page);
        // A few entries that stay must not hold the memory of a full page each.
        if page.capacity() > TAIL_KEPT.max(8 * page.len()) {
            page.shrink_to_fit();
        }
        if page.is_empty() && number < self.pages.len() {
            self.pages.remove(number);
        }
        taken
    }

    /// In ascending order.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&K, &V)> {
        self.entries_from(Bound::Unbounded)
    }

    /// In ascending order.
    pub(super) fn entries_from(&self, start: Bound<K>) -> impl Iterator<Item = (&K, &V)> {
        let (number, skipped) = match start.map(|key| self.place(&key)) {
            Bound::Excluded((number, Ok(at))) => (number, at + 1),
            Bound::Included((number, Ok(at) | Err(at))) | Bound::Excluded((number, Err(at))) => (number, at),
            Bound::Unbounded => (0, 0),
        };
        let entries = (number..=self.pages.len()).flat_map(|number| self.page(number));
        entries.skip(skipped).map(|(key, value)| (key, value))
    }

    /// Takes the entries out whose keys are wanted.
    pub(super) fn take_where(&mut self, is_wanted: impl Fn(&K) -> bool) -> Self {
        let (Self { pages, tail }, mut taken) = (mem::take(self), Self::default());
        for (key, value) in pages.into_iter().flat_map(Arc::unwrap_or_clone).chain(tail) {
            let half = if is_wanted(&key) { &mut taken } else { &mut *self };
            half.insert(key, value);
        }
        taken
    }
}

impl<K, V> Default for TailMap<K, V> {
    fn default() -> Self {
        Self { pages: VecDeque::new(), tail: Page::new() }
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
        let mut map = serializer.serialize_map(Some(self.len()))?;
        self.entries().try_for_each(|(key, value)| map.serialize_entry(key, value))?;
        map.end()
    }
}

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Clone + Deserialize<'de>> Deserialize<'de> for TailMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut map = Self::default();
        BTreeMap::deserialize(deserializer)?.into_iter().for_each(|(key, value)| map.insert(key, value));
        Ok(map)
    }
}

#[cfg(test)]
mod tests {
    use consensus_api::{Payload, Prng};

    use super::*;

    #[test]
    fn pages_shrink_with_their_entries_and_go_with_the_last() {
        let mut map = TailMap::default();
        (0..3_000).for_each(|key| map.insert(key, ()));
        (0..3_000).filter(|key| key % 300 > 0).for_each(|key| map.remove(&key).unwrap());
        assert_eq!(map.pages.len(), 10);
        assert!(map.pages.iter().all(|page| page.capacity() <= TAIL_KEPT));
        assert_eq!((map.floor(&599), map.floor(&5_000)), (Some(&(300, ())), Some(&(2_700, ()))));
        assert!(std::iter::from_fn(|| map.pop_first()).map(|(key, ())| key).eq((0..3_000).step_by(300)));
    }

    #[test]
    fn it_does_what_a_map_does_and_has_the_same_bytes() {
        let (mut map, mut model, mut prng) = (TailMap::<u64, u64>::default(), BTreeMap::new(), Prng(1));
        let (mut snapshot, mut pages_max) = ((map.clone(), model.clone()), 0);
        for step in 0..9_000 {
            // By turns keys grow as times do, fall anywhere, and mostly go.
            let phase = step / 1000 % 3;
            let key = step / 3000 * 2000
                + if phase == 0 { step % 1000 * 2 + prng.roll() % 60 } else { prng.roll() % 2000 };
            match prng.roll() % if phase == 2 { 220 } else { 1000 } {
                0 => map = TailMap::decode(map.into_bytes().unwrap()).unwrap(),
                1 => {
                    let taken = map.take_where(|held| held % 4 == key % 4);
                    assert!(taken.entries().eq(model.iter().filter(|(held, _)| *held % 4 == key % 4)));
                    model.retain(|held, _| held % 4 != key % 4);
                }
                2..10 => {
                    assert!(snapshot.0.entries().eq(&snapshot.1), "a clone has changed");
                    snapshot = (map.clone(), model.clone());
                }
                10..130 => {
                    let key = model.range(key..).next().map_or(key, |(held, _)| *held);
                    assert_eq!(map.remove(&key), model.remove(&key));
                }
                130..200 => assert_eq!(map.pop_first(), model.pop_first()),
                200..300 => {
                    map.update(key, |value| *value += 1);
                    *model.entry(key).or_default() += 1;
                }
                _ => {
                    map.insert(key, step);
                    model.insert(key, step);
                }
            }
            let near = key ^ 1;
            assert_eq!((map.len(), map.get(&near)), (model.len(), model.get(&near)));
            assert_eq!(map.floor(&near).map(|(key, value)| (key, value)), model.range(..=near).next_back());
            for start in [Bound::Included(near), Bound::Excluded(near)] {
                assert!(map.entries_from(start).take(3).eq(model.range((start, Bound::Unbounded)).take(3)));
            }
            for page in &map.pages {
                assert!((1..PAGE_ENTRIES_MAX).contains(&page.len()));
            }
            pages_max = pages_max.max(map.pages.len());
        }
        assert!(pages_max > 5, "{pages_max}");
        assert_eq!(snapshot.0.into_bytes(), snapshot.1.into_bytes());
    }
}
