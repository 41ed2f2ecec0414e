//! [`History`]: retains the log for `keep_duration`, and for `keep_bytes` across restarts.
//!
//! A node learns the size and the time of an entry when it dispatches the entry to the state
//! machine. So after a start, it knows nothing about the entries behind its snapshot. If a
//! compaction depends on those entries, the node first *measures* them: it reads them once, in the
//! background. A start itself reads nothing, and the storage needs no support.

use quorate_consensus_api::{Entry, Index, LogSummary, LogTime, SnapshotMark, StorageError};

use crate::apply::Apply;
use crate::apply::log_offsets::LogOffsets;
use crate::apply::log_times::LogTimes;
use crate::apply::retention::NO_INDEX;
use crate::config::NodeConfig;
use crate::context::Context;
use crate::context::outputs::{Action, Load, LoadPurpose};
use crate::log::LogState;
use crate::log_time::LogClock;

/// Bytes of entries that a measurement reads at once.
const READ_BYTES: usize = 1 << 20;

/// The times of the entries in the log, and the sizes of the entries from before the start.
#[derive(Debug)]
pub(crate) struct History {
    /// The times of the entries that were dispatched since the start.
    pub(super) times: LogTimes,
    /// The index of the snapshot that the node has started with.
    start: Index,
    /// The entries up to `start`, while the log has any of them.
    earlier: Option<Box<EarlierEntries>>,
    /// The newest snapshot, if a measurement or a lack of space may free entries behind it.
    pub(super) held_behind: Option<SnapshotMark>,
    /// Whether the last health check has found the log's disk nearly full.
    pub(super) is_disk_low: bool,
    /// The indexes of the storage's bases, as of the start or of the last snapshot.
    pub(super) bases: Vec<Index>,
}

/// The measurement of the entries behind the snapshot that the node has started with.
#[derive(Debug)]
struct EarlierEntries {
    /// The first entry that is not measured.
    next: Index,
    is_reading: bool,
    /// The size of the measured entries in bytes.
    bytes: u64,
    offsets: LogOffsets,
    times: LogTimes,
}

impl History {
    /// Returns the history of the log `summary`, whose node starts with the snapshot at `start`.
    pub(crate) fn recover(config: &NodeConfig, summary: &LogSummary, start: Index) -> Self {
        let earlier = (summary.compacted < start).then(|| {
            Box::new(EarlierEntries {
                next: summary.compacted.next(),
                is_reading: false,
                bytes: 0,
                offsets: LogOffsets::for_keep_bytes(config.keep_bytes, config.keep_bytes),
                times: LogTimes::new(config.keep_duration),
            })
        });
        // A node that starts on a full disk may be unable to take another snapshot.
        let held_behind = if earlier.is_some() {
            summary.snapshot.clone().filter(|mark| mark.index == start)
        } else {
            None
        };
        Self {
            times: LogTimes::new(config.keep_duration),
            start,
            earlier,
            held_behind,
            is_disk_low: false,
            bases: Vec::new(),
        }
    }

    /// Returns whether the disk has no room for more than `keep_bytes`.
    #[inline]
    pub(super) fn lacks_space<M>(&self, log: &LogState<M>) -> bool {
        self.is_disk_low || log.disk_space.is_full()
    }

    /// Returns whether `load` belongs to the measurement. The state machine reads only entries
    /// after the snapshot that it has started with.
    pub(super) fn is_measuring(&self, load: &Load) -> bool {
        load.purpose == LoadPurpose::Apply && load.range.start <= self.start
    }

    /// Returns the first index to retain, so that the log keeps `earlier_bytes` of the entries from
    /// before the start, and `keep_duration` as of `now`, if that is given. Retains everything
    /// until the entries that the result depends on are measured.
    fn keep_from(
        &mut self,
        earlier_bytes: u64,
        now: Option<LogTime>,
        compacted: Index,
        cx: &mut Context,
    ) -> Index {
        let by_time = now.map_or(Some(NO_INDEX), |now| self.times.expired_before(now));
        let is_needed = earlier_bytes > 0 || by_time.is_none();
        self.earlier.take_if(|_| self.start <= compacted);
        let Some(earlier) = self.earlier.as_mut().filter(|_| is_needed) else {
            return by_time.unwrap_or(Index::ZERO);
        };
        if earlier.next <= self.start {
            earlier.read_upto(self.start, compacted, cx);
            return Index::ZERO;
        }
        let by_time = by_time
            .or_else(|| earlier.times.expired_before(now?))
            .unwrap_or(Index::ZERO);
        if earlier_bytes == 0 {
            return by_time;
        }
        by_time.min(earlier.offsets.back_from(self.start, earlier_bytes))
    }
}

