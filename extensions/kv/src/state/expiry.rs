//! [`Expiries`]: an index of keys by expiry time.

use bytes::Bytes;
use imbl::OrdSet;
use quorate::machine::LogTime;

/// The keys that have a TTL, ordered by expiry time. A clone shares the tree, so cloning is cheap.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Expiries(OrdSet<(LogTime, Bytes)>);

impl Expiries {
    pub(crate) fn insert(&mut self, expires_at: LogTime, key: Bytes) {
        self.0.insert((expires_at, key));
    }

    pub(crate) fn remove(&mut self, expires_at: LogTime, key: &Bytes) {
        self.0.remove(&(expires_at, key.clone()));
    }

    /// Removes and returns the key with the earliest expiry time, if that key has expired by `now`.
    pub(crate) fn pop_expired(&mut self, now: LogTime) -> Option<Bytes> {
        let first = self
            .0
            .get_min()
            .filter(|(expires_at, _)| *expires_at <= now)?
            .clone();
        self.0.remove(&first);
        let (_, key) = first;
        Some(key)
    }

    /// Returns the earliest expiry time.
    pub(crate) fn first(&self) -> Option<LogTime> {
        self.0.get_min().map(|(expires_at, _)| *expires_at)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the number of keys that have expired by `now`.
    pub(crate) fn count_expired(&self, now: LogTime) -> usize {
        self.0
            .iter()
            .take_while(|(expires_at, _)| *expires_at <= now)
            .count()
    }

    /// Returns whether a key expires after `from` and no later than `to`.
    pub(crate) fn any_expires_between(&self, from: LogTime, to: LogTime) -> bool {
        let after = (LogTime(from.0.saturating_add(1)), Bytes::new());
        self.0
            .range(after..)
            .next()
            .is_some_and(|(expires_at, _)| *expires_at <= to)
    }
}
