//! [`SnapshotTimes`]: detects a snapshot or a restore that does not end, and so lets the log grow.
//!
//! A snapshot is *stalled* once the log has grown by several snapshot intervals since it began, and
//! it has taken several times as long as the previous snapshot. The first condition alone would
//! always hold for a large state under heavy load. The same rule applies to a restore.

use std::time::Duration;

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::{Index, Time};
use quorate_mutation::mutated;

use crate::apply::Apply;
use crate::config::NodeConfig;
use crate::context::Context;
use crate::health::text::{approximate, byte_size};
use crate::log::LogState;

/// Number of snapshot intervals by which the log must grow during a stalled snapshot.
const STALLED_INTERVALS: u64 = 3;
/// Factor by which a stalled snapshot exceeds the usual duration.
const STALLED_DURATION_FACTOR: u32 = 4;

/// A moment, with the progress of the log at that moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    time: Time,
    commit: Index,
    /// Bytes of all entries that the node has written since startup.
    log_bytes: u64,
}

/// The starts of the snapshot in progress and of the last restore, and the duration of snapshots.
#[derive(Default, Debug)]
pub(crate) struct SnapshotTimes {
    pub(super) snapshot_start: Option<Moment>,
    pub(super) restore_start: Option<Moment>,
    /// The duration of the last successful snapshot, limited as in
    /// [`end_snapshot`](Self::end_snapshot).
    usual: Duration,
}

impl SnapshotTimes {
    /// Records that the snapshot in progress has succeeded or failed.
    pub(crate) fn end_snapshot(&mut self, now: Time, has_succeeded: bool, config: &NodeConfig) {
        if let Some(start) = self.snapshot_start.take()
            && has_succeeded
        {
            // Without the limit, a stall of an hour would hide the next stall for 4 hours.
            self.usual = now.since(start.time).min(self.duration_max(config));
        }
    }

    /// Returns the longest duration that is no stall.
    pub(crate) fn duration_max(&self, config: &NodeConfig) -> Duration {
        self.usual
            .max(config.health_timeout)
            .saturating_mul(STALLED_DURATION_FACTOR)
    }
}

impl Moment {
    /// Returns the current moment.
    pub(super) const fn of<M>(log: &LogState<M>, cx: &Context) -> Self {
        Self {
            time: cx.now,
            commit: log.commit(),
            log_bytes: log.writes.bytes_total(),
        }
    }
}

impl Apply {
    /// Returns the condition of a stalled restore, or else of a stalled snapshot.
    pub(crate) fn snapshot_stall<M>(
        &self,
        now: Time,
        log: &LogState<M>,
        cx: &Context,
    ) -> Option<Condition> {
        if mutated("node/stalled-snapshot-unreported") {
            return None;
        }
        let times = &self.snapshot_times;
        let (start, work) = match times.restore_start {
            Some(start) if self.queue.is_restoring() => (start, "restoring"),
            _ => (times.snapshot_start?, "taking"),
        };
        let duration = now.since(start.time);
        let bytes = log.writes.bytes_total() - start.log_bytes;
        let entries = log.commit().since(start.commit);
        let has_grown = self
            .queue
            .schedule()
            .fills_interval(bytes / STALLED_INTERVALS, entries / STALLED_INTERVALS);
        if !has_grown || duration <= times.duration_max(&cx.config) {
            return None;
        }
        let cause = format!(
            "it has been {work} a snapshot for {}, and its log has grown by {} meanwhile",
            approximate(duration),
            byte_size(bytes)
        );
        let remedy = "check its disk, and whether its state machine blocks. If the snapshot never ends, restart the process";
        Some(Condition::warning(
            ProblemKind::SnapshotFailed,
            cause,
            remedy,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records snapshots of these durations in seconds. Returns whether each took too long.
    fn too_long<const N: usize>(seconds: [u64; N]) -> [bool; N] {
        let config = NodeConfig::default();
        let mut times = SnapshotTimes::default();
        seconds.map(Duration::from_secs).map(|duration| {
            times.snapshot_start = Some(Moment {
                time: Time::ZERO,
                commit: Index::ZERO,
                log_bytes: 0,
            });
            let is_too_long = duration > times.duration_max(&config);
            times.end_snapshot(Time::ZERO + duration, true, &config);
            is_too_long
        })
    }

    #[test]
    fn snapshots_that_are_always_long_become_usual() {
        assert_eq!(
            too_long([60, 60, 60, 200, 60]),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn stall_that_ends_does_not_hide_next_stall() {
        assert_eq!(too_long([1, 3600, 20]), [false, true, true]);
    }
}
