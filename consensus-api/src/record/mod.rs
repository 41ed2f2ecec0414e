//! The encoding of an [`Entry`] as a *record*, used both on disk and on the wire.
//!
//! ```text
//!  0  u32  length of the body
//!  4  u32  checksum: CRC32C over bytes 32 .. 72 and the body
//!  8  u64  generation, round        ┐ an engine may reassign these fields,
//! 16  u64  generation, node         │ so outside the checksum; storage and
//! 24  u64  index                    ┘ transport cover them with their own
//! 32  u8   kind      33  u8  flags      34  u16  reserved, 0
//! 36  u32  number of commands
//! 40  u64  proposal, node
//! 48  u64  proposal, incarnation
//! 56  u64  proposal, sequence
//! 64  u64  log time, milliseconds since the Unix epoch
//! 72  ..   body
//! ```
//!
//! All numbers are little-endian. The checksum covers the body's length implicitly: a wrong length
//! moves the end of the checksummed bytes. Consecutive entries can share the common part of their
//! headers: see [`run`].

use bytes::{Buf, BufMut, Bytes};
use thiserror::Error;

pub mod run;

use crate::{Entry, EntryKind, Generation, Incarnation, Index, LogTime, NodeId, ProposalId};

/// The size of a record's header, in bytes.
pub const HEADER_BYTES: usize = 72;
/// The offset at which the checksummed part of the header begins.
const CHECKSUMMED_FROM: usize = 32;
/// The maximum size of a body, in bytes. A larger length in a header is corruption, and is rejected
/// before any allocation.
pub const BODY_BYTES_MAX: usize = 64 << 20;

/// The error for bytes that are not a valid, complete record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The bytes end inside the record.
    #[error("the record is cut short: {have} of {need} bytes")]
    Short {
        /// The number of bytes available.
        have: usize,
        /// The number of bytes needed.
        need: usize,
    },
    /// A length exceeds the limit.
    #[error("a record of {bytes} bytes exceeds the limit of {bytes_max}")]
    TooLarge {
        /// The stated length, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        bytes_max: usize,
    },
    /// The entry kind is unknown to this version.
    #[error("unknown kind of entry {kind}: it was written by a newer version")]
    Kind {
        /// The value of the kind field.
        kind: u8,
    },
    /// A reserved field is not 0.
    #[error("a reserved field is not zero: the record was written by a newer version")]
    Reserved,
    /// The checksum does not match.
    #[error("checksum {found:08x} instead of {stated:08x}")]
    Checksum {
        /// The checksum computed.
        found: u32,
        /// The checksum in the header.
        stated: u32,
    },
    /// The body holds fewer commands than the header states.
    #[error("the body lacks {commands_missing} of its commands")]
    Body {
        /// The number of missing commands.
        commands_missing: u32,
    },
    /// A [`run`] of consecutive entries is malformed.
    #[error("entries that follow each other {0}")]
    Run(&'static str),
}

/// Computes the checksum of an entry, which covers all fields that the proposing node set.
/// Generation and index are excluded.
pub fn checksum(entry: &Entry) -> u32 {
    let header = header(entry);
    crc32c::crc32c_append(crc32c::crc32c(&header[CHECKSUMMED_FROM..]), &entry.body)
}

/// Encodes the header of an entry's record.
pub fn header(entry: &Entry) -> [u8; HEADER_BYTES] {
    let mut bytes = [0; HEADER_BYTES];
    let mut out = &mut bytes[..];
    out.put_u32_le(entry.body.len() as u32);
    out.put_u32_le(entry.checksum);
    entry.generation.encode(&mut out);
    out.put_u64_le(entry.index.0);
    out.put_u8(entry.kind as u8);
    out.put_u8(entry.flags);
    out.put_u16_le(0);
    out.put_u32_le(entry.count);
    out.put_u64_le(entry.proposal.node.0);
    out.put_u64_le(entry.proposal.incarnation.0);
    out.put_u64_le(entry.proposal.sequence);
    out.put_u64_le(entry.time.0);
    bytes
}

/// Appends the record of `entry` to `out`.
pub fn encode(entry: &Entry, out: &mut impl BufMut) {
    out.put_slice(&header(entry));
    out.put_slice(&entry.body);
}

