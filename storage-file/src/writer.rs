//! The writer: the only code that writes to the log. It writes groups of batches, each with one write and one sync.

mod cleaning;
mod marks;
mod start;
mod turnover;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use consensus_api::mutation::mutated;
use consensus_api::{Op, StorageError, StoreId, WriteSeq};

use crate::batch::{self, BatchHeader, BatchPosition, PAGE_BYTES, Section};
use crate::disk::{File, Folder, is_full};
use crate::io_thread::IoThread;
use crate::operation::LogOp;
use crate::parts::Part;
use crate::recycled::Recycled;
use crate::segment::Segment;
use crate::shared::Shared;
use crate::spare::Spare;
use crate::write_group::{Encoded, WriteGroup};
use cleaning::Cleaning;
pub(crate) use marks::Mark;
pub(crate) use start::{Found, Resources};
use turnover::Seal;
pub(crate) use turnover::create_first;

/// Reserved at the end of a segment for one batch without operations, which records that the segment was extended.
const MARK_BYTES: u64 = batch::HEADER_BYTES as u64;
/// The size of an extension when the next segment is not ready.
const EXTENSION_BYTES: u64 = 1 << 20;
/// Reserved in a segment for hard state and compactions; at most an eighth of a small segment.
const KEPT_BYTES: u64 = 64 << 10;
/// The shortest segment during which its successor is filled gradually. A single write takes at most a quarter of it.
const PACED_BYTES_MIN: u64 = 16 << 20;
/// A segment nears its end when less than this fraction is free: as much as may still be under way when the log reports it.
const ENDING_PART: u64 = 4;

/// The largest age at which a copy of the folder, restored after the process was killed, may go undetected.
const COPIES_PASS_FOR: Duration = Duration::from_secs(10);

/// The end of the log.
pub(crate) struct Writer {
    folder: Arc<dyn Folder>,
    store: StoreId,
    shared: Arc<Shared>,
    background: IoThread,
    recycled: Arc<Recycled>,
    spare: Spare,
    /// Until then the spare is filled only at the log's pace: the syncs of a start and of an election would wait for its zeros.
    starts_until: Option<Instant>,
    segment_bytes: u64,
    shared_segments_max: u64,
    cleaning: Cleaning,
    /// The number of the last submitted batch that was written.
    last_written: WriteSeq,
    /// The segments on disk, oldest first; the last is the current one.
    segments: Arc<Mutex<VecDeque<Arc<Segment>>>>,
    segment: Arc<Segment>,
    file: Arc<dyn File>,
    /// The durable length of that file. Nothing is written beyond it.
    capacity: u64,
    /// Whether the current segment holds only its head.
    is_fresh: bool,
    end: u64,
    /// The batches to write now.
    group: WriteGroup,
    /// The part of the group's bytes that has its position but is not written yet: it ends at `end`.
    run: Range<usize>,
    /// The writer's own batches that are not written yet; they precede `run`.
    buffer: Vec<u8>,
    /// The position of each batch in the current group that has operations.
    placed: Vec<(u64, Arc<Segment>)>,
    /// The number of batches in the group that have their position and are being written; 0 if none are.
    staged: usize,
    /// Whether there was no space to write positioned batches: some file systems need new space even to overwrite. They are written
    /// before anything else.
    lacks_room: bool,
    next_batch: u64,
    durable_batch: u64,
    prev_checksum: u32,
    /// The time of the last sync, unless something on disk already records it.
    unmarked_since: Option<Instant>,
    /// Whether entries were compacted since the last [`free_compacted`](Self::free_compacted).
    has_compacted: bool,
    /// The segment in which the current or next group begins.
    group_began_in: u64,
    /// The oldest segment that new batches state as needed.
    oldest_claimed: u64,
    /// Segments before this one can be removed once a batch that says so is synced.
    removable: Option<u64>,
    /// The previous segment, to be sealed once the current one is synced.
    unsealed: Option<Seal>,
    copy_guard_renewed_at: Instant,
}

impl Writer {
    /// The batches for the next [`write`](Self::write).
    pub(crate) const fn group(&mut self) -> &mut WriteGroup {
        &mut self.group
    }

    /// Writes the group with one write and one sync, unless it continues in another segment. Stops early if the disk is full; the rest
    /// stays in the group. Returns the highest durable write, if that is news.
    pub(crate) fn write(&mut self) -> Result<Option<WriteSeq>, StorageError> {
        let first = self.group.written();
        if self.staged == 0 {
            self.placed.clear();
            self.staged = first;
            self.stage_group()?;
        }
        if !self.flush()? {
            return Ok(None);
        }
        let end = std::mem::take(&mut self.staged);
        self.group.set_written(end);
        let last = self.group.batches()[first..end].last().map(|batch| batch.seq);
        // Batches without operations need no sync.
        let durable = if self.placed.is_empty() || self.sync()? { last } else { None };
        self.last_written = last.unwrap_or(self.last_written);
        self.index(first..end);
        self.end_copying();
        self.spare.fill(self.wanted_of_next());
        self.shared.set_ending(self.capacity - self.end < self.segment_bytes / ENDING_PART);
        self.group_began_in = self.segment.header.seq;
        Ok(durable)
    }

