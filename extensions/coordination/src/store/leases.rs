//! [`Leases`]: which leases there are, when they end, and which keys end with them.
//!
//! **A lease never ends early.** Leases have a clock of their own, which no wall clock moves. A member reads it, waits by its monotonic
//! clock, and proposes that it shows at least the sum ([`keep_time`](crate::keep_time)). So it runs no faster than the fastest monotonic
//! clock, however many members do that and however late their commands come. One wait counts for [`STEP_MAX_MS`] at most: time stops
//! while there is no leader, and clients that could not renew a lease meanwhile get the rest of it afterwards.
//!
//! A wait may have begun before a renewal, so each lease gets one step more than its TTL. Steps are short while the end of any lease is near,
//! and long otherwise: a short lease ends soon after its TTL, and long ones cost few entries.
//!
//! Until a member has measured time, the clock follows log time, in steps of the same limit. Log time may jump several times while
//! members start whose wall clocks disagree by seconds, and then a lease may end early.
//!
//! A client counts from when it asked for the renewal, not from the answer, which may come late.

use std::time::Duration;

use bytes::Bytes;
use consensus_api::LogTime;
use imbl::{OrdMap, OrdSet};

use crate::lease_id::LeaseId;
use crate::mutation::mutated;

/// The longest time that passes between two entries of the log, in milliseconds.
pub(crate) const STEP_MAX_MS: u64 = 1000;
/// The same while a lease ends within [`NEAR_MS`].
const SHORT_STEP_MAX_MS: u64 = 200;
const NEAR_MS: u64 = 6000;
/// In place of the time of the last entry, once members measure time: no entry is later, so log time counts no more.
const MEASURED: LogTime = LogTime(u64::MAX);
/// The shortest lease.
pub(crate) const TTL_SECONDS_MIN: u64 = 2;
/// The longest lease: 285 years.
pub(crate) const TTL_SECONDS_MAX: u64 = 9_000_000_000;

/// The leases of a store.
#[derive(Clone, Default, Debug)]
pub(crate) struct Leases {
    /// The time of the last entry, or [`MEASURED`].
    pub(crate) seen: LogTime,
    /// How much time has passed for leases, in milliseconds.
    pub(crate) clock_ms: u64,
    by_id: OrdMap<LeaseId, Lease>,
    /// When each lease ends.
    ends: OrdSet<(u64, LeaseId)>,
    digest: u64,
}

/// The clock of leases, as a member reads it for its [`Ticker`](crate::Ticker).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseClock {
    /// How much time has passed for leases.
    pub(crate) now_ms: u64,
    /// How often time should pass: twice as often as it has to.
    pub(crate) tick: Duration,
}

fn digest(id: LeaseId, ttl_seconds: u64) -> u64 {
    let crc = crc32c::crc32c_append(crc32c::crc32c(&id.0.to_le_bytes()), &ttl_seconds.to_le_bytes());
    u64::from(crc) << 16
}

/// A lease.
#[derive(Clone, Default, Debug)]
pub(crate) struct Lease {
    /// How long it lasts after a renewal.
    pub(crate) ttl_seconds: u64,
    /// By the clock of leases.
    pub(crate) end_ms: u64,
    pub(crate) keys: OrdSet<Bytes>,
}

impl Leases {
    /// Lets time pass up to that of the entry that is applied.
    pub(crate) fn advance(&mut self, time: LogTime) {
        self.clock_ms += time.millis_since(self.seen).min(STEP_MAX_MS);
        self.seen = self.seen.max(time);
    }

    /// A member has seen the clock at `since_ms`, and has waited since.
    pub(crate) fn elapse(&mut self, since_ms: u64, waited_ms: u64) {
        if !mutated("lease/log-time-counts") {
            self.seen = MEASURED;
        }
        self.clock_ms = self.clock_ms.max(since_ms.min(self.clock_ms) + waited_ms.min(self.step_max_ms()));
    }

    /// The most that one wait counts for.
    fn step_max_ms(&self) -> u64 {
        if mutated("lease/no-slack") {
            return STEP_MAX_MS;
        }
        let is_near = self.ends.get_min().is_some_and(|(end_ms, _)| *end_ms <= self.clock_ms + NEAR_MS);
        if is_near { SHORT_STEP_MAX_MS } else { STEP_MAX_MS }
    }

