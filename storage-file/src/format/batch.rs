//! Encoding of a batch: a 48-byte header, the operations, and padding.
//!
//! The header checksum is seeded with the segment's salt and the batch's offset, so neither stale
//! bytes nor a copy at another offset decode as a batch. The header contains a checksum of the
//! operation headers, which in turn cover the operations. Batches are numbered without gaps and
//! each contains its predecessor's checksum, so a missing batch is always detected.

use std::ops::Range;

use bytes::{Buf, BufMut};
use quorate_consensus_api::{Index, Op};
use quorate_mutation::mutated;

use crate::format::decode_error::DecodeError;
use crate::format::operation::{self, DecodedOp, LogId, LogOp, Seed};

pub(crate) const HEADER_BYTES: usize = 48;
/// Position of the header's own checksum, which covers the bytes after it.
const CHECKSUM_FIELD: Range<usize> = 4..8;
/// Page size in bytes, and the unit of [`BatchHeader::file_pages`].
pub(crate) const PAGE_BYTES: u64 = 4096;
/// Alignment of batches in a segment, in bytes.
pub(crate) const ALIGNMENT: u64 = 8;

/// Highest valid batch number. No log gets this far, so a header with a higher number is invalid.
pub(crate) const NUMBER_MAX: u64 = u64::MAX >> 1;

const MAGIC: u32 = u32::from_le_bytes(*b"QBAT");
/// Magic number of the last batch of a cleanly closed log.
const MAGIC_CLOSED: u32 = u32::from_le_bytes(*b"QEND");

/// Decoded header of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct BatchHeader {
    /// Length in bytes after the header, including padding.
    pub(crate) body_bytes: u32,
    pub(crate) op_count: u32,
    /// CRC32C over the operation headers.
    pub(crate) ops_checksum: u32,
    /// Durable length of the file in pages when the batch was written, or 0 if unknown.
    pub(crate) file_pages: u32,
    /// Batch number: the previous batch's number plus 1. Numbers are never reused, even after a
    /// truncation.
    pub(crate) seq: u64,
    /// Highest batch number known to be synced when this batch was written. Recovery uses it to
    /// distinguish damage from a torn write.
    pub(crate) durable_seq: u64,
    /// Checksum of the previous batch header, or of the segment header for a segment's first batch.
    pub(crate) prev_checksum: u32,
    /// Number of segments still needed, including the batch's own segment, or 0 if unknown.
    pub(crate) segments_needed: u32,
    /// True if the log was closed cleanly with this batch.
    pub(crate) is_end: bool,
}

impl BatchHeader {
    /// Returns the encoded header for a batch at `offset`, and the header's checksum.
    pub(crate) fn encode(&self, seed: Seed, offset: u64) -> ([u8; HEADER_BYTES], u32) {
        let mut bytes = [0; HEADER_BYTES];
        let mut out = &mut bytes[..];
        out.put_u32_le(if self.is_end { MAGIC_CLOSED } else { MAGIC });
        out.put_u32_le(0); // the checksum, which is set below
        out.put_u32_le(self.body_bytes);
        out.put_u32_le(self.op_count);
        out.put_u32_le(self.ops_checksum);
        out.put_u32_le(self.file_pages);
        out.put_u64_le(self.seq);
        out.put_u64_le(self.durable_seq);
        out.put_u32_le(self.prev_checksum);
        out.put_u32_le(self.segments_needed);
        let checksum = header_checksum(&bytes, seed, offset);
        bytes[CHECKSUM_FIELD].copy_from_slice(&checksum.to_le_bytes());
        (bytes, checksum)
    }

