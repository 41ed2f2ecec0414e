//! [`Leases`]: the replicated lease table, with expiry times and attached keys.
//!
//! **A lease never expires early.** Leases use a replicated lease clock, which is independent of
//! wall clocks. A member reads the lease clock, waits on its monotonic clock, and proposes to raise
//! the lease clock to the sum ([`keep_time`](crate::keep_time)). The lease clock therefore runs no
//! faster than the fastest monotonic clock, regardless of the number of proposers and the delay of
//! their commands. A single step is capped at [`STEP_MAX_MS`]. The lease clock thus stops while
//! there is no leader, and a client that could not renew during the outage keeps its remaining TTL.
//!
//! A wait may have started before a renewal, so each lease gets its TTL plus one step. Steps are
//! short while any lease is about to expire, and long otherwise. A short lease thus expires soon
//! after its TTL, and long leases cost few log entries.
//!
//! Until the first `Command::Elapsed`, the lease clock follows log time, with the same cap per
//! step. Log time may jump several times if members start while their wall clocks differ by
//! seconds. A lease may then expire early.
//!
//! A [`LeaseTimer`](crate::LeaseTimer) ends leases without that margin.
//!
//! A client counts the TTL from the time at which it sent the renewal, because the response may be
//! delayed.

use std::time::Duration;

use bytes::Bytes;
use imbl::{OrdMap, OrdSet};
use quorate_consensus_api::LogTime;

use crate::lease_id::LeaseId;
use crate::mutation::mutated;

/// The time that advances the lease clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TimeSource {
    /// Log time, which was this at the last applied entry.
    Log(LogTime),
    /// The waits that members have measured on their monotonic clocks.
    Monotonic,
}

impl Default for TimeSource {
    fn default() -> Self {
        Self::Log(LogTime::ZERO)
    }
}

/// Maximum advance of the lease clock per log entry, in milliseconds.
pub(crate) const STEP_MAX_MS: u64 = 1000;
/// Maximum advance of the lease clock per log entry while a lease expires within
/// [`NEAR_EXPIRY_MS`], in milliseconds.
const SHORT_STEP_MAX_MS: u64 = 200;
/// Time before an expiry, in milliseconds, from which the lease clock advances in short steps.
const NEAR_EXPIRY_MS: u64 = 6000;
/// Margin for each second of a TTL, in milliseconds. It covers a member's clock that runs fast.
const DRIFT_MS_PER_SECOND: u64 = 100;
/// The minimum TTL, in seconds.
pub(crate) const TTL_SECONDS_MIN: u64 = 2;
/// The maximum TTL: 285 years.
pub(crate) const TTL_SECONDS_MAX: u64 = 9_000_000_000;

/// The leases of a store.
#[derive(Clone, Default, Debug)]
pub(crate) struct Leases {
    /// The time that advances the lease clock.
    pub(crate) source: TimeSource,
    /// The lease clock, in milliseconds.
    pub(crate) clock_ms: u64,
    by_id: OrdMap<LeaseId, Lease>,
    /// The leases, ordered by expiry time.
    expiries: OrdSet<(u64, LeaseId)>,
    /// The wrapping sum of the digests of the leases.
    digest: u64,
    /// The leases, by [`Lease::serial`].
    serials: OrdMap<u64, LeaseId>,
    /// The serial number of the next grant or renewal.
    pub(crate) next_serial: u64,
}

/// A reading of the replicated clock by which leases expire. The input of a
/// [`Ticker`](crate::Ticker).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseClock {
    /// The value of the lease clock, in milliseconds.
    pub(crate) now_ms: u64,
    /// Interval at which the lease clock should be advanced: half the maximum step.
    pub(crate) tick: Duration,
}

/// Returns the hash of one lease, for comparing the states of replicas.
fn digest(id: LeaseId, ttl_seconds: u64) -> u64 {
    let crc = crc32c::crc32c_append(
        crc32c::crc32c(&id.0.to_le_bytes()),
        &ttl_seconds.to_le_bytes(),
    );
    u64::from(crc) << 16
}

