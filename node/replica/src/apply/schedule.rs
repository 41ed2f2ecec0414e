//! [`SnapshotSchedule`]: decides when the log has grown enough for a snapshot, and staggers the
//! snapshots of the voters, so that the disks of a quorum are free while one voter writes.
//!
//! A snapshot is due at the latest one *interval* after the previous snapshot. It is due earlier at
//! the voter's turn. Turns are one interval apart, and the turns of the voters divide each
//! interval evenly. They depend on the position in the log and not on earlier snapshots, so a voter
//! returns to its turn after any other snapshot, without a message.
//!
//! For an interval in entries, the position is the index. For an interval in bytes, no entry
//! records a position. So bytes count from the last *anchor*: a rare entry that all members
//! recognize by its index and its size.
//!
//! An anchor, a new interval or a new rank moves the turns, which shortens one interval. A token
//! bucket limits such early snapshots, so the long-run rate rises by at most `1 / SLACK_INTERVALS`.

use quorate_consensus_api::health::DiskUsage;
use quorate_consensus_api::{Index, NodeId};

use crate::config::NodeConfig;

/// Size in bytes up to which a snapshot never extends a configured snapshot interval.
const SMALL_SNAPSHOT_BYTES: u64 = 64 << 20;
/// Length of the default interval as a multiple of the snapshot's size, if the disk has room.
const LOG_PER_SNAPSHOT: u64 = 4;
/// Number of such intervals that the spare disk space must hold. The log also grows during a
/// snapshot, and retains entries back to a base.
const SPARE_INTERVALS: u64 = 4;
/// Number of intervals that pay for one additional snapshot. Anchors are at least this many
/// intervals apart on average.
const SLACK_INTERVALS: u64 = 32;
/// The tokens that a snapshot costs, and that an interval of log earns before the slack.
const SNAPSHOT_TOKENS: u64 = 1 << 16;
/// Capacity of the bucket, which lets the turns move several times while a state grows.
const TOKENS_MAX: u64 = 4 * SNAPSHOT_TOKENS;

/// A member's position among several voters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rank {
    position: u64,
    voters: u64,
}

impl Rank {
    /// Returns the rank of `node`. A learner and a single voter have no rank, and so no turns.
    pub(crate) fn among(voters: &[NodeId], node: NodeId) -> Option<Self> {
        let position = voters.iter().position(|voter| *voter == node)?;
        (voters.len() > 1).then_some(Self {
            position: position as u64,
            voters: voters.len() as u64,
        })
    }

    /// Returns the distance by which this voter's turns precede the multiples of `interval`.
    const fn offset(self, interval: u64) -> u64 {
        interval / self.voters * self.position
    }

    /// Returns the offset for a count that began at a snapshot instead of an anchor. That snapshot
    /// was probably taken at some voter's turn, and other voters may count from it too. So the
    /// offset lies between two turns, and differs for each voter.
    const fn offset_without_anchor(self, interval: u64) -> u64 {
        interval / self.voters / (self.voters + 1) * (self.position + 1)
    }
}

/// The growth of the log since the newest snapshot, and the position of the turns.
#[derive(Debug)]
pub(crate) struct SnapshotSchedule {
    /// The interval in bytes. Zero disables automatic snapshots.
    interval_bytes: u64,
    /// The interval in entries. Zero disables this trigger.
    interval_entries: u64,
    /// The size of the newest snapshot in bytes.
    snapshot_bytes: u64,
    /// The free disk space in bytes that neither the reserve nor the next snapshot needs. Zero while
    /// it is unknown, as for a log in memory.
    spare_bytes: u64,
    bytes_since_snapshot: u64,
    entries_since_snapshot: u64,
    /// Bytes of entries since the last anchor, or else since the restored snapshot.
    position_bytes: u64,
    /// Whether `position_bytes` counts from an anchor. The start of the log is an anchor.
    has_anchor: bool,
    /// Whether a turn has made a snapshot due.
    is_turn_due: bool,
    /// The tokens that were left after the newest snapshot.
    tokens: u64,
}

impl SnapshotSchedule {
    /// Returns the schedule of a state that was restored from the snapshot at `restored`.
    pub(crate) fn new(config: &NodeConfig, restored: Index) -> Self {
        Self {
            interval_bytes: config.snapshot_every_bytes,
            interval_entries: config.snapshot_every_entries,
            snapshot_bytes: 0,
            spare_bytes: 0,
            bytes_since_snapshot: 0,
            entries_since_snapshot: 0,
            position_bytes: 0,
            has_anchor: restored == Index::ZERO,
            is_turn_due: false,
            tokens: TOKENS_MAX,
        }
    }

    /// Adapts the interval to a snapshot of `bytes` bytes.
    pub(crate) fn set_snapshot_bytes(&mut self, config: &NodeConfig, bytes: u64) {
        self.snapshot_bytes = bytes;
        self.set_interval(config);
    }

    /// Adapts the interval to the usage of the log's disk. `None` counts as a disk without room.
    pub(crate) fn set_disk_usage(&mut self, config: &NodeConfig, disk: Option<DiskUsage>) {
        self.spare_bytes = disk.map_or(0, |disk| {
            let needed = config.disk_free_bytes_min.saturating_add(disk.data_bytes);
            disk.free_bytes.saturating_sub(needed)
        });
        self.set_interval(config);
    }

