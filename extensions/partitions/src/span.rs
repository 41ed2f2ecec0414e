//! [`Span`]: the keys of a partition, by range or by hash.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::key::{Key, KeyRange};

/// The keys of a partition.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Span {
    /// The keys of a range. *Patterns of Distributed Systems*, "Key-Range Partitions".
    Range(KeyRange),
    /// The keys whose [`stable_hash`] modulo `count` equals `index`. *Patterns of Distributed
    /// Systems*, "Fixed Partitions".
    Slot {
        /// The index of the partition, from 0.
        index: u32,
        /// The number of partitions.
        count: u32,
    },
}

impl Span {
    /// Returns true if `key` is in the span.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Range(range) => range.contains(key),
            Self::Slot { index, count } => slot_of(key, *count) == Some(*index),
        }
    }

    /// Returns the range, or `None` for a hash slot.
    pub const fn range(&self) -> Option<&KeyRange> {
        match self {
            Self::Range(range) => Some(range),
            Self::Slot { .. } => None,
        }
    }

    /// Returns the smallest range that contains the span.
    pub fn bounds(&self) -> KeyRange {
        self.range().cloned().unwrap_or_else(KeyRange::all)
    }

    pub(crate) fn contains_all(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> bool {
        keys.into_iter().all(|key| self.contains(key.as_ref()))
    }

    /// Returns true if this span has all keys of `other`. A hash slot covers only itself.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Range(range), Self::Range(other)) => range.intersection(other) == *other,
            _ => self == other,
        }
    }

    /// Splits the span into the keys below `at` and the rest. Returns `None` unless it is a range
    /// with keys on both sides.
    pub(crate) fn cut(&self, at: &Key) -> Option<(Self, Self)> {
        let (lower, upper) = self.range()?.cut(at)?;
        Some((Self::Range(lower), Self::Range(upper)))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Range(range) => range.fmt(f),
            Self::Slot { index, count } => write!(f, "slot {index} of {count}"),
        }
    }
}

/// Returns the hash that assigns keys to fixed partitions. Stored data depends on it, so it is the
/// same on every machine and in every version: 64-bit FNV-1a, then the finalizer of SplitMix64,
/// because the low bits of FNV depend only on the low bits of the key's bytes.
pub fn stable_hash(key: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    let hash = key.iter().fold(0xcbf2_9ce4_8422_2325, step);
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

pub(crate) fn slot_of(key: &[u8], count: u32) -> Option<u32> {
    stable_hash(key)
        .checked_rem(u64::from(count))
        .map(|slot| slot as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from an independent implementation.
    #[test]
    fn stable_hash_matches_known_values() {
        assert_eq!(stable_hash(b""), 0xf52a_15e9_a9b5_e89b);
        assert_eq!(stable_hash(b"a"), 0x02c0_bdbf_4814_20f8);
        assert_eq!(stable_hash(b"account/17"), 0x44a6_0834_d0be_6d0f);
        assert_eq!(stable_hash(b"\xff\x00\x80"), 0x3860_53f1_efb4_a7f5);
    }

    #[test]
    fn slot_of_keys_differing_in_high_bits_is_uniform() {
        let mut counts = [0; 16];
        for number in 0..4096_u32 {
            let key = [8, 4, 0].map(|shift| (number >> shift << 4) as u8);
            counts[slot_of(&key, 16).unwrap() as usize] += 1;
        }
        assert!(
            counts.iter().all(|count| (192..320).contains(count)),
            "{counts:?}"
        );
    }

    #[test]
    fn range_is_half_open_and_cut_only_inside() {
        let span = Span::Range(KeyRange::new("g", "p"));
        assert_eq!(
            ["f", "g", "o~", "p"].map(|key| span.contains(key.as_bytes())),
            [false, true, true, false]
        );
        assert_eq!(
            ["f", "g", "p"].map(|at| span.cut(&at.into())),
            [None, None, None]
        );
        let (lower, upper) = span.cut(&"k".into()).unwrap();
        assert_eq!(format!("{lower} {upper}"), r#""g".."k" "k".."p""#);
        assert!(
            span.covers(&upper)
                && !upper.covers(&span)
                && !span.covers(&Span::Range(KeyRange::starting_at("k")))
        );
    }
}