    /// How much longer than its TTL a lease lasts: a member's clock may run a tenth faster than the client's, and a wait may have begun
    /// before the renewal.
    fn slack_ms(&self, ttl_seconds: u64) -> u64 {
        if mutated("lease/no-slack") {
            return 0;
        }
        // The end of such a lease is near from its renewal on, so all steps of its life are short.
        let is_short = self.is_measured() && ttl_seconds * 1100 + SHORT_STEP_MAX_MS <= NEAR_MS;
        ttl_seconds * 100 + if is_short { SHORT_STEP_MAX_MS } else { STEP_MAX_MS }
    }

    /// When a lease ends that is renewed now.
    fn end_ms(&self, ttl_seconds: u64) -> u64 {
        self.clock_ms + ttl_seconds * 1000 + self.slack_ms(ttl_seconds)
    }

    /// The clock, while there are leases.
    pub(crate) fn clock(&self) -> Option<LeaseClock> {
        let tick = Duration::from_millis(self.step_max_ms() / 2);
        (!self.ends.is_empty()).then_some(LeaseClock { now_ms: self.clock_ms, tick })
    }

    /// Whether log time counts no more.
    pub(crate) fn is_measured(&self) -> bool {
        self.seen == MEASURED
    }

    /// A lease. It is one until its keys are deleted, which may be a little later than its time is over.
    pub(crate) fn get(&self, id: LeaseId) -> Option<&Lease> {
        self.by_id.get(&id)
    }

    /// How much longer a lease lasts.
    pub(crate) fn left_seconds(&self, lease: &Lease) -> u64 {
        let slack_ms = self.slack_ms(lease.ttl_seconds);
        lease.end_ms.saturating_sub(self.clock_ms).saturating_sub(slack_ms).div_ceil(1000)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.by_id.iter().map(|(id, lease)| (*id, lease))
    }

    pub(crate) fn grant(&mut self, id: LeaseId, ttl_seconds: u64) {
        self.place(id, ttl_seconds, self.end_ms(ttl_seconds));
    }

    /// A lease as a snapshot holds it. Its keys are attached afterwards.
    pub(crate) fn place(&mut self, id: LeaseId, ttl_seconds: u64, end_ms: u64) {
        self.digest = self.digest.wrapping_add(digest(id, ttl_seconds));
        self.by_id.insert(id, Lease { ttl_seconds, end_ms, keys: OrdSet::new() });
        self.ends.insert((end_ms, id));
    }

    /// Begins the lease again. Returns how long it lasts; 0 if it has ended.
    pub(crate) fn renew(&mut self, id: LeaseId) -> u64 {
        let end_ms = self.get(id).map(|lease| self.end_ms(lease.ttl_seconds));
        let (Some(lease), Some(end_ms)) = (self.by_id.get_mut(&id), end_ms) else { return 0 };
        if mutated("lease/renewal-not-counted") {
            return lease.ttl_seconds;
        }
        self.ends.remove(&(lease.end_ms, id));
        lease.end_ms = end_ms;
        self.ends.insert((lease.end_ms, id));
        lease.ttl_seconds
    }

    /// The same for equal leases.
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    /// Removes the lease, and returns its keys in their order.
    pub(crate) fn remove(&mut self, id: LeaseId) -> Option<OrdSet<Bytes>> {
        let lease = self.by_id.remove(&id)?;
        self.digest = self.digest.wrapping_sub(digest(id, lease.ttl_seconds));
        self.ends.remove(&(lease.end_ms, id));
        Some(lease.keys)
    }

    /// The lease that has ended first, if one has and is still here.
    pub(crate) fn ended(&self) -> Option<LeaseId> {
        self.ends.get_min().filter(|(end_ms, _)| *end_ms <= self.clock_ms).map(|(_, id)| *id)
    }

    /// The key has another lease than before.
    pub(crate) fn move_key(&mut self, key: &Bytes, from: Option<LeaseId>, to: Option<LeaseId>) {
        if from == to {
            return;
        }
        if let Some(lease) = from.and_then(|from| self.by_id.get_mut(&from)) {
            lease.keys.remove(key);
        }
        if let Some(lease) = to.and_then(|to| self.by_id.get_mut(&to)) {
            lease.keys.insert(key.clone());
        }
    }
}
