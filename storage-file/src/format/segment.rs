//! A segment: one file of the log, and its header. Until the header is written, the preallocated
//! file is called a spare.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut};
use quorate_consensus_api::{StorageError, StoreId};
use quorate_lock::lock;

use crate::disk::{File, Folder};
use crate::error::{DamagedLog, ReadError};
use crate::format::batch::{self, BatchHeader};
use crate::format::operation::Seed;

/// Size of the header page in bytes, and the offset of the first batch.
pub(crate) const HEADER_BYTES: u64 = 4096;
/// Offset of the header's second copy. The copies are in different sectors, so one damaged sector
/// loses nothing.
const COPY_AT: usize = 2048;
/// Size in bytes of one copy of the header.
const FIELDS_BYTES: usize = 88;
/// Position of the checksum in a segment header and in `IDENTITY`.
pub(crate) const CHECKSUM_FIELD: Range<usize> = 12..16;
const MAGIC: [u8; 8] = *b"QRMWAL\r\n";
/// First bytes of a spare, in place of the segment header.
pub(crate) const SPARE_MAGIC: [u8; 16] = *b"QRM SPARE FILE\r\n";
/// Format version written while the directory has only group 0. Also the oldest version that this
/// program reads.
pub(crate) const FORMAT_VERSION: u16 = 5;
/// Format version written once the directory has had several groups. Also the newest version that
/// this program reads.
pub(crate) const FORMAT_VERSION_WITH_GROUPS: u16 = 6;

/// A byte position in the log's files.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct SegmentPosition {
    /// Number of the segment.
    pub(crate) seq: u64,
    /// Offset from the start of the segment's file.
    pub(crate) offset: u64,
}

/// Decoded header of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct SegmentHeader {
    /// Format version of the segment's batches.
    pub(crate) version: u16,
    pub(crate) store: StoreId,
    /// Segment number, which is also the file name. Segments are numbered from 1 without gaps.
    pub(crate) seq: u64,
    /// Random value that seeds all checksums in the segment.
    pub(crate) salt: u64,
    /// File length in bytes before the header was written. A shorter file has lost data.
    pub(crate) prepared_bytes: u64,
    /// Offset at which the previous segment ends. Bytes after that offset are ignored.
    pub(crate) prev_end: u64,
    /// Number of the previous segment's last batch.
    pub(crate) prev_last_batch: u64,
    /// Number of this segment's first batch.
    pub(crate) first_batch: u64,
    /// Oldest segment that was still needed when this segment was started. Older segments may have
    /// been removed.
    pub(crate) oldest_needed: u64,
}

impl SegmentHeader {
    /// Returns the header page and the header's checksum.
    pub(crate) fn encode(&self) -> (Vec<u8>, u32) {
        let mut fields = Vec::with_capacity(FIELDS_BYTES);
        fields.put_slice(&MAGIC);
        fields.put_u16_le(self.version);
        fields.put_u16_le(self.version); // the oldest version that can read the segment
        fields.put_u32_le(0); // the checksum, which is set below
        fields.put_u128_le(self.store.0);
        for number in [
            self.seq,
            self.salt,
            self.prepared_bytes,
            self.prev_end,
            self.prev_last_batch,
            self.first_batch,
            self.oldest_needed,
        ] {
            fields.put_u64_le(number);
        }
        let checksum = checksum(&fields);
        fields[CHECKSUM_FIELD].copy_from_slice(&checksum.to_le_bytes());
        (page(&fields), checksum)
    }

    /// Decodes a header page. Returns the header and its checksum from either intact copy.
    pub(crate) fn decode(page: &[u8]) -> Result<(Self, u32), HeaderProblem> {
        if page.len() < HEADER_BYTES as usize {
            return Err(HeaderProblem::Damaged);
        }
        if page.iter().all(|byte| *byte == 0) {
            return Err(HeaderProblem::Blank);
        }
        let copies = [
            &page[..FIELDS_BYTES],
            &page[COPY_AT..COPY_AT + FIELDS_BYTES],
        ];
        // One valid copy is enough, even if a torn write left the spare's magic in the other copy.
        for copy in copies {
            let decoded = Self::decode_fields(copy);
            if decoded != Err(HeaderProblem::Damaged) {
                return decoded;
            }
        }
        if copies.iter().any(|copy| copy.starts_with(&SPARE_MAGIC)) {
            Err(HeaderProblem::Spare)
        } else {
            Err(HeaderProblem::Damaged)
        }
    }

