//! Verifies the checksums of an encoded run in place, even if this version cannot interpret the entries.

use super::{DELTA_HEADER_BYTES, TRAILING_BYTES, TRUNCATED};
use crate::record::{CHECKSUMMED_FROM, HEADER_BYTES, RecordError};

/// Verifies the checksum of each entry in the run `bytes`, which has `further` entries after the first. Returns the [`Joint`] checksum.
///
/// # Errors
/// Returns [`RecordError::Run`] if the run does not end where `bytes` does, or [`RecordError::Checksum`] for the first corrupt entry.
pub fn check(bytes: &[u8], further: u16) -> Result<u32, RecordError> {
    let (header, mut rest) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(TRUNCATED)?;
    let mut checksummed = ChecksummedHeader(std::array::from_fn(|at| header[CHECKSUMMED_FROM + at]));
    let (mut body_bytes, mut stated) = (u32_at(header, 0) as usize, u32_at(header, 4));
    let mut joint = Joint::default();
    for left in (0..=further).rev() {
        let (body, tail) = rest.split_at_checked(body_bytes).ok_or(TRUNCATED)?;
        let found = crc32c::crc32c_append(crc32c::crc32c(&checksummed.0), body);
        if found != stated {
            return Err(RecordError::Checksum { found, stated });
        }
        joint.push(found);
        rest = tail;
        if left > 0 {
            let (head, tail) = rest.split_first_chunk::<DELTA_HEADER_BYTES>().ok_or(TRUNCATED)?;
            checksummed.advance(head);
            (body_bytes, stated, rest) = (usize::from(u16_at(head, 4)), u32_at(head, 0), tail);
        }
    }
    if rest.is_empty() { Ok(joint.get()) } else { Err(TRAILING_BYTES) }
}

/// The combined checksum of a run: the CRC32C of the checksums of its entries, in order.
#[derive(Default)]
pub struct Joint {
    checksum: u32,
    buffer: AlignedBuffer,
    filled: usize,
}

/// A buffer, aligned so that the processor hashes eight bytes at once from the start.
#[repr(align(8))]
struct AlignedBuffer([u8; 256]);

impl Default for AlignedBuffer {
    fn default() -> Self {
        Self([0; 256])
    }
}

impl Joint {
    /// Adds the checksum of the next entry.
    #[inline]
    pub fn push(&mut self, checksum: u32) {
        self.buffer.0[self.filled..self.filled + 4].copy_from_slice(&checksum.to_le_bytes());
        self.filled += 4;
        if self.filled == self.buffer.0.len() {
            self.checksum = self.get();
            self.filled = 0;
        }
    }

    /// Returns the joint checksum so far.
    pub fn get(&self) -> u32 {
        crc32c::crc32c_append(self.checksum, &self.buffer.0[..self.filled])
    }
}

/// The part of an entry's header that its checksum covers.
#[repr(align(8))]
struct ChecksummedHeader([u8; HEADER_BYTES - CHECKSUMMED_FROM]);

impl ChecksummedHeader {
    /// Applies the delta header `head`, which turns the header of an entry into the header of the next entry.
    fn advance(&mut self, head: &[u8; DELTA_HEADER_BYTES]) {
        self.0[4..8].copy_from_slice(&u32::from(u16_at(head, 6)).to_le_bytes());
        self.add(24, u16_at(head, 8));
        self.add(32, u16_at(head, 10));
    }

    /// Adds `more` to the little-endian `u64` at the offset `at`.
    fn add(&mut self, at: usize, more: u16) {
        let field = &mut self.0[at..at + 8];
        let sum = field
            .iter()
            .rev()
            .fold(0, |sum: u64, byte| sum << 8 | u64::from(*byte))
            .wrapping_add(more.into());
        field.copy_from_slice(&sum.to_le_bytes());
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}
