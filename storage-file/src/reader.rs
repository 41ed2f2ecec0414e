//! [`FileReader`]: reads entries concurrently with the writer.
//!
//! Reads use the in-memory index and run on a separate thread, so that they block neither the
//! runtime nor the writer thread. One thread serves all readers of a log: a node normally reads
//! from its entry cache, and reads the log only after a restart or for a lagging peer.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_consensus_api::{Entry, Index, LogReader, StorageError};

use crate::damage::{Fault, Subject};
use crate::disk::{File, Folder, is_out_of_files};
use crate::error::{DamagedLog, ReadError};
use crate::format::batch::{ALIGNMENT, BatchHeader, HEADER_BYTES};
use crate::format::decode_error::DecodeError;
use crate::format::operation::{self, DecodedOp, LogId, Seed};
use crate::format::segment::Segment;
use crate::index::extents::{Extent, Extents};
use crate::io_thread::IoThread;
use crate::shared::Shared;

/// Number of retries to open an older segment while too many files are open.
const OPEN_RETRIES: u32 = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Reads the entries of a [`FileLog`](crate::FileLog) or a [`GroupLog`](crate::GroupLog).
#[derive(Clone)]
pub struct FileReader {
    pub(crate) directory: Arc<dyn Folder>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) io_thread: IoThread,
    pub(crate) log: LogId,
}

impl fmt::Debug for FileReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FileReader")
    }
}

#[async_trait]
impl LogReader for FileReader {
    async fn read(
        &self,
        range: Range<Index>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, StorageError> {
        // Look up all extents under one lock, for a consistent view. A segment that is removed
        // meanwhile stays open for this read.
        let extents = self
            .shared
            .logs()
            .get(self.log)
            .map(|log| log.extents.find(&range, bytes_max as u64));
        let Some(extents) = extents.filter(|extents| !extents.is_empty()) else {
            return Ok(Vec::new());
        };
        let directory = self.directory.clone();
        let shared = self.shared.clone();
        self.io_thread
            .run(move || read(&*directory, &shared, &extents, bytes_max))
            .await
    }
}

/// Records the damage that `error` proves in `extent`, so that the node knows of the repair when it
/// gets the error.
fn report(shared: &Shared, extent: &Extent, error: &StorageError) {
    let seq = extent.segment.header.seq;
    let is_needed = shared.damage.is_monitored() && seq >= shared.oldest_needed_segment();
    if is_needed && let Some(fault) = Fault::of(error, extent.offset) {
        shared.damage.record(Subject::Segment(seq), fault);
        shared.plan_compactions();
    }
}

/// Reads the entries of `extents` until their records have `bytes_max` bytes, but at least one
/// entry. Records any damage in `shared`.
fn read(
    directory: &dyn Folder,
    shared: &Shared,
    extents: &[Extent],
    bytes_max: usize,
) -> Result<Vec<Entry>, StorageError> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut bytes = 0;
    for extent in extents {
        let found = read_extent(directory, extent).map_err(StorageError::from);
        for entry in found.inspect_err(|error| report(shared, extent, error))? {
            if bytes >= bytes_max && !entries.is_empty() {
                return Ok(entries);
            }
            bytes += entry.record_len();
            entries.push(entry);
        }
    }
    Ok(entries)
}

/// Calls `each` for every entry in `extents`, in ascending order.
pub(crate) fn read_all_entries(
    directory: &dyn Folder,
    extents: &Extents,
    mut each: impl FnMut(Entry) -> Result<(), StorageError>,
) -> Result<(), ReadError> {
    for extent in &extents.find(&(Index::ZERO..Index(u64::MAX)), u64::MAX) {
        for entry in read_extent(directory, extent)? {
            each(entry)?;
        }
    }
    Ok(())
}

/// Opens a segment's file. Retries while too many files are open, which is temporary.
fn open(directory: &dyn Folder, segment: &Segment) -> io::Result<Arc<dyn File>> {
    for _ in 0..OPEN_RETRIES {
        match segment.file(directory) {
            Err(error) if is_out_of_files(&error) => thread::sleep(RETRY_INTERVAL),
            opened => return opened,
        }
    }
    segment.file(directory)
}

/// Reads and verifies the live entries of one extent.
pub(crate) fn read_extent(
    directory: &dyn Folder,
    extent: &Extent,
) -> Result<Vec<Entry>, ReadError> {
    let segment = &extent.segment;
    let mut bytes = vec![0; extent.bytes as usize];
    let read = open(directory, segment).and_then(|file| file.read_at(&mut bytes, extent.offset));
    read.map_err(StorageError::io("cannot read", &segment.path))?;
    let bytes = Bytes::from(bytes);
    let mut entries = Vec::new();
    let mut expected = extent.first;
    let mut consumed = 0;
    while consumed < bytes.len() {
        let rest = &bytes[consumed..];
        let offset = extent.offset + consumed as u64;
        if let Some(gap_bytes) = gap_len(rest, segment.seed, offset) {
            consumed += gap_bytes;
            continue;
        }
        let (op, op_bytes) = match operation::decode(rest, segment.seed) {
            Ok(decoded) => decoded,
            Err(problem) => return Err(damaged(extent, offset, expected, problem)),
        };
        consumed += op_bytes;
        let DecodedOp::Put(found) = op else { continue };
        for entry in found.each(|body| bytes.slice_ref(body)) {
            let entry = entry
                .map_err(|error| damaged(extent, offset, expected, DecodeError::Record(error)))?;
            if entry.index > expected {
                return Err(damaged(
                    extent,
                    offset,
                    expected,
                    "found another entry in its place".into(),
                ));
            }
            // Entries with a lower index were overwritten, truncated or compacted.
            if entry.index == expected {
                entries.push(entry);
                if expected == extent.last {
                    return Ok(entries);
                }
                expected = expected.next();
            }
        }
    }
    Err(damaged(
        extent,
        extent.offset + u64::from(extent.bytes),
        expected,
        "the batch ends before it".into(),
    ))
}

/// Returns the length of the batch header or padding at the front of `at`, or `None` if `at` begins
/// with neither.
fn gap_len(at: &[u8], seed: Seed, offset: u64) -> Option<usize> {
    if at.iter().take(ALIGNMENT as usize).all(|byte| *byte == 0) {
        return Some(ALIGNMENT as usize);
    }
    let (header, _) = BatchHeader::decode(at, seed, offset)?;
    // The padding of an end marker has no checksum and no meaning, so damage to it is ignored.
    let padding = if header.op_count == 0 {
        header.body_bytes
    } else {
        0
    };
    Some(HEADER_BYTES + padding as usize)
}

/// Returns the error for the entry `index` of `extent`, which does not decode at `offset`.
fn damaged(extent: &Extent, offset: u64, index: Index, problem: DecodeError) -> ReadError {
    ReadError::Damaged(DamagedLog {
        file: extent.segment.path.clone(),
        offset,
        kind: problem.damage_kind(),
        fault: format!(
            "entry {index} (of {} to {}): {problem}",
            extent.first, extent.last
        ),
        says_unchanged: false,
        store: Some(extent.segment.header.store),
    })
}