impl EarlierEntries {
    /// Requests the next entries up to `last`, unless a read is in flight.
    fn read_upto(&mut self, last: Index, compacted: Index, cx: &mut Context) {
        if !std::mem::replace(&mut self.is_reading, true) {
            cx.actions.push(Action::Load(Load {
                purpose: LoadPurpose::Apply,
                range: self.next.max(compacted.next())..last.next(),
                bytes_max: READ_BYTES,
                epoch: 0, // committed entries are never truncated
            }));
        }
    }

    fn record(&mut self, entry: &Entry) {
        self.bytes += entry.record_len() as u64;
        self.offsets.record(entry.index, self.bytes);
        self.times.record(entry.index, entry.time);
        self.next = entry.index.next();
    }
}

impl Apply {
    /// Returns whether `load` belongs to the measurement.
    pub(crate) fn is_measuring(&self, load: &Load) -> bool {
        self.history.is_measuring(load)
    }

    /// Returns the first index that `keep_duration` retains, or that `keep_bytes` retains of the
    /// entries from before the start.
    pub(super) fn history_from<M>(
        &mut self,
        log: &LogState<M>,
        log_clock: &LogClock,
        cx: &mut Context,
    ) -> Index {
        let history = &mut self.history;
        let now = if history.lacks_space(log) || cx.config.keep_duration.is_zero() {
            None
        } else {
            let log_time = log_clock.log_time(cx.now).unwrap_or_default();
            Some(log_time.max(history.times.newest()))
        };
        let earlier_bytes = self.queue.bytes_to_keep_before_start();
        history.keep_from(earlier_bytes, now, log.compacted(), cx)
    }

    /// Measures the entries that a read has returned, and continues the measurement. After an
    /// error, the next snapshot continues it.
    #[cold]
    pub(crate) fn measure(
        &mut self,
        entries: Result<Vec<Entry>, StorageError>,
        compacted: Index,
        cx: &mut Context,
    ) {
        let History { start, earlier, .. } = &mut self.history;
        let Some(earlier) = earlier.as_mut().filter(|_| compacted < *start) else {
            return self.compact_again();
        };
        earlier.is_reading = false;
        let entries = match entries {
            Ok(entries) => entries,
            Err(error) => {
                return cx.warn(format!(
                    "the log retains old entries, because it cannot read their sizes: {error}"
                ));
            }
        };
        for entry in &entries {
            earlier.record(entry);
        }
        if entries.is_empty() || earlier.next > *start {
            earlier.next = start.next();
            self.compact_again();
        } else {
            earlier.read_upto(*start, compacted, cx);
        }
    }

    /// Records whether a health check has found the log's disk nearly full.
    pub(crate) fn set_disk_low(&mut self, is_low: bool, cx: &mut Context) {
        let was_low = std::mem::replace(&mut self.history.is_disk_low, is_low);
        if is_low && !was_low {
            self.free_history(cx);
        }
    }

    /// Frees the entries that only `keep_duration` or a base retains, because the disk lacks space.
    #[cold]
    pub(crate) fn free_history(&mut self, cx: &mut Context) {
        if self.history.held_behind.is_none() {
            return;
        }
        let has_duration = !cx.config.keep_duration.is_zero();
        if has_duration {
            cx.warn(
                "the disk is nearly full, so the log ignores keep_duration; free space or enlarge the disk".to_owned(),
            );
        }
        if has_duration || !self.history.bases.is_empty() {
            self.compact_again();
        }
    }

    /// Records that the log has kept its entries behind the snapshot `mark` of the start.
    pub(crate) fn hold_behind(&mut self, mark: SnapshotMark) {
        self.history.held_behind = Some(mark);
    }

    /// Schedules another compaction behind the newest snapshot.
    pub(super) fn compact_again(&mut self) {
        if let Some(mark) = self.history.held_behind.take() {
            self.retention.retained_behind = Some(mark);
        }
    }
}
