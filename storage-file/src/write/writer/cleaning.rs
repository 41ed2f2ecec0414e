//! Log cleaning for a log that several groups share. Without it, one idle group would pin a
//! segment, and all later segments, forever.
//!
//! A group with few entries has them *copied forward*: appended again to the same log, with the
//! same indices. There is no second log whose order relative to the first could be lost in a crash.
//! A group with more entries is asked to take a snapshot.

use quorate_consensus_api::{Batch, Index, Op, StorageError};
use quorate_mutation::mutated;

use super::Writer;
use crate::format::operation::LogId;
use crate::reader::read_extent;

/// Maximum size in bytes of a small log, whose entries are copied forward.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// All small logs together take at most `1 / SMALL_DIVISOR` of the allowed segments, which bounds
/// write amplification.
const SMALL_DIVISOR: u64 = 16;
/// Maximum bytes copied in one step, except for a single large entry. Bounds the delay of submitted
/// batches.
const STEP_BYTES_MAX: u64 = 1 << 20;
/// One step copies at most `1 / STEP_DIVISOR` of a small segment.
const STEP_DIVISOR: u64 = 8;

/// Plan and progress of log cleaning.
#[derive(Default)]
pub(super) struct Cleaning {
    /// True if the last plan was made in the current segment.
    pub(super) is_planned: bool,
    /// Oldest needed segment at the time of the last plan, if the disk was full then.
    planned_when_full: Option<u64>,
    /// Segments before this number are to be freed.
    free_before: u64,
    /// Logs whose entries in those segments still have to be copied, each with the last index
    /// copied so far.
    logs: Vec<(LogId, Index)>,
    /// True if the write group holds copied entries.
    is_copying: bool,
    /// Number of segments that copies have started since large logs were last copied.
    segments_of_copies: u64,
}

impl Writer {
    /// Makes the next step replan if the disk is full. Normally a new segment triggers planning,
    /// but a full disk gets no new segment.
    pub(crate) fn plan_again_if_full(&mut self) {
        if self.is_full() && self.cleaning.logs.is_empty() {
            self.cleaning.planned_when_full = None;
        }
    }

    /// Fills the write group with the next entries to copy forward. The group must be completely
    /// written. Returns whether there is anything to write.
    pub(crate) fn copy_forward(&mut self) -> Result<bool, StorageError> {
        let when_full = self.is_full().then(|| self.oldest_needed());
        if !self.cleaning.is_planned || when_full != self.cleaning.planned_when_full {
            self.cleaning.is_planned = true;
            self.cleaning.planned_when_full = when_full;
            self.plan_cleaning(when_full.is_some());
        }
        // Reading a damaged entry would fail the log. The groups compact their entries in the
        // damaged segments instead.
        if self.shared.damage.newest_segment().is_some() {
            self.cleaning.logs.clear();
        }
        if self.cleaning.logs.is_empty() {
            return Ok(false);
        }
        self.group.clear();
        let mut bytes_left = STEP_BYTES_MAX.min(self.segment_bytes / STEP_DIVISOR);
        while bytes_left > 0
            && let Some((id, mut copied)) = self.cleaning.logs.pop()
        {
            let old = self.shared.logs().get(id).map(|log| {
                log.extents
                    .in_segments_before(self.cleaning.free_before, copied, bytes_left)
            });
            let mut batch = Batch::new();
            for extent in old.unwrap_or_default() {
                bytes_left = bytes_left.saturating_sub(extent.bytes.into());
                copied = extent.last;
                for entry in read_extent(&*self.directory, &extent)? {
                    batch.push(Op::Put(entry));
                }
            }
            if !batch.is_empty() {
                let mut log_op = id.selection();
                if mutated("file/copied-to-group-0") {
                    log_op = None;
                }
                self.group
                    .push(self.last_written, log_op, &batch, self.segment.seed);
            }
            if bytes_left == 0 {
                self.cleaning.logs.push((id, copied));
            }
        }
        self.cleaning.is_copying = !self.group.is_done();
        Ok(self.cleaning.is_copying)
    }

    /// Finishes a copy step. Called after the write group was written as far as disk space allowed.
    pub(super) fn end_copying(&mut self) {
        if !std::mem::take(&mut self.cleaning.is_copying) {
            return;
        }
        self.has_compacted = true;
        // A segment that copies have started must not trigger more copies, or copying might never
        // end.
        let has_started_segment = !std::mem::replace(&mut self.cleaning.is_planned, true);
        self.cleaning.segments_of_copies += u64::from(has_started_segment);
        if mutated("file/copy-waits-for-space") {
            return;
        }
        if !self.group.is_done() {
            // Abandon the copy: waiting for space would block the compactions that free space.
            self.group.clear();
            self.cleaning.logs.clear();
            self.spare.set_segment_lacks_space(false);
        }
    }

    /// Decides for each log with entries in an excess segment whether to copy the entries or to
    /// request a snapshot. On a full disk the oldest segment is excess, because its file can be
    /// recycled as the next segment.
    fn plan_cleaning(&mut self, is_full: bool) {
        let oldest = self.oldest_needed();
        let newest = self.segment.header.seq;
        let count = newest + 1 - oldest;
        let segments_max = self.shared_segments_max;
        let free_before = if is_full {
            newest.min(oldest + 1)
        } else {
            (newest + 1).saturating_sub(segments_max)
        };
        let logs = self.shared.logs();
        self.cleaning.logs.clear();
        if free_before <= oldest || !logs.is_shared() {
            self.cleaning.segments_of_copies = 0;
            return;
        }
        let mut groups: u64 = 0;
        let mut live_bytes: u64 = 0;
        let mut old_bytes: u64 = 0;
        // The logs with entries in the excess segments, each with the size of all its live entries.
        let mut old = Vec::new();
        for (id, log) in logs.iter() {
            let bytes = log.extents.bytes_before(free_before);
            groups += 1;
            live_bytes += log.extents.bytes();
            old_bytes += bytes;
            if bytes > 0 {
                old.push((id, log.extents.bytes()));
            }
        }
        drop(logs);
        // A group may be unable to take a snapshot, or may not be running. Copying large logs pays
        // off while most of the log is dead.
        let copies_all = if is_full {
            old_bytes <= (self.capacity - self.end) / 2
        } else {
            // Live entries may pack badly into segments. Wait until at least as much was submitted
            // as the last copies took.
            let count_max = segments_max + segments_max / 2 + 2 * self.cleaning.segments_of_copies;
            count > count_max && live_bytes <= count * self.segment_bytes / 2
        };
        let small_bytes = if is_full && !copies_all {
            0 // a partial copy would free nothing, and take the space that votes and compactions need
        } else {
            SMALL_BYTES_MAX.min(segments_max * self.segment_bytes / SMALL_DIVISOR / groups)
        };
        let copied = old
            .iter()
            .filter(|(_, bytes)| copies_all || *bytes <= small_bytes);
        self.cleaning
            .logs
            .extend(copied.map(|(id, _)| (*id, Index::ZERO)));
        self.cleaning.free_before = free_before;
        let overdue = old.iter().filter(|(_, bytes)| *bytes > small_bytes);
        let overdue: Vec<_> = overdue.map(|(id, _)| id.group).collect();
        if copies_all || overdue.is_empty() {
            self.cleaning.segments_of_copies = 0;
        }
        self.shared.set_overdue(overdue);
    }
}
