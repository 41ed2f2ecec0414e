//! [`Limits`]: the speed and the resources of a member, and the work that they have held up.

use std::time::Duration;

use quorate_consensus_api::{NodeId, Time};

use crate::kernel::disk::DiskSize;

/// The limits of a member's machine. They survive a restart. By default there are none.
#[derive(Default, Debug)]
pub(crate) struct Limits {
    /// Time that the state machine takes for an entry.
    pub(crate) entry_time: Duration,
    /// Time that the state machine takes to restore a received snapshot.
    pub(crate) restore_time: Duration,
    /// Extra time that a snapshot takes to reach the disk.
    pub(crate) snapshot_time: Duration,
    /// Extra time that the write of a received chunk of a snapshot takes.
    pub(crate) chunk_time: Duration,
    /// Extra time that a write of the log takes.
    pub(crate) write_time: Duration,
    pub(crate) disk_size: Option<DiskSize>,
    /// Space that a snapshot needs in addition to its bytes, as for a large state.
    pub(crate) snapshot_bytes: u64,
    /// Space that a transfer needs on the sender's disk, as for the export of a database.
    pub(crate) export_bytes: u64,
    /// The size of the largest frame that the transport sends.
    pub(crate) send_bytes_max: Option<usize>,
    /// The time at which the state machine completes its current work, if that work is slow.
    pub(crate) busy_until: Option<Time>,
    /// Whether a snapshot has begun that takes `snapshot_time`.
    pub(crate) has_slow_snapshot: bool,
    /// The receiver and the time of each export that did not fit.
    pub(crate) refused_exports: Vec<(NodeId, Time)>,
    /// The last time at which the transport refused entries as too large.
    pub(crate) refused_frame_at: Option<Time>,
}
