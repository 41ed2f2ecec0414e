//! Chooses the file in which the log continues after a start.
//!
//! A torn tail is never overwritten. A new file either follows the last segment, or replaces a
//! small last segment with a copy of its content. If the file system cannot replace files safely,
//! the log continues in the last segment unless the tail is torn. Frequent restarts therefore do
//! not accumulate files.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_consensus_api::{StorageError, StoreId, WriteSeq};
use quorate_lock::lock;
use quorate_mutation::mutated;

use super::cleaning::Cleaning;
use super::rotation::{Seal, begin_segment};
use super::{EndMarker, GRADUAL_FILL_BYTES_MIN, Writer, end_marker};
use crate::disk::{File, Folder};
use crate::format::batch::{self, BatchHeader, BatchPosition, Body, HEADER_BYTES, PAGE_BYTES};
use crate::format::operation::Seed;
use crate::format::segment::{self, Segment, SegmentHeader};
use crate::format::synced::SyncedFile;
use crate::index::logs::Logs;
use crate::io_thread::IoThread;
use crate::recovery::LastSegment;
use crate::recovery::contents::Contents;
use crate::shared::Shared;
use crate::write::recycled::Recycled;
use crate::write::spare::{self, Allocation, Spare};
use crate::write::write_group::WriteGroup;

/// Size in bytes of the first segment after a start. The segment is small so that startup need not
/// wait for a full preallocation.
const FIRST_BYTES: u64 = 1 << 20;
/// Length of the startup phase, during which the spare (the preallocated next segment file) is not
/// filled completely.
const STARTUP_PHASE: Duration = Duration::from_millis(500);

/// Directory, threads and settings that the writer shares with the rest of the log.
#[derive(Clone)]
pub(crate) struct Resources {
    pub(crate) directory: Arc<dyn Folder>,
    pub(crate) shared: Arc<Shared>,
    /// Thread for snapshot I/O and segment removal.
    pub(crate) background: IoThread,
    /// Thread for preallocating segments. Preallocation can take seconds, and must not delay
    /// snapshots.
    pub(crate) spares: IoThread,
    /// Segment files kept for reuse until another write needs their space.
    pub(crate) recycled: Arc<Recycled>,
    pub(crate) segment_bytes: u64,
    pub(crate) shared_segments_max: u64,
}

/// Recovered state from which the writer starts.
pub(crate) struct RecoveredSegments {
    pub(crate) store: StoreId,
    pub(crate) segments: VecDeque<Arc<Segment>>,
    pub(crate) last: LastSegment,
    /// Preallocated file for the segment after `last`, if the previous process left a usable spare.
    pub(crate) spare: Option<Arc<dyn File>>,
}

/// Calls `attempt` with the size `bytes`. While the disk is full, retries with half the size, down
/// to `bytes_min`.
fn retry_smaller<T>(
    mut bytes: u64,
    bytes_min: u64,
    attempt: impl Fn(u64) -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    loop {
        match attempt(bytes) {
            Err(StorageError::Full { .. }) if bytes > bytes_min => {
                bytes = (bytes / 2).max(bytes_min);
            }
            done => return done,
        }
    }
}

/// A copy of a small last segment, ready to be renamed over the original.
struct Replacement {
    segment: Arc<Segment>,
    allocation: Allocation,
    /// The copy as recovery would read it.
    contents: Contents,
    /// Offset at which the copy's only batch ends.
    bytes: u64,
    /// Checksum of the header of the copy's only batch.
    checksum: u32,
}

