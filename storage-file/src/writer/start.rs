//! Where the log continues after a start. Nothing is written over a torn end. Instead, a new file follows the last segment, or replaces it
//! with a copy of its content if that is small. Where files cannot be replaced safely, the log continues in the last segment, unless its
//! end is torn. So frequent starts do not accumulate files.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use consensus_api::mutation::mutated;
use consensus_api::{StorageError, StoreId, WriteSeq};

use super::cleaning::Cleaning;
use super::turnover::{Seal, begin};
use super::{Mark, PACED_BYTES_MIN, Writer};
use crate::batch::{self, BatchHeader, BatchPosition, Body, HEADER_BYTES, PAGE_BYTES};
use crate::contents::Contents;
use crate::disk::{File, Folder};
use crate::io_thread::IoThread;
use crate::logs::Logs;
use crate::operation::Seed;
use crate::recovery::LastSegment;
use crate::recycled::Recycled;
use crate::segment::{self, Segment, SegmentHeader};
use crate::shared::{Shared, lock};
use crate::spare::{self, Allocation, Spare};
use crate::write_group::WriteGroup;

/// The length of the first segment after a start: short, so that the start need not wait until a whole one is filled.
const FIRST_BYTES: u64 = 1 << 20;
/// How long the disk is left to a node that starts, before a whole spare is filled.
const START: Duration = Duration::from_millis(500);

/// The parts of the log that the writer uses.
#[derive(Clone)]
pub(crate) struct Resources {
    pub(crate) folder: Arc<dyn Folder>,
    pub(crate) shared: Arc<Shared>,
    /// Handles snapshots, and removes segments.
    pub(crate) background: IoThread,
    /// Prepares segments. That can take seconds, for which snapshots should not wait.
    pub(crate) spares: IoThread,
    /// Segment files kept for reuse, until something else needs their space.
    pub(crate) recycled: Arc<Recycled>,
    pub(crate) segment_bytes: u64,
    pub(crate) shared_segments_max: u64,
}

pub(crate) struct Found {
    pub(crate) store: StoreId,
    pub(crate) segments: VecDeque<Arc<Segment>>,
    pub(crate) last: LastSegment,
    /// The segment after the last, if a spare was ready.
    pub(crate) spare: Option<Arc<dyn File>>,
}

/// Runs an operation that needs this much space. If the disk is full, retries with half as much, down to `least`.
fn with_fewer<T>(
    mut bytes: u64,
    least: u64,
    attempt: impl Fn(u64) -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    loop {
        match attempt(bytes) {
            Err(StorageError::Full { .. }) if bytes > least => bytes = (bytes / 2).max(least),
            done => return done,
        }
    }
}

/// A copy of a short segment's content, ready to replace it.
struct Successor {
    segment: Arc<Segment>,
    allocation: Allocation,
    contents: Contents,
    bytes: u64,
    checksum: u32,
}

impl Writer {
    pub(crate) fn start(resources: Resources, found: Found) -> Result<Self, StorageError> {
        let Resources { folder, shared, background, spares, recycled, segment_bytes, shared_segments_max } =
            resources;
        let Found { store, segments, last, spare } = found;
        let spare_can_wait = segment_bytes >= PACED_BYTES_MIN && !spares.is_inline();
        let spare =
            Spare::new(folder.clone(), segment_bytes, spares, shared.clone(), recycled.clone(), spare);
        let file =
            last.segment.file(&*folder).map_err(StorageError::io("cannot open", &last.segment.path))?;
        let mut writer = Self {
            store,
            shared,
            background,
            recycled,
            spare,
            starts_until: spare_can_wait.then(|| Instant::now() + START),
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
            run: 0..0,
            buffer: Vec::new(),
            placed: Vec::new(),
            staged: 0,
            lacks_room: false,
            next_batch: last.next_batch,
            durable_batch: last.last_batch,
            prev_checksum: 0,
            unmarked_since: None,
            has_compacted: false,
            group_began_in: last.segment.header.seq,
            oldest_claimed: 0,
            removable: None,
            unsealed: None,
            copy_guard_renewed_at: Instant::now(),
            folder,
        };
        writer.continue_after(&last)?;
        if writer.unsealed.is_none() {
            writer.renew_copy_guard(); // otherwise that is done with the seal
        }
        if !writer.sync()? {
            return Err(StorageError::Full { path: writer.folder.path().to_owned() });
        }
        Ok(writer)
    }

