//! A segment: one file of the log, with its header. Until its header is written the file is a [spare](crate::spare).

use std::io;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut};
use consensus_api::{StorageError, StoreId};

use crate::batch::{self, BatchHeader};
use crate::disk::{File, Folder};
use crate::operation::Seed;
use crate::shared::lock;

/// The offset of the first batch.
pub(crate) const HEADER_BYTES: u64 = 4096;
/// The offset of the header's second copy: in another sector, so that one damaged sector loses nothing.
const COPY_AT: usize = 2048;
const FIELDS_BYTES: usize = 88;
const MAGIC: [u8; 8] = *b"QRMWAL\r\n";
/// The first bytes of a spare, in place of a segment's header.
pub(crate) const SPARE_MAGIC: [u8; 16] = *b"QRM SPARE FILE\r\n";
/// A file without a header is read in pieces of this length.
const BLANK_BYTES: usize = 1 << 20;
/// The version that this program writes while the folder has a single log.
pub(crate) const FORMAT_VERSION: u16 = 5;
/// The version of segments that are begun with the logs of several groups, and the newest that this program reads.
pub(crate) const FORMAT_VERSION_OF_GROUPS: u16 = 6;
/// The oldest version that it reads. Version 1 had no seals, without which a missing segment may go unnoticed.
const FORMAT_VERSION_MIN: u16 = 2;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct SegmentHeader {
    /// The version of its batches.
    pub(crate) version: u16,
    pub(crate) store: StoreId,
    /// The segment's number, which is also its file name. Segments are numbered without gaps, from 1.
    pub(crate) seq: u64,
    /// Random; seeds all checksums in the segment.
    pub(crate) salt: u64,
    /// The file's length before the header was written. A shorter file has lost data.
    pub(crate) prepared_bytes: u64,
    /// The offset at which the previous segment ends. The rest of that file was cut off.
    pub(crate) prev_end: u64,
    /// The last batch of the previous segment.
    pub(crate) prev_last_batch: u64,
    /// The first batch of this segment.
    pub(crate) first_batch: u64,
    /// The oldest segment that was still needed when this one was begun. Older ones may have been removed.
    pub(crate) oldest_needed: u64,
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> (Vec<u8>, u32) {
        let mut fields = Vec::with_capacity(FIELDS_BYTES);
        fields.put_slice(&MAGIC);
        fields.put_u16_le(self.version);
        fields.put_u16_le(self.version);
        fields.put_u32_le(0);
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
        fields[12..16].copy_from_slice(&checksum.to_le_bytes());
        (page(&fields), checksum)
    }

    /// Reads a header page. Returns the header and its checksum from either intact copy.
    pub(crate) fn decode(page: &[u8]) -> Result<(Self, u32), HeaderProblem> {
        if page.len() < HEADER_BYTES as usize {
            return Err(HeaderProblem::Damaged);
        }
        if page.iter().all(|byte| *byte == 0) {
            return Err(HeaderProblem::Blank);
        }
        let copies = [&page[..FIELDS_BYTES], &page[COPY_AT..COPY_AT + FIELDS_BYTES]];
        // A header whose write over the spare's mark was torn is valid.
        let found = copies.into_iter().find_map(Self::decode_fields);
        found.unwrap_or_else(|| {
            let is_spare = copies.iter().any(|copy| copy.starts_with(&SPARE_MAGIC));
            Err(if is_spare { HeaderProblem::Spare } else { HeaderProblem::Damaged })
        })
    }

    fn decode_fields(fields: &[u8]) -> Option<Result<(Self, u32), HeaderProblem>> {
        let mut from = fields.strip_prefix(&MAGIC)?;
        let version = from.get_u16_le();
        let min_reader_version = from.get_u16_le();
        let stated = from.get_u32_le();
        if stated != checksum(fields) {
            return None;
        }
        if min_reader_version > FORMAT_VERSION_OF_GROUPS {
            return Some(Err(HeaderProblem::Version(min_reader_version)));
        }
        if version < FORMAT_VERSION_MIN {
            return Some(Err(HeaderProblem::Version(version)));
        }
        let store = StoreId(from.get_u128_le());
        let [seq, salt, prepared_bytes, prev_end, prev_last_batch, first_batch, oldest_needed] =
            std::array::from_fn(|_| from.get_u64_le());
        let header = Self {
            version,
            store,
            seq,
            salt,
            prepared_bytes,
            prev_end,
            prev_last_batch,
            first_batch,
            oldest_needed,
        };
        (first_batch <= batch::NUMBER_MAX).then_some(Ok((header, stated)))
    }
}

