//! Key ranges across partitions: [`RangePart`], the keys of a range in one partition, and
//! [`Cursor`], which visits all parts of a range.

use std::sync::Mutex;

use bytes::Bytes;
use quorate_lock::lock;
use quorate_partitions::{Key, KeyRange, Span, stable_hash};
use serde::{Deserialize, Serialize};
use smallvec::smallvec;

use crate::protocol::{KEY_BYTES_MAX, Keys};

/// The keys of a range that one partition stores.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct RangePart {
    pub(crate) range: KeyRange,
    /// The routing keys: any key of a hash partition, or the lowest and the highest possible key of
    /// `range`. A partition serves a request only if it owns all routing keys, so a split cannot
    /// hide a key of the part.
    pub(crate) keys: Keys,
}

impl RangePart {
    /// Returns the part for a non-empty range within one range partition.
    pub(crate) fn of_range(range: KeyRange) -> Self {
        Self {
            keys: smallvec![range.start.0.clone(), highest_key(&range)],
            range,
        }
    }

    /// Returns true if the part belongs to a hash partition, which needs only one routing key.
    pub(crate) fn is_slot(&self) -> bool {
        self.keys.len() == 1
    }

    /// Returns a key of the part's partition.
    pub(crate) fn key(&self) -> Bytes {
        self.keys.first().cloned().unwrap_or_default()
    }
}

/// Returns true if `outer` has all keys of `inner`.
pub(crate) fn covers(outer: &KeyRange, inner: &KeyRange) -> bool {
    let has_end = |end: &Key| inner.end.as_ref().is_some_and(|inner_end| inner_end <= end);
    outer.start <= inner.start && outer.end.as_ref().is_none_or(has_end)
}

/// Returns the lowest key above `key`.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Returns the highest key of at most [`KEY_BYTES_MAX`] bytes below the end of `range`.
fn highest_key(range: &KeyRange) -> Bytes {
    let mut key = range.end.as_ref().map_or_default(|end| end.0.to_vec());
    match key.pop() {
        Some(0) => return key.into(),
        Some(last) => key.push(last - 1),
        None => {}
    }
    key.resize(KEY_BYTES_MAX, u8::MAX);
    key.into()
}

/// Returns a range with the same keys as `range`, whose bounds have at most one byte more than a
/// key.
pub(crate) fn shorten_bounds(range: KeyRange) -> KeyRange {
    let shorten = |bound: Key| {
        if bound.0.len() > KEY_BYTES_MAX {
            Key(successor(&bound.0[..KEY_BYTES_MAX]))
        } else {
            bound
        }
    };
    KeyRange {
        start: shorten(range.start),
        end: range.end.map(shorten),
    }
}

/// A cache with a key of each hash partition, by slot. Requests are routed by key, so a request to
/// a whole partition needs such a key.
#[derive(Default)]
pub(crate) struct SlotKeys(Mutex<Vec<Option<Bytes>>>);

impl SlotKeys {
    /// Returns a key of `span`.
    pub(crate) fn key_in(&self, span: &Span) -> Bytes {
        let (index, count) = match span {
            Span::Range(range) => return range.start.0.clone(),
            Span::Slot { index, count } => (*index as usize, *count as usize),
        };
        let mut keys = lock(&self.0);
        if keys.len() != count {
            // A hash cannot be inverted, so try candidates until each slot has a key.
            *keys = vec![None; count];
            let mut candidates = (0..u32::MAX).map(u32::to_le_bytes);
            let mut missing = count;
            while missing > 0
                && let Some(key) = candidates.next()
            {
                let slot = &mut keys[(stable_hash(&key) % count as u64) as usize];
                if slot.is_none() {
                    *slot = Some(Bytes::copy_from_slice(&key));
                    missing -= 1;
                }
            }
        }
        keys.get(index).cloned().flatten().unwrap_or_default()
    }
}

/// A position in a range. The cursor visits range partitions in key order, and hash partitions in
/// slot order. The position is a key, so splits and moves do not invalidate it.
#[derive(Clone, Debug)]
pub(crate) struct Cursor {
    range: KeyRange,
    /// The lowest unvisited key of the current partition; `None` at the end.
    next: Option<Key>,
    /// The current hash partition.
    slot: u32,
}

