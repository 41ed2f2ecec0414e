//! [`Holds`]: timestamps that stay readable after garbage collection has passed them.
//!
//! A hold does not delay garbage collection. When a version that is visible at a held timestamp is collected, the hold keeps it. A hold
//! therefore keeps at most 1 version of each key, however often the key is written.

use std::collections::BTreeMap;

use bytes::Bytes;
use consensus_api::LogTime;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::protocol::{HOLDS_MAX, Lease, Refusal, Version};
use crate::tablet::ord_map;
use crate::tablet::version_map::{VersionMap, version_bytes};
use crate::time::HybridTime;

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Holds {
    by_timestamp: BTreeMap<HybridTime, Hold>,
}

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
struct Hold {
    /// The lease of each holder, by its random ID.
    leases: BTreeMap<u64, Lease>,
    /// The collected versions that are visible at the held timestamp.
    #[serde(deserialize_with = "ord_map::deserialize")]
    versions: OrdMap<Bytes, Version>,
    /// Approximate memory of `versions`.
    bytes: u64,
}

impl Holds {
    pub(super) fn contains(&self, timestamp: HybridTime) -> bool {
        self.by_timestamp.contains_key(&timestamp)
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = Lease> {
        self.by_timestamp.values().flat_map(|hold| hold.leases.values().copied())
    }

    pub(super) fn bytes(&self) -> u64 {
        self.by_timestamp.values().map(|hold| hold.bytes).sum()
    }

    /// Creates or renews a lease on `timestamp`, which must be readable.
    pub(super) fn renew(&mut self, timestamp: HybridTime, id: u64, lease: Lease) -> Result<(), Refusal> {
        let exists = self.by_timestamp.get(&timestamp).is_some_and(|hold| hold.leases.contains_key(&id));
        if !exists && self.leases().count() >= HOLDS_MAX {
            return Err(Refusal::TooManyHolds);
        }
        self.by_timestamp.entry(timestamp).or_default().leases.insert(id, lease);
        Ok(())
    }

    pub(super) fn release(&mut self, id: u64) {
        self.retain_leases(|holder, _| holder != id);
    }

    pub(super) fn expire(&mut self, now: LogTime) {
        self.retain_leases(|_, lease| !lease.is_expired(now));
    }

    fn retain_leases(&mut self, keeps: impl Fn(u64, Lease) -> bool) {
        self.by_timestamp.retain(|_, hold| {
            hold.leases.retain(|id, lease| keeps(*id, *lease));
            !hold.leases.is_empty()
        });
    }

    /// Keeps the held versions of `key`, before its versions below `time` are removed from `values`.
    pub(super) fn keep(&mut self, values: &VersionMap, key: &Bytes, time: HybridTime) {
        for (timestamp, hold) in self.by_timestamp.range_mut(..time) {
            if let Some((time, write)) = values.at(key, *timestamp).filter(|(_, write)| write.0.is_some()) {
                hold.bytes += version_bytes(key, write.0.as_ref());
                hold.versions.insert(key.clone(), Version::written(write.clone(), time));
            }
        }
    }

    /// Returns the version of `key` that the hold on `timestamp` has kept.
    pub(super) fn version(&self, key: &Bytes, timestamp: HybridTime) -> Option<&Version> {
        self.by_timestamp.get(&timestamp)?.versions.get(key)
    }

    /// Returns the lowest key at or above `from` that the hold on `timestamp` has kept.
    pub(super) fn next_key(&self, from: &Bytes, timestamp: HybridTime) -> Option<&Bytes> {
        self.by_timestamp.get(&timestamp)?.versions.get_next(from).map(|(key, _)| key)
    }

    /// Moves the versions of the keys at or above `at`. Both halves keep all leases.
    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        let split = |(timestamp, hold): (&HybridTime, &mut Hold)| {
            let versions = ord_map::take_where(&mut hold.versions, |key| **key >= *at);
            let bytes =
                versions.iter().map(|(key, version)| version_bytes(key, version.value.as_ref())).sum();
            hold.bytes = hold.bytes.saturating_sub(bytes);
            (*timestamp, Hold { leases: hold.leases.clone(), versions, bytes })
        };
        Self { by_timestamp: self.by_timestamp.iter_mut().map(split).collect() }
    }
}
