//! [`Versions`]: multi-version storage of values. *Patterns of Distributed Systems*, "Versioned
//! Value".

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::mutation::mutated;
use crate::protocol::{Limits, Version, Write};
use crate::tablet::collection::EXCESS_COLLECTED_MAX;
use crate::tablet::holds::Holds;
use crate::tablet::ord_map;
use crate::tablet::version_map::{VersionMap, version_bytes};
use crate::time::HybridTime;

/// All versions of all keys since the horizon, which is the oldest readable timestamp.
///
/// The *history* consists of the versions that were replaced.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Versions {
    values: VersionMap,
    /// The writes that replaced a version, oldest first.
    #[serde(deserialize_with = "ord_map::deserialize")]
    replacements: OrdMap<(HybridTime, Bytes), Replacement>,
    /// The sum of [`Replacement::bytes`].
    history_bytes: u64,
    /// The oldest readable timestamp. It moves only when a version is collected, so a partition
    /// without writes can be read at any timestamp.
    horizon: HybridTime,
}

/// The record of a write that has replaced a version, which can be collected later.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
struct Replacement {
    /// Log time of the replacement. The commit timestamp is not used, so a coordinator whose clock
    /// is behind does not shorten the history.
    at_ms: u64,
    /// Approximate memory of the replaced version.
    bytes: u64,
}

impl Versions {
    pub(super) const fn horizon(&self) -> HybridTime {
        self.horizon
    }

    /// Returns the newest version of `key` at or before `timestamp`.
    pub(super) fn at(&self, key: &Bytes, timestamp: HybridTime) -> Version {
        let found = self.values.at(key, timestamp);
        found.map_or_default(|(time, write)| Version::written(write.clone(), time))
    }

    /// Adds a version, which must be the key's newest.
    pub(super) fn write(&mut self, key: Bytes, write: Write, time: HybridTime, now_ms: u64) {
        if mutated("versions/deletion-ignored") {
            let Write(Some(_)) = write else { return };
        }
        match self.values.at(&key, HybridTime::MAX) {
            Some((_, Write(Some(replaced)))) => {
                let bytes = version_bytes(&key, Some(replaced));
                self.history_bytes += bytes;
                self.replacements.insert(
                    (time, key.clone()),
                    Replacement {
                        at_ms: now_ms,
                        bytes,
                    },
                );
                self.values.insert_for_existing(key, time, write);
            }
            // The deletion of a key without a value changes nothing.
            _ if write.0.is_none() => {}
            // A tombstone is collected together with the value that it replaced, so overwriting it
            // needs no record.
            _ => self.values.insert(key, time, write),
        }
    }

    /// Returns the lowest key at or above `from` that has any version.
    pub(super) fn next_key(&self, from: &Bytes) -> Option<&Bytes> {
        self.values.next_key(from)
    }

    /// Adds the only version of a key, or replaces the version that the same bulk load has added.
    pub(super) fn load(&mut self, key: Bytes, value: Bytes, time: HybridTime) {
        self.values.insert(key, time, Write(Some(value)));
    }

    /// Removes all versions, and makes `horizon` the oldest readable timestamp. `holds` keep the
    /// replaced versions that they need.
    pub(super) fn reset(&mut self, horizon: HybridTime, holds: &mut Holds) {
        for (time, key) in self.replacements.keys() {
            holds.keep(&self.values, key, *time);
            self.values.collect(key, *time);
        }
        *self = Self {
            horizon,
            ..Self::default()
        };
    }

    /// Returns the log time at which the oldest retained version was replaced.
    pub(super) fn history_since_ms(&self) -> Option<u64> {
        self.replacements
            .get_min()
            .map(|(_, replacement)| replacement.at_ms)
    }

    /// Removes up to `count` expired versions, and further versions while the byte limit is
    /// exceeded.
    pub(super) fn collect(&mut self, now_ms: u64, limits: Limits, count: usize, holds: &mut Holds) {
        for removed in 0..count + EXCESS_COLLECTED_MAX {
            let Some(replaced_at_ms) = self.history_since_ms() else {
                return;
            };
            let is_due =
                removed < count && now_ms.saturating_sub(replaced_at_ms) >= limits.history_ms;
            if !is_due && self.history_bytes <= limits.history_bytes_max {
                return;
            }
            let Some(((time, key), Replacement { bytes, .. })) =
                ord_map::pop_first(&mut self.replacements)
            else {
                return;
            };
            self.history_bytes = self.history_bytes.saturating_sub(bytes);
            if !mutated("holds/version-not-kept") {
                holds.keep(&self.values, &key, time);
            }
            let is_deletion = self.values.collect(&key, time);
            let mut moves_horizon = true;
            moves_horizon &= !mutated("versions/horizon-stays");
            if mutated("versions/deletion-leaves-horizon") {
                moves_horizon = !is_deletion;
            }
            if moves_horizon {
                self.horizon = self.horizon.max(time);
            }
        }
    }

    /// Removes and returns the keys at or above `at`, with their history.
    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        let values = self.values.split_off(at);
        let replacements = ord_map::take_where(&mut self.replacements, |(_, key)| **key >= *at);
        let history_bytes = replacements
            .iter()
            .map(|(_, replacement)| replacement.bytes)
            .sum();
        self.history_bytes = self.history_bytes.saturating_sub(history_bytes);
        Self {
            values,
            replacements,
            history_bytes,
            horizon: self.horizon,
        }
    }

    pub(super) fn key_count(&self) -> usize {
        self.values.key_count()
    }

    /// Returns the approximate memory of the newest versions.
    pub(super) const fn data_bytes(&self) -> u64 {
        self.values.bytes().saturating_sub(self.history_bytes)
    }

    /// Returns the key that divides the newest versions into halves of equal size, or `None` if
    /// there are fewer than two keys.
    pub(super) fn middle_key(&self) -> Option<&Bytes> {
        self.values.key_after(self.data_bytes() / 2)
    }

    pub(super) const fn history_bytes(&self) -> u64 {
        self.history_bytes
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.values.version_count()
    }
}