impl Cursor {
    pub(crate) fn new(range: KeyRange) -> Self {
        let range = shorten_bounds(range);
        Self {
            next: Some(range.start.clone()),
            range,
            slot: 0,
        }
    }

    /// Returns the lowest unvisited key of the current partition, or `None` at the end.
    pub(crate) fn position(&self) -> Option<&Key> {
        if self.range.is_empty() {
            return None;
        }
        self.next.as_ref()
    }

    /// Lowers the end of the range.
    pub(crate) fn end_at(&mut self, end: Key) {
        self.range.end = Some(end);
    }

    /// Returns the unvisited keys of the current partition, or `None` at the end. `span` is the
    /// partition of [`position`](Self::position).
    pub(crate) fn part(&mut self, span: &Span, slot_keys: &SlotKeys) -> Option<RangePart> {
        let mut range = KeyRange {
            start: self.position()?.clone(),
            end: self.range.end.clone(),
        };
        match span {
            Span::Range(partition) => {
                range.end = range.end.into_iter().chain(partition.end.clone()).min();
                (!range.is_empty()).then(|| RangePart::of_range(range))
            }
            Span::Slot { count, .. } => {
                if range.is_empty() {
                    // The current slot has no further key, so continue with the next slot.
                    range.start = self.range.start.clone();
                    self.slot += 1;
                    self.next = Some(range.start.clone());
                }
                if self.slot >= *count {
                    return None;
                }
                let slot = Span::Slot {
                    index: self.slot,
                    count: *count,
                };
                Some(RangePart {
                    range,
                    keys: smallvec![slot_keys.key_in(&slot)],
                })
            }
        }
    }

    /// Moves to `resume` within `part`, or past `part` if `resume` is `None`.
    pub(crate) fn advance(&mut self, part: &RangePart, resume: Option<Bytes>) {
        self.next = match resume {
            Some(resume) => Some(Key(resume)),
            None if part.is_slot() => {
                self.slot += 1;
                Some(self.range.start.clone())
            }
            None => part.range.end.clone(),
        };
    }
}

#[cfg(test)]
mod tests {
    use quorate_testkit::Random;

    use super::*;

    /// Returns a key whose length is near 0 or near `bytes_max`, with few distinct bytes.
    fn edge_key(random: &mut Random, bytes_max: usize) -> Key {
        let mut key =
            vec![*random.pick(&[0, 0xff]).unwrap(); (bytes_max - 3) * random.below(2) as usize];
        key.extend((0..random.below(4)).map(|_| *random.pick(&[0, 1, 0xfe, 0xff]).unwrap()));
        key.into()
    }

    #[test]
    fn routing_keys_enclose_exactly_the_keys_of_the_range() {
        let mut random = Random::new(1);
        for _ in 0..20_000 {
            let [start, end] = [(); 2].map(|()| edge_key(&mut random, KEY_BYTES_MAX + 2));
            let range = KeyRange {
                start,
                end: (!random.one_in(5)).then_some(end),
            };
            let short = shorten_bounds(range.clone());
            let Key(key) = edge_key(&mut random, KEY_BYTES_MAX);
            let is_enclosed = !short.is_empty() && {
                let keys = RangePart::of_range(short).keys;
                keys[0] <= key && key <= keys[1]
            };
            assert_eq!(is_enclosed, range.contains(&key), "{range} and {key:?}");
        }
    }

    #[test]
    fn cursor_over_hash_partitions_visits_each_slot_once() {
        let mut cursor = Cursor::new(KeyRange::new("a", "z"));
        let slot_keys = SlotKeys::default();
        let slot = |index| Span::Slot { index, count: 50 };
        for index in 0..50 {
            let part = cursor.part(&slot(7), &slot_keys).unwrap();
            assert!(slot(index).contains(&part.key()) && part.range == KeyRange::new("a", "z"));
            cursor.advance(&part, (index % 2 == 0).then_some(Bytes::from_static(b"z")));
        }
        assert_eq!(cursor.part(&slot(7), &slot_keys), None);
    }
}
