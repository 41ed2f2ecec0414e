//! [`Locks`]: the locks that prepared attempts hold until they are finished.

use std::ops::Bound;

use bytes::Bytes;
use imbl::OrdMap;
use quorate_partitions::KeyRange;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::name::Attempt;
use crate::protocol::{Access, HeldKey, Keys, LockRecord, Write};
use crate::tablet::ord_map;
use crate::time::HybridTime;

/// Maximum number of attempts that share the read lock of a key.
const READERS_MAX: usize = 256;

/// The lock table. A key has either one write lock or several read locks. A conflicting request is
/// rejected, and never waits in the tablet.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(super) struct Locks {
    #[serde(deserialize_with = "ord_map::deserialize")]
    by_key: OrdMap<Bytes, SmallVec<[Lock; 1]>>,
    /// The keys that each attempt has locked.
    #[serde(deserialize_with = "ord_map::deserialize")]
    by_holder: OrdMap<Attempt, Keys>,
}

/// One attempt's read lock or write lock on a key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct Lock {
    holder: Attempt,
    /// Lower bound of the holder's commit timestamp.
    time: HybridTime,
    /// The prepared write; `None` for a read lock.
    write: Option<Write>,
}

impl Locks {
    fn locks_on(&self, key: &Bytes) -> &[Lock] {
        self.by_key.get(key).map_or(&[], SmallVec::as_slice)
    }

    /// Returns true if `holder` has locked `key`.
    pub(super) fn holds(&self, key: &Bytes, holder: &Attempt) -> bool {
        self.locks_on(key).iter().any(|lock| lock.holder == *holder)
    }

    /// Returns the locks that conflict with a read or a write of `key`.
    fn conflicting_locks(&self, key: &Bytes, is_write: bool) -> impl Iterator<Item = &Lock> {
        let locks = self.locks_on(key);
        // A read also conflicts with the read locks once the key has too many of them.
        let conflicts_with_readers = is_write || locks.len() >= READERS_MAX;
        locks
            .iter()
            .filter(move |lock| conflicts_with_readers || lock.write.is_some())
    }

    /// Returns true if a lock conflicts with a read or a write of `key`. Ignores the attempt with
    /// the number `ignored`.
    pub(super) fn is_locked_against(
        &self,
        key: &Bytes,
        is_write: bool,
        ignored: Option<u64>,
    ) -> bool {
        self.conflicting_locks(key, is_write)
            .any(|lock| Some(lock.holder.number) != ignored)
    }

    /// Returns a lock of another attempt that conflicts with a read or a write of `key`.
    pub(super) fn conflicting_lock(
        &self,
        attempt: &Attempt,
        key: &Bytes,
        is_write: bool,
    ) -> Option<HeldKey> {
        let lock = self
            .conflicting_locks(key, is_write)
            .find(|lock| lock.holder != *attempt)?;
        Some(HeldKey {
            key: key.clone(),
            holder: lock.holder.clone(),
        })
    }

    /// Returns a write lock of another attempt in `range`.
    pub(super) fn writer_in(&self, range: &KeyRange, attempt: &Attempt) -> Option<HeldKey> {
        let locked = self
            .by_key
            .range(range.start.0.clone()..)
            .take_while(|(key, _)| range.contains(key));
        let (key, lock) = locked
            .filter_map(|(key, locks)| Some((key, locks.first()?)))
            .find(|(_, lock)| lock.write.is_some() && lock.holder != *attempt)?;
        Some(HeldKey {
            key: key.clone(),
            holder: lock.holder.clone(),
        })
    }

    /// Returns the lowest locked key at or above `from`.
    pub(super) fn next_key(&self, from: &Bytes) -> Option<&Bytes> {
        self.by_key.get_next(from).map(|(key, _)| key)
    }

    /// Returns the prepared write of `key`, if it may commit at or before `timestamp`.
    pub(super) fn intent(&self, key: &Bytes, timestamp: HybridTime) -> Option<(Attempt, Write)> {
        let lock = self
            .locks_on(key)
            .first()
            .filter(|lock| lock.time <= timestamp)?;
        lock.write.clone().map(|write| (lock.holder.clone(), write))
    }

    /// Locks a key that has no [conflicting lock](Self::conflicting_lock). Does nothing if `holder`
    /// already locks the key.
    pub(super) fn acquire(
        &mut self,
        holder: &Attempt,
        Access { key, write, .. }: Access,
        time: HybridTime,
    ) {
        if !self.holds(&key, holder) {
            self.by_holder
                .entry(holder.clone())
                .or_default()
                .push(key.clone());
            self.by_key.entry(key).or_default().push(Lock {
                holder: holder.clone(),
                time,
                write,
            });
        }
    }

    /// Releases all locks of `holder`, and passes its prepared writes to `prepared`.
    pub(super) fn release(&mut self, holder: &Attempt, mut prepared: impl FnMut(Bytes, Write)) {
        for key in self.by_holder.remove(holder).unwrap_or_default() {
            let mut locks = self.by_key.remove(&key).unwrap_or_default();
            let released = locks
                .iter()
                .position(|lock| lock.holder == *holder)
                .map(|at| locks.remove(at));
            if !locks.is_empty() {
                self.by_key.insert(key.clone(), locks);
            }
            if let Some(write) = released.and_then(|lock| lock.write) {
                prepared(key, write);
            }
        }
    }

    /// Returns a record for each holder after `after`, oldest holder first.
    pub(super) fn holders(&self, after: Option<&Attempt>) -> impl Iterator<Item = LockRecord> {
        let record = |(holder, keys): (&Attempt, &Keys)| {
            let key = keys.first()?;
            let time = self
                .locks_on(key)
                .iter()
                .find(|lock| lock.holder == *holder)?
                .time;
            let held_key = HeldKey {
                key: key.clone(),
                holder: holder.clone(),
            };
            Some(LockRecord {
                held_key,
                key_count: keys.len() as u64,
                time,
            })
        };
        let start = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        self.by_holder
            .range((start, Bound::Unbounded))
            .filter_map(record)
    }

    /// Removes and returns the locks on the keys at or above `at`.
    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        let upper = Self::of_keys(ord_map::take_where(&mut self.by_key, |key| **key >= *at));
        *self = Self::of_keys(std::mem::take(&mut self.by_key));
        upper
    }

    /// Builds the lock table, with its index by holder, from the locks of each key.
    fn of_keys(by_key: OrdMap<Bytes, SmallVec<[Lock; 1]>>) -> Self {
        let mut by_holder: OrdMap<Attempt, Keys> = OrdMap::default();
        for (key, locks) in &by_key {
            for lock in locks {
                by_holder
                    .entry(lock.holder.clone())
                    .or_default()
                    .push(key.clone());
            }
        }
        Self { by_key, by_holder }
    }
}