    /// How long the start still lasts. `None` once [`end_start_if_due`](Self::end_start_if_due) has ended it.
    pub(crate) fn rest_of_start(&self) -> Option<Duration> {
        self.starts_until.map(|until| until.saturating_duration_since(Instant::now()))
    }

    /// Has the spare filled, once the start is over.
    pub(crate) fn end_start_if_due(&mut self) {
        if self.starts_until.take_if(|until| *until <= Instant::now()).is_some() {
            self.spare.fill(self.wanted_of_next());
        }
    }

    fn continue_after(&mut self, last: &LastSegment) -> Result<(), StorageError> {
        let first_bytes = self.segment_bytes.min(FIRST_BYTES);
        let oldest = lock(&self.segments).front().map_or(0, |oldest| oldest.header.seq);
        // If a snapshot has taken the place of missing segments, only the head of a new one records that.
        let mut is_whole = oldest <= last.oldest_needed;
        // A crash may have torn off its head. Then only older segments have the votes, and a new head must repeat them.
        let mut has_head = last.has_operations || self.shared.logs().head().is_empty();
        has_head |= mutated("file/segment-without-its-head");
        is_whole &= has_head;
        let replaces = self.replaces_safely()?;
        if is_whole && !replaces && self.is_resumable(last) {
            return self.resume(last);
        }
        if is_whole
            && replaces
            && let Some(successor) = self.prepare_successor(last, first_bytes)?
        {
            return self.succeed(successor);
        }
        self.follow(last, first_bytes)
    }

    /// Whether the last segment has a head, batches of this version, no torn end, and room.
    fn is_resumable(&self, last: &LastSegment) -> bool {
        let is_current = last.segment.header.version >= segment::FORMAT_VERSION;
        let has_room = last.end + self.kept_bytes() + super::MARK_BYTES <= last.capacity;
        last.end > segment::HEADER_BYTES && is_current && !last.is_torn && has_room
    }

    /// Continues in the last segment, as if the log had never been closed.
    fn resume(&mut self, last: &LastSegment) -> Result<(), StorageError> {
        self.capacity = last.capacity;
        self.prev_checksum = last.last_checksum;
        self.oldest_claimed = last.oldest_needed;
        self.removable = Some(last.oldest_needed);
        // The previous process may have ended before it recorded that segments are no longer needed.
        self.has_compacted = true;
        let header = self.segment.header;
        let segments = lock(&self.segments);
        self.unsealed = segments.iter().rev().nth(1).map(|prev| Seal::again(prev, &header));
        drop(segments);
        self.shared.set_seed(self.segment.seed);
        self.spare.request(header.seq + 1, self.wanted_of_next());
        // After a closing mark, damage to the next batch would look like an earlier use of the file.
        self.mark(Mark::Idle)
    }

    /// Begins a segment after the last one. Its header states where that one ends.
    fn follow(&mut self, last: &LastSegment, first_bytes: u64) -> Result<(), StorageError> {
        let file = if let Some(ready) = self.spare.take()? {
            ready
        } else {
            let (folder, seq) = (&*self.folder, last.segment.header.seq + 1);
            // A segment without room for its head would stay, and each further start would leave another.
            let head_bytes = batch::encoded_len(&self.shared.logs().head()) as u64 + super::MARK_BYTES;
            let least = segment::HEADER_BYTES + head_bytes.next_multiple_of(segment::HEADER_BYTES);
            with_fewer(first_bytes.max(least), least, |bytes| spare::prepare(folder, seq, bytes))?
        };
        self.move_on(file, last.last_batch)?;
        if let Some(seal) = &mut self.unsealed {
            seal.is_cut = true;
        }
        Ok(())
    }

    /// A file with the last segment's content, if that is at most half of the file. So at least as much must be written again before the
    /// next segment. `None` if there is more, or no space for both files.
    fn prepare_successor(&self, last: &LastSegment, bytes: u64) -> Result<Option<Successor>, StorageError> {
        let header = last.segment.header;
        let held = last.end - segment::HEADER_BYTES;
        // The first segment of a log is only a header.
        if header.seq == 1 || held > (bytes - segment::HEADER_BYTES) / 2 {
            return Ok(None);
        }
        let mut old = vec![0; last.end as usize];
        self.file.read_at(&mut old, 0).map_err(StorageError::io("cannot read", &last.segment.path))?;
        let least = (last.end + super::KEPT_BYTES.min(held)).next_multiple_of(PAGE_BYTES) + PAGE_BYTES;
        match with_fewer(bytes, least.min(bytes), |bytes| self.copy(last, &old, bytes)) {
            Err(StorageError::Full { .. }) => Ok(None),
            copied => copied,
        }
    }