impl Writer {
    /// Creates the writer, and durably prepares the segment in which the log continues.
    pub(crate) fn start(
        resources: Resources,
        found: RecoveredSegments,
    ) -> Result<Self, StorageError> {
        let Resources {
            directory,
            shared,
            background,
            spares,
            recycled,
            segment_bytes,
            shared_segments_max,
        } = resources;
        let RecoveredSegments {
            store,
            segments,
            last,
            spare,
        } = found;
        let spare_can_wait = segment_bytes >= GRADUAL_FILL_BYTES_MIN && !spares.is_inline();
        let spare = Spare::new(
            directory.clone(),
            segment_bytes,
            spares,
            shared.clone(),
            recycled.clone(),
            spare,
        );
        let file = last
            .segment
            .file(&*directory)
            .map_err(StorageError::io("cannot open", &last.segment.path))?;
        let mut writer = Self {
            store,
            shared,
            background,
            recycled,
            spare,
            startup_ends_at: spare_can_wait.then(|| Instant::now() + STARTUP_PHASE),
            segment_bytes,
            shared_segments_max,
            cleaning: Cleaning::default(),
            last_written: WriteSeq(0),
            segments: Arc::new(Mutex::new(segments)),
            segment: last.segment.clone(),
            file,
            capacity: last.end,
            is_fresh: false,
            end: last.end,
            group: WriteGroup::default(),
            staged_bytes: 0..0,
            buffer: Vec::new(),
            staged_positions: Vec::new(),
            staged_count: 0,
            write_lacked_space: false,
            next_batch: last.next_batch,
            durable_batch: last.last_batch,
            prev_checksum: 0,
            unmarked_since: None,
            has_compacted: false,
            group_began_in: last.segment.header.seq,
            oldest_recorded: 0,
            removable_before: None,
            pending_seal: None,
            copy_guard_renewed_at: Instant::now(),
            synced_file: SyncedFile::open(&*directory, store),
            directory,
        };
        if writer.synced_file.is_none() {
            writer.remove_synced_file()?;
        }
        writer.continue_after(&last)?;
        // The copy guard is the file that detects a restored copy of the directory. The seal marks
        // the previous segment's end.
        if writer.pending_seal.is_none() {
            writer.renew_copy_guard(); // otherwise the guard is renewed together with the seal
        }
        if !writer.sync()? {
            return Err(StorageError::Full {
                path: writer.directory.path().to_owned(),
            });
        }
        Ok(writer)
    }

    /// Returns the remaining time of the startup phase, or `None` once
    /// [`end_startup_if_due`](Self::end_startup_if_due) has ended the phase.
    pub(crate) fn startup_remaining(&self) -> Option<Duration> {
        self.startup_ends_at
            .map(|until| until.saturating_duration_since(Instant::now()))
    }

    /// Ends the startup phase if its time is up, and starts filling the spare.
    pub(crate) fn end_startup_if_due(&mut self) {
        if self
            .startup_ends_at
            .take_if(|until| *until <= Instant::now())
            .is_some()
        {
            self.spare.fill(self.spare_target_bytes());
        }
    }

    /// Resumes the last segment, replaces it, or starts the next segment.
    fn continue_after(&mut self, last: &LastSegment) -> Result<(), StorageError> {
        let first_bytes = self.segment_bytes.min(FIRST_BYTES);
        let oldest = lock(&self.segments)
            .front()
            .map_or(0, |oldest| oldest.header.seq);
        // If a snapshot has replaced missing segments, only the checkpoint of a new segment records
        // that.
        let mut is_complete = oldest <= last.oldest_needed;
        // A crash may have torn off the last segment's checkpoint. Then only older segments have
        // the votes, and a new checkpoint must repeat them.
        let mut has_checkpoint = last.has_operations || self.shared.logs().checkpoint().is_empty();
        has_checkpoint |= mutated("file/segment-without-its-head");
        is_complete &= has_checkpoint;
        let can_replace = self.replaces_safely()?;
        if is_complete && !can_replace && self.is_resumable(last) {
            return self.resume(last);
        }
        if is_complete
            && can_replace
            && let Some(replacement) = self.prepare_replacement(last, first_bytes)?
        {
            return self.replace_last_segment(replacement);
        }
        self.start_next_segment(last, first_bytes)
    }

    /// Returns whether the last segment has a checkpoint, no torn tail, and free space.
    fn is_resumable(&self, last: &LastSegment) -> bool {
        let has_space =
            last.end + self.reserved_bytes() + super::EMPTY_BATCH_BYTES <= last.capacity;
        last.end > segment::HEADER_BYTES && !last.is_torn && has_space
    }