/// The state of a lease.
#[derive(Clone, Default, Debug)]
pub(crate) struct Lease {
    /// The TTL, counted from the last renewal.
    pub(crate) ttl_seconds: u64,
    /// The expiry time on the lease clock.
    pub(crate) end_ms: u64,
    /// The keys that are deleted when the lease ends.
    pub(crate) keys: OrdSet<Bytes>,
    /// The serial number of the last grant or renewal. Not replicated: the numbers only rise on
    /// each member, also across a restore.
    pub(crate) serial: u64,
    /// The term whose leader has restarted the TTL since the last grant or renewal, if any has.
    pub(crate) extended_in: Option<u64>,
}

impl Leases {
    /// Advances the lease clock by the log time since the previous entry, unless it uses monotonic
    /// time.
    pub(crate) fn advance(&mut self, time: LogTime) {
        if let TimeSource::Log(previous) = self.source {
            self.clock_ms += time.millis_since(previous).min(STEP_MAX_MS);
            self.source = TimeSource::Log(previous.max(time));
        }
    }

    /// Advances the lease clock for a member that read the clock at `since_ms` and then waited for
    /// `waited_ms`.
    pub(crate) fn elapse(&mut self, since_ms: u64, waited_ms: u64) {
        if !mutated("lease/log-time-counts") {
            self.source = TimeSource::Monotonic;
        }
        self.clock_ms = self
            .clock_ms
            .max(since_ms.min(self.clock_ms) + waited_ms.min(self.step_max_ms()));
    }

    /// Returns the current cap on a single step of the lease clock.
    fn step_max_ms(&self) -> u64 {
        if mutated("lease/no-slack") {
            return STEP_MAX_MS;
        }
        let is_near = self
            .expiries
            .get_min()
            .is_some_and(|(end_ms, _)| *end_ms <= self.clock_ms + NEAR_EXPIRY_MS);
        if is_near {
            SHORT_STEP_MAX_MS
        } else {
            STEP_MAX_MS
        }
    }

    /// Returns the safety margin that is added to a TTL. A member's clock may run 10 % faster than
    /// the client's clock, and a wait may have started before the renewal.
    fn margin_ms(&self, ttl_seconds: u64) -> u64 {
        if mutated("lease/no-slack") {
            return 0;
        }
        let drift_ms = ttl_seconds * DRIFT_MS_PER_SECOND;
        // A short lease is within `NEAR_EXPIRY_MS` of its expiry from its renewal on, so all its
        // steps are short.
        let is_short = self.is_monotonic()
            && ttl_seconds * 1000 + drift_ms + SHORT_STEP_MAX_MS <= NEAR_EXPIRY_MS;
        let step_ms = if is_short {
            SHORT_STEP_MAX_MS
        } else {
            STEP_MAX_MS
        };
        drift_ms + step_ms
    }

    /// Returns the expiry time of a lease that is renewed now.
    fn end_ms(&self, ttl_seconds: u64) -> u64 {
        self.clock_ms + ttl_seconds * 1000 + self.margin_ms(ttl_seconds)
    }

    /// Returns a reading of the lease clock, or `None` if there are no leases.
    pub(crate) fn clock(&self) -> Option<LeaseClock> {
        let tick = Duration::from_millis(self.step_max_ms() / 2);
        (!self.expiries.is_empty()).then_some(LeaseClock {
            now_ms: self.clock_ms,
            tick,
        })
    }

    /// Returns true if the lease clock uses monotonic time instead of log time.
    pub(crate) fn is_monotonic(&self) -> bool {
        self.source == TimeSource::Monotonic
    }

    /// Returns the lease `id`. A lease exists until its keys are deleted, which may be shortly
    /// after its expiry time.
    pub(crate) fn get(&self, id: LeaseId) -> Option<&Lease> {
        self.by_id.get(&id)
    }

    /// Returns the remaining TTL of `lease`, without the safety margin.
    pub(crate) fn left_seconds(&self, lease: &Lease) -> u64 {
        let margin_ms = self.margin_ms(lease.ttl_seconds);
        lease
            .end_ms
            .saturating_sub(self.clock_ms)
            .saturating_sub(margin_ms)
            .div_ceil(1000)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.by_id.iter().map(|(id, lease)| (*id, lease))
    }

    /// Returns all leases with their remaining TTLs, ordered by those TTLs and then by the last
    /// renewal.
    pub(crate) fn by_expiry(&self) -> Vec<(LeaseId, Duration)> {
        let left = |lease: &Lease| {
            let end_ms = self.renewed_at_ms(lease) + lease.ttl_seconds * 1000;
            Duration::from_millis(end_ms.saturating_sub(self.clock_ms))
        };
        let renewed = self.serials.values().copied();
        let mut leases: Vec<_> = renewed
            .filter_map(|id| Some((id, left(self.get(id)?))))
            .collect();
        leases.sort_by_key(|(_, left)| *left);
        leases
    }

