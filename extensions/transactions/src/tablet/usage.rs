//! What a tablet reports about its memory and its locks.

use quorate_consensus_api::LogTime;

use crate::name::Attempt;
use crate::protocol::{LEFTOVERS_MAX, Leftovers, LockRecord, TabletStatus, Usage};
use crate::tablet::Tablet;

impl Tablet {
    /// Returns a record for each of the oldest `count` attempts after `after` that hold locks.
    pub(super) fn lock_records(&self, after: Option<&Attempt>, count: usize) -> Vec<LockRecord> {
        let mut records: Vec<_> = self.locks.holders(after).take(count).collect();
        records.extend(self.range_locks.holders(after).take(count));
        records.sort_by(|one, other| one.held_key.holder.cmp(&other.held_key.holder));
        records.dedup_by(|one, other| one.held_key.holder == other.held_key.holder);
        records.truncate(count);
        records
    }

    /// Returns a page of the locks and unsettled commits of the attempts after `after`, for the
    /// sweeper.
    pub(super) fn leftovers(&self, after: Option<&Attempt>) -> Leftovers {
        Leftovers {
            locks: self
                .lock_records(after, LEFTOVERS_MAX)
                .into_iter()
                .map(|record| record.held_key)
                .collect(),
            unsettled: self.outcomes.unsettled(after).take(LEFTOVERS_MAX).collect(),
            history_since_ms: self.versions.history_since_ms(),
            outcomes_since_ms: self.outcomes.since_ms(),
        }
    }

    /// Returns the tablet's status. `now` determines the age of the locks.
    pub(super) fn status(&self, now: LogTime) -> TabletStatus {
        let locks = self.lock_records(None, usize::MAX);
        TabletStatus {
            keys: self.versions.key_count() as u64,
            data_bytes: self.versions.data_bytes(),
            history_bytes: self.versions.history_bytes(),
            outcome_bytes: self.outcomes.bytes(),
            held_bytes: self.holds.bytes(),
            locks: locks.len() as u64,
            stuck_locks: locks.iter().filter(|record| record.is_stuck(now)).count() as u64,
            queued: self.queues.renewals().count() as u64,
        }
    }

    /// Returns the state that a host checks periodically. `now` determines which leases have
    /// expired.
    pub(super) fn usage(&self, now: LogTime) -> Usage {
        Usage {
            status: self.status(now),
            has_expired_lease: self
                .holds
                .leases()
                .chain(self.alarms.values().copied())
                .any(|lease| lease.is_expired(now)),
            alarms: self.alarms.clone(),
            sequence: self.queues.sequence(),
            oldest_renewal: self.queues.renewals().min(),
        }
    }
}