    /// Decodes one copy of the header, and returns it with its checksum.
    fn decode_fields(fields: &[u8]) -> Result<(Self, u32), HeaderProblem> {
        let mut from = fields.strip_prefix(&MAGIC).ok_or(HeaderProblem::Damaged)?;
        let version = from.get_u16_le();
        let min_reader_version = from.get_u16_le();
        let stated_checksum = from.get_u32_le();
        if stated_checksum != checksum(fields) {
            return Err(HeaderProblem::Damaged);
        }
        if min_reader_version > FORMAT_VERSION_WITH_GROUPS {
            return Err(HeaderProblem::Version(min_reader_version));
        }
        if version < FORMAT_VERSION {
            return Err(HeaderProblem::Version(version));
        }
        let header = Self {
            version,
            store: StoreId(from.get_u128_le()),
            seq: from.get_u64_le(),
            salt: from.get_u64_le(),
            prepared_bytes: from.get_u64_le(),
            prev_end: from.get_u64_le(),
            prev_last_batch: from.get_u64_le(),
            first_batch: from.get_u64_le(),
            oldest_needed: from.get_u64_le(),
        };
        if header.first_batch > batch::NUMBER_MAX {
            return Err(HeaderProblem::Damaged);
        }
        Ok((header, stated_checksum))
    }
}

/// Returns a header page with two copies of `fields`.
pub(crate) fn page(fields: &[u8]) -> Vec<u8> {
    let mut page = vec![0; HEADER_BYTES as usize];
    for at in [0, COPY_AT] {
        page[at..at + fields.len()].copy_from_slice(fields);
    }
    page
}

/// Computes the checksum of a header, skipping its [`CHECKSUM_FIELD`].
pub(crate) fn checksum(fields: &[u8]) -> u32 {
    let before = &fields[..CHECKSUM_FIELD.start];
    let after = &fields[CHECKSUM_FIELD.end..];
    crc32c::crc32c_append(crc32c::crc32c(before), after)
}

/// Reason why a header page holds no valid header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HeaderProblem {
    /// The file is a spare, whose header is not written yet.
    Spare,
    /// The page is all zeros.
    Blank,
    /// The page was written, but both copies are invalid.
    Damaged,
    /// The header has this unsupported format version.
    Version(u16),
}

/// Number of newest segments whose files are kept open. Older segments are opened for each read, so
/// that a long log leaves file descriptors for client and peer connections.
pub(crate) const OPEN_MAX: usize = 16;

/// A segment in use, shared by the writer, the index and readers.
pub(crate) struct Segment {
    pub(crate) header: SegmentHeader,
    /// Checksum of the header. The first batch records it as `prev_checksum`.
    pub(crate) checksum: u32,
    /// Initial value of all checksums in the segment.
    pub(crate) seed: Seed,
    pub(crate) path: PathBuf,
    /// Number of index extents with live entries in this segment.
    pub(crate) extents: AtomicU64,
    file: Mutex<Handle>,
}

/// State of a segment's file descriptor.
enum Handle {
    /// The file is opened for each read.
    Closed,
    Open(Arc<dyn File>),
    /// The file was unlinked, but a reader still uses it.
    Removed(Arc<dyn File>),
}

impl Segment {
    /// Creates a segment from its header and its open file.
    pub(crate) fn new(
        header: SegmentHeader,
        checksum: u32,
        path: PathBuf,
        file: Arc<dyn File>,
    ) -> Self {
        let seed = Seed::of(header.salt);
        let file = Mutex::new(Handle::Open(file));
        Self {
            header,
            checksum,
            seed,
            path,
            extents: AtomicU64::new(0),
            file,
        }
    }

