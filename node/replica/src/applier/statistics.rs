//! [`Statistics`]: the applier's timers, sessions and keys, for the metrics and the replica.

use std::mem;

use crate::applier::AnyApplier;
use crate::format::request_header::KeyFill;

/// The size of the session table, and the events since the previous statistics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Statistics {
    /// Number of open sessions.
    pub sessions: usize,
    /// Bytes of the cached responses, including their overhead.
    pub session_bytes: usize,
    /// The sessions that have ended without a request of their clients.
    pub removals: Removals,
    /// Number of timer commands that were applied.
    pub timers_fired: u64,
    /// The number of idempotency keys, relative to the limit of release 0.1.3.
    pub key_fill: KeyFill,
}

/// The numbers of sessions that have ended without a request of their clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Removals {
    /// Number of sessions whose idle timeout has passed.
    pub expired: u64,
    /// Number of sessions that were evicted from the full table.
    pub evicted: u64,
}

impl Removals {
    pub(super) const NONE: Self = Self {
        expired: 0,
        evicted: 0,
    };
}

impl AnyApplier {
    /// Takes the statistics, unless nothing has changed since the previous call.
    pub fn take_statistics(&mut self) -> Option<Statistics> {
        let size = self.sessions.size();
        let previous_size = mem::replace(&mut self.reported_sessions, size);
        let removals = mem::replace(&mut self.sessions.removals, Removals::NONE);
        let timers_fired = mem::take(&mut self.timers_fired);
        let key_fill = self.key_fill();
        let previous_fill = mem::replace(&mut self.reported_key_fill, key_fill);
        let has_changed = key_fill != previous_fill
            || size != previous_size
            || removals != Removals::NONE
            || timers_fired > 0;
        has_changed.then_some(Statistics {
            sessions: size.0,
            session_bytes: size.1,
            removals,
            timers_fired,
            key_fill,
        })
    }
}
