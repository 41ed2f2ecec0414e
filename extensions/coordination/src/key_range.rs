//! [`KeyRange`]: a single key or an interval of keys.

use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A range of keys in bytewise order.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct KeyRange {
    pub(crate) start: Bytes,
    pub(crate) end: End,
}

/// The upper bound of a [`KeyRange`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub(crate) enum End {
    /// The range contains only its start key.
    Start,
    /// An exclusive bound.
    Before(Bytes),
    /// Unbounded.
    Open,
}

impl KeyRange {
    /// Creates a range of a single key.
    pub fn key(key: impl Into<Bytes>) -> Self {
        Self {
            start: key.into(),
            end: End::Start,
        }
    }

    /// Creates the range of all keys that start with `prefix`.
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let start = prefix.into();
        // The exclusive end is the prefix up to its last byte below 0xff, with that byte
        // incremented.
        let Some(last) = start.iter().rposition(|byte| *byte < u8::MAX) else {
            return Self::starting_at(start);
        };
        let mut end = start[..=last].to_vec();
        end[last] += 1;
        Self::between(start, end)
    }

    /// Creates the range from `start` (inclusive) to `end` (exclusive).
    pub fn between(start: impl Into<Bytes>, end: impl Into<Bytes>) -> Self {
        Self {
            start: start.into(),
            end: End::Before(end.into()),
        }
    }

    /// Creates the range of all keys at or above `start`.
    pub fn starting_at(start: impl Into<Bytes>) -> Self {
        Self {
            start: start.into(),
            end: End::Open,
        }
    }

    /// Creates the range of all keys.
    pub fn all() -> Self {
        Self::starting_at(Bytes::new())
    }

    /// Returns true if the range can contain no key.
    pub fn is_empty(&self) -> bool {
        matches!(&self.end, End::Before(end) if *end <= self.start)
    }

    /// Returns true if the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end {
            End::Start => key == self.start,
            End::Before(end) => key >= &self.start[..] && key < &end[..],
            End::Open => key >= &self.start[..],
        }
    }

    /// Returns the lower and upper bounds. The upper bound of an [empty](Self::is_empty) range may
    /// be below its lower bound.
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let end = match &self.end {
            End::Start => Bound::Included(&self.start[..]),
            End::Before(end) => Bound::Excluded(&end[..]),
            End::Open => Bound::Unbounded,
        };
        (Bound::Included(&self.start[..]), end)
    }
}

/// Creates a range of a single key.
impl From<Bytes> for KeyRange {
    fn from(key: Bytes) -> Self {
        Self::key(key)
    }
}

/// Creates a range of a single key.
impl From<&'static str> for KeyRange {
    fn from(key: &'static str) -> Self {
        Self::key(key)
    }
}

/// Creates a range of a single key.
impl From<String> for KeyRange {
    fn from(key: String) -> Self {
        Self::key(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_range_contains_exactly_keys_with_prefix() {
        for (prefix, inside, outside) in [
            (
                &b"a"[..],
                &[&b"a"[..], b"a\0", b"a\xff\xff"][..],
                &[&b"b"[..], b"A", b""][..],
            ),
            (b"a\xff", &[b"a\xff", b"a\xff\xff"], &[b"a", b"b", b"a\xfe"]),
            (b"\xff", &[b"\xff", b"\xff\xff"], &[b"\xfe"]),
            (b"", &[b"", b"a", b"\xff"], &[]),
        ] {
            let range = KeyRange::prefix(prefix.to_vec());
            assert!(inside.iter().all(|key| range.contains(key)), "{prefix:?}");
            assert!(!outside.iter().any(|key| range.contains(key)), "{prefix:?}");
        }
    }

    #[test]
    fn range_with_end_not_above_start_is_empty() {
        assert!(KeyRange::between("b", "b").is_empty() && KeyRange::between("b", "a").is_empty());
        assert!(!KeyRange::between("a", "b").is_empty() && !KeyRange::key("").is_empty());
    }
}