    /// Extends both intervals by the same factor, so that each entry counts as a minimum number of
    /// bytes, and snapshots write at most about as much as the log at any state size.
    fn set_interval(&mut self, config: &NodeConfig) {
        if config.snapshot_interval_grows {
            let unit = config.snapshot_every_bytes.max(SMALL_SNAPSHOT_BYTES);
            let factor = (self.snapshot_bytes / unit).max(self.default_factor(config));
            self.interval_bytes = config.snapshot_every_bytes.saturating_mul(factor);
            self.interval_entries = config.snapshot_every_entries.saturating_mul(factor);
        }
    }

    /// Returns the factor by which the default intervals grow into the spare disk space. Returns 1
    /// for other intervals.
    fn default_factor(&self, config: &NodeConfig) -> u64 {
        let default = NodeConfig::default();
        let unit = default.snapshot_every_bytes;
        if config.snapshot_every_bytes != unit
            || config.snapshot_every_entries != default.snapshot_every_entries
        {
            return 1;
        }
        let wanted = self.snapshot_bytes.div_ceil(unit / LOG_PER_SNAPSHOT);
        let factor = wanted.min(self.spare_bytes / SPARE_INTERVALS / unit).max(1);
        // Turns need equal intervals. Voters mostly agree on the three leading bits.
        let ignored_bits = factor.ilog2().saturating_sub(2);
        factor >> ignored_bits << ignored_bits
    }

    pub(crate) const fn bytes_since_snapshot(&self) -> u64 {
        self.bytes_since_snapshot
    }

    /// Returns whether `bytes` bytes in `entries` entries are at least an interval. Always `false`
    /// without automatic snapshots.
    #[inline]
    pub(crate) const fn fills_interval(&self, bytes: u64, entries: u64) -> bool {
        let by_entries = self.interval_entries > 0 && entries >= self.interval_entries;
        self.interval_bytes > 0 && (bytes >= self.interval_bytes || by_entries)
    }

    pub(crate) const fn is_due(&self) -> bool {
        self.is_turn_due || self.is_interval_full()
    }

    /// Returns whether a turn has made a snapshot due before the end of the interval.
    pub(crate) const fn is_due_early(&self) -> bool {
        self.is_turn_due && !self.is_interval_full()
    }

    const fn is_interval_full(&self) -> bool {
        self.fills_interval(self.bytes_since_snapshot, self.entries_since_snapshot)
    }

    /// Counts the next entry, which has `index` and `bytes` bytes.
    pub(crate) fn count(&mut self, index: Index, bytes: u64, rank: Option<Rank>) {
        self.bytes_since_snapshot += bytes;
        self.entries_since_snapshot += 1;
        self.position_bytes += bytes;
        if self.interval_bytes == 0 {
            return;
        }
        if rank.is_some_and(|rank| self.is_turn(index, bytes, rank)) {
            self.is_turn_due |= self.available_tokens() >= SNAPSHOT_TOKENS;
        }
        if self.is_anchor(index, bytes) {
            self.position_bytes = 0;
            self.has_anchor = true;
        }
    }

    /// Begins the next interval, because a snapshot is taken for any reason.
    pub(crate) fn begin_interval(&mut self) {
        let left = self.available_tokens().saturating_sub(SNAPSHOT_TOKENS);
        self.tokens = left.min(TOKENS_MAX);
        self.bytes_since_snapshot = 0;
        self.entries_since_snapshot = 0;
        self.is_turn_due = false;
    }

    /// Continues after the snapshot at `index`, which replaces entries that were not counted.
    pub(crate) fn skip_to(&mut self, index: Index) {
        self.bytes_since_snapshot = 0;
        self.entries_since_snapshot = 0;
        self.is_turn_due = false;
        self.position_bytes = 0;
        self.has_anchor = index == Index::ZERO;
    }

    /// Returns whether the entry that was just counted reaches a turn. Only the turns of the
    /// interval that fills faster apply.
    fn is_turn(&self, index: Index, bytes: u64, rank: Rank) -> bool {
        let bytes_offset = if self.has_anchor {
            rank.offset(self.interval_bytes)
        } else {
            rank.offset_without_anchor(self.interval_bytes)
        };
        let by_bytes =
            self.position_bytes.saturating_add(bytes_offset) % self.interval_bytes < bytes;
        let shifted_index = index.0.saturating_add(rank.offset(self.interval_entries));
        let by_entries = shifted_index.checked_rem(self.interval_entries) == Some(0);
        (by_bytes && self.bytes_share() >= self.entries_share())
            || (by_entries && self.entries_share() >= self.bytes_share())
    }

    /// Returns whether an entry is an anchor. An index with `k` trailing zeros stands for `2^k`
    /// entries of its size, so anchors are about equally many bytes apart for any size of entries.
    fn is_anchor(&self, index: Index, bytes: u64) -> bool {
        u128::from(bytes) << index.0.trailing_zeros()
            >= u128::from(self.interval_bytes) * u128::from(SLACK_INTERVALS)
    }

    fn available_tokens(&self) -> u64 {
        let earned = self.bytes_share().max(self.entries_share());
        self.tokens + earned + earned / SLACK_INTERVALS
    }

    fn bytes_share(&self) -> u64 {
        share(self.bytes_since_snapshot, self.interval_bytes)
    }

    fn entries_share(&self) -> u64 {
        share(self.entries_since_snapshot, self.interval_entries)
    }
}

/// Returns the part of `interval` that `amount` fills, in tokens. A disabled interval never fills.
fn share(amount: u64, interval: u64) -> u64 {
    let tokens = (u128::from(amount) * u128::from(SNAPSHOT_TOKENS)).checked_div(interval.into());
    tokens.map_or(0, |tokens| tokens.min(TOKENS_MAX.into()) as u64)
}

#[cfg(test)]
mod tests;
