//! Encoding of a snapshot file: a header with the snapshot mark, checksummed blocks, and a footer.
//!
//! Blocks have a fixed size regardless of the chunks written, so that the block of an offset is
//! found by division.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use quorate_consensus_api::{
    CorruptionRemedy, Generation, Index, Membership, SnapshotMark, StorageError,
};
use quorate_durable::internal::SYNC_BYTES;
use quorate_mutation::mutated;

use crate::disk::{File, Folder, is_full};
use crate::snapshots::room::Room;
use crate::write::recycled::Recycled;

const MAGIC: [u8; 8] = *b"QRMSNAP\n";
/// Format version that this program writes, and the newest version that it reads.
const FORMAT_VERSION: u32 = 1;
const END_MAGIC: [u8; 8] = *b"QRMSEND\n";
/// Header size in bytes, without the membership.
const HEADER_BYTES: usize = 64;
/// Position of the header's checksum, which covers the format version and the rest of the header.
const CHECKSUM_FIELD: Range<usize> = 12..16;
/// Maximum size of the encoded membership in bytes.
const MEMBERSHIP_BYTES_MAX: usize = Membership::BYTES_MAX;
/// Data size of a block in bytes. The last block may be shorter.
const BLOCK_BYTES: usize = 256 << 10;
/// Size in bytes of the length and checksum that precede each block.
const BLOCK_HEADER_BYTES: usize = 8;
const FOOTER_BYTES: usize = 24;
/// The block number in the footer's checksum. No block has this number.
const FOOTER_NUMBER: u64 = u64::MAX;

/// Computes the checksum of the block `number`. The file's random `salt` and the number keep a
/// block from verifying in another file or at another position.
fn checksum(salt: u64, number: u64, bytes: &[u8]) -> u32 {
    let seed = crc32c::crc32c_append(crc32c::crc32c(&salt.to_le_bytes()), &number.to_le_bytes());
    crc32c::crc32c_append(seed, bytes)
}

/// A snapshot file that is being written.
pub(crate) struct UnfinishedFile {
    file: Arc<dyn File>,
    /// Recycled segment files, which are deleted if the snapshot needs their space.
    recycled: Arc<Recycled>,
    /// The disk space for the blocks. `None` until it is claimed.
    pub(super) room: Option<Room>,
    salt: u64,
    /// Buffered bytes that do not fill a block yet.
    buffered: Vec<u8>,
    /// Number of blocks written.
    blocks: u64,
    /// File offset of the next block.
    end: u64,
    /// File offset up to which the blocks are synced.
    synced: u64,
}

impl UnfinishedFile {
    /// Creates the file `name`, and writes its header.
    pub(crate) fn create(
        directory: &dyn Folder,
        name: &str,
        mark: &SnapshotMark,
        recycled: &Arc<Recycled>,
    ) -> io::Result<Self> {
        let salt = directory.random()? as u64;
        let membership = mark.membership.encode();
        let mut header = Vec::with_capacity(HEADER_BYTES + membership.len());
        header.put_slice(&MAGIC);
        header.put_u32_le(FORMAT_VERSION);
        header.put_u32_le(0); // the checksum, which is set below
        header.put_u32_le(membership.len() as u32);
        header.put_u32_le(BLOCK_BYTES as u32);
        header.put_u64_le(salt);
        header.put_u64_le(mark.index.0);
        mark.generation.encode(&mut header);
        header.put_u64_le(0); // reserved
        header.put_slice(&membership);
        let checksum = checksum(0, FORMAT_VERSION.into(), &header[CHECKSUM_FIELD.end..]);
        header[CHECKSUM_FIELD].copy_from_slice(&checksum.to_le_bytes());
        let recycled = recycled.clone();
        let file = recycled.retry_when_full(|| directory.create(name))?;
        recycled.retry_when_full(|| file.write_at(&header, 0))?;
        let end = header.len() as u64;
        Ok(Self {
            file,
            recycled,
            room: None,
            salt,
            buffered: Vec::new(),
            blocks: 0,
            end,
            synced: 0,
        })
    }

    /// Reopens the partial file `name`, and truncates it before its first incomplete or damaged
    /// block. `len` is the length of the complete snapshot. Returns `None` if the file is missing
    /// or belongs to another snapshot.
    pub(crate) fn resume(
        directory: &dyn Folder,
        name: &str,
        mark: &SnapshotMark,
        len: u64,
        recycled: &Arc<Recycled>,
    ) -> io::Result<Option<Self>> {
        let file = match directory.open(name) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let size = file.size()?;
        let mut head = vec![0; size.min((HEADER_BYTES + MEMBERSHIP_BYTES_MAX) as u64) as usize];
        file.read_at(&mut head, 0)?;
        let header = match decode_header(&head) {
            Ok(header) if header.mark == *mark => header,
            _ => return Ok(None),
        };
        let salt = header.salt;
        let mut end = header.blocks_start;
        let mut buffered = Vec::new();
        let mut blocks = 0;
        while buffered.is_empty() {
            let bytes = (len - blocks * BLOCK_BYTES as u64).min(BLOCK_BYTES as u64) as usize;
            let next = end + (BLOCK_HEADER_BYTES + bytes) as u64;
            if bytes == 0 || next > size {
                break;
            }
            match read_block(&*file, end, salt, blocks, bytes)? {
                Some(_) if bytes == BLOCK_BYTES => {
                    blocks += 1;
                    end = next;
                }
                Some(last) => buffered = last.to_vec(), // the short last block is rewritten by `finish`
                None => break,
            }
        }
        file.set_size(end)?;
        Ok(Some(Self {
            file,
            recycled: recycled.clone(),
            room: None,
            salt,
            buffered,
            blocks,
            end,
            synced: 0,
        }))
    }

