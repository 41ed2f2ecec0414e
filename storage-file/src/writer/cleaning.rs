//! Frees the old segments of a log that groups share. One idle group would keep a segment, and all later ones, for ever.
//!
//! A group with few entries has them *copied forward*: put again, at the same indices, at the end of the same log. So there is no second
//! queue, whose order a crash could confuse with that of the first. A group with more is asked to take a snapshot.

use consensus_api::mutation::mutated;
use consensus_api::{Batch, Op, StorageError};

use super::{ENDING_PART, Writer};
use crate::operation::LogId;
use crate::reader::read_extent;
use crate::shared::lock;

/// A log with more bytes is never small.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// All small logs together take at most this fraction of the segments. That bounds how much more is written than was submitted.
const SMALL_PART: u64 = 16;
/// The most bytes in one step. Submitted batches wait for no more than that.
const STEP_BYTES_MAX: u64 = 1 << 20;

/// What is left to do about old segments.
#[derive(Default)]
pub(super) struct Cleaning {
    /// A segment was begun since the last plan.
    pub(super) is_due: bool,
    /// The segments before this one are to be freed.
    before: u64,
    /// The logs whose entries in them are still to be copied.
    logs: Vec<LogId>,
}

impl Writer {
    /// Fills the write group, which must be done, with the next old entries, if any are to be copied. Returns whether it did.
    pub(crate) fn copy_forward(&mut self) -> Result<bool, StorageError> {
        if std::mem::take(&mut self.cleaning.is_due) {
            self.plan_cleaning();
        }
        if self.cleaning.logs.is_empty() || self.is_full() {
            return Ok(false);
        }
        self.group.clear();
        // The end of a segment is left to the groups: a copy that waited for room would hold up their compactions.
        let room = (self.capacity - self.end).saturating_sub(self.segment_bytes / ENDING_PART) / 2;
        let mut copied = 0;
        while let Some(id) = self.cleaning.logs.last().copied()
            && copied < STEP_BYTES_MAX
        {
            let logs = self.shared.logs();
            let old =
                logs.get(id).map(|log| log.extents.before(self.cleaning.before, STEP_BYTES_MAX - copied));
            drop(logs);
            let mut old = old.unwrap_or_default();
            let count = old.len();
            let fits = old.iter().take_while(|extent| {
                copied += u64::from(extent.bytes);
                copied <= room
            });
            old.truncate(fits.count());
            let mut batch = Batch::new();
            for extent in &old {
                read_extent(&*self.folder, extent)?.into_iter().for_each(|entry| batch.push(Op::Put(entry)));
            }
            if !batch.is_empty() {
                let log_op = id.selection().filter(|_| !mutated("file/copied-to-group-0"));
                self.group.push(self.last_written, log_op, &batch, self.segment.seed);
                self.has_compacted = true;
            }
            if old.len() < count {
                break;
            }
            if copied < STEP_BYTES_MAX {
                self.cleaning.logs.pop();
            }
        }
        Ok(!self.group.is_done())
    }

    /// Decides for each log with entries in a segment too many whether they are copied, or whether it is asked to take a snapshot.
    fn plan_cleaning(&mut self) {
        let (newest, segments_max) = (self.segment.header.seq, self.shared_segments_max);
        let count = lock(&self.segments).len() as u64;
        let logs = self.shared.logs();
        self.cleaning.logs.clear();
        if count <= segments_max || !logs.is_shared() {
            return;
        }
        let before = newest + 1 - segments_max;
        let (groups, live_bytes) =
            logs.iter().fold((0, 0), |(groups, bytes), (_, log)| (groups + 1, bytes + log.extents.bytes()));
        let small_bytes = SMALL_BYTES_MAX.min(segments_max * self.segment_bytes / SMALL_PART / groups);
        // A group may be unable to take a snapshot, or not run at all. Copying is worth it while most of the log is dead.
        let copies_all =
            count > segments_max + segments_max / 2 && live_bytes <= count * self.segment_bytes / 2;
        let mut overdue = Vec::new();
        for (id, log) in logs.iter().filter(|(_, log)| !log.extents.before(before, 1).is_empty()) {
            let is_small = log.extents.bytes() <= small_bytes;
            if is_small || copies_all {
                self.cleaning.logs.push(id);
            }
            if !is_small {
                overdue.push(id.group);
            }
        }
        drop(logs);
        self.cleaning.before = before;
        self.shared.set_overdue(overdue);
    }
}