/// Decodes a record from the front of `bytes` without copying its body. On an error, `bytes` is
/// unchanged.
///
/// # Errors
/// Returns a [`RecordError`] if the record is invalid. [`RecordError::Short`] may only mean that
/// more bytes have yet to arrive.
pub fn decode(bytes: &mut Bytes) -> Result<Entry, RecordError> {
    let (mut entry, body_len) = check(bytes)?;
    let end = HEADER_BYTES + body_len;
    entry.body = bytes.slice(HEADER_BYTES..end);
    bytes.advance(end);
    Ok(entry)
}

/// Like [`decode`], for a record whose header was stored elsewhere: `bytes` begins with the body.
///
/// # Errors
/// Returns the same errors as [`decode`].
pub fn decode_behind(header: &[u8; HEADER_BYTES], bytes: &mut Bytes) -> Result<Entry, RecordError> {
    let (mut entry, body_len) = decode_header(header)?;
    if bytes.len() < body_len {
        let have = HEADER_BYTES + bytes.len();
        let need = HEADER_BYTES + body_len;
        return Err(RecordError::Short { have, need });
    }
    let found = crc32c::crc32c_append(
        crc32c::crc32c(&header[CHECKSUMMED_FROM..]),
        &bytes[..body_len],
    );
    if found != entry.checksum {
        return Err(RecordError::Checksum {
            found,
            stated: entry.checksum,
        });
    }
    entry.body = bytes.split_to(body_len);
    Ok(entry)
}

/// Checks the record at the front of `bytes` without copying. Returns the entry without its body,
/// and the body's length.
///
/// # Errors
/// Returns the same errors as [`decode`].
#[inline]
pub fn check(bytes: &[u8]) -> Result<(Entry, usize), RecordError> {
    let (entry, body_len) = decode_header(bytes)?;
    let need = HEADER_BYTES + body_len;
    if bytes.len() < need {
        return Err(RecordError::Short {
            have: bytes.len(),
            need,
        });
    }
    let found = crc32c::crc32c(&bytes[CHECKSUMMED_FROM..need]);
    if found != entry.checksum {
        return Err(RecordError::Checksum {
            found,
            stated: entry.checksum,
        });
    }
    Ok((entry, body_len))
}

/// Returns whether `bytes` is a single record with a correct checksum, even if this version cannot
/// interpret its content.
pub fn is_whole(bytes: &[u8]) -> bool {
    let stored = bytes.get(4..8); // the header's checksum field
    bytes.len() >= HEADER_BYTES
        && stored == Some(&crc32c::crc32c(&bytes[CHECKSUMMED_FROM..]).to_le_bytes())
}

/// Reads a record's header. Returns the entry without its body, and the body's length. Does not
/// verify the checksum, which needs the body.
///
/// # Errors
/// Returns [`RecordError::Short`], [`RecordError::TooLarge`], [`RecordError::Kind`] or
/// [`RecordError::Reserved`].
#[inline]
pub fn decode_header(bytes: &[u8]) -> Result<(Entry, usize), RecordError> {
    if bytes.len() < HEADER_BYTES {
        return Err(RecordError::Short {
            have: bytes.len(),
            need: HEADER_BYTES,
        });
    }
    let mut from = &bytes[..HEADER_BYTES];
    let body_len = from.get_u32_le() as usize;
    if body_len > BODY_BYTES_MAX {
        return Err(RecordError::TooLarge {
            bytes: body_len,
            bytes_max: BODY_BYTES_MAX,
        });
    }
    let checksum = from.get_u32_le();
    let generation = Generation {
        round: from.get_u64_le(),
        node: NodeId(from.get_u64_le()),
    };
    let index = Index(from.get_u64_le());
    let kind = from.get_u8();
    let kind = EntryKind::from_u8(kind).ok_or(RecordError::Kind { kind })?;
    let flags = from.get_u8();
    let reserved = from.get_u16_le();
    if flags != 0 || reserved != 0 {
        return Err(RecordError::Reserved);
    }
    let count = from.get_u32_le();
    let proposal = ProposalId {
        node: NodeId(from.get_u64_le()),
        incarnation: Incarnation(from.get_u64_le()),
        sequence: from.get_u64_le(),
    };
    let time = LogTime(from.get_u64_le());
    let body = Bytes::new();
    Ok((
        Entry {
            generation,
            index,
            kind,
            flags,
            count,
            proposal,
            time,
            checksum,
            body,
        },
        body_len,
    ))
}
