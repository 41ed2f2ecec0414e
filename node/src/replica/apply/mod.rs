//! [`Apply`]: what the state machine is given, and when a snapshot is due.

pub(crate) mod apply_queue;
pub(crate) mod log_offsets;
pub(crate) mod retention;
pub(crate) mod snapshots;

use consensus_api::Index;

use self::apply_queue::{ApplyQueue, PackedQueue};
use self::retention::LogRetention;
use self::snapshots::SnapshotWaiters;
use crate::options::Options;

/// How far the state machine is, and what snapshots of it there are.
#[derive(Debug)]
pub(crate) struct Apply {
    pub(crate) queue: ApplyQueue,
    /// The last entry in the newest snapshot.
    pub(crate) snapshot: Index,
    pub(crate) waiters: SnapshotWaiters,
    pub(crate) retention: LogRetention,
}

impl Apply {
    pub(crate) fn recover(options: &Options, restored: Index) -> Self {
        Self {
            queue: ApplyQueue::new(options, restored),
            snapshot: restored,
            waiters: SnapshotWaiters::default(),
            // On a slow link a frame of entries may take as long as a piece of a snapshot.
            retention: LogRetention::new(options.timing.election_timeout_min * 32),
        }
    }

    pub(crate) fn pack(self) -> PackedApply {
        let Self { queue, snapshot, waiters: _, retention } = self;
        PackedApply {
            queue: queue.pack(),
            snapshot,
            retention: (!retention.is_empty()).then(|| Box::new(retention)),
        }
    }
}

/// What is left of that while a replica rests.
pub(crate) struct PackedApply {
    queue: PackedQueue,
    snapshot: Index,
    retention: Option<Box<LogRetention>>,
}

impl PackedApply {
    pub(crate) fn unpack(self, options: &Options) -> Apply {
        let new = Apply::recover(options, self.snapshot);
        let retention = self.retention.map_or(new.retention, |retention| *retention);
        Apply { queue: self.queue.unpack(options), retention, ..new }
    }
}