    /// Opens the segment `seq`. Returns `None` if the file is a spare.
    pub(crate) fn open(directory: &dyn Folder, seq: u64) -> Result<Option<Self>, ReadError> {
        let name = file_name(seq);
        let path = directory.path().join(&name);
        let file = directory
            .open(&name)
            .map_err(StorageError::io("cannot open", &path))?;
        let size = file
            .size()
            .map_err(StorageError::io("cannot read", &path))?;
        let mut page = vec![0; HEADER_BYTES.min(size) as usize];
        file.read_at(&mut page, 0)
            .map_err(StorageError::io("cannot read", &path))?;
        let (header, checksum) = match SegmentHeader::decode(&page) {
            Ok(found) => found,
            Err(HeaderProblem::Spare) => return Ok(None),
            Err(HeaderProblem::Blank) => return Err(damaged(path, "its header is zeroed")),
            Err(HeaderProblem::Version(found)) => {
                let oldest = FORMAT_VERSION.into();
                let supported = FORMAT_VERSION_WITH_GROUPS.into();
                return Err(StorageError::Version {
                    path,
                    found: found.into(),
                    oldest,
                    supported,
                }
                .into());
            }
            Err(HeaderProblem::Damaged) => return Err(damaged(path, "its header is invalid")),
        };
        if header.seq != seq || seq == u64::MAX {
            let problem = format!("it is segment {:016x}, under the wrong name", header.seq);
            return Err(damaged(path, &problem));
        }
        Ok(Some(Self::new(header, checksum, path, file)))
    }

    /// Returns the segment's file, and opens it in `directory` if it is closed.
    pub(crate) fn file(&self, directory: &dyn Folder) -> io::Result<Arc<dyn File>> {
        // Hold the lock while opening, so that the file is not removed in between.
        match &*lock(&self.file) {
            Handle::Open(file) | Handle::Removed(file) => Ok(file.clone()),
            Handle::Closed => directory.open(&file_name(self.header.seq)),
        }
    }

    /// Closes the file, unless it was removed.
    pub(crate) fn close(&self) {
        let mut file = lock(&self.file);
        if matches!(*file, Handle::Open(_)) {
            *file = Handle::Closed;
        }
    }

    /// Keeps `file` open for current readers. Call before the file is unlinked.
    pub(crate) fn keep_open(&self, file: Arc<dyn File>) {
        *lock(&self.file) = Handle::Removed(file);
    }
}

/// Returns the error for a segment that cannot be read at all.
pub(crate) fn damaged(file: PathBuf, problem: &str) -> ReadError {
    DamagedLog::lost(
        file,
        0,
        format!("{problem}, so none of the entries in this segment can be read"),
    )
    .into()
}

/// File name suffix of a file that was *set aside*: renamed after damage, and no longer part of the
/// log. The store ID precedes the suffix.
pub(crate) const ASIDE: &str = "aside";

/// Suffix of a temporary file. A complete file is renamed, and a start removes the remaining
/// temporary files.
pub(crate) const UNFINISHED: &str = ".new";

/// Writes the file `name` atomically and durably, through a temporary file.
pub(crate) fn write_atomically(directory: &dyn Folder, name: &str, bytes: &[u8]) -> io::Result<()> {
    let unfinished = format!("{name}{UNFINISHED}");
    if directory.list()?.contains(&unfinished) {
        directory.remove(&unfinished)?;
    }
    let file = directory.create(&unfinished)?;
    file.write_at(bytes, 0)?;
    file.sync()?;
    directory.rename(&unfinished, name)?;
    directory.sync()
}

pub(crate) fn file_name(seq: u64) -> String {
    format!("{seq:016x}.wal")
}

/// Parses a segment file name into the segment number.
pub(crate) fn seq_of(name: &str) -> Option<u64> {
    let digits = name
        .strip_suffix(".wal")
        .filter(|digits| digits.len() == 16)?;
    u64::from_str_radix(digits, 16).ok()
}

/// Returns the largest file length that the segment header or a batch header in `bytes` records.
pub(crate) fn stated_bytes(bytes: &[u8]) -> u64 {
    let header = bytes
        .get(..HEADER_BYTES as usize)
        .and_then(|page| SegmentHeader::decode(page).ok());
    let Some((header, _)) = header else { return 0 };
    let seed = Seed::of(header.salt);
    let batches = (HEADER_BYTES..bytes.len() as u64).step_by(batch::ALIGNMENT as usize);
    let found = batches.filter_map(|at| BatchHeader::decode(&bytes[at as usize..], seed, at));
    let pages = found
        .map(|(batch, _)| batch.file_pages)
        .max()
        .unwrap_or_default();
    header
        .prepared_bytes
        .max(u64::from(pages) * batch::PAGE_BYTES)
}