    /// Assigns positions to the batches of the group, as far as there is space.
    fn stage_group(&mut self) -> Result<(), StorageError> {
        while let Some(batch) = self.group.batches().get(self.staged).copied() {
            if !batch.is_empty() && !self.stage(self.staged, &batch)? {
                break;
            }
            self.staged += 1;
        }
        if !self.lacks_room {
            self.fill_sector();
        }
        Ok(())
    }

    /// Makes the written batches visible to readers.
    fn index(&mut self, written: Range<usize>) {
        let (mut logs, mut has_freed) = (self.shared.logs(), false);
        let batches = self.group.batches()[written].iter().filter(|batch| !batch.is_empty());
        for (batch, (body_at, segment)) in batches.zip(self.placed.drain(..)) {
            let parts = self.group.parts(batch);
            logs.index(parts, body_at, &segment);
            let frees =
                |part| matches!(part, &(Part::Other(Op::Compact { .. }) | Part::Log(LogOp::Remove { .. })));
            has_freed |= parts.iter().any(frees);
        }
        drop(logs);
        if has_freed {
            self.has_compacted = true;
            self.plan_again_if_full();
        }
    }

    /// Assigns a position to a batch of the group. `false` if there is no space.
    fn stage(&mut self, number: usize, batch: &Encoded) -> Result<bool, StorageError> {
        let bytes = (batch.end - batch.start) as u64;
        let holds_entries = self.group.parts(batch).iter().any(Part::has_entries);
        let kept = if holds_entries { self.kept_bytes() } else { 0 };
        if !self.make_room(bytes + kept)? {
            return Ok(false);
        }
        self.shared.logs().summarize(self.group.parts(batch));
        self.is_fresh = false;
        let position = self.position(false);
        let checksum = self.group.seal(number, &position);
        if self.run.is_empty() {
            self.run = batch.start..batch.start;
        }
        assert_eq!(self.run.end, batch.start, "the bytes of one write are contiguous");
        self.run.end = batch.end;
        self.placed.push((position.offset + batch::HEADER_BYTES as u64, self.segment.clone()));
        self.advance(bytes, checksum);
        Ok(true)
    }

    /// Makes room for this many bytes: here, in the next segment if it is ready, or by extending this one. `false` if the disk is full.
    fn make_room(&mut self, bytes: u64) -> Result<bool, StorageError> {
        if self.fits(bytes) {
            return Ok(true);
        }
        if !self.is_fresh && self.spare.is_ready() {
            if !self.sync()? {
                return Ok(false);
            }
            if let Some(file) = self.spare.take()? {
                self.move_on(file, self.next_batch - 1)?;
            }
        }
        Ok(self.fits(bytes) || self.extend(bytes)?)
    }

    /// The part of this segment that entries must leave free.
    fn kept_bytes(&self) -> u64 {
        KEPT_BYTES.min(self.segment_bytes / 8)
    }

    const fn fits(&self, bytes: u64) -> bool {
        self.end + bytes + MARK_BYTES <= self.capacity
    }

    /// Extends the segment durably, and records that at its former end: if recovery finds the file shorter, it was truncated. `false` if
    /// the disk is full.
    fn extend(&mut self, bytes: u64) -> Result<bool, StorageError> {
        if !self.flush()? {
            return Ok(false);
        }
        let (file, path) = (&self.file, &self.segment.path);
        let wanted = self.end + bytes + 2 * MARK_BYTES;
        let step = EXTENSION_BYTES.min(self.segment_bytes);
        let capacity = wanted.max(self.capacity + step).next_multiple_of(PAGE_BYTES);
        let zeros = vec![0; EXTENSION_BYTES.min(capacity - self.capacity) as usize];
        let mut filled = self.capacity;
        while filled < capacity {
            let bytes = (zeros.len() as u64).min(capacity - filled);
            match file.fill_at(&zeros[..bytes as usize], filled) {
                Err(error) if is_full(&error) => {
                    // No data was written yet. If this fails, the file is only longer than necessary.
                    drop(file.set_size(self.capacity));
                    self.spare.set_lacking(true);
                    return Ok(false);
                }
                written => written.map_err(StorageError::io("cannot extend", path))?,
            }
            filled += bytes;
        }
        file.sync().map_err(StorageError::io("cannot sync", path))?;
        self.capacity = capacity;
        self.spare.set_lacking(false);
        self.request_room();
        self.encode(&[], 0, false);
        Ok(true)
    }

    /// Encodes a batch of the writer's own.
    fn encode(&mut self, sections: &[Section], padding: usize, is_end: bool) {
        assert!(self.run.is_empty(), "what is written is written in order");
        let before = self.buffer.len();
        let checksum = batch::encode(sections, padding, &self.position(is_end), &mut self.buffer);
        self.advance((self.buffer.len() - before) as u64, checksum);
    }

