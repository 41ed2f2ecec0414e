//! [`VersionVector`]: the known record version of each machine. *Patterns of Distributed Systems*,
//! "Version Vector".

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::machine::MachineId;

/// The version of a record. Increases with each start of the record's machine and with each change.
/// Only that machine increments the version.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize,
)]
pub(crate) struct Version {
    /// The start counter of the record's machine.
    pub(crate) start: u64,
    /// The number of changes since that start.
    pub(crate) change: u64,
}

/// The latest known version for each machine. A missing machine has [`Version::default`].
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub(crate) struct VersionVector(BTreeMap<MachineId, Version>);

impl VersionVector {
    pub(crate) fn get(&self, machine: MachineId) -> Version {
        self.0.get(&machine).copied().unwrap_or_default()
    }

    /// Returns a checksum of the vector. Machines with equal checksums skip the comparison of their
    /// vectors.
    pub(crate) fn digest(&self) -> u32 {
        let words = self
            .0
            .iter()
            .flat_map(|(machine, version)| [machine.0, version.start, version.change]);
        words.fold(0, |digest, word| {
            crc32c::crc32c_append(digest, &word.to_le_bytes())
        })
    }

    /// Returns true if this vector has a newer version than `other` for any machine.
    fn exceeds(&self, other: &Self) -> bool {
        self.0
            .iter()
            .any(|(machine, version)| *version > other.get(*machine))
    }
}

impl FromIterator<(MachineId, Version)> for VersionVector {
    fn from_iter<T: IntoIterator<Item = (MachineId, Version)>>(versions: T) -> Self {
        Self(
            versions
                .into_iter()
                .filter(|(_, version)| *version > Version::default())
                .collect(),
        )
    }
}

/// Concurrent vectors, where each has a version that the other lacks, are unordered.
impl PartialOrd for VersionVector {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        match (self.exceeds(other), other.exceeds(self)) {
            (false, false) => Some(Ordering::Equal),
            (true, false) => Some(Ordering::Greater),
            (false, true) => Some(Ordering::Less),
            (true, true) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vector(changes: &[(u64, u64)]) -> VersionVector {
        changes
            .iter()
            .map(|(machine, change)| {
                (
                    MachineId(*machine),
                    Version {
                        start: 0,
                        change: *change,
                    },
                )
            })
            .collect()
    }

    #[test]
    fn version_vectors_are_partially_ordered() {
        let one = vector(&[(1, 1), (2, 1)]);
        let more = vector(&[(1, 1), (2, 2)]);
        assert_eq!(one.partial_cmp(&one), Some(Ordering::Equal));
        assert_eq!(one.partial_cmp(&more), Some(Ordering::Less));
        assert_eq!(more.partial_cmp(&one), Some(Ordering::Greater));
        assert_eq!(more.partial_cmp(&vector(&[(1, 2), (2, 1)])), None);
        assert_eq!(
            vector(&[(1, 0)]),
            vector(&[]),
            "an absent machine counts as zero"
        );
        assert_eq!(vector(&[(3, 1)]).partial_cmp(&one), None);
    }

    #[test]
    fn version_after_restart_exceeds_any_earlier_change() {
        assert!(
            Version {
                start: 2,
                change: 0
            } > Version {
                start: 1,
                change: 9
            }
        );
    }
}