    /// Decodes a header and returns it with its checksum. Returns `None` if `bytes` does not begin
    /// with a valid header.
    pub(crate) fn decode(bytes: &[u8], seed: Seed, offset: u64) -> Option<(Self, u32)> {
        let bytes = bytes.first_chunk::<HEADER_BYTES>()?;
        let mut from = &bytes[..];
        let magic = from.get_u32_le();
        if magic != MAGIC && magic != MAGIC_CLOSED {
            return None;
        }
        let checksum = from.get_u32_le();
        if checksum != header_checksum(bytes, seed, offset) {
            return None;
        }
        let header = Self {
            body_bytes: from.get_u32_le(),
            op_count: from.get_u32_le(),
            ops_checksum: from.get_u32_le(),
            file_pages: from.get_u32_le(),
            seq: from.get_u64_le(),
            durable_seq: from.get_u64_le(),
            prev_checksum: from.get_u32_le(),
            segments_needed: from.get_u32_le(),
            is_end: magic == MAGIC_CLOSED,
        };
        if header.seq > NUMBER_MAX {
            return None;
        }
        Some((header, checksum))
    }
}

fn header_checksum(bytes: &[u8; HEADER_BYTES], seed: Seed, offset: u64) -> u32 {
    let offset_checksum = crc32c::crc32c_append(seed.0, &offset.to_le_bytes());
    crc32c::crc32c_append(offset_checksum, &bytes[CHECKSUM_FIELD.end..])
}

/// Location of a batch in a segment, with the header fields that do not depend on the operations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BatchPosition {
    pub(crate) seed: Seed,
    pub(crate) offset: u64,
    pub(crate) header: BatchHeader,
}

/// Consecutive operations of one group's log, optionally preceded by a [`LogOp`] that selects or
/// removes a log.
pub(crate) struct Section {
    pub(crate) log_op: Option<LogOp>,
    pub(crate) ops: Vec<Op>,
}

/// Returns an upper bound for the encoded size of a batch with these sections, in bytes.
pub(crate) fn encoded_len(sections: &[Section]) -> usize {
    let log_op_count = sections
        .iter()
        .filter(|section| section.log_op.is_some())
        .count();
    let ops = sections.iter().flat_map(|section| &section.ops);
    HEADER_BYTES
        + log_op_count * operation::LOG_OP_BYTES
        + ops.map(operation::encoded_len).sum::<usize>()
}

/// Operation count and running checksum of a batch body that is being encoded.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Body {
    op_count: u32,
    ops_checksum: u32,
}

impl Body {
    /// Appends the first of `ops` to `out`, with the following entries that fit into the same
    /// encoded operation. Returns how many of `ops` were consumed.
    pub(crate) fn push(&mut self, ops: &[Op], seed: Seed, out: &mut Vec<u8>) -> usize {
        let Some((first, following)) = ops.split_first() else {
            return 0;
        };
        let at = out.len();
        let extra_entries = operation::encode(first, following, seed, out);
        self.record_op(&out[at..]);
        1 + extra_entries
    }

    /// Appends an operation that selects or removes a log.
    pub(crate) fn push_log_op(&mut self, log_op: LogOp, seed: Seed, out: &mut Vec<u8>) {
        let at = out.len();
        log_op.encode(seed, out);
        self.record_op(&out[at..]);
    }

    /// Recomputes the checksums of all operations in an encoded body for a segment with `seed`.
    pub(crate) fn reseed(mut bytes: &mut [u8], seed: Seed) -> Self {
        let mut body = Self::default();
        while !bytes.is_empty() {
            let op_bytes = operation::reseed(bytes, seed);
            body.record_op(bytes);
            bytes = &mut bytes[op_bytes..];
        }
        body
    }

    /// Appends the operations in `from`, the body of the batch with `header`, and converts their
    /// checksums from `seed` to `new_seed`. Returns `None` if an operation is damaged.
    pub(crate) fn copy(
        &mut self,
        header: &BatchHeader,
        mut from: &[u8],
        seed: Seed,
        new_seed: Seed,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let mut has_log_op = false;
        for _ in 0..header.op_count {
            let (op, op_bytes) = operation::decode(from, seed).ok()?;
            has_log_op |= matches!(op, DecodedOp::Log(_));
            let at = out.len();
            out.extend_from_slice(&from[..op_bytes]);
            operation::reseed(&mut out[at..], new_seed);
            self.record_op(&out[at..]);
            from = &from[op_bytes..];
        }
        if has_log_op {
            // The next source batch began in group 0, so select group 0 explicitly in the merged
            // batch.
            self.push_log_op(LogOp::Select(LogId::FIRST), new_seed, out);
        }
        Some(())
    }

