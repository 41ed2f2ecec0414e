//! [`Apply`]: dispatches committed entries to the state machine, schedules snapshots, and decides
//! how much log is retained.

pub(crate) mod apply_queue;
mod bases;
pub(crate) mod committed_entries;
mod history;
pub(crate) mod log_offsets;
mod log_times;
pub(crate) mod repair;
pub(crate) mod retention;
mod schedule;
mod snapshot_stall;
pub(crate) mod snapshots;

use std::sync::Arc;

use quorate_consensus_api::{Index, LogSummary};

use self::apply_queue::ApplyQueue;
use self::history::History;
use self::repair::Repairs;
use self::retention::LogRetention;
use self::snapshot_stall::SnapshotTimes;
use self::snapshots::SnapshotWaiters;
use crate::config::NodeConfig;

/// The replica's record of the state machine's progress and snapshots.
#[derive(Debug)]
pub(crate) struct Apply {
    pub(crate) queue: ApplyQueue,
    /// The last index of the newest snapshot.
    snapshot: Index,
    pub(crate) snapshot_times: SnapshotTimes,
    /// Whether the stagger made the last snapshot begin before the end of its interval.
    is_snapshot_early: bool,
    /// The last index of the log at startup.
    recovered: Index,
    /// The callers that wait for a snapshot.
    waiters: SnapshotWaiters,
    /// The snapshots that replace damaged data or follow a failed snapshot.
    pub(crate) repairs: Repairs,
    /// The entries that lagging members still need.
    pub(crate) retention: LogRetention,
    /// The entries that are retained for their age, or from before the start.
    history: History,
}

impl Apply {
    /// Returns the record of a state machine that was restored from the snapshot at `restored`.
    pub(crate) fn recover(config: &Arc<NodeConfig>, summary: &LogSummary, restored: Index) -> Self {
        Self {
            queue: ApplyQueue::new(config, restored),
            snapshot: restored,
            snapshot_times: SnapshotTimes::default(),
            is_snapshot_early: false,
            recovered: summary.last(),
            waiters: SnapshotWaiters::default(),
            repairs: Repairs::default(),
            // On a slow link, a frame of entries may take as long as a snapshot chunk.
            retention: LogRetention::new(config.election_timeout_min * 32),
            history: History::recover(config, summary, restored),
        }
    }
}
