//! [`Key`] and [`KeyRange`]: byte strings in lexicographic order.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Bound;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A key: any bytes. Keys are ordered byte by byte, so write numbers big-endian. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Key(pub Bytes);

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

impl From<&[u8]> for Key {
    fn from(bytes: &[u8]) -> Self {
        Self(Bytes::copy_from_slice(bytes))
    }
}

impl From<&str> for Key {
    fn from(text: &str) -> Self {
        text.as_bytes().into()
    }
}

impl From<String> for Key {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl From<Vec<u8>> for Key {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl From<Bytes> for Key {
    fn from(bytes: Bytes) -> Self {
        Self(bytes)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The keys from `start` (inclusive) to `end` (exclusive).
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct KeyRange {
    /// The lowest key. The empty key is the lowest of all.
    pub start: Key,
    /// The exclusive upper bound; `None` if the range is unbounded.
    pub end: Option<Key>,
}

impl KeyRange {
    /// Returns the range of all keys.
    pub fn all() -> Self {
        Self::starting_at(Key::default())
    }

    /// Returns the range from `start` (inclusive) to `end` (exclusive).
    pub fn new(start: impl Into<Key>, end: impl Into<Key>) -> Self {
        Self {
            start: start.into(),
            end: Some(end.into()),
        }
    }

    /// Returns the range of all keys at or above `start`.
    pub fn starting_at(start: impl Into<Key>) -> Self {
        Self {
            start: start.into(),
            end: None,
        }
    }

    /// Returns true if `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.as_ref() <= key && self.end.as_ref().is_none_or(|end| key < end.as_ref())
    }

    /// Returns the bounds of the range, as `BTreeMap::range` and most embedded databases take them.
    pub fn as_bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let end = self
            .end
            .as_ref()
            .map_or(Bound::Unbounded, |end| Bound::Excluded(end.as_ref()));
        (Bound::Included(self.start.as_ref()), end)
    }

    /// Returns true if the range contains no key.
    pub fn is_empty(&self) -> bool {
        !self.contains(self.start.as_ref())
    }

    /// Returns the range of keys that are in both ranges.
    pub(crate) fn intersection(&self, other: &Self) -> Self {
        let end = self.end.iter().chain(&other.end).min().cloned();
        Self {
            start: (&self.start).max(&other.start).clone(),
            end,
        }
    }

    /// Splits the range into the keys below `at` and the rest. Returns `None` if either part would
    /// be empty.
    pub(crate) fn cut(&self, at: &Key) -> Option<(Self, Self)> {
        if self.start >= *at || !self.contains(at.as_ref()) {
            return None;
        }
        let lower = Self::new(self.start.clone(), at.clone());
        let upper = Self {
            start: at.clone(),
            end: self.end.clone(),
        };
        Some((lower, upper))
    }
}

impl fmt::Display for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}..", self.start)?;
        self.end.iter().try_for_each(|end| end.fmt(f))
    }
}