    /// Returns the number of leases.
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the lease clock at the last grant or renewal of `lease`, or a later time.
    pub(crate) fn renewed_at_ms(&self, lease: &Lease) -> u64 {
        lease
            .end_ms
            .saturating_sub(lease.ttl_seconds * 1000 + self.margin_ms(lease.ttl_seconds))
    }

    /// Returns true if the lease exists, and was not granted or renewed since the lease clock
    /// reached `clock_ms`.
    pub(crate) fn is_renewed_before(&self, id: LeaseId, clock_ms: u64) -> bool {
        self.get(id)
            .is_some_and(|lease| self.renewed_at_ms(lease) < clock_ms)
    }

    /// Returns the lease whose last grant or renewal has the number `serial`.
    pub(crate) fn by_serial(&self, serial: u64) -> Option<LeaseId> {
        self.serials.get(&serial).copied()
    }

    /// Returns the leases whose serial number is at least `first`, with that number.
    pub(crate) fn renewals_from(&self, first: u64) -> impl Iterator<Item = (u64, &Lease)> {
        self.serials
            .range(first..)
            .filter_map(|(serial, id)| Some((*serial, self.get(*id)?)))
    }

    pub(crate) fn grant(&mut self, id: LeaseId, ttl_seconds: u64) {
        self.insert_verbatim(id, ttl_seconds, self.end_ms(ttl_seconds));
    }

    /// Inserts a lease with the given expiry time. The caller attaches its keys afterwards.
    pub(crate) fn insert_verbatim(&mut self, id: LeaseId, ttl_seconds: u64, end_ms: u64) {
        self.digest = self.digest.wrapping_add(digest(id, ttl_seconds));
        self.by_id.insert(
            id,
            Lease {
                ttl_seconds,
                end_ms,
                keys: OrdSet::new(),
                serial: self.next_serial,
                extended_in: None,
            },
        );
        self.serials.insert(self.next_serial, id);
        self.next_serial += 1;
        self.expiries.insert((end_ms, id));
    }

    /// Restarts the TTL of a lease. Returns the TTL in seconds, or 0 if the lease has ended.
    pub(crate) fn renew(&mut self, id: LeaseId) -> u64 {
        let end_ms = self.get(id).map(|lease| self.end_ms(lease.ttl_seconds));
        let (Some(lease), Some(end_ms)) = (self.by_id.get_mut(&id), end_ms) else {
            return 0;
        };
        if mutated("lease/renewal-not-counted") {
            return lease.ttl_seconds;
        }
        self.expiries.remove(&(lease.end_ms, id));
        self.serials.remove(&lease.serial);
        lease.end_ms = end_ms;
        lease.serial = self.next_serial;
        lease.extended_in = None;
        self.expiries.insert((lease.end_ms, id));
        self.serials.insert(lease.serial, id);
        self.next_serial += 1;
        lease.ttl_seconds
    }

    /// Records that the leader of `term` has restarted the TTL of a lease.
    pub(crate) fn mark_extended(&mut self, id: LeaseId, term: u64) {
        if let Some(lease) = self.by_id.get_mut(&id) {
            lease.extended_in = Some(term);
        }
    }

    /// Returns a hash of the IDs and TTLs of all leases.
    pub(crate) const fn digest(&self) -> u64 {
        self.digest
    }

    /// Removes a lease, and returns its keys in key order.
    pub(crate) fn remove(&mut self, id: LeaseId) -> Option<OrdSet<Bytes>> {
        let lease = self.by_id.remove(&id)?;
        self.digest = self.digest.wrapping_sub(digest(id, lease.ttl_seconds));
        self.expiries.remove(&(lease.end_ms, id));
        self.serials.remove(&lease.serial);
        Some(lease.keys)
    }

    /// Returns the expired lease with the earliest expiry time, if any.
    pub(crate) fn first_expired(&self) -> Option<LeaseId> {
        let (end_ms, id) = self.expiries.get_min()?;
        (*end_ms <= self.clock_ms).then_some(*id)
    }

    /// Detaches `key` from the lease `from`, and attaches it to the lease `to`.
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