    /// Adds the encoded operation at the front of `op` to the count and the checksum.
    fn record_op(&mut self, op: &[u8]) {
        self.op_count += 1;
        self.ops_checksum =
            crc32c::crc32c_append(self.ops_checksum, &op[..operation::HEADER_BYTES]);
    }

    /// Writes the batch header into the first 48 bytes of `batch`. Returns the header's checksum.
    pub(crate) fn write_header(self, batch: &mut [u8], position: &BatchPosition) -> u32 {
        let body_bytes = (batch.len() - HEADER_BYTES) as u32;
        let Self {
            op_count,
            ops_checksum,
        } = self;
        let header = BatchHeader {
            body_bytes,
            op_count,
            ops_checksum,
            ..position.header
        };
        let (bytes, checksum) = header.encode(position.seed, position.offset);
        batch[..HEADER_BYTES].copy_from_slice(&bytes);
        checksum
    }
}

/// Appends an encoded batch to `out`, with `padding` zeros after the operations. Returns the
/// header's checksum.
pub(crate) fn encode(
    sections: &[Section],
    padding: usize,
    position: &BatchPosition,
    out: &mut Vec<u8>,
) -> u32 {
    let start = out.len();
    out.put_bytes(0, HEADER_BYTES);
    let mut body = Body::default();
    for Section { log_op, ops } in sections {
        if let Some(log_op) = log_op {
            body.push_log_op(*log_op, position.seed, out);
        }
        let mut rest = &ops[..];
        while !rest.is_empty() {
            let consumed = body.push(rest, position.seed, out);
            rest = &rest[consumed..];
        }
    }
    out.put_bytes(0, padding);
    body.write_header(&mut out[start..], position)
}

/// Calls `each` with every operation of a batch, its offset in the body and its length. After an
/// error the whole batch is invalid, including the operations already passed to `each`. `headers`
/// is a scratch buffer.
pub(crate) fn decode_body<'a>(
    header: &BatchHeader,
    body: &'a [u8],
    seed: Seed,
    headers: &mut Vec<u8>,
    mut each: impl FnMut(DecodedOp<'a>, usize, usize),
) -> Result<(), DecodeError> {
    headers.clear();
    let mut offset = 0;
    for _ in 0..header.op_count {
        let at = &body[offset..];
        let decoded = operation::decode(at, seed);
        let mut is_kept = false; // a torn batch is discarded as a whole
        is_kept |= mutated("file/torn-batch-kept") && decoded.is_err();
        if is_kept {
            return Ok(());
        }
        let (op, bytes) = decoded?;
        headers.extend_from_slice(&at[..operation::HEADER_BYTES]);
        each(op, offset, bytes);
        offset += bytes;
    }
    if crc32c::crc32c(headers) != header.ops_checksum {
        return Err("the operations are not those the batch was written with".into());
    }
    Ok(())
}

/// Returns whether all checksums of `body` match, even if this version cannot decode the content.
pub(crate) fn has_valid_checksums(header: &BatchHeader, mut body: &[u8], seed: Seed) -> bool {
    let mut ops_checksum = 0;
    for _ in 0..header.op_count {
        let Some(op_bytes) = operation::verified_len(body, seed) else {
            return false;
        };
        ops_checksum = crc32c::crc32c_append(ops_checksum, &body[..operation::HEADER_BYTES]);
        body = &body[op_bytes..];
    }
    ops_checksum == header.ops_checksum
}

/// Returns the lowest and highest index of the entries that can still be identified in a damaged
/// batch.
pub(crate) fn salvage_indices(mut body: &[u8], seed: Seed) -> Option<(Index, Index)> {
    let mut found: Option<(Index, Index)> = None;
    while !body.is_empty() {
        // Operations are aligned, so trying every aligned offset finds the next intact operation.
        let mut bytes = ALIGNMENT as usize;
        if let Some(entries) = operation::decode_indices(body, seed) {
            let (low, high) = found.unwrap_or((entries.first, entries.last));
            found = Some((low.min(entries.first), high.max(entries.last)));
            bytes = entries.op_bytes;
        }
        body = body.get(bytes..).unwrap_or_default();
    }
    found
}