    fn position(&self, is_end: bool) -> BatchPosition {
        let needed = self.segment.header.seq - self.oldest_claimed;
        let header = BatchHeader {
            seq: self.next_batch,
            durable_seq: self.durable_batch,
            prev_checksum: self.prev_checksum,
            file_pages: u32::try_from(self.capacity / PAGE_BYTES).unwrap_or(u32::MAX),
            reach: u32::try_from(needed + 1).unwrap_or(0),
            is_end,
            ..BatchHeader::default()
        };
        BatchPosition { seed: self.segment.seed, offset: self.end, header }
    }

    /// Records that a batch of this length has its position.
    fn advance(&mut self, bytes: u64, checksum: u32) {
        self.prev_checksum = checksum;
        self.end += bytes;
        self.next_batch += 1;
        assert!(self.end <= self.capacity, "what is written lies within what is durably there");
    }

    /// Writes all positioned batches. `false` if there is no space: then it must be retried before anything else is written. The retry is
    /// safe, because it writes the same bytes to the same offset.
    fn flush(&mut self) -> Result<bool, StorageError> {
        let offset = self.end - (self.buffer.len() + self.run.len()) as u64;
        let ends = (self.buffer.len(), self.run.end);
        self.fill_page(offset);
        let written = self.write_pieces(offset);
        if written.as_ref().is_err_and(is_full) {
            self.buffer.truncate(ends.0);
            self.run.end = ends.1;
            self.lacks_room = true;
            self.spare.set_lacking(true);
            return Ok(false);
        }
        written.map_err(StorageError::io("cannot write to", &self.segment.path))?;
        self.buffer.clear();
        self.run = 0..0;
        if std::mem::take(&mut self.lacks_room) {
            self.spare.set_lacking(false);
        }
        Ok(true)
    }

    fn write_pieces(&self, mut offset: u64) -> io::Result<()> {
        let run = &self.group.bytes()[self.run.clone()];
        for piece in [&self.buffer[..], run].into_iter().filter(|piece| !piece.is_empty()) {
            self.file.write_at(piece, offset)?;
            offset += piece.len() as u64;
        }
        Ok(())
    }

    /// Writes what had no space before. Returns whether all of it is written.
    pub(crate) fn catch_up(&mut self) -> Result<bool, StorageError> {
        Ok(!self.lacks_room || self.flush()?)
    }

    /// Pads the data written from `start` on with zeros, up to the end of a page that was never written. Otherwise the system would have
    /// to read that page first, and a reused file is seldom in memory.
    fn fill_page(&mut self, start: u64) {
        let filled = self.end.next_multiple_of(PAGE_BYTES).min(self.capacity);
        if start < self.end && start + PAGE_BYTES <= filled {
            let zeros = (filled - self.end) as usize;
            if self.run.is_empty() {
                self.buffer.resize(self.buffer.len() + zeros, 0);
            } else if self.run.end == self.group.bytes().len() {
                self.group.leave_blank(zeros);
                self.run.end += zeros;
            }
        }
    }

    /// Writes and syncs all positioned batches. `false` if there is no space.
    fn sync(&mut self) -> Result<bool, StorageError> {
        if !self.flush()? {
            return Ok(false);
        }
        let mut synced = Ok(());
        if !mutated("file/ack-before-sync") {
            synced = self.file.sync();
        }
        if mutated("file/failed-sync-believed") {
            synced = Ok(());
        }
        synced.map_err(StorageError::io("cannot sync", &self.segment.path))?;
        self.durable_batch = self.next_batch - 1;
        self.unmarked_since = Some(Instant::now());
        self.after_sync();
        Ok(true)
    }

    /// Called after writes: outdates older copies of the folder, at the interval [`COPIES_PASS_FOR`].
    pub(crate) fn outdate_copies(&mut self) {
        if self.copy_guard_renewed_at.elapsed() >= COPIES_PASS_FOR {
            self.renew_copy_guard();
        }
    }

    /// Closes the log: marks its end durably.
    pub(crate) fn close(&mut self) -> Result<(), StorageError> {
        self.mark(Mark::Closed)?;
        self.sync()?;
        self.renew_copy_guard();
        Ok(())
    }

    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Whether there was no space for the next segment, or to extend this one.
    pub(crate) fn is_full(&self) -> bool {
        self.spare.is_full()
    }

    /// Requests the whole next segment at once: this one is full, or there was no space for the next.
    pub(crate) fn request_room(&self) {
        self.spare.request(self.segment.header.seq + 1, self.segment_bytes);
    }

    /// How much of the next segment must be filled by now, so that it is ready when three quarters of this one are written. All of it if
    /// a few writes could fill this one, once the start is over: the first segment after a start is short.
    fn wanted_of_next(&self) -> u64 {
        let is_paced = self.capacity.min(self.segment_bytes) >= PACED_BYTES_MIN
            || self.rest_of_start().is_some_and(|rest| !rest.is_zero());
        if is_paced { self.end + self.end / 3 } else { self.segment_bytes }
    }
}
