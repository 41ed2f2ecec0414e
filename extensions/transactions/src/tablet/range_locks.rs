//! [`RangeLocks`]: the read locks on the ranges that prepared attempts have scanned. They prevent
//! phantoms until the attempt is finished.

use std::ops::Bound;

use bytes::Bytes;
use imbl::OrdMap;
use quorate_partitions::{Key, KeyRange};
use serde::{Deserialize, Serialize};

use crate::name::Attempt;
use crate::protocol::{HeldKey, LockRecord};
use crate::range::RangePart;
use crate::tablet::ord_map;
use crate::time::HybridTime;

/// Maximum number of attempts that hold range locks in one tablet. Every write checks all range
/// locks.
const HOLDERS_MAX: usize = 256;

/// The range locks of one tablet, by the attempt that holds them.
#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
pub(super) struct RangeLocks {
    #[serde(deserialize_with = "ord_map::deserialize")]
    by_holder: OrdMap<Attempt, Vec<RangeLock>>,
}

/// A read lock that keeps other attempts from writing any key in `range`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct RangeLock {
    range: KeyRange,
    /// A key of this tablet, which routes the requests that resolve the lock.
    key: Bytes,
    /// Lower bound of the holder's commit timestamp.
    time: HybridTime,
}

impl RangeLocks {
    pub(super) fn is_held_by(&self, holder: &Attempt) -> bool {
        self.by_holder.contains_key(holder)
    }

    /// Returns a lock of another attempt that conflicts with a write of `key`.
    pub(super) fn conflicting_lock(&self, attempt: &Attempt, key: &Bytes) -> Option<HeldKey> {
        let covers = |locks: &[RangeLock]| locks.iter().any(|lock| lock.range.contains(key));
        let (holder, _) = self
            .by_holder
            .iter()
            .find(|(holder, locks)| *holder != attempt && covers(locks))?;
        Some(HeldKey {
            key: key.clone(),
            holder: holder.clone(),
        })
    }

    /// Returns a lock that `attempt` must wait for because there are too many holders.
    pub(super) fn excess_lock(&self, attempt: &Attempt) -> Option<HeldKey> {
        let is_full = self.by_holder.len() >= HOLDERS_MAX && !self.is_held_by(attempt);
        if !is_full {
            return None;
        }
        self.holders(None).next().map(|record| record.held_key)
    }

    /// Locks the range of `part`. Does nothing if `holder` already locks that range.
    pub(super) fn acquire(&mut self, holder: &Attempt, part: RangePart, time: HybridTime) {
        let locks = self.by_holder.entry(holder.clone()).or_default();
        if locks.iter().all(|lock| lock.range != part.range) {
            locks.push(RangeLock {
                key: part.key(),
                range: part.range,
                time,
            });
        }
    }

    pub(super) fn release(&mut self, holder: &Attempt) {
        self.by_holder.remove(holder);
    }

    /// Returns a record for each holder after `after`, oldest holder first.
    pub(super) fn holders(&self, after: Option<&Attempt>) -> impl Iterator<Item = LockRecord> {
        let start = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        self.by_holder
            .range((start, Bound::Unbounded))
            .filter_map(|(holder, locks)| {
                let RangeLock { key, time, .. } = locks.first()?;
                let held_key = HeldKey {
                    key: key.clone(),
                    holder: holder.clone(),
                };
                Some(LockRecord {
                    held_key,
                    // The count covers locks on single keys, not ranges.
                    key_count: 0,
                    time: *time,
                })
            })
    }

    /// Cuts each lock at `at`, and returns the upper parts.
    pub(super) fn split_off(&mut self, at: &[u8]) -> Self {
        let at = Key::from(at);
        let mut upper = Self::default();
        for (holder, locks) in std::mem::take(&mut self.by_holder) {
            for RangeLock {
                range: KeyRange { start, end },
                time,
                ..
            } in locks
            {
                let below = KeyRange::new(
                    start.clone(),
                    end.clone().map_or(at.clone(), |end| end.min(at.clone())),
                );
                let above = KeyRange {
                    start: start.max(at.clone()),
                    end,
                };
                for (half, range) in [(&mut *self, below), (&mut upper, above)] {
                    if !range.is_empty() {
                        half.acquire(&holder, RangePart::of_range(range), time);
                    }
                }
            }
        }
        upper
    }
}
