//! [`SmallBytes`]: the keys, values and results of transactions.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;

use bytes::Bytes;
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// So many bytes fit without making the type larger than [`Bytes`].
const INLINE_BYTES_MAX: usize = 23;

/// Like [`Bytes`], and encoded alike, but holds a few bytes inline. Each replica decodes and copies the keys of a commit several times,
/// and `Bytes` allocates for both. Longer ones stay `Bytes`, which a `Payload` gives and takes without a copy.
#[derive(Clone)]
pub struct SmallBytes(Storage);

#[derive(Clone)]
enum Storage {
    Inline { len: u8, bytes: [u8; INLINE_BYTES_MAX] },
    Shared(Bytes),
}

impl SmallBytes {
    pub(crate) const fn new() -> Self {
        Self(Storage::Inline { len: 0, bytes: [0; INLINE_BYTES_MAX] })
    }

    pub(crate) fn copy_from_slice(slice: &[u8]) -> Self {
        Self::inline(slice).unwrap_or_else(|| Self(Storage::Shared(Bytes::copy_from_slice(slice))))
    }

    fn inline(slice: &[u8]) -> Option<Self> {
        let mut bytes = [0; INLINE_BYTES_MAX];
        bytes.get_mut(..slice.len())?.copy_from_slice(slice);
        Some(Self(Storage::Inline { len: slice.len() as u8, bytes }))
    }

    pub(crate) fn into_shared(self) -> Bytes {
        if let Storage::Shared(bytes) = self.0 { bytes } else { Bytes::copy_from_slice(&self) }
    }
}

impl<T: Into<Bytes>> From<T> for SmallBytes {
    fn from(bytes: T) -> Self {
        let bytes = bytes.into();
        Self::inline(&bytes).unwrap_or(Self(Storage::Shared(bytes)))
    }
}

impl Default for SmallBytes {
    fn default() -> Self {
        Self::new()
    }
}

impl Deref for SmallBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Storage::Inline { len, bytes } => &bytes[..usize::from(*len)],
            Storage::Shared(bytes) => bytes,
        }
    }
}

impl AsRef<[u8]> for SmallBytes {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Borrow<[u8]> for SmallBytes {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl PartialEq for SmallBytes {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for SmallBytes {}

impl PartialOrd for SmallBytes {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for SmallBytes {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl Hash for SmallBytes {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for SmallBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\"", self.escape_ascii())
    }
}

impl Serialize for SmallBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for SmallBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // A client may keep the name of a transaction as JSON, which has lists of numbers for bytes.
        if deserializer.is_human_readable() {
            return Bytes::deserialize(deserializer).map(Self::from);
        }
        deserializer.deserialize_byte_buf(BytesVisitor)
    }
}

struct BytesVisitor;

impl Visitor<'_> for BytesVisitor {
    type Value = SmallBytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<SmallBytes, E> {
        Ok(SmallBytes::copy_from_slice(bytes))
    }
}

#[cfg(test)]
mod tests {
    use consensus_api::Payload;

    use super::*;

    /// Of every length around the inline limit, with and without zeros like those that fill the inline array.
    fn samples() -> Vec<Bytes> {
        let lengths = 0..2 * INLINE_BYTES_MAX;
        lengths.flat_map(|len| [0, b'k', u8::MAX].map(|byte| vec![byte; len].into())).collect()
    }

    #[test]
    fn logs_and_snapshots_hold_the_same_as_for_bytes() {
        for bytes in samples() {
            let stored = bytes.clone().into_bytes().unwrap();
            assert_eq!(SmallBytes::from(bytes.clone()).into_bytes().unwrap(), stored);
            assert_eq!(SmallBytes::decode(stored).unwrap().into_shared(), bytes);
        }
    }

    #[test]
    fn keys_are_ordered_by_their_bytes_wherever_those_are_kept() {
        for one in samples() {
            for other in samples() {
                let small = (SmallBytes::copy_from_slice(&one), SmallBytes::from(other.clone()));
                assert_eq!((small.0.cmp(&small.1), small.0 == small.1), (one.cmp(&other), one == other));
            }
        }
    }

    #[test]
    fn a_long_value_is_not_copied() {
        let value = Bytes::from(vec![7; INLINE_BYTES_MAX + 1]);
        assert_eq!(SmallBytes::from(value.clone()).into_shared().as_ptr(), value.as_ptr());
    }
}
