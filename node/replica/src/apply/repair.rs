//! [`Repairs`]: takes the snapshots that replace damaged data, and retries failed snapshots.
//!
//! A damaged snapshot is replaced by a snapshot with a higher index. Transfers identify a snapshot
//! by its mark, store and length, but two snapshots of the same state may differ in their bytes.
//! With the same index, a peer could resume a transfer and join parts of both. So if the damaged
//! snapshot has the latest state, the node first commits an entry without effect.

use std::time::Duration;

use quorate_consensus_api::{Index, Repair, StorageError, Time};
use quorate_retry::Backoff;

use crate::apply::Apply;
use crate::context::Context;
use crate::context::outputs::{Load, LoadPurpose};
use crate::log::LogState;
use crate::requests::Requests;

/// Backoff after a failed snapshot.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(160));
/// Minimum time between a successful snapshot and a snapshot for a repair.
const SNAPSHOT_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The reasons for a snapshot outside the schedule.
#[derive(Default, Debug)]
pub(crate) struct Repairs {
    /// The work that the storage needs.
    needed: Repair,
    /// Whether a peer waits for a newer snapshot of this node.
    is_wanted_by_peer: bool,
    /// Number of consecutive snapshots that have failed.
    failures: u32,
    /// The earliest time of the next snapshot or proposal.
    retry_at: Time,
    /// The reads for peers that have met damaged entries. They end once those entries are
    /// compacted, and the peers then get a snapshot.
    failed_loads: Vec<Load>,
}

impl Repairs {
    /// Returns whether the storage or a peer waits for a snapshot.
    pub(crate) fn is_pending(&self) -> bool {
        self.needed != Repair::default() || self.is_wanted_by_peer
    }

    /// Returns whether [`Apply::advance_repairs`] may have work.
    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        self.failures > 0 || self.is_pending() || !self.failed_loads.is_empty()
    }

    /// Returns whether the storage has reported the snapshot at `index`, or a newer snapshot, as
    /// damaged.
    pub(crate) fn is_damaged(&self, index: Index) -> bool {
        self.needed.damaged_snapshot >= Some(index)
    }

    /// Returns the lowest index that the log may retain.
    pub(crate) const fn keep_from_min(&self) -> Index {
        self.needed.compact_upto.next()
    }

    /// Returns whether the last snapshot has failed.
    pub(crate) const fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Schedules a snapshot for a peer that needs a newer snapshot than this node has.
    pub(crate) const fn want_for_peer(&mut self) {
        self.is_wanted_by_peer = true;
    }

    /// Records that a snapshot has succeeded or failed.
    pub(crate) fn end_snapshot(&mut self, now: Time, has_failed: bool) {
        self.is_wanted_by_peer = false;
        if has_failed {
            self.retry_at = now + BACKOFF.delay(self.failures);
            self.failures = self.failures.saturating_add(1);
        } else {
            self.failures = 0;
            self.retry_at = now + SNAPSHOT_INTERVAL_MIN;
        }
    }

    /// Records the work that the storage needs.
    #[inline]
    pub(crate) fn set_needed(&mut self, repair: Repair, cx: &mut Context) {
        if repair != self.needed {
            self.change_needed(repair, cx);
        }
    }

    #[cold]
    fn change_needed(&mut self, repair: Repair, cx: &mut Context) {
        self.needed = repair;
        if repair == Repair::default() {
            cx.warn("damaged data was replaced with a new snapshot; check the disk".to_owned());
        }
    }

    /// Handles a failed read of the log. Fails with the cause of a stop, unless the read is for a
    /// peer and a compaction removes the damaged entries.
    #[cold]
    pub(crate) fn load_failed(
        &mut self,
        load: &Load,
        error: &StorageError,
        compacted: Index,
    ) -> Result<(), String> {
        let first = load.range.start;
        let was_repaired = first <= compacted && matches!(error, StorageError::Corrupt { .. });
        if matches!(load.purpose, LoadPurpose::Peer(_))
            && (first <= self.needed.compact_upto || was_repaired)
        {
            self.failed_loads.push(load.clone());
            Ok(())
        } else {
            Err(format!("the log cannot be read: {error}"))
        }
    }

    /// Removes and returns the failed reads whose damaged entries are compacted.
    pub(crate) fn take_ended_loads(&mut self) -> Vec<Load> {
        let upto = self.needed.compact_upto;
        self.failed_loads
            .extract_if(.., |load| load.range.start > upto)
            .collect()
    }
}

impl Apply {
    /// Makes a snapshot due if a repair, a peer or an earlier failure needs it. Proposes an entry
    /// if a repair needs a higher index.
    #[cold]
    pub(crate) fn advance_repairs<M, P, R>(
        &mut self,
        log: &LogState<M>,
        requests: &mut Requests<P, R>,
        cx: &Context,
    ) {
        let now = cx.now;
        let Repairs {
            needed,
            is_wanted_by_peer,
            failures,
            retry_at,
            ..
        } = self.repairs;
        if now < retry_at {
            return;
        }
        let dispatched = self.queue.next().prev();
        let replaces = needed
            .damaged_snapshot
            .filter(|damaged| *damaged >= self.snapshot);
        if replaces.is_some_and(|damaged| log.commit() <= damaged) {
            self.repairs.retry_at = now + cx.config.election_timeout_min;
            return requests.propose_time_tick(now);
        }
        let compacts = log.compacted() < needed.compact_upto && needed.compact_upto <= dispatched;
        let retries = failures > 0 && self.queue.takes_snapshots();
        if replaces.is_some() || compacts || retries || is_wanted_by_peer {
            self.queue.want_snapshot(true);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_snapshots_back_off_up_to_limit() {
        let mut repairs = Repairs::default();
        let backoffs = [(); 8].map(|()| {
            repairs.end_snapshot(Time::ZERO, true);
            repairs.retry_at.since(Time::ZERO).as_secs()
        });
        assert_eq!(backoffs, [5, 10, 20, 40, 80, 160, 160, 160]);
        assert!(
            repairs.has_work() && !repairs.is_pending(),
            "a retry does not keep a group awake"
        );
        repairs.end_snapshot(Time::ZERO, false);
        assert!(!repairs.has_work());
    }
}
