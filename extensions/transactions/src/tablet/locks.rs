//! [`Locks`]: the locks that prepared attempts hold until they are finished.

use std::ops::Bound;

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::name::Attempt;
use crate::protocol::{Access, HeldKey, Keys, Write};
use crate::tablet::ord_map;
use crate::time::HybridTime;

/// Maximum number of attempts that share the read lock of a key.
const READERS_MAX: usize = 256;

/// The lock table. A key has either one write lock or several read locks. There is no wait queue, so there are no deadlocks.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Locks {
    #[serde(deserialize_with = "ord_map::deserialize")]
    by_key: OrdMap<Bytes, SmallVec<[Lock; 1]>>,
    #[serde(deserialize_with = "ord_map::deserialize")]
    by_holder: OrdMap<Attempt, Keys>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Lock {
    holder: Attempt,
    /// Lower bound of the holder's commit timestamp.
    time: HybridTime,
    write: Option<Write>,
}

impl Locks {
    fn locks_on(&self, key: &Bytes) -> &[Lock] {
        self.by_key.get(key).map_or(&[], SmallVec::as_slice)
    }

    pub(super) fn holds(&self, key: &Bytes, holder: &Attempt) -> bool {
        self.locks_on(key).iter().any(|lock| lock.holder == *holder)
    }

    /// Returns a lock of another attempt that conflicts with `access`.
    pub(super) fn conflicting_lock(&self, attempt: &Attempt, access: &Access) -> Option<HeldKey> {
        let locks = self.locks_on(&access.key);
        let conflicts_with_readers = access.write.is_some() || locks.len() >= READERS_MAX;
        let lock = locks
            .iter()
            .find(|lock| lock.holder != *attempt && (conflicts_with_readers || lock.write.is_some()))?;
        Some(HeldKey { key: access.key.clone(), holder: lock.holder.clone() })
    }

    /// Returns the prepared write of `key`, if it may commit at or before `timestamp`.
    pub(super) fn intent(&self, key: &Bytes, timestamp: HybridTime) -> Option<(Attempt, Write)> {
        let lock = self.locks_on(key).first().filter(|lock| lock.time <= timestamp)?;
        lock.write.clone().map(|write| (lock.holder.clone(), write))
    }

    /// Locks a key that has no [conflicting lock](Self::conflicting_lock). Does nothing if `holder` already locks the key.
    pub(super) fn acquire(&mut self, holder: &Attempt, Access { key, write, .. }: Access, time: HybridTime) {
        if !self.holds(&key, holder) {
            self.by_holder.entry(holder.clone()).or_default().push(key.clone());
            self.by_key.entry(key).or_default().push(Lock { holder: holder.clone(), time, write });
        }
    }

    /// Releases all locks of `holder`, and passes its prepared writes to `prepared`.
    pub(super) fn release(&mut self, holder: &Attempt, mut prepared: impl FnMut(Bytes, Write)) {
        for key in self.by_holder.remove(holder).unwrap_or_default() {
            let mut locks = self.by_key.remove(&key).unwrap_or_default();
            let released = locks.iter().position(|lock| lock.holder == *holder).map(|at| locks.remove(at));
            if !locks.is_empty() {
                self.by_key.insert(key.clone(), locks);
            }
            if let Some(write) = released.and_then(|lock| lock.write) {
                prepared(key, write);
            }
        }
    }

    /// Returns one locked key of each holder after `after`, oldest holder first.
    pub(super) fn holders(&self, after: Option<&Attempt>) -> impl Iterator<Item = HeldKey> {
        let held_key = |(holder, keys): (&Attempt, &Keys)| {
            Some(HeldKey { key: keys.first()?.clone(), holder: holder.clone() })
        };
        let start = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        self.by_holder.range((start, Bound::Unbounded)).filter_map(held_key)
    }

    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        let upper = Self::of_keys(ord_map::take_where(&mut self.by_key, |key| **key >= *at));
        *self = Self::of_keys(std::mem::take(&mut self.by_key));
        upper
    }

    fn of_keys(by_key: OrdMap<Bytes, SmallVec<[Lock; 1]>>) -> Self {
        let mut by_holder: OrdMap<Attempt, Keys> = OrdMap::default();
        for (key, locks) in &by_key {
            locks.iter().for_each(|lock| by_holder.entry(lock.holder.clone()).or_default().push(key.clone()));
        }
        Self { by_key, by_holder }
    }
}
