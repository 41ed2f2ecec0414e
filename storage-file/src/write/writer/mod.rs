//! [`Writer`]: the only code that appends to segments. Each write group takes one write and one
//! sync.

mod cleaning;
mod end_marker;
mod eviction;
mod rotation;
mod start;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_consensus_api::{Op, StorageError, StoreId, WriteSeq};
use quorate_mutation::mutated;

use crate::disk::{File, Folder, is_full};
use crate::format::batch::{self, BatchHeader, BatchPosition, PAGE_BYTES, Section};
use crate::format::operation::LogOp;
use crate::format::segment::Segment;
use crate::format::synced::{self, SyncedFile};
use crate::index::parts::Part;
use crate::io_thread::IoThread;
use crate::shared::Shared;
use crate::write::recycled::Recycled;
use crate::write::spare::Spare;
use crate::write::write_group::{EncodedBatch, WriteGroup};
use cleaning::Cleaning;
pub(crate) use end_marker::EndMarker;
use rotation::Seal;
pub(crate) use rotation::create_first;
pub(crate) use start::{RecoveredSegments, Resources};

/// Bytes reserved at the end of a segment for one empty batch, which records an extension of the
/// segment.
const EMPTY_BATCH_BYTES: u64 = batch::HEADER_BYTES as u64;
/// Bytes by which a segment is extended when the next segment is not ready.
const EXTENSION_BYTES: u64 = 1 << 20;
/// Bytes reserved in a segment for hard state and compactions. Capped at an eighth of a small
/// segment.
const RESERVED_BYTES: u64 = 64 << 10;
/// Minimum segment size in bytes for preallocating the next segment gradually. A write group takes
/// at most a quarter of this size.
const GRADUAL_FILL_BYTES_MIN: u64 = 16 << 20;
/// A segment is nearly full when less than `1 / NEARLY_FULL_DIVISOR` of it is free. That space is
/// for the writes in flight when the log reports the condition.
const NEARLY_FULL_DIVISOR: u64 = 4;

/// Interval for renewing the copy guard: the file `PLACE`, which detects a restored copy of the
/// directory. After a kill, a copy that is younger than this interval may go undetected.
const COPY_GUARD_INTERVAL: Duration = Duration::from_secs(10);

/// The segments on disk, oldest first.
pub(crate) type Segments = Arc<Mutex<VecDeque<Arc<Segment>>>>;