/// A header page with two copies of these bytes.
pub(crate) fn page(fields: &[u8]) -> Vec<u8> {
    let mut page = vec![0; HEADER_BYTES as usize];
    for at in [0, COPY_AT] {
        page[at..at + fields.len()].copy_from_slice(fields);
    }
    page
}

/// The checksum of a header, which is at its byte 12.
pub(crate) fn checksum(fields: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&fields[..12]), &fields[16..])
}

/// Why a header page holds no valid header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum HeaderProblem {
    /// It is a spare, whose header is not written yet.
    Spare,
    /// It is all zeros, which no header is.
    Blank,
    /// It was written, but is damaged.
    Damaged,
    /// It has this newer or unsupported version.
    Version(u16),
}

/// The number of segments, the newest ones, that are kept open. Others are opened for each read, so that a long log leaves file handles
/// for clients and members.
pub(crate) const OPEN_MAX: usize = 16;

pub(crate) struct Segment {
    pub(crate) header: SegmentHeader,
    /// The header's checksum, to which the first batch refers as its predecessor.
    pub(crate) checksum: u32,
    /// The start value of all checksums in the segment.
    pub(crate) seed: Seed,
    pub(crate) path: PathBuf,
    /// How many extents of live entries are in it.
    pub(crate) extents: AtomicU64,
    file: Mutex<Handle>,
}

enum Handle {
    /// Opened for each read.
    Closed,
    Open(Arc<dyn File>),
    /// The file was removed, but is still being read.
    Removed(Arc<dyn File>),
}

impl Segment {
    /// A segment with this header, in this open file.
    pub(crate) fn new(header: SegmentHeader, checksum: u32, path: PathBuf, file: Arc<dyn File>) -> Self {
        let (seed, file) = (Seed::of(header.salt), Mutex::new(Handle::Open(file)));
        Self { header, checksum, seed, path, extents: AtomicU64::new(0), file }
    }

    /// Opens the segment with this number. `None` if it is a spare.
    pub(crate) fn open(folder: &dyn Folder, seq: u64) -> Result<Option<Self>, StorageError> {
        let name = file_name(seq);
        let path = folder.path().join(&name);
        let file = folder.open(&name).map_err(StorageError::io("cannot open", &path))?;
        let size = file.size().map_err(StorageError::io("cannot read", &path))?;
        let mut page = vec![0; HEADER_BYTES.min(size) as usize];
        file.read_at(&mut page, 0).map_err(StorageError::io("cannot read", &path))?;
        let (header, checksum) = match SegmentHeader::decode(&page) {
            Ok(found) => found,
            Err(HeaderProblem::Spare) => return Ok(None),
            Err(HeaderProblem::Blank) => return Self::blank(&*file, size, path),
            Err(HeaderProblem::Version(found)) => {
                let (oldest, supported) = (FORMAT_VERSION_MIN.into(), FORMAT_VERSION_OF_GROUPS.into());
                return Err(StorageError::Version { path, found: found.into(), oldest, supported });
            }
            Err(HeaderProblem::Damaged) => return Err(damaged(path, "its header is invalid")),
        };
        if header.seq != seq || seq == u64::MAX {
            let problem = format!("it is segment {:016x}, under the wrong name", header.seq);
            return Err(damaged(path, &problem));
        }
        Ok(Some(Self::new(header, checksum, path, file)))
    }

