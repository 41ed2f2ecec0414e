//! [`Keyspace`]: the map of keys to values. Its order is the same on every replica, so a SCAN can
//! continue on any member.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;
use quorate::machine::LogTime;

/// Number of low hash bits that a client's cursor omits. Keys whose hashes differ only in these
/// bits are always on the same page.
const ROUNDED_BITS: u32 = 11;

/// Converts a position in the keyspace to the SCAN cursor that a client gets.
///
/// Some clients store numbers with 53 bits. They would round a larger cursor, and the scan would
/// skip keys. Commands and responses have 64-bit positions.
pub(crate) const fn cursor_of(position: u64) -> u64 {
    position >> ROUNDED_BITS
}

/// Converts a client's SCAN cursor to a position. Returns `None` for a cursor of more than 53 bits,
/// which no SCAN has returned.
pub(crate) const fn position_of(cursor: u64) -> Option<u64> {
    cursor.checked_mul(1 << ROUNDED_BITS)
}

/// Keys and values, ordered by a hash of the key.
///
/// The tree is copy-on-write, so cloning is cheap. A write copies the tree nodes on the path to its
/// key. The nodes are small, because they hold only pointers.
#[derive(Clone, Default, Debug)]
pub(crate) struct Keyspace(OrdSet<HashedPair>);

/// A key and its value.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Pair {
    pub key: Bytes,
    pub value: Value,
}

/// The value of a key, with its metadata.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Value {
    pub bytes: Bytes,
    /// The log time at which the key expires.
    pub expires_at: Option<LogTime>,
    /// The version that WATCH compares. Every write to the store assigns a new, unique version.
    pub version: u64,
}

impl Value {
    pub(crate) fn is_expired(&self, now: LogTime) -> bool {
        self.expires_at.is_some_and(|expires_at| expires_at <= now)
    }
}

/// A [`Pair`] with the hash of its key. The hash is the position of the pair in a scan.
#[derive(Clone, Debug)]
struct HashedPair {
    hash: u64,
    pair: Arc<Pair>,
}

/// The sort key of the tree: the hash, then the key. Colliding hashes, accidental or malicious,
/// make lookups slower but not wrong. The key is compared only on a collision, because reading it
/// costs a cache miss.
trait SortKey {
    fn hash(&self) -> u64;
    fn key(&self) -> &[u8];
}

impl SortKey for HashedPair {
    fn hash(&self) -> u64 {
        self.hash
    }

    fn key(&self) -> &[u8] {
        &self.pair.key
    }
}

/// A borrowed hash and key, for lookups.
impl SortKey for (u64, &[u8]) {
    fn hash(&self) -> u64 {
        self.0
    }

    fn key(&self) -> &[u8] {
        self.1
    }
}

impl Ord for dyn SortKey + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        self.hash()
            .cmp(&other.hash())
            .then_with(|| self.key().cmp(other.key()))
    }
}

impl PartialOrd for dyn SortKey + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn SortKey + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for dyn SortKey + '_ {}

impl Ord for HashedPair {
    fn cmp(&self, other: &Self) -> Ordering {
        self.hash
            .cmp(&other.hash)
            .then_with(|| self.pair.key.cmp(&other.pair.key))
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

impl<'a> Borrow<dyn SortKey + 'a> for HashedPair {
    fn borrow(&self) -> &(dyn SortKey + 'a) {
        self
    }
}

/// Returns the 64-bit FNV-1a hash. The hash must be the same on every machine and in every version,
/// because cursors contain it.
fn hash(key: &[u8]) -> u64 {
    key.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

impl Keyspace {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Value> {
        self.0
            .get(&(hash(key), key) as &dyn SortKey)
            .map(|hashed| &hashed.pair.value)
    }

    /// Sets the value of a key, and returns the replaced pair.
    pub(crate) fn insert(&mut self, key: Bytes, value: Value) -> Option<Arc<Pair>> {
        let hashed = HashedPair {
            hash: hash(&key),
            pair: Arc::new(Pair { key, value }),
        };
        self.0.insert(hashed).map(|before| before.pair)
    }

    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Arc<Pair>> {
        self.0
            .remove(&(hash(key), key) as &dyn SortKey)
            .map(|before| before.pair)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Pair> {
        self.0.iter().map(|hashed| &*hashed.pair)
    }

    /// Returns a page of pairs from position `cursor` on, and the position of the next page.
    /// Position 0 starts a scan, and marks its end.
    ///
    /// Every page but the last has at least `count` pairs. Keys that have expired by `time` are
    /// skipped and not counted, because only some members still hold them.
    pub(crate) fn page(&self, cursor: u64, count: usize, time: LogTime) -> (Vec<&Pair>, u64) {
        let mut page = Vec::new();
        let mut last = None;
        let from: (Bound<&dyn SortKey>, _) =
            (Bound::Included(&(cursor, &[][..])), Bound::Unbounded);
        let rest = self.0.range::<_, dyn SortKey>(from);
        for hashed in rest.filter(|hashed| !hashed.pair.value.is_expired(time)) {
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
            let value = Value {
                bytes: Bytes::new(),
                expires_at: None,
                version: number,
            };
            keys.insert(Bytes::from(number.to_string()), value);
        }
        keys
    }

    #[test]
    fn page_full_scan_returns_every_key_once() {
        for (count, size) in [(0, 3), (1, 3), (1000, 1), (1000, 7), (1000, 5000)] {
            let keys = filled(count);
            let mut cursor = 0;
            let mut seen = Vec::new();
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
    fn page_same_rounded_hash_is_not_split() {
        let mut keys = Keyspace::default();
        for hash in [
            0,
            1,
            (1 << ROUNDED_BITS) - 1,
            1 << ROUNDED_BITS,
            (1 << ROUNDED_BITS) + 5,
        ] {
            let value = Value {
                bytes: Bytes::new(),
                expires_at: None,
                version: hash,
            };
            keys.0.insert(HashedPair {
                hash,
                pair: Arc::new(Pair {
                    key: hash.to_string().into(),
                    value,
                }),
            });
        }
        let (page, next) = keys.page(0, 1, LogTime::ZERO);
        assert_eq!((page.len(), next >> ROUNDED_BITS), (3, 1));
        let (page, next) = keys.page(next >> ROUNDED_BITS << ROUNDED_BITS, 1, LogTime::ZERO);
        assert_eq!((page.len(), next), (2, 0));
    }

    #[test]
    fn cursor_of_more_than_53_bits_has_no_position() {
        let last = cursor_of(u64::MAX);
        assert_eq!(position_of(last).map(cursor_of), Some(last));
        assert_eq!(position_of(last + 1), None);
    }

    #[test]
    fn hash_known_keys_is_stable() {
        assert_eq!(hash(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(hash(b"foobar"), 0x8594_4171_f739_67e8);
    }
}