    /// Continues in the last segment, as if the log had never been closed.
    fn resume(&mut self, last: &LastSegment) -> Result<(), StorageError> {
        self.capacity = last.capacity;
        self.prev_checksum = last.last_checksum;
        self.oldest_recorded = last.oldest_needed;
        self.removable_before = Some(last.oldest_needed);
        // The previous process may have exited before it recorded that segments are no longer
        // needed.
        self.has_compacted = true;
        let header = self.segment.header;
        let segments = lock(&self.segments);
        self.pending_seal = segments
            .iter()
            .rev()
            .nth(1)
            .map(|prev| Seal::rebuild(prev, &header));
        drop(segments);
        self.shared.set_seed(self.segment.seed);
        self.spare
            .request(header.seq + 1, self.spare_target_bytes());
        // Write a new end marker: directly after the marker of a closed log, a damaged batch would
        // look like stale data of a recycled file.
        self.write_end_marker(EndMarker::Idle)
    }

    /// Starts a new segment after `last`. The new header records where `last` ends.
    fn start_next_segment(
        &mut self,
        last: &LastSegment,
        first_bytes: u64,
    ) -> Result<(), StorageError> {
        let file = if let Some(ready) = self.spare.take()? {
            ready
        } else {
            let directory = &*self.directory;
            let seq = last.segment.header.seq + 1;
            // Allocate at least the checkpoint's size. A smaller segment would stay on disk, and
            // every further start would leave another.
            let checkpoint_bytes = batch::encoded_len(&self.shared.logs().checkpoint()) as u64
                + super::EMPTY_BATCH_BYTES;
            let bytes_min =
                segment::HEADER_BYTES + checkpoint_bytes.next_multiple_of(segment::HEADER_BYTES);
            retry_smaller(first_bytes.max(bytes_min), bytes_min, |bytes| {
                spare::prepare(directory, seq, bytes)
            })?
        };
        self.rotate(file, last.last_batch)?;
        if let Some(seal) = &mut self.pending_seal {
            seal.is_truncated = true;
        }
        Ok(())
    }

    /// Copies the last segment's content into a new file of up to `bytes` bytes. Returns `None` if
    /// there is no space for both files, or if the content would fill more than half of the file.
    /// The limit ensures that at least as much is written again before the next segment starts.
    fn prepare_replacement(
        &self,
        last: &LastSegment,
        bytes: u64,
    ) -> Result<Option<Replacement>, StorageError> {
        let header = last.segment.header;
        let content_bytes = last.end - segment::HEADER_BYTES;
        // Segment 1 has only a header.
        if header.seq == 1 || content_bytes > (bytes - segment::HEADER_BYTES) / 2 {
            return Ok(None);
        }
        let mut old = vec![0; last.end as usize];
        self.file
            .read_at(&mut old, 0)
            .map_err(StorageError::io("cannot read", &last.segment.path))?;
        let bytes_min = (last.end + super::RESERVED_BYTES.min(content_bytes))
            .next_multiple_of(PAGE_BYTES)
            + PAGE_BYTES;
        match retry_smaller(bytes, bytes_min.min(bytes), |bytes| {
            self.copy(last, &old, bytes)
        }) {
            Err(StorageError::Full { .. }) => Ok(None),
            copied => copied,
        }
    }

    /// Returns whether a rename replaces a file atomically. On FAT a power failure may lose both
    /// files. On an SMB share, if another program has the old file open, Linux deletes that file
    /// and then cannot reuse its name.
    fn replaces_safely(&self) -> Result<bool, StorageError> {
        let volume = self
            .directory
            .volume()
            .map_err(StorageError::io("cannot stat", self.directory.path()))?;
        Ok(!volume.renumbers)
    }

