//! [`WaitingList`]: pending requests, keyed by the ID that their response carries.
//!
//! *Patterns of Distributed Systems*, "Request Waiting List".

use std::collections::BTreeMap;

/// An ordered map that needs no allocation for a single item.
#[derive(Debug)]
pub(crate) struct WaitingList<K, V> {
    /// The item with the lowest key, or `None` if that item is in `others`.
    first: Option<(K, V)>,
    others: BTreeMap<K, V>,
}

impl<K: Ord + Copy, V> WaitingList<K, V> {
    pub(crate) const fn new() -> Self {
        Self {
            first: None,
            others: BTreeMap::new(),
        }
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        debug_assert!(self.get_mut(key).is_none(), "keys are unique");
        if self.is_empty() {
            self.first = Some((key, value));
        } else {
            self.others
                .extend(self.first.take_if(|(first, _)| *first > key));
            self.others.insert(key, value);
        }
    }

    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        match &mut self.first {
            Some((first, value)) if *first == key => Some(value),
            _ => self.others.get_mut(&key),
        }
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        match self.first.take_if(|(first, _)| *first == key) {
            Some((_, value)) => Some(value),
            None => self.others.remove(&key),
        }
    }

    pub(crate) fn pop_first(&mut self) -> Option<V> {
        self.first
            .take()
            .or_else(|| self.others.pop_first())
            .map(|(_, value)| value)
    }

    pub(crate) fn last(&self) -> Option<&V> {
        self.others
            .values()
            .next_back()
            .or(self.first.as_ref().map(|(_, value)| value))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.first.is_none() && self.others.is_empty()
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.first
            .iter()
            .map(|(_, value)| value)
            .chain(self.others.values())
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.first
            .iter_mut()
            .map(|(_, value)| value)
            .chain(self.others.values_mut())
    }

    /// Removes and returns the items that `selects` matches, in key order.
    pub(crate) fn take_where(&mut self, selects: impl Fn(&V) -> bool) -> Vec<(K, V)> {
        let first = self.first.take_if(|(_, value)| selects(value));
        let keys: Vec<K> = self
            .others
            .iter()
            .filter(|(_, value)| selects(value))
            .map(|(key, _)| *key)
            .collect();
        first
            .into_iter()
            .chain(
                keys.into_iter()
                    .filter_map(|key| self.others.remove_entry(&key)),
            )
            .collect()
    }

    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = V> + use<K, V> {
        self.first
            .take()
            .into_iter()
            .chain(std::mem::take(&mut self.others))
            .map(|(_, value)| value)
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Prng;

    use super::*;

    #[test]
    fn random_operations_match_btree_map() {
        let mut list = WaitingList::new();
        let mut model = BTreeMap::new();
        let mut prng = Prng(1);
        for _ in 0..10_000 {
            let key = prng.roll() % 6;
            match prng.roll() % 5 {
                0 => assert_eq!(list.remove(key), model.remove(&key)),
                1 => assert_eq!(list.pop_first(), model.pop_first().map(|(_, value)| value)),
                2 => {
                    let staying = model.split_off(&key);
                    let left = std::mem::replace(&mut model, staying);
                    assert!(list.take_where(|value| *value < key).into_iter().eq(left));
                }
                _ if model.insert(key, key).is_none() => list.insert(key, key),
                _ => assert_eq!(list.get_mut(key), model.get_mut(&key)),
            }
            assert!(list.values().eq(model.values()) && list.values_mut().eq(model.values_mut()));
            assert_eq!(
                (list.last(), list.is_empty()),
                (model.values().next_back(), model.is_empty())
            );
        }
    }
}