    pub(crate) fn len(&self) -> u64 {
        self.blocks * BLOCK_BYTES as u64 + self.buffered.len() as u64
    }

    pub(crate) fn append(&mut self, mut chunk: &[u8]) -> io::Result<()> {
        while !chunk.is_empty() {
            let (fits, left) = chunk.split_at(chunk.len().min(BLOCK_BYTES - self.buffered.len()));
            self.buffered.extend_from_slice(fits);
            chunk = left;
            if self.buffered.len() == BLOCK_BYTES {
                self.write_block()?;
            }
        }
        Ok(())
    }

    fn write_block(&mut self) -> io::Result<()> {
        let mut block = Vec::with_capacity(BLOCK_HEADER_BYTES + self.buffered.len());
        block.put_u32_le(self.buffered.len() as u32);
        block.put_u32_le(checksum(self.salt, self.blocks, &self.buffered));
        block.append(&mut self.buffered);
        if let Some(room) = &mut self.room {
            room.spend(block.len() as u64)?;
        }
        self.recycled
            .retry_when_full(|| self.file.write_at(&block, self.end))?;
        self.end += block.len() as u64;
        self.blocks += 1;
        if self.end - self.synced >= SYNC_BYTES {
            self.sync()?;
            self.synced = self.end;
        }
        Ok(())
    }

    /// Writes the last block and the footer, and syncs the file.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        let len = self.len();
        if !self.buffered.is_empty() {
            self.write_block()?;
        }
        let mut footer = Vec::with_capacity(FOOTER_BYTES);
        footer.put_slice(&END_MAGIC);
        footer.put_u64_le(len);
        footer.put_u32_le(0); // reserved
        footer.put_u32_le(checksum(self.salt, FOOTER_NUMBER, &footer));
        self.recycled
            .retry_when_full(|| self.file.write_at(&footer, self.end))?;
        if mutated("file/snapshot-not-synced") {
            return Ok(());
        }
        self.sync()
    }

    /// Syncs the file. If the sync reports a full disk, this snapshot fails, and a recycled file is
    /// deleted to make space for the next snapshot.
    fn sync(&self) -> io::Result<()> {
        let synced = self.file.sync();
        if synced.as_ref().is_err_and(is_full) {
            drop(self.recycled.delete_recycled());
        }
        synced
    }
}

/// A complete snapshot file with a verified header and footer. Blocks are verified when they are
/// read.
pub(crate) struct FinishedFile {
    file: Arc<dyn File>,
    path: PathBuf,
    mark: SnapshotMark,
    salt: u64,
    /// File offset of the first block.
    start: u64,
    /// Length of the snapshot's data in bytes, without header, block headers and footer.
    len: u64,
}

impl FinishedFile {
    pub(crate) fn open(directory: &dyn Folder, name: &str) -> Result<Self, StorageError> {
        let path = directory.path().join(name);
        let file = directory
            .open(name)
            .map_err(StorageError::io("cannot open", &path))?;
        Self::new(file, path)
    }

    /// Verifies the header and the footer of `file`. `path` is only used in error messages.
    pub(crate) fn new(file: Arc<dyn File>, path: PathBuf) -> Result<Self, StorageError> {
        let size = file
            .size()
            .map_err(StorageError::io("cannot read", &path))?;
        let read = |at: u64, bytes: u64| {
            let mut into = vec![0; bytes as usize];
            file.read_at(&mut into, at)
                .map_err(StorageError::io("cannot read", &path))
                .map(|()| into)
        };
        let head = read(0, size.min((HEADER_BYTES + MEMBERSHIP_BYTES_MAX) as u64))?;
        let header = match decode_header(&head) {
            Ok(header) => header,
            Err(HeaderError::Version(found)) => {
                return Err(StorageError::Version {
                    path,
                    found,
                    oldest: 1,
                    supported: FORMAT_VERSION,
                });
            }
            Err(HeaderError::Damaged) => return Err(damaged(path, 0, "its header is invalid")),
        };
        let salt = header.salt;
        let start = header.blocks_start;
        let footer_at = size.saturating_sub(FOOTER_BYTES as u64).max(start);
        let footer = read(footer_at, size.saturating_sub(footer_at))?;
        let len =
            decode_footer(&footer, salt).filter(|len| blocks_end(start, *len) == Some(footer_at));
        let Some(len) = len else {
            return Err(damaged(path, footer_at, "its end marker is invalid"));
        };
        Ok(Self {
            file,
            path,
            mark: header.mark,
            salt,
            start,
            len,
        })
    }