    /// Copies the operations of the last segment, whose bytes are `old`, into one batch of a new
    /// file with the same segment number.
    fn copy(
        &self,
        last: &LastSegment,
        old: &[u8],
        bytes: u64,
    ) -> Result<Option<Replacement>, StorageError> {
        let directory = &*self.directory;
        let before = last.segment.header;
        let allocation =
            Allocation::begin(directory, before.seq, bytes, None)?.fill(directory, || bytes)?;
        let oldest_needed = self.oldest_needed();
        let first_batch = last.next_batch;
        let begun = begin_segment(
            directory,
            allocation.file().clone(),
            |salt, prepared_bytes| SegmentHeader {
                version: self.format_version(),
                salt,
                prepared_bytes,
                first_batch,
                oldest_needed,
                ..before
            },
        );
        let (segment, mut page) = begun.map_err(StorageError::io(
            "cannot begin a segment in",
            directory.path(),
        ))?;
        let header = BatchHeader {
            seq: first_batch,
            durable_seq: last.last_batch,
            prev_checksum: segment.checksum,
            file_pages: u32::try_from(segment.header.prepared_bytes / PAGE_BYTES)
                .unwrap_or(u32::MAX),
            segments_needed: u32::try_from(before.seq - oldest_needed + 1).unwrap_or(0),
            ..BatchHeader::default()
        };
        let position = BatchPosition {
            seed: segment.seed,
            offset: segment::HEADER_BYTES,
            header,
        };
        let Some(checksum) = copy_operations(old, last.segment.seed, &position, &mut page) else {
            return Ok(None);
        };
        let checksum = end_marker::append_to_copy(&position, checksum, &mut page);
        allocation.write(directory, &page)?;
        // Verify the copy by reading it as the next start would, before anything depends on it.
        let contents = Contents::read(directory, &segment, None)?;
        let bytes = page.len() as u64;
        if contents.end != bytes {
            return Ok(None);
        }
        Ok(Some(Replacement {
            segment,
            allocation,
            contents,
            bytes,
            checksum,
        }))
    }

    /// Renames the copy over the last segment, and points the index and the writer at the copy.
    fn replace_last_segment(&mut self, replacement: Replacement) -> Result<(), StorageError> {
        let Replacement {
            segment,
            allocation,
            mut contents,
            bytes,
            checksum,
        } = replacement;
        self.file = allocation.finish(&*self.directory)?;
        let SegmentHeader {
            seq,
            first_batch,
            oldest_needed,
            ..
        } = segment.header;
        let mut segments = lock(&self.segments);
        segments.pop_back();
        self.pending_seal = segments
            .back()
            .map(|prev| Seal::rebuild(prev, &segment.header));
        segments.push_back(segment.clone());
        drop(segments);
        let mut logs = self.shared.logs();
        let summaries = |logs: &Logs| {
            logs.iter()
                .map(|(id, log)| (id, log.summary.clone()))
                .collect::<Vec<_>>()
        };
        let before = cfg!(debug_assertions).then(|| summaries(&logs));
        logs.remove_segment(seq);
        contents.replay(&segment, &mut logs);
        debug_assert_eq!(
            Some(summaries(&logs)),
            before,
            "the copy must have the same log summaries as the original"
        );
        drop(logs);
        self.shared.set_seed(segment.seed);
        self.capacity = segment.header.prepared_bytes;
        self.end = bytes;
        self.next_batch = first_batch + 1 + end_marker::BATCHES;
        self.prev_checksum = checksum;
        self.oldest_recorded = oldest_needed;
        self.removable_before = Some(oldest_needed);
        self.segment = segment;
        self.spare.request(seq + 1, self.spare_target_bytes());
        Ok(())
    }
}

/// Appends one batch with all operations of the segment bytes `old`, whose checksums use `seed`, to
/// `out`. Returns the header's checksum, or `None` if the operations have changed since recovery.
fn copy_operations(
    old: &[u8],
    seed: Seed,
    position: &BatchPosition,
    out: &mut Vec<u8>,
) -> Option<u32> {
    let start = out.len();
    out.resize(start + HEADER_BYTES, 0);
    let mut body = Body::default();
    let mut at = segment::HEADER_BYTES as usize;
    while at < old.len() {
        let (header, _) = BatchHeader::decode(&old[at..], seed, at as u64)?;
        at += HEADER_BYTES;
        let operations = old.get(at..at + header.body_bytes as usize)?;
        body.copy(&header, operations, seed, position.seed, out)?;
        at += operations.len();
    }
    Some(body.write_header(&mut out[start..], position))
}
