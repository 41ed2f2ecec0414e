//! [`Ranges`]: the set of keys that a user may read or write.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use quorate_coordination::KeyRange;

/// A set of keys, as a map from the inclusive start of each range to its exclusive end (`None` if
/// unbounded). Overlapping and adjacent ranges are merged, so a range that is covered at all is
/// covered by a single entry.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(super) struct Ranges(BTreeMap<Bytes, Option<Bytes>>);

impl Ranges {
    /// Adds the keys from `start` up to the exclusive `end`.
    pub(super) fn add(&mut self, mut start: Bytes, mut end: Option<Bytes>) {
        if end.as_ref().is_some_and(|end| *end <= start) {
            return;
        }
        let before = self
            .0
            .range::<[u8], _>((Unbounded, Included(&start[..])))
            .next_back();
        if let Some((first, limit)) = before.filter(|(_, limit)| reaches(limit.as_ref(), &start)) {
            start = first.clone();
            end = max_end(end, limit.clone());
        }
        // Merge the ranges that start within the new range. Each merge may extend it over further
        // ranges.
        while let Some((next, _)) = self
            .0
            .range::<[u8], _>((Included(&start[..]), Unbounded))
            .next()
            && reaches(end.as_ref(), next)
        {
            let next = next.clone();
            end = max_end(end, self.0.remove(&next).flatten());
        }
        self.0.insert(start, end);
    }

    /// Returns true if the set contains every key of `range`.
    pub(super) fn cover(&self, range: &KeyRange) -> bool {
        let (Included(start) | Excluded(start), end) = range.bounds() else {
            return false;
        };
        let Some((_, limit)) = self
            .0
            .range::<[u8], _>((Unbounded, Included(start)))
            .next_back()
        else {
            return false;
        };
        limit.as_ref().is_none_or(|limit| {
            start < &limit[..]
                && match end {
                    Included(last) => last < &limit[..],
                    Excluded(end) => end <= &limit[..],
                    Unbounded => false,
                }
        })
    }
}

/// Returns true if a range with the exclusive `end` overlaps or adjoins a range that starts at
/// `key`.
fn reaches(end: Option<&Bytes>, key: &Bytes) -> bool {
    end.is_none_or(|end| end >= key)
}

/// Returns the greater of two range ends, where `None` is unbounded.
fn max_end(one: Option<Bytes>, other: Option<Bytes>) -> Option<Bytes> {
    Some(one?.max(other?))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// Returns all keys of up to 3 bytes from 0 to 3. Range bounds have up to 2 bytes from 0 to 2,
    /// so every gap contains such a key.
    fn keys() -> Vec<Vec<u8>> {
        let longer = |keys: &[Vec<u8>]| -> Vec<Vec<u8>> {
            keys.iter()
                .flat_map(|key| [0, 1, 2, 3].map(|letter| [&key[..], &[letter]].concat()))
                .collect()
        };
        let one = longer(&[Vec::new()]);
        let two = longer(&one);
        [longer(&two), two, one].concat()
    }

    fn key() -> impl Strategy<Value = Bytes> {
        vec(0..3_u8, 1..=2).prop_map(Bytes::from)
    }

    fn range() -> impl Strategy<Value = KeyRange> {
        prop_oneof![
            key().prop_map(KeyRange::key),
            key().prop_map(KeyRange::prefix),
            key().prop_map(KeyRange::starting_at),
            (key(), key()).prop_map(|(start, end)| KeyRange::between(start, end)),
        ]
    }

    fn ranges_of(ranges: &[KeyRange]) -> Ranges {
        let mut all = Ranges::default();
        for range in ranges {
            let (Included(start), end) = range.bounds() else {
                panic!("{range:?}")
            };
            let end = match end {
                Included(last) => Some([last, b"\0"].concat().into()),
                Excluded(end) => Some(Bytes::copy_from_slice(end)),
                Unbounded => None,
            };
            all.add(Bytes::copy_from_slice(start), end);
        }
        all
    }

    proptest! {
        /// Compares with a model that checks each key separately.
        #[test]
        fn cover_random_ranges_matches_per_key_model(ranges in vec(range(), 0..6), queried in range()) {
            let is_permitted = |key: &Vec<u8>| ranges.iter().any(|range| range.contains(key));
            let mut queried_keys = keys().into_iter().filter(|key| queried.contains(key)).peekable();
            prop_assume!(queried_keys.peek().is_some());
            prop_assert_eq!(ranges_of(&ranges).cover(&queried), queried_keys.all(|key| is_permitted(&key)));
        }
    }

    #[test]
    fn cover_range_exceeding_permissions_is_false() {
        let ranges = ranges_of(&[
            KeyRange::between("b", "d"),
            KeyRange::key("d"),
            KeyRange::starting_at("x"),
        ]);
        for (queried, is_covered) in [
            (KeyRange::between("b", "d"), true),
            (KeyRange::between("b", "d\0"), true),
            (KeyRange::between("b", "d\0\0"), false),
            (KeyRange::between("a", "c"), false),
            (KeyRange::starting_at("b"), false),
            (KeyRange::starting_at("x"), true),
            (KeyRange::prefix("y"), true),
            (KeyRange::all(), false),
            (KeyRange::between("d\0", "a"), false),
        ] {
            assert_eq!(ranges.cover(&queried), is_covered, "{queried:?}");
        }
    }
}
