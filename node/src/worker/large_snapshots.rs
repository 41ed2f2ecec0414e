//! [`LargeSnapshots`]: chooses the large snapshots that a node verifies.
//!
//! A verification takes the time of a restore, and the memory of a second state. The voters take
//! their snapshots in turns, so they also verify them in turns.

use std::sync::{Arc, Mutex};

use quorate_lock::lock;
use quorate_memory::MemoryUsage;
use quorate_replica::internal::{Admission, byte_size};

/// One of this many large snapshots is verified after the first.
const SAMPLE_INTERVAL: u32 = 16;

/// Held during a verification, so that no two nodes of a process count on the same free memory.
static VERIFYING: Mutex<()> = Mutex::new(());

/// What a node knows about its large snapshots since its start.
#[derive(Default, Debug)]
pub(super) struct LargeSnapshots {
    /// The version of the state machine whose snapshot has passed last.
    passed: Option<u32>,
    /// Number of snapshots since that snapshot.
    unverified: u32,
    /// Whether the last verification was skipped for lack of memory.
    lacks_memory: bool,
}

impl LargeSnapshots {
    /// Returns the admission of a snapshot in the format of `version`.
    pub(super) fn admission(snapshots: Arc<Mutex<Self>>, version: u32) -> Admission {
        Box::new(move || {
            // A debug build verifies every snapshot, so that tests find a fault at once.
            if !lock(&snapshots).is_due(version) && !cfg!(debug_assertions) {
                return None;
            }
            let verifying = lock(&VERIFYING);
            if !lock(&snapshots).has_memory(MemoryUsage::now()) {
                return None;
            }
            Some(Box::new(move || {
                lock(&snapshots).record_passed(version);
                drop(verifying);
            }))
        })
    }

    /// Counts a snapshot, and returns whether it is to be verified.
    fn is_due(&mut self, version: u32) -> bool {
        self.unverified = self.unverified.saturating_add(1);
        self.passed != Some(version) || self.unverified >= SAMPLE_INTERVAL
    }

    const fn record_passed(&mut self, version: u32) {
        self.passed = Some(version);
        self.unverified = 0;
    }

    /// Returns whether a second state fits, and warns once if it does not.
    fn has_memory(&mut self, usage: Option<MemoryUsage>) -> bool {
        let lacking = usage.filter(|usage| !has_room_for_copy(*usage));
        if let Some(usage) = lacking
            && !self.lacks_memory
        {
            tracing::warn!(
                "the snapshot is not verified, because the process uses {} and only {} are free; \
                 give it more memory, or rehearse a backup on another machine",
                byte_size(usage.used_bytes),
                byte_size(usage.free_bytes),
            );
        }
        self.lacks_memory = lacking.is_some();
        !self.lacks_memory
    }
}

/// Returns whether another copy of the state fits. The state is at most as large as the process, and
/// a quarter of that size is left for other work.
pub(super) const fn has_room_for_copy(usage: MemoryUsage) -> bool {
    usage.free_bytes / 5 >= usage.used_bytes / 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_snapshot_of_each_version_and_later_samples_are_due() {
        let mut snapshots = LargeSnapshots::default();
        let mut due = Vec::new();
        for number in 0..40 {
            let version = u32::from(number >= 20);
            if snapshots.is_due(version) {
                due.push(number);
                // The first verification fails, or lacks memory.
                if number > 0 {
                    snapshots.record_passed(version);
                }
            }
        }
        assert_eq!(due, [0, 1, 17, 20, 36]);
    }

    #[test]
    fn verification_needs_room_for_second_state() {
        let mut snapshots = LargeSnapshots::default();
        let usage = |free_bytes| MemoryUsage {
            used_bytes: 1000,
            free_bytes,
        };
        assert!(!snapshots.has_memory(Some(usage(1200))));
        assert!(snapshots.has_memory(Some(usage(1250))));
        assert!(snapshots.has_memory(None));
    }
}