/// Appends batches to the current segment, and rotates, extends and removes segments.
pub(crate) struct Writer {
    directory: Arc<dyn Folder>,
    store: StoreId,
    shared: Arc<Shared>,
    /// The thread that seals and removes segments, and renews the copy guard.
    background: IoThread,
    recycled: Arc<Recycled>,
    /// The next segment file, which is preallocated in the background.
    spare: Spare,
    /// End of the startup phase, during which the spare is filled only at the log's write rate.
    /// Zero-filling would delay the syncs of startup and the first election.
    startup_ends_at: Option<Instant>,
    segment_bytes: u64,
    shared_segments_max: u64,
    /// The plan for freeing old segments that idle groups still have entries in.
    cleaning: Cleaning,
    /// Sequence number of the last submitted batch that was written.
    last_written: WriteSeq,
    /// Segments on disk, oldest first. The last element is the current segment.
    segments: Segments,
    /// The current segment, to which batches are appended.
    segment: Arc<Segment>,
    file: Arc<dyn File>,
    /// Durable length of the current segment's file in bytes. Nothing is written beyond this
    /// length.
    capacity: u64,
    /// True if the current segment holds only its checkpoint: the first batch, which repeats all
    /// state except entries.
    is_fresh: bool,
    /// Offset of the next batch in the current segment.
    end: u64,
    /// Batches of the current group commit.
    group: WriteGroup,
    /// Range of `group`'s bytes that is staged (has a position) but not yet written. In the
    /// segment, the range ends at `end`.
    staged_bytes: Range<usize>,
    /// Unwritten bytes that the writer generated itself, such as checkpoints and end markers. They
    /// precede `staged_bytes` in the segment.
    buffer: Vec<u8>,
    /// Body offset and segment of each staged batch of `group` that has operations.
    staged_positions: Vec<(u64, Arc<Segment>)>,
    /// Number of batches of `group` that have a position, or 0 if no write is in progress.
    staged_count: usize,
    /// True if writing staged batches failed on a full disk: some file systems need new space even
    /// to overwrite. The write is retried before any other write.
    write_lacked_space: bool,
    /// Number of the next batch in the log's files. Unlike a [`WriteSeq`], it also counts the
    /// writer's own batches.
    next_batch: u64,
    /// Number of the last batch that is synced.
    durable_batch: u64,
    /// Checksum of the last staged header, which the next batch header repeats.
    prev_checksum: u32,
    /// Time of the last sync, or `None` if an end marker already confirms that sync.
    unmarked_since: Option<Instant>,
    /// True if entries were compacted since the last [`free_compacted`](Self::free_compacted).
    has_compacted: bool,
    /// Number of the segment in which the current or next write group begins.
    group_began_in: u64,
    /// Oldest segment that new batch headers record as needed.
    oldest_recorded: u64,
    /// Segments before this number can be removed after the next sync, which makes the header that
    /// records the number durable.
    removable_before: Option<u64>,
    /// Marker to write at the end of the previous segment after the next sync. It lets recovery
    /// detect a missing next segment.
    pending_seal: Option<Seal>,
    copy_guard_renewed_at: Instant,
    /// The record of `durable_batch` that survives the end of the process.
    synced_file: Option<SyncedFile>,
}

impl Writer {
    /// Returns the write group for the next [`write`](Self::write).
    pub(crate) const fn group(&mut self) -> &mut WriteGroup {
        &mut self.group
    }

    /// Writes the write group with one write and one sync, or more if the log rotates. On a full
    /// disk, the batches that do not fit stay in the group. Returns the highest durable sequence
    /// number if it has advanced.
    pub(crate) fn write(&mut self) -> Result<Option<WriteSeq>, StorageError> {
        let first = self.group.written();
        if self.staged_count == 0 {
            self.staged_positions.clear();
            self.staged_count = first;
            self.stage_group()?;
        }
        if !self.flush()? {
            return Ok(None);
        }
        let end = std::mem::take(&mut self.staged_count);
        self.group.set_written(end);
        let last = self.group.batches()[first..end]
            .last()
            .map(|batch| batch.seq);
        // Batches without operations need no sync.
        let durable = if self.staged_positions.is_empty() || self.sync()? {
            last
        } else {
            None
        };
        self.last_written = last.unwrap_or(self.last_written);
        self.index_batches(first..end);
        if self.has_hard_state(first..end) {
            self.confirm_sync()?;
        }
        self.end_copying();
        self.spare.fill(self.spare_target_bytes());
        self.shared
            .set_nearly_full(self.capacity - self.end < self.segment_bytes / NEARLY_FULL_DIVISOR);
        self.group_began_in = self.segment.header.seq;
        Ok(durable)
    }

    /// Returns whether any of these batches of the write group stores a vote or a promise.
    fn has_hard_state(&self, batches: Range<usize>) -> bool {
        let batches = self.group.batches()[batches].iter();
        batches
            .flat_map(|batch| self.group.parts(batch))
            .any(|part| matches!(part, Part::Other(Op::HardState(_))))
    }

    /// Assigns positions to the batches of the write group until the disk is full.
    fn stage_group(&mut self) -> Result<(), StorageError> {
        while let Some(batch) = self.group.batches().get(self.staged_count).copied() {
            if !batch.is_empty() && !self.stage(self.staged_count, &batch)? {
                break;
            }
            self.staged_count += 1;
        }
        if !self.write_lacked_space {
            self.fill_sector();
        }
        Ok(())
    }

