//! Helpers for the [`OrdMap`]s of a tablet. An `OrdMap` is cheap to clone, so taking a snapshot
//! copies no entries.

use std::marker::PhantomData;
use std::{fmt, mem};

use imbl::OrdMap;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// Deserializes a map. `OrdMap`'s own implementation preallocates for the encoded length, which a
/// damaged snapshot can make arbitrarily large.
pub(super) fn deserialize<'de, D, K, V>(deserializer: D) -> Result<OrdMap<K, V>, D::Error>
where
    D: Deserializer<'de>,
    K: Ord + Clone + Deserialize<'de>,
    V: Clone + Deserialize<'de>,
{
    deserializer.deserialize_map(MapVisitor(PhantomData))
}

struct MapVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K, V> Visitor<'de> for MapVisitor<K, V>
where
    K: Ord + Clone + Deserialize<'de>,
    V: Clone + Deserialize<'de>,
{
    type Value = OrdMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        let mut map = OrdMap::new();
        while let Some((key, value)) = entries.next_entry()? {
            map.insert(key, value);
        }
        Ok(map)
    }
}

/// Removes and returns the entry with the lowest key.
pub(super) fn pop_first<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>) -> Option<(K, V)> {
    let first = map.get_min()?.0.clone();
    map.remove_with_key(&first)
}

/// Removes and returns the entries whose keys match.
pub(super) fn take_where<K: Ord + Clone, V: Clone>(
    map: &mut OrdMap<K, V>,
    matches: impl Fn(&K) -> bool,
) -> OrdMap<K, V> {
    let (taken, kept) = mem::take(map)
        .into_iter()
        .partition(|(key, _)| matches(key));
    *map = kept;
    taken
}
