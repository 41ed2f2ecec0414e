//! [`CacheShare`]: the size of a database's cache, as a share of the memory limit.
//!
//! redb fixes that size when it opens a database, and nobody knows then how many databases the
//! process will have. So each database takes a small part of what is left. The page cache of the
//! operating system holds the rest of the data, and follows the load of each database.

use std::sync::{LazyLock, Mutex};

use quorate_lock::lock;
use quorate_memory::memory_limit_bytes;

/// The memory limit that is assumed if the system does not tell it.
const ASSUMED_LIMIT_BYTES: u64 = 2 << 30;
/// All caches together take the memory limit divided by this number.
const LIMIT_DIVISOR: u64 = 8;
/// The first database takes the budget divided by this number. Each open database raises the
/// divisor by 1, so that the shares fall slowly.
const SHARE_DIVISOR: u64 = 32;
/// Minimum size of a cache, even if the budget is used up.
const CACHE_BYTES_MIN: u64 = 128 << 10;
const CACHE_BYTES_MAX: u64 = 64 << 20;

static BUDGET: LazyLock<Mutex<Budget>> = LazyLock::new(|| {
    let limit = memory_limit_bytes().unwrap_or(ASSUMED_LIMIT_BYTES);
    Mutex::new(Budget::for_limit(limit))
});

#[derive(PartialEq, Debug)]
struct Budget {
    bytes: u64,
    taken_bytes: u64,
    databases: u64,
}

impl Budget {
    const fn for_limit(limit_bytes: u64) -> Self {
        Self {
            bytes: limit_bytes / LIMIT_DIVISOR,
            taken_bytes: 0,
            databases: 0,
        }
    }

    fn take(&mut self) -> u64 {
        let left = self.bytes.saturating_sub(self.taken_bytes);
        let share = left / (SHARE_DIVISOR + self.databases);
        let share = share.clamp(CACHE_BYTES_MIN, CACHE_BYTES_MAX);
        self.taken_bytes += share;
        self.databases += 1;
        share
    }

    const fn give_back(&mut self, share: u64) {
        self.taken_bytes -= share;
        self.databases -= 1;
    }
}

/// The bytes that one cache may take. Dropping the share returns them to the budget.
#[derive(Debug)]
pub(crate) struct CacheShare(u64);

impl CacheShare {
    pub(crate) fn take() -> Self {
        Self(lock(&BUDGET).take())
    }

    /// Returns a builder of a database with this cache.
    pub(crate) fn builder(&self) -> redb::Builder {
        let mut builder = redb::Builder::new();
        builder.set_cache_size(self.0 as usize);
        builder
    }
}

impl Drop for CacheShare {
    fn drop(&mut self) {
        lock(&BUDGET).give_back(self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_of_many_databases_stay_within_budget_and_are_returned() {
        for (limit, first) in [
            (256 << 20, 1 << 20),
            (4 << 30, 16 << 20),
            (1 << 40, 64 << 20),
        ] {
            let mut budget = Budget::for_limit(limit);
            let shares: Vec<u64> = (0..1000).map(|_| budget.take()).collect();
            assert_eq!(shares[0], first);
            assert!(shares[30] > first / 4, "the shares fall slowly");
            let above_minimum = shares.iter().filter(|it| **it > CACHE_BYTES_MIN);
            assert!(above_minimum.sum::<u64>() <= limit / LIMIT_DIVISOR);
            shares.iter().for_each(|share| budget.give_back(*share));
            assert_eq!(budget, Budget::for_limit(limit));
        }
    }
}