    /// Makes the written batches visible to readers.
    fn index_batches(&mut self, written: Range<usize>) {
        let mut logs = self.shared.logs();
        let mut has_freed = false;
        let batches = self.group.batches()[written]
            .iter()
            .filter(|batch| !batch.is_empty());
        for (batch, (body_at, segment)) in batches.zip(self.staged_positions.drain(..)) {
            let parts = self.group.parts(batch);
            logs.apply_to_index(parts, body_at, &segment);
            let frees_entries = |part| {
                matches!(
                    part,
                    &(Part::Other(Op::Compact { .. }) | Part::Log(LogOp::Remove { .. }))
                )
            };
            has_freed |= parts.iter().any(frees_entries);
        }
        drop(logs);
        if has_freed {
            self.has_compacted = true;
            self.plan_again_if_full();
        }
    }

    /// Assigns a position to the batch `number` of the write group. Returns `false` if the disk is
    /// full.
    fn stage(&mut self, number: usize, batch: &EncodedBatch) -> Result<bool, StorageError> {
        let bytes = (batch.end - batch.start) as u64;
        let holds_entries = self.group.parts(batch).iter().any(Part::has_entries);
        let reserved = if holds_entries {
            self.reserved_bytes()
        } else {
            0
        };
        if !self.ensure_space(bytes + reserved)? {
            return Ok(false);
        }
        self.shared
            .logs()
            .apply_to_summaries(self.group.parts(batch));
        self.is_fresh = false;
        let position = self.position(false);
        let checksum = self.group.write_header(number, &position);
        if self.staged_bytes.is_empty() {
            self.staged_bytes = batch.start..batch.start;
        }
        assert_eq!(
            self.staged_bytes.end, batch.start,
            "the bytes of one write are contiguous"
        );
        self.staged_bytes.end = batch.end;
        self.staged_positions.push((
            position.offset + batch::HEADER_BYTES as u64,
            self.segment.clone(),
        ));
        self.advance(bytes, checksum);
        Ok(true)
    }

    /// Ensures space for `bytes` more bytes: in the current segment, by rotating if the spare is
    /// ready, or by extending the segment. Returns `false` if the disk is full.
    fn ensure_space(&mut self, bytes: u64) -> Result<bool, StorageError> {
        if self.fits(bytes) {
            return Ok(true);
        }
        if !self.is_fresh && self.spare.is_ready() && !self.rotate_to_spare()? {
            return Ok(false);
        }
        Ok(self.fits(bytes) || self.extend(bytes)?)
    }

    /// Syncs the current segment, and continues in the spare if it is ready. Returns `false` if the
    /// disk is full.
    fn rotate_to_spare(&mut self) -> Result<bool, StorageError> {
        if !self.sync()? {
            return Ok(false);
        }
        if let Some(file) = self.spare.take()? {
            self.rotate(file, self.next_batch - 1)?;
        }
        Ok(true)
    }

    /// Returns the bytes of a segment that entries must leave free for hard state and compactions.
    fn reserved_bytes(&self) -> u64 {
        RESERVED_BYTES.min(self.segment_bytes / 8)
    }

    /// Returns whether `bytes` and one empty batch fit into the current segment.
    const fn fits(&self, bytes: u64) -> bool {
        self.end + bytes + EMPTY_BATCH_BYTES <= self.capacity
    }

