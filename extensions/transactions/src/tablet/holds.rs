//! [`Holds`]: timestamps that stay readable after garbage collection has passed them.
//!
//! A hold does not delay garbage collection. When a version that is visible at a held timestamp is
//! collected, the hold keeps it. A hold therefore keeps at most one version of each key in its
//! range, however often the key is written.

use std::collections::BTreeMap;

use bytes::Bytes;
use imbl::OrdMap;
use quorate_consensus_api::LogTime;
use quorate_partitions::KeyRange;
use serde::{Deserialize, Serialize};

use crate::protocol::{HOLDS_MAX, HoldScope, Lease, RESERVED_HOLDS, Refusal, Version};
use crate::tablet::ord_map;
use crate::tablet::version_map::{VersionMap, version_bytes};
use crate::time::HybridTime;

/// The held timestamps of a tablet. A *holder* is a long scan or a backup, and has a random ID.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Holds {
    pub(super) by_timestamp: BTreeMap<HybridTime, Hold>,
    /// The scope of each holder, by its ID. A holder without a scope is a reader of all keys.
    pub(super) scopes: BTreeMap<u64, HoldScope>,
}

/// One held timestamp, which several holders may share.
///
/// A *hold* is a lease that keeps the timestamp readable.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Hold {
    /// The lease of each holder, by its random ID.
    leases: BTreeMap<u64, Lease>,
    /// The collected versions that are visible at the held timestamp.
    #[serde(deserialize_with = "ord_map::deserialize")]
    versions: OrdMap<Bytes, Version>,
    /// Approximate memory of `versions`.
    bytes: u64,
}

impl Holds {
    /// Returns true if a holder of `timestamp` has a range for which `fits` is true.
    pub(super) fn covers(&self, timestamp: HybridTime, fits: impl Fn(&KeyRange) -> bool) -> bool {
        self.by_timestamp
            .get(&timestamp)
            .is_some_and(|hold| hold.covers(&self.scopes, fits))
    }

    /// Returns true if no further hold is possible at `now`, not even for a backup.
    pub(super) fn are_exhausted(&self, now: LogTime) -> bool {
        self.leases().filter(|lease| !lease.is_expired(now)).count() >= HOLDS_MAX + RESERVED_HOLDS
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = Lease> {
        self.by_timestamp
            .values()
            .flat_map(|hold| hold.leases.values().copied())
    }

    pub(super) fn bytes(&self) -> u64 {
        self.by_timestamp.values().map(|hold| hold.bytes).sum()
    }

    /// Creates or renews a lease on `timestamp`, which must be readable in `scope`.
    pub(super) fn renew(
        &mut self,
        timestamp: HybridTime,
        id: u64,
        scope: Option<HoldScope>,
        lease: Lease,
    ) -> Result<(), Refusal> {
        // The range of an ID must not grow at a timestamp that was not checked.
        if self
            .by_timestamp
            .iter()
            .any(|(held, hold)| *held != timestamp && hold.leases.contains_key(&id))
            && self.scopes.get(&id) != scope.as_ref()
        {
            self.release(id);
        }
        let exists = self
            .by_timestamp
            .get(&timestamp)
            .is_some_and(|hold| hold.leases.contains_key(&id));
        let holders = self
            .by_timestamp
            .values()
            .flat_map(|hold| hold.leases.keys());
        let readers = holders
            .clone()
            .filter(|id| !is_backup(self.scopes.get(id)))
            .count();
        let has_place = holders.count() < HOLDS_MAX + RESERVED_HOLDS
            && (readers < HOLDS_MAX || is_backup(scope.as_ref()));
        if !exists && !has_place {
            return Err(Refusal::TooManyHolds);
        }
        self.by_timestamp
            .entry(timestamp)
            .or_default()
            .leases
            .insert(id, lease);
        match scope {
            Some(scope) => self.scopes.insert(id, scope),
            None => self.scopes.remove(&id),
        };
        Ok(())
    }

    /// Ends the readers' holds that keep versions.
    pub(super) fn evict_readers(&mut self) {
        for hold in self.by_timestamp.values_mut().filter(|hold| hold.bytes > 0) {
            hold.leases.retain(|id, _| is_backup(self.scopes.get(id)));
        }
        // Remove the timestamps and the scopes that have no lease left.
        self.retain_leases(|_, _| true);
    }

    pub(super) fn release(&mut self, id: u64) {
        self.retain_leases(|holder, _| holder != id);
    }

    pub(super) fn expire(&mut self, now: LogTime) {
        self.retain_leases(|_, lease| !lease.is_expired(now));
    }

    /// Removes the leases for which `keeps` is false, and the timestamps and scopes that then have
    /// no lease.
    fn retain_leases(&mut self, keeps: impl Fn(u64, Lease) -> bool) {
        self.by_timestamp.retain(|_, hold| {
            hold.leases.retain(|id, lease| keeps(*id, *lease));
            !hold.leases.is_empty()
        });
        self.scopes.retain(|id, _| {
            self.by_timestamp
                .values()
                .any(|hold| hold.leases.contains_key(id))
        });
    }

    /// Keeps the held versions of `key`, before its versions below `time` are removed from
    /// `values`.
    pub(super) fn keep(&mut self, values: &VersionMap, key: &Bytes, time: HybridTime) {
        for (timestamp, hold) in self.by_timestamp.range_mut(..time) {
            if hold.covers(&self.scopes, |range| range.contains(key))
                && let Some((time, write)) = values.at(key, *timestamp)
                && write.0.is_some()
            {
                hold.bytes += version_bytes(key, write.0.as_ref());
                hold.versions
                    .insert(key.clone(), Version::written(write.clone(), time));
            }
        }
    }

    /// Returns the version of `key` that the hold on `timestamp` has kept.
    pub(super) fn version(&self, key: &Bytes, timestamp: HybridTime) -> Option<&Version> {
        self.by_timestamp.get(&timestamp)?.versions.get(key)
    }

    /// Returns the lowest key at or above `from` that the hold on `timestamp` has kept.
    pub(super) fn next_key(&self, from: &Bytes, timestamp: HybridTime) -> Option<&Bytes> {
        self.by_timestamp
            .get(&timestamp)?
            .versions
            .get_next(from)
            .map(|(key, _)| key)
    }

    /// Moves the versions of the keys at or above `at`. Both halves keep all leases.
    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        let split = |(timestamp, hold): (&HybridTime, &mut Hold)| {
            let versions = ord_map::take_where(&mut hold.versions, |key| **key >= *at);
            let bytes = versions
                .iter()
                .map(|(key, version)| version_bytes(key, version.value.as_ref()))
                .sum();
            hold.bytes = hold.bytes.saturating_sub(bytes);
            (
                *timestamp,
                Hold {
                    leases: hold.leases.clone(),
                    versions,
                    bytes,
                },
            )
        };
        Self {
            by_timestamp: self.by_timestamp.iter_mut().map(split).collect(),
            scopes: self.scopes.clone(),
        }
    }
}

impl Hold {
    /// Returns true if a holder has all keys, or has a range for which `fits` is true.
    fn covers(&self, scopes: &BTreeMap<u64, HoldScope>, fits: impl Fn(&KeyRange) -> bool) -> bool {
        self.leases
            .keys()
            .any(|id| scopes.get(id).is_none_or(|scope| fits(&scope.range)))
    }
}

fn is_backup(scope: Option<&HoldScope>) -> bool {
    scope.is_some_and(|scope| scope.is_backup)
}
