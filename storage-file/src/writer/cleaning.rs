//! Frees the old segments of a log that groups share. One idle group would keep a segment, and all later ones, for ever.
//!
//! A group with few entries has them *copied forward*: put again, at the same indices, at the end of the same log. So there is no second
//! queue, whose order a crash could confuse with that of the first. A group with more is asked to take a snapshot.

use consensus_api::mutation::mutated;
use consensus_api::{Batch, Index, Op, StorageError};

use super::Writer;
use crate::operation::LogId;
use crate::reader::read_extent;

/// A log with more bytes is never small.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// All small logs together take at most this fraction of the segments. That bounds how much more is written than was submitted.
const SMALL_PART: u64 = 16;
/// The most bytes in one step, but for one large entry. Submitted batches wait for no more than that.
const STEP_BYTES_MAX: u64 = 1 << 20;
/// A step takes at most this fraction of a short segment.
const STEP_PART: u64 = 8;

/// What is left to do about old segments.
#[derive(Default)]
pub(super) struct Cleaning {
    /// Whether the last plan was made in the current segment.
    pub(super) is_planned: bool,
    /// While the disk is full: the oldest needed segment when the last plan was made.
    planned_when_full: Option<u64>,
    /// The segments before this one are to be freed.
    before: u64,
    /// The logs whose entries in them are still to be copied, each with the last one that was.
    logs: Vec<(LogId, Index)>,
    /// Whether the write group holds copies.
    is_copying: bool,
    /// How many segments copies have begun since large logs were last taken on.
    segments_of_copies: u64,
}

impl Writer {
    /// Has the next step plan anew, if the disk is full: no new segment would lead to that.
    pub(crate) fn plan_again_if_full(&mut self) {
        if self.is_full() && self.cleaning.logs.is_empty() {
            self.cleaning.planned_when_full = None;
        }
    }

    /// Fills the write group, which must be done, with the next old entries, if any are to be copied. Returns whether it did.
    pub(crate) fn copy_forward(&mut self) -> Result<bool, StorageError> {
        let when_full = self.is_full().then(|| self.oldest_needed());
        if !self.cleaning.is_planned || when_full != self.cleaning.planned_when_full {
            (self.cleaning.is_planned, self.cleaning.planned_when_full) = (true, when_full);
            self.plan_cleaning(when_full.is_some());
        }
        if self.cleaning.logs.is_empty() {
            return Ok(false);
        }
        self.group.clear();
        let mut left = STEP_BYTES_MAX.min(self.segment_bytes / STEP_PART);
        while left > 0
            && let Some((id, mut copied)) = self.cleaning.logs.pop()
        {
            let old =
                self.shared.logs().get(id).map(|log| log.extents.before(self.cleaning.before, copied, left));
            let mut batch = Batch::new();
            for extent in old.unwrap_or_default() {
                (left, copied) = (left.saturating_sub(extent.bytes.into()), extent.last);
                read_extent(&*self.folder, &extent)?.into_iter().for_each(|entry| batch.push(Op::Put(entry)));
            }
            if !batch.is_empty() {
                let mut log_op = id.selection();
                if mutated("file/copied-to-group-0") {
                    log_op = None;
                }
                self.group.push(self.last_written, log_op, &batch, self.segment.seed);
            }
            if left == 0 {
                self.cleaning.logs.push((id, copied));
            }
        }
        self.cleaning.is_copying = !self.group.is_done();
        Ok(self.cleaning.is_copying)
    }

    /// Called once as much of the write group is written as had room.
    pub(super) fn end_copying(&mut self) {
        if !std::mem::take(&mut self.cleaning.is_copying) {
            return;
        }
        self.has_compacted = true;
        // A segment that copies have begun is no reason for more copies: that might never end.
        let has_begun_one = !std::mem::replace(&mut self.cleaning.is_planned, true);
        self.cleaning.segments_of_copies += u64::from(has_begun_one);
        if mutated("file/copy-waits-for-room") {
            return;
        }
        if !self.group.is_done() {
            // A copy that waited for room would hold up the compactions that make some.
            self.group.clear();
            self.cleaning.logs.clear();
            self.spare.set_lacking(false);
        }
    }

    /// Decides for each log with entries in a segment too many whether they are copied, or whether it is asked to take a snapshot. On a
    /// full disk the oldest segment is one too many: its file becomes the next.
    fn plan_cleaning(&mut self, is_full: bool) {
        let (oldest, newest) = (self.oldest_needed(), self.segment.header.seq);
        let (count, segments_max) = (newest + 1 - oldest, self.shared_segments_max);
        let before = if is_full { newest.min(oldest + 1) } else { (newest + 1).saturating_sub(segments_max) };
        let logs = self.shared.logs();
        self.cleaning.logs.clear();
        if before <= oldest || !logs.is_shared() {
            self.cleaning.segments_of_copies = 0;
            return;
        }
        let (mut groups, mut live_bytes, mut old_bytes) = (0, 0, 0);
        let mut old = Vec::new();
        for (id, log) in logs.iter() {
            let bytes = log.extents.bytes_before(before);
            (groups, live_bytes, old_bytes) =
                (groups + 1, live_bytes + log.extents.bytes(), old_bytes + bytes);
            old.extend((bytes > 0).then_some((id, log.extents.bytes())));
        }
        drop(logs);
        // A group may be unable to take a snapshot, or not run at all. Copying is worth it while most of the log is dead.
        let copies_all = if is_full {
            old_bytes <= (self.capacity - self.end) / 2
        } else {
            // Live entries may fill segments badly. So at least as much must be submitted again as the last copies took.
            let count_max = segments_max + segments_max / 2 + 2 * self.cleaning.segments_of_copies;
            count > count_max && live_bytes <= count * self.segment_bytes / 2
        };
        let small_bytes = if is_full && !copies_all {
            0 // copies of some would free nothing, and take the room that votes and compactions need
        } else {
            SMALL_BYTES_MAX.min(segments_max * self.segment_bytes / SMALL_PART / groups)
        };
        let copied = old.iter().filter(|(_, bytes)| copies_all || *bytes <= small_bytes);
        self.cleaning.logs.extend(copied.map(|(id, _)| (*id, Index::ZERO)));
        self.cleaning.before = before;
        let overdue = old.iter().filter(|(_, bytes)| *bytes > small_bytes);
        let overdue: Vec<_> = overdue.map(|(id, _)| id.group).collect();
        if copies_all || overdue.is_empty() {
            self.cleaning.segments_of_copies = 0;
        }
        self.shared.set_overdue(overdue);
    }
}