    /// Extends the segment durably, and records the new length in an empty batch, so that recovery
    /// detects a truncated file. Returns `false` if the disk is full.
    fn extend(&mut self, bytes: u64) -> Result<bool, StorageError> {
        if !self.flush()? {
            return Ok(false);
        }
        let file = &self.file;
        let path = &self.segment.path;
        let wanted = self.end + bytes + 2 * EMPTY_BATCH_BYTES;
        let step = EXTENSION_BYTES.min(self.segment_bytes);
        let capacity = wanted
            .max(self.capacity + step)
            .next_multiple_of(PAGE_BYTES);
        let zeros = vec![0; EXTENSION_BYTES.min(capacity - self.capacity) as usize];
        let mut filled = self.capacity;
        while filled < capacity {
            let bytes = (zeros.len() as u64).min(capacity - filled);
            match file.fill_at(&zeros[..bytes as usize], filled) {
                Err(error) if is_full(&error) => {
                    // The extension holds no data yet. If shrinking fails, the file is only longer
                    // than necessary.
                    drop(file.set_size(self.capacity));
                    self.spare.set_segment_lacks_space(true);
                    return Ok(false);
                }
                written => written.map_err(StorageError::io("cannot extend", path))?,
            }
            filled += bytes;
        }
        file.sync().map_err(StorageError::io("cannot sync", path))?;
        self.capacity = capacity;
        self.spare.set_segment_lacks_space(false);
        self.request_whole_spare();
        self.stage_internal_batch(&[], 0, false);
        Ok(true)
    }

    /// Stages a batch that the writer generates itself, such as a checkpoint or an end marker.
    fn stage_internal_batch(&mut self, sections: &[Section], padding: usize, is_end: bool) {
        assert!(
            self.staged_bytes.is_empty(),
            "the writer's own batches must precede the staged batches"
        );
        let before = self.buffer.len();
        let checksum = batch::encode(sections, padding, &self.position(is_end), &mut self.buffer);
        self.advance((self.buffer.len() - before) as u64, checksum);
    }

    /// Returns the position and header fields for the next batch.
    fn position(&self, is_end: bool) -> BatchPosition {
        let needed = self.segment.header.seq - self.oldest_recorded;
        let header = BatchHeader {
            seq: self.next_batch,
            durable_seq: self.durable_batch,
            prev_checksum: self.prev_checksum,
            file_pages: u32::try_from(self.capacity / PAGE_BYTES).unwrap_or(u32::MAX),
            segments_needed: u32::try_from(needed + 1).unwrap_or(0),
            is_end,
            ..BatchHeader::default()
        };
        BatchPosition {
            seed: self.segment.seed,
            offset: self.end,
            header,
        }
    }

    /// Advances the end of the log past a staged batch of `bytes` bytes with the header checksum
    /// `checksum`.
    fn advance(&mut self, bytes: u64, checksum: u32) {
        self.prev_checksum = checksum;
        self.end += bytes;
        self.next_batch += 1;
        assert!(
            self.end <= self.capacity,
            "a write must end within the durable length of the file"
        );
    }

    /// Writes all staged batches. Returns `false` if the disk is full; the caller must then retry
    /// before writing anything else. The retry is safe, because it writes the same bytes to the
    /// same offset.
    fn flush(&mut self) -> Result<bool, StorageError> {
        let offset = self.end - (self.buffer.len() + self.staged_bytes.len()) as u64;
        let buffer_len = self.buffer.len();
        let staged_end = self.staged_bytes.end;
        self.fill_page(offset);
        let written = self.write_buffers(offset);
        if written.as_ref().is_err_and(is_full) {
            // Remove the padding, because the retry computes its offset from these lengths.
            self.buffer.truncate(buffer_len);
            self.staged_bytes.end = staged_end;
            self.write_lacked_space = true;
            self.spare.set_segment_lacks_space(true);
            return Ok(false);
        }
        written.map_err(StorageError::io("cannot write to", &self.segment.path))?;
        self.buffer.clear();
        self.staged_bytes = 0..0;
        if std::mem::take(&mut self.write_lacked_space) {
            self.spare.set_segment_lacks_space(false);
        }
        Ok(true)
    }

    fn write_buffers(&self, mut offset: u64) -> io::Result<()> {
        let staged_bytes = &self.group.bytes()[self.staged_bytes.clone()];
        for chunk in [&self.buffer[..], staged_bytes]
            .into_iter()
            .filter(|chunk| !chunk.is_empty())
        {
            self.file.write_at(chunk, offset)?;
            offset += chunk.len() as u64;
        }
        Ok(())
    }