    /// Whether a rename replaces a file at once. On FAT a power failure may leave neither; and on an SMB share, if another program has the old file
    /// open, Linux removes that and then cannot use its name.
    fn replaces_safely(&self) -> Result<bool, StorageError> {
        let volume = self.folder.volume().map_err(StorageError::io("cannot look at", self.folder.path()))?;
        Ok(!volume.renumbers)
    }

    /// Copies the operations of a segment, whose bytes are `old`, into one batch of a new file with the same number.
    fn copy(&self, last: &LastSegment, old: &[u8], bytes: u64) -> Result<Option<Successor>, StorageError> {
        let folder = &*self.folder;
        let before = last.segment.header;
        let allocation = Allocation::begin(folder, before.seq, bytes, None)?.fill(folder, || bytes)?;
        let (oldest_needed, first_batch) = (self.oldest_needed(), last.next_batch);
        let begun = begin(folder, allocation.file().clone(), |salt, prepared_bytes| SegmentHeader {
            version: self.format_version(),
            salt,
            prepared_bytes,
            first_batch,
            oldest_needed,
            ..before
        });
        let (segment, mut page) =
            begun.map_err(StorageError::io("cannot begin a segment in", folder.path()))?;
        let header = BatchHeader {
            seq: first_batch,
            durable_seq: last.last_batch,
            prev_checksum: segment.checksum,
            file_pages: u32::try_from(segment.header.prepared_bytes / PAGE_BYTES).unwrap_or(u32::MAX),
            reach: u32::try_from(before.seq - oldest_needed + 1).unwrap_or(0),
            ..BatchHeader::default()
        };
        let position = BatchPosition { seed: segment.seed, offset: segment::HEADER_BYTES, header };
        let Some(checksum) = copy_operations(old, last.segment.seed, &position, &mut page) else {
            return Ok(None);
        };
        allocation.write(folder, &page)?;
        // Verified by reading it like the next start would, before anything depends on it.
        let contents = Contents::read(folder, &segment, None)?;
        let bytes = page.len() as u64;
        Ok((contents.end == bytes).then_some(Successor { segment, allocation, contents, bytes, checksum }))
    }

    /// Replaces the last segment by its successor.
    fn succeed(&mut self, successor: Successor) -> Result<(), StorageError> {
        let Successor { segment, allocation, mut contents, bytes, checksum } = successor;
        self.file = allocation.finish(&*self.folder)?;
        let SegmentHeader { seq, first_batch, oldest_needed, .. } = segment.header;
        let mut segments = lock(&self.segments);
        segments.pop_back();
        self.unsealed = segments.back().map(|prev| Seal::again(prev, &segment.header));
        segments.push_back(segment.clone());
        drop(segments);
        let mut logs = self.shared.logs();
        let outlines =
            |logs: &Logs| logs.iter().map(|(id, log)| (id, log.outline.clone())).collect::<Vec<_>>();
        let before = cfg!(debug_assertions).then(|| outlines(&logs));
        logs.forget(seq);
        contents.replay(&segment, &mut logs);
        debug_assert_eq!(Some(outlines(&logs)), before, "the copy holds what the original held");
        drop(logs);
        self.shared.set_seed(segment.seed);
        self.capacity = segment.header.prepared_bytes;
        self.end = bytes;
        self.next_batch = first_batch + 1;
        self.prev_checksum = checksum;
        self.oldest_claimed = oldest_needed;
        self.removable = Some(oldest_needed);
        self.segment = segment;
        self.spare.request(seq + 1, self.wanted_of_next());
        Ok(())
    }
}

/// Appends a batch for this position to `out`, with all operations of the segment `old`, which has this seed. Returns its checksum;
/// `None` if the operations have changed since recovery.
fn copy_operations(old: &[u8], seed: Seed, position: &BatchPosition, out: &mut Vec<u8>) -> Option<u32> {
    let start = out.len();
    out.resize(start + HEADER_BYTES, 0);
    let (mut body, mut at) = (Body::default(), segment::HEADER_BYTES as usize);
    while at < old.len() {
        let (header, _) = BatchHeader::decode(&old[at..], seed, at as u64)?;
        at += HEADER_BYTES;
        let operations = old.get(at..at + header.body_bytes as usize)?;
        body.copy(&header, operations, (seed, position.seed), out)?;
        at += operations.len();
    }
    Some(body.seal(&mut out[start..], position))
}