    /// A header page is never blank, so any data after a blank one means that the header was lost. Spares of version 2 were all zeros.
    fn blank(file: &dyn File, size: u64, path: PathBuf) -> Result<Option<Self>, StorageError> {
        let mut bytes = vec![0; BLANK_BYTES];
        for at in (0..size).step_by(BLANK_BYTES) {
            let piece = &mut bytes[..(size - at).min(BLANK_BYTES as u64) as usize];
            file.read_at(piece, at).map_err(StorageError::io("cannot read", &path))?;
            if piece.iter().any(|byte| *byte != 0) {
                return Err(damaged(path, "its header is gone, though something follows it"));
            }
        }
        Ok(None)
    }

    /// The segment's file; opened in the log's folder if it is closed.
    pub(crate) fn file(&self, folder: &dyn Folder) -> io::Result<Arc<dyn File>> {
        // Locked meanwhile, so that the file is not removed before it is opened.
        match &*lock(&self.file) {
            Handle::Open(file) | Handle::Removed(file) => Ok(file.clone()),
            Handle::Closed => folder.open(&file_name(self.header.seq)),
        }
    }

    /// Closes the file, unless it was removed.
    pub(crate) fn close(&self) {
        let mut file = lock(&self.file);
        if matches!(*file, Handle::Open(_)) {
            *file = Handle::Closed;
        }
    }

    /// Keeps the file open for readers before its name is removed.
    pub(crate) fn outlive_name(&self, file: Arc<dyn File>) {
        *lock(&self.file) = Handle::Removed(file);
    }
}

/// The error for a segment that cannot be read at all.
pub(crate) fn damaged(file: PathBuf, problem: &str) -> StorageError {
    let problem = format!("{problem}, so none of the entries in this segment can be read; {REMEDY}");
    StorageError::Corrupt { file, offset: 0, problem }
}

/// The operator's remedy for damage.
pub(crate) const REMEDY: &str = "to rejoin the cluster without this log, open the folder with RecoveryMode::Quarantine; \
                                 if no majority is left to readmit it, keep the folder: what precedes the damage can be saved";

/// The suffix of an unfinished file. It is renamed when complete; a start removes the rest.
pub(crate) const UNFINISHED: &str = ".new";

/// Writes a file that exists completely or not at all.
pub(crate) fn write_whole(folder: &dyn Folder, name: &str, bytes: &[u8]) -> io::Result<()> {
    let unfinished = format!("{name}{UNFINISHED}");
    if folder.list()?.contains(&unfinished) {
        folder.remove(&unfinished)?;
    }
    let file = folder.create(&unfinished)?;
    file.write_at(bytes, 0)?;
    file.sync()?;
    folder.rename(&unfinished, name)?;
    folder.sync()
}

pub(crate) fn file_name(seq: u64) -> String {
    format!("{seq:016x}.wal")
}

pub(crate) fn seq_of(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal").filter(|digits| digits.len() == 16)?;
    u64::from_str_radix(digits, 16).ok()
}

/// The largest length that this segment had, according to its header and batches.
pub(crate) fn stated_bytes(bytes: &[u8]) -> u64 {
    let header = bytes.get(..HEADER_BYTES as usize).and_then(|page| SegmentHeader::decode(page).ok());
    let Some((header, _)) = header else { return 0 };
    let seed = Seed::of(header.salt);
    let batches = (HEADER_BYTES..bytes.len() as u64).step_by(batch::ALIGNMENT as usize);
    let found = batches.filter_map(|at| BatchHeader::decode(&bytes[at as usize..], seed, at));
    let pages = found.map(|(batch, _)| batch.file_pages).max().unwrap_or_default();
    header.prepared_bytes.max(u64::from(pages) * batch::PAGE_BYTES)
}