    /// Retries a write that failed on a full disk. Returns whether no such write is pending any
    /// more.
    pub(crate) fn retry_pending_write(&mut self) -> Result<bool, StorageError> {
        Ok(!self.write_lacked_space || self.flush()?)
    }

    /// Pads the write that begins at `start` with zeros to the end of a page that was not written
    /// before. Otherwise the kernel would have to read the page first, because a recycled file is
    /// seldom in the page cache.
    fn fill_page(&mut self, start: u64) {
        let filled = self.end.next_multiple_of(PAGE_BYTES).min(self.capacity);
        if start < self.end && start + PAGE_BYTES <= filled {
            let zeros = (filled - self.end) as usize;
            if self.staged_bytes.is_empty() {
                self.buffer.resize(self.buffer.len() + zeros, 0);
            } else if self.staged_bytes.end == self.group.bytes().len() {
                self.group.push_zeros(zeros);
                self.staged_bytes.end += zeros;
            }
        }
    }

    /// Writes and syncs all staged batches. Returns `false` if the disk is full.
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
        self.record_sync()?;
        self.shared
            .set_synced_position(self.segment.header.seq, self.end);
        self.unmarked_since = Some(Instant::now());
        self.after_sync();
        Ok(true)
    }

    /// Updates the file `SYNCED`, or removes it if it cannot be written.
    fn record_sync(&mut self) -> Result<(), StorageError> {
        let batch = self.durable_batch;
        let failed = self.synced_file.take_if(|file| file.record(batch).is_err());
        failed.map_or(Ok(()), |_| self.remove_synced_file())
    }

    fn remove_synced_file(&self) -> Result<(), StorageError> {
        let path = self.directory.path().join(synced::FILE);
        synced::remove(&*self.directory).map_err(StorageError::io("cannot remove", path))
    }

    /// Returns the time until the notes must be written, if they have changed.
    pub(crate) fn notes_due_in(&self) -> Option<Duration> {
        self.shared.notes.due_in()
    }

    /// Writes the notes in the background.
    pub(crate) fn write_notes(&self) {
        self.shared.notes.schedule_write();
        let (shared, directory) = (self.shared.clone(), self.directory.clone());
        self.background
            .post(move || shared.notes.write_or_defer(&*directory));
    }

    /// Renews the copy guard if [`COPY_GUARD_INTERVAL`] has passed. Called after writes.
    pub(crate) fn renew_copy_guard_if_due(&mut self) {
        if self.copy_guard_renewed_at.elapsed() >= COPY_GUARD_INTERVAL {
            self.renew_copy_guard();
        }
    }

    /// Closes the log with a durable end marker.
    pub(crate) fn close(&mut self) -> Result<(), StorageError> {
        self.write_end_marker(EndMarker::Closed)?;
        self.sync()?;
        if self.notes_due_in().is_some() {
            self.write_notes();
        }
        self.renew_copy_guard();
        Ok(())
    }

    pub(crate) fn segments(&self) -> Segments {
        self.segments.clone()
    }

    pub(crate) fn directory_path(&self) -> &Path {
        self.directory.path()
    }

    /// Returns whether there was no disk space for the next segment or for the current segment.
    pub(crate) fn is_full(&self) -> bool {
        self.spare.is_full()
    }

    /// Requests the whole next segment at once, because the current segment is full or an earlier
    /// request found no space.
    pub(crate) fn request_whole_spare(&self) {
        self.spare
            .request(self.segment.header.seq + 1, self.segment_bytes);
    }

    /// Returns how many bytes of the spare should be filled by now, so that the spare is ready when
    /// the current segment is 3/4 full. Outside the startup phase, returns the whole size if a few
    /// writes could fill the current segment, as with the short first segment after a start.
    fn spare_target_bytes(&self) -> u64 {
        let is_gradual = self.capacity.min(self.segment_bytes) >= GRADUAL_FILL_BYTES_MIN
            || self.startup_remaining().is_some_and(|rest| !rest.is_zero());
        if is_gradual {
            self.end + self.end / 3
        } else {
            self.segment_bytes
        }
    }
}
