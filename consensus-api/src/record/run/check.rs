//! Verifies the checksums of an encoded run in place, even if this version cannot interpret the
//! entries.

use super::{DELTA_HEADER_BYTES, TRAILING_BYTES, TRUNCATED};
use crate::record::{CHECKSUMMED_FROM, HEADER_BYTES, RecordError};

// Offsets of fields in the header of a full record.
const BODY_LENGTH_AT: usize = 0;
const CHECKSUM_AT: usize = 4;
const COMMAND_COUNT_AT: usize = 36;
const SEQUENCE_AT: usize = 56;
const LOG_TIME_AT: usize = 64;

// Offsets of fields in the header of a delta record.
const DELTA_CHECKSUM_AT: usize = 0;
const DELTA_BODY_LENGTH_AT: usize = 4;
const DELTA_COMMAND_COUNT_AT: usize = 6;
const DELTA_SEQUENCE_AT: usize = 8;
const DELTA_LOG_TIME_AT: usize = 10;

/// Verifies the checksum of each entry in the run `bytes`, which has `delta_count` entries after
/// the first. Returns the combined checksum of the run ([`Joint`]).
///
/// # Errors
/// Returns [`RecordError::Run`] if the run does not end where `bytes` does, or
/// [`RecordError::Checksum`] for the first corrupt entry.
pub fn check(bytes: &[u8], delta_count: u16) -> Result<u32, RecordError> {
    let (header, mut rest) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(TRUNCATED)?;
    let mut checksummed =
        ChecksummedHeader(std::array::from_fn(|at| header[CHECKSUMMED_FROM + at]));
    let mut body_bytes = u32_at(header, BODY_LENGTH_AT) as usize;
    let mut stored = u32_at(header, CHECKSUM_AT);
    let mut combined = Joint::default();
    for left in (0..=delta_count).rev() {
        let (body, tail) = rest.split_at_checked(body_bytes).ok_or(TRUNCATED)?;
        let found = crc32c::crc32c_append(crc32c::crc32c(&checksummed.0), body);
        if found != stored {
            return Err(RecordError::Checksum {
                found,
                stated: stored,
            });
        }
        combined.push(found);
        rest = tail;
        if left > 0 {
            let (head, tail) = rest
                .split_first_chunk::<DELTA_HEADER_BYTES>()
                .ok_or(TRUNCATED)?;
            checksummed.advance(head);
            body_bytes = usize::from(u16_at(head, DELTA_BODY_LENGTH_AT));
            stored = u32_at(head, DELTA_CHECKSUM_AT);
            rest = tail;
        }
    }
    if rest.is_empty() {
        Ok(combined.get())
    } else {
        Err(TRAILING_BYTES)
    }
}

/// The combined checksum of a run: the CRC32C of the checksums of its entries, in order. Unrelated
/// to joint consensus.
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

    /// Returns the combined checksum so far.
    pub fn get(&self) -> u32 {
        crc32c::crc32c_append(self.checksum, &self.buffer.0[..self.filled])
    }
}

/// The part of an entry's header that its checksum covers.
#[repr(align(8))]
struct ChecksummedHeader([u8; HEADER_BYTES - CHECKSUMMED_FROM]);

impl ChecksummedHeader {
    /// Applies the delta header `head`, which turns the header of an entry into the header of the
    /// next entry.
    fn advance(&mut self, head: &[u8; DELTA_HEADER_BYTES]) {
        let command_count = u32::from(u16_at(head, DELTA_COMMAND_COUNT_AT));
        self.0[COMMAND_COUNT_AT - CHECKSUMMED_FROM..][..4]
            .copy_from_slice(&command_count.to_le_bytes());
        self.add(
            SEQUENCE_AT - CHECKSUMMED_FROM,
            u16_at(head, DELTA_SEQUENCE_AT),
        );
        self.add(
            LOG_TIME_AT - CHECKSUMMED_FROM,
            u16_at(head, DELTA_LOG_TIME_AT),
        );
    }

    /// Adds `increase` to the little-endian `u64` at the offset `at`.
    fn add(&mut self, at: usize, increase: u16) {
        let field = &mut self.0[at..at + 8];
        let sum = field
            .iter()
            .rev()
            .fold(0, |sum: u64, byte| sum << 8 | u64::from(*byte))
            .wrapping_add(increase.into());
        field.copy_from_slice(&sum.to_le_bytes());
    }
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}
