//! [`Keyspace`]: every key with its value, in an order that is the same on every replica, so that SCAN can continue through any member.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;
use quorate::LogTime;

/// Keys whose hashes differ in these last bits only are never parted by a page, so that a cursor need not hold them.
const ROUNDED_BITS: u32 = 11;

/// The cursor that a client gets for a position in the keyspace. Some clients store numbers with 53 bits: a larger one would come back
/// changed, and keys would be skipped. The store itself uses 64 bits, as the released version does, which other members may run.
pub const fn cursor_of(place: u64) -> u64 {
    place >> ROUNDED_BITS
}

/// The place that a client's cursor names. One of more than 53 bits is from the released version, and is the place.
pub const fn place_of(cursor: u64) -> u64 {
    if cursor >> (64 - ROUNDED_BITS) == 0 { cursor << ROUNDED_BITS } else { cursor }
}

/// Keys and values, ordered by a hash of the key. Cloning is cheap: the tree is shared until one side changes. A change then
/// copies the nodes on the way to its key; they are small, because they hold pointers and not what they point to.
#[derive(Clone, Default, Debug)]
pub struct Keyspace(OrdSet<HashedPair>);

/// A key with its value.
#[derive(PartialEq, Eq, Debug)]
pub struct Pair {
    pub key: Bytes,
    pub value: Value,
}

/// The value of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Value {
    pub bytes: Bytes,
    /// From this log time on it is gone.
    pub end: Option<LogTime>,
    /// Changes with every change of the key. No two changes of a store share one.
    pub version: u64,
}

impl Value {
    pub fn has_ended(&self, now: LogTime) -> bool {
        self.end.is_some_and(|end| end <= now)
    }
}

/// A pair with the hash of its key, which is its place in the order of a scan.
#[derive(Clone, Debug)]
struct HashedPair {
    hash: u64,
    pair: Arc<Pair>,
}

/// An item with a position in the order. If hashes collide, by chance or by malice, the keys' own order decides: slower, but correct. A key
/// is read only then, because it is elsewhere in memory.
trait Placed {
    fn hash(&self) -> u64;
    fn key(&self) -> &[u8];
}

impl Placed for HashedPair {
    fn hash(&self) -> u64 {
        self.hash
    }

    fn key(&self) -> &[u8] {
        &self.pair.key
    }
}

/// A hash and a key, to search for.
impl Placed for (u64, &[u8]) {
    fn hash(&self) -> u64 {
        self.0
    }

    fn key(&self) -> &[u8] {
        self.1
    }
}

impl Ord for dyn Placed + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        self.hash().cmp(&other.hash()).then_with(|| self.key().cmp(other.key()))
    }
}

impl PartialOrd for dyn Placed + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn Placed + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for dyn Placed + '_ {}

impl Ord for HashedPair {
    fn cmp(&self, other: &Self) -> Ordering {
        self.hash.cmp(&other.hash).then_with(|| self.pair.key.cmp(&other.pair.key))
    }
}

impl PartialOrd for HashedPair {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for HashedPair {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for HashedPair {}

impl<'a> Borrow<dyn Placed + 'a> for HashedPair {
    fn borrow(&self) -> &(dyn Placed + 'a) {
        self
    }
}

/// FNV-1a, 64 bits: the same on every machine and in every version, because cursors outlive both.
fn hash(key: &[u8]) -> u64 {
    key.iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

impl Keyspace {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn get(&self, key: &[u8]) -> Option<&Value> {
        self.0.get(&(hash(key), key) as &dyn Placed).map(|hashed| &hashed.pair.value)
    }

    /// Sets the value of a key, and returns the former one.
    pub fn insert(&mut self, key: Bytes, value: Value) -> Option<Arc<Pair>> {
        let hashed = HashedPair { hash: hash(&key), pair: Arc::new(Pair { key, value }) };
        self.0.insert(hashed).map(|before| before.pair)
    }

    pub fn remove(&mut self, key: &[u8]) -> Option<Arc<Pair>> {
        self.0.remove(&(hash(key), key) as &dyn Placed).map(|before| before.pair)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Pair> {
        self.0.iter().map(|hashed| &*hashed.pair)
    }

    /// The pairs from a cursor on that are there at `time`, at least `count` of them if there are so many, and the cursor
    /// behind them; 0 begins, and 0 behind the last one.
    ///
    /// Expired keys must not count: some members still hold them, and others do not.
    pub fn page(&self, cursor: u64, count: usize, time: LogTime) -> (Vec<&Pair>, u64) {
        let mut page = Vec::new();
        let mut last = None;
        let from: (Bound<&dyn Placed>, _) = (Bound::Included(&(cursor, &[][..])), Bound::Unbounded);
        let rest = self.0.range::<_, dyn Placed>(from);
        for hashed in rest.filter(|hashed| !hashed.pair.value.has_ended(time)) {
            let rounded = hashed.hash >> ROUNDED_BITS;
            if page.len() >= count && last != Some(rounded) {
                return (page, hashed.hash);
            }
            last = Some(rounded);
            page.push(&*hashed.pair);
        }
        (page, 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(count: u64) -> Keyspace {
        let mut keys = Keyspace::default();
        for number in 0..count {
            let value = Value { bytes: Bytes::new(), end: None, version: number };
            keys.insert(Bytes::from(number.to_string()), value);
        }
        keys
    }

    #[test]
    fn pages_hold_every_key_once() {
        for (count, size) in [(0, 3), (1, 3), (1000, 1), (1000, 7), (1000, 5000)] {
            let (keys, mut cursor, mut seen) = (filled(count), 0, Vec::new());
            loop {
                let (page, next) = keys.page(cursor, size, LogTime::ZERO);
                seen.extend(page.into_iter().map(|pair| pair.value.version));
                cursor = next;
                if cursor == 0 {
                    break;
                }
            }
            seen.sort_unstable();
            assert_eq!(seen, (0..count).collect::<Vec<_>>());
        }
    }

    #[test]
    fn keys_that_a_rounded_cursor_cannot_tell_apart_share_one_page() {
        let mut keys = Keyspace::default();
        for hash in [0, 1, (1 << ROUNDED_BITS) - 1, 1 << ROUNDED_BITS, (1 << ROUNDED_BITS) + 5] {
            let value = Value { bytes: Bytes::new(), end: None, version: hash };
            keys.0.insert(HashedPair { hash, pair: Arc::new(Pair { key: hash.to_string().into(), value }) });
        }
        let (page, next) = keys.page(0, 1, LogTime::ZERO);
        assert_eq!((page.len(), next >> ROUNDED_BITS), (3, 1));
        let (page, next) = keys.page(next >> ROUNDED_BITS << ROUNDED_BITS, 1, LogTime::ZERO);
        assert_eq!((page.len(), next), (2, 0));
    }

    #[test]
    fn a_key_has_the_same_place_for_ever() {
        assert_eq!(hash(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(hash(b"foobar"), 0x8594_4171_f739_67e8);
    }
}