    pub(crate) fn mark(&self) -> &SnapshotMark {
        &self.mark
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Returns the file offset of the block that holds the snapshot's byte `offset`.
    pub(crate) const fn block_offset(&self, offset: u64) -> u64 {
        self.start + offset / BLOCK_BYTES as u64 * (BLOCK_BYTES + BLOCK_HEADER_BYTES) as u64
    }

    /// Reads up to `bytes_max` bytes at `offset`, but not beyond the end of their block.
    pub(crate) fn read_at(&self, offset: u64, bytes_max: usize) -> Result<Bytes, StorageError> {
        if offset >= self.len {
            return Ok(Bytes::new());
        }
        let number = offset / BLOCK_BYTES as u64;
        let block_start = number * BLOCK_BYTES as u64;
        let at = self.block_offset(offset);
        let len = (self.len - block_start).min(BLOCK_BYTES as u64) as usize;
        let block = read_block(&*self.file, at, self.salt, number, len);
        let block = block.map_err(StorageError::io("cannot read", &self.path))?;
        let block = block.ok_or_else(|| damaged(self.path.clone(), at, "a block is invalid"))?;
        let from = (offset - block_start) as usize;
        Ok(block.slice(from..len.min(from.saturating_add(bytes_max.max(1)))))
    }
}

/// Reads the block `number`, which begins at the offset `at` and holds `len` bytes. Returns `None`
/// if the block is damaged.
fn read_block(
    file: &dyn File,
    at: u64,
    salt: u64,
    number: u64,
    len: usize,
) -> io::Result<Option<Bytes>> {
    let mut block = vec![0; BLOCK_HEADER_BYTES + len];
    file.read_at(&mut block, at)?;
    let mut block = Bytes::from(block);
    let stored_len = block.get_u32_le() as usize;
    let stored = block.get_u32_le();
    if stored_len != len || stored != checksum(salt, number, &block) {
        return Ok(None);
    }
    Ok(Some(block))
}

fn damaged(file: PathBuf, offset: u64, fault: &str) -> StorageError {
    StorageError::Corrupt {
        file,
        offset,
        problem: fault.to_owned(),
        remedy: Some(Box::new(CorruptionRemedy::ReplaceSnapshot)),
    }
}

/// Decoded header of a snapshot file.
struct Header {
    mark: SnapshotMark,
    /// Random value that seeds the checksums of the blocks and of the footer.
    salt: u64,
    /// File offset of the first block.
    blocks_start: u64,
}

/// Reason why the header of a snapshot file does not decode.
enum HeaderError {
    Damaged,
    /// The header is intact and has this format version, but its version or its block size is not
    /// supported.
    Version(u32),
}

fn decode_header(bytes: &[u8]) -> Result<Header, HeaderError> {
    use HeaderError::Damaged;
    let mut from = bytes.strip_prefix(&MAGIC).ok_or(Damaged)?;
    let version = from.try_get_u32_le().map_err(|_| Damaged)?;
    let stored = from.try_get_u32_le().map_err(|_| Damaged)?;
    let membership_bytes = from.try_get_u32_le().map_err(|_| Damaged)? as usize;
    let start = HEADER_BYTES.checked_add(membership_bytes).ok_or(Damaged)?;
    let covered = bytes.get(CHECKSUM_FIELD.end..start).ok_or(Damaged)?;
    if stored != checksum(0, version.into(), covered) {
        return Err(Damaged);
    }
    if version > FORMAT_VERSION || from.get_u32_le() as usize != BLOCK_BYTES {
        return Err(HeaderError::Version(version));
    }
    let salt = from.get_u64_le();
    let index = Index(from.get_u64_le());
    let generation = Generation::decode(&mut from).map_err(|_| Damaged)?;
    let membership = bytes.get(HEADER_BYTES..start).ok_or(Damaged)?;
    let membership = Membership::decode(membership).map_err(|_| Damaged)?;
    Ok(Header {
        mark: SnapshotMark {
            index,
            generation,
            membership,
        },
        salt,
        blocks_start: start as u64,
    })
}

/// Returns the snapshot's length in bytes, or `None` if the footer is damaged.
fn decode_footer(bytes: &[u8], salt: u64) -> Option<u64> {
    let mut from = bytes.strip_prefix(&END_MAGIC)?;
    let len = from.try_get_u64_le().ok()?;
    from.try_get_u32_le().ok()?; // reserved
    let stored = from.try_get_u32_le().ok()?;
    let covered = &bytes[..FOOTER_BYTES - size_of::<u32>()];
    (stored == checksum(salt, FOOTER_NUMBER, covered)).then_some(len)
}

/// Returns the end offset of the blocks that hold `len` bytes and begin at `start`.
fn blocks_end(start: u64, len: u64) -> Option<u64> {
    let headers = len
        .div_ceil(BLOCK_BYTES as u64)
        .checked_mul(BLOCK_HEADER_BYTES as u64)?;
    start.checked_add(len)?.checked_add(headers)
}
