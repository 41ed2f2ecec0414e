//! Encoding of one operation in a batch: a 16-byte header and a payload, padded to 8 bytes.
//!
//! Each operation has its own checksum, so that a reader can fetch a few entries from a large
//! batch. Of an operation with entries, that checksum covers only the first entry's record header.
//! Large entry bodies are not hashed again, because each entry carries a checksum from the node
//! that proposed it. A run also has a *combined checksum* over all its entries, so that recovery
//! need not verify each small entry.

use bytes::{Buf, BufMut, Bytes};
use quorate_consensus_api::{
    Entry, Generation, GroupId, Index, Membership, Op, SnapshotMark, StoreId, record,
    record::{
        RecordError,
        run::{self, Joint, Run},
    },
};

use crate::format::decode_error::DecodeError;

/// Maximum size in bytes of an extent: a range of a segment that the in-memory index locates as a
/// whole. A reader fetches at most this much for one small entry.
pub(crate) const EXTENT_BYTES_MAX: u64 = 16 << 10;

pub(crate) const HEADER_BYTES: usize = 16;
/// Each operation is padded to a multiple of this number of bytes.
const ALIGNMENT: usize = 8;
/// Encoded size of an index and a generation, in bytes.
const POSITION_BYTES: usize = 24;
/// Maximum payload in bytes of an operation that holds several entries. With its header the
/// operation fits into an extent, because a reader fetches all of it.
const RUN_BYTES_MAX: usize = EXTENT_BYTES_MAX as usize - HEADER_BYTES;

/// Average entry size in bytes from which a run of entries is verified by the entries' own
/// checksums. During recovery, the overhead of verifying one entry is about the cost of hashing 128
/// bytes.
const OWN_CHECKSUM_BYTES_MIN: usize = 128;

// The kinds of operations. Each stands for the variant of `Op` or `LogOp` with the same name.
const PUT: u8 = 1;
const HARD_STATE: u8 = 2;
const TRUNCATE_FROM: u8 = 3;
const COMPACT: u8 = 4;
const SNAPSHOT_MARK: u8 = 5;
const WATERMARK: u8 = 6;
const SELECT: u8 = 7;
const REMOVE: u8 = 8;

/// Encoded size of a [`LogOp`] in bytes, including header and padding.
pub(crate) const LOG_OP_BYTES: usize = 32;

/// Highest valid log number. No directory removes this many logs.
const LOG_NUMBER_MAX: u64 = u64::MAX >> 1;

/// Identifies one log in a data directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct LogId {
    pub(crate) group: GroupId,
    /// Value of the directory's removal counter, which increases with each removed log, when this
    /// log was created. Distinguishes the log from earlier logs of the same group.
    pub(crate) number: u64,
}

impl LogId {
    /// The log of group 0, which is selected at the start of every batch.
    pub(crate) const FIRST: Self = Self {
        group: GroupId::ZERO,
        number: 0,
    };

    /// Returns the operation that must precede this log's operations in a batch, or `None` for
    /// group 0.
    pub(crate) fn selection(self) -> Option<LogOp> {
        if self == Self::FIRST {
            None
        } else {
            Some(LogOp::Select(self))
        }
    }

    /// Derives the log's store ID from the store ID of its directory.
    pub(crate) fn store(self, directory_store: StoreId) -> StoreId {
        StoreId(directory_store.0 ^ (u128::from(self.number) << 32 | u128::from(self.group.0)))
    }

    /// Inverts [`store`](Self::store). Returns `None` if `store` belongs to another directory.
    pub(crate) fn of_store(store: StoreId, directory_store: StoreId) -> Option<Self> {
        let bits = store.0 ^ directory_store.0;
        let id = Self {
            group: GroupId(bits as u32),
            number: u64::try_from(bits >> 32).ok()?,
        };
        id.is_valid().then_some(id)
    }

    /// Returns whether a log with this ID can exist. Group 0 is never removed, so its log has the
    /// number 0.
    const fn is_valid(self) -> bool {
        self.number <= if self.group.0 == 0 { 0 } else { LOG_NUMBER_MAX }
    }
}

/// An operation that selects or removes a group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LogOp {
    /// Selects the log for the following operations of the batch, and creates the log if it does
    /// not exist.
    Select(LogId),
    /// Removes the log of `group`, unless `group` is 0, and records the removal counter. The
    /// following operations belong to group 0.
    Remove { group: GroupId, removals: u64 },
}

impl LogOp {
    /// Appends the operation to `out`, with checksums for a segment with `seed`.
    pub(crate) fn encode(self, seed: Seed, out: &mut Vec<u8>) {
        let (kind, group, number) = match self {
            Self::Select(LogId { group, number }) => (SELECT, group, number),
            Self::Remove { group, removals } => (REMOVE, group, removals),
        };
        let mut payload = [0; 12];
        payload[..4].copy_from_slice(&group.0.to_le_bytes());
        payload[4..].copy_from_slice(&number.to_le_bytes());
        encode_other(kind, &payload, seed, out);
    }

    /// Decodes the payload of an operation whose `kind` is `SELECT` or `REMOVE`.
    fn decode(kind: u8, mut payload: &[u8]) -> Result<Self, DecodeError> {
        let group = GroupId(
            payload
                .try_get_u32_le()
                .map_err(|_| DecodeError::PayloadTooShort)?,
        );
        let number = take_u64(&mut payload)?;
        if !payload.is_empty() {
            return Err(DecodeError::PayloadTooLong);
        }
        match kind {
            REMOVE if number <= LOG_NUMBER_MAX => Ok(Self::Remove {
                group,
                removals: number,
            }),
            SELECT if LogId { group, number }.is_valid() => {
                Ok(Self::Select(LogId { group, number }))
            }
            _ => Err(format!("no log of group {group} has the number {number}").into()),
        }
    }
}

/// Returns the encoded size of `op` in bytes, including header and padding. Entries that share an
/// operation take less.
pub(crate) fn encoded_len(op: &Op) -> usize {
    let payload = match op {
        Op::Put(entry) => entry.record_len(),
        Op::HardState(bytes) => bytes.len(),
        Op::TruncateFrom(_) | Op::Watermark(_) => size_of::<u64>(),
        Op::Compact { .. } => POSITION_BYTES,
        Op::SnapshotMark(mark) => POSITION_BYTES + mark.membership.encode().len(),
    };
    (HEADER_BYTES + payload).next_multiple_of(ALIGNMENT)
}

/// Appends `op` to `out`, with checksums for a segment with `seed`. If `op` is an entry, also
/// appends the entries at the front of `following` that can share the operation. Returns the number
/// of operations taken from `following`.
pub(crate) fn encode(op: &Op, following: &[Op], seed: Seed, out: &mut Vec<u8>) -> usize {
    match op {
        Op::Put(entry) => return encode_entries(entry, following, seed, out),
        Op::HardState(bytes) => encode_other(HARD_STATE, bytes, seed, out),
        Op::TruncateFrom(from) => encode_other(TRUNCATE_FROM, &from.0.to_le_bytes(), seed, out),
        Op::Compact { upto, generation } => {
            encode_other(COMPACT, &encode_position(*upto, *generation), seed, out);
        }
        Op::SnapshotMark(mark) => {
            let mut payload = encode_position(mark.index, mark.generation).to_vec();
            payload.put_slice(&mark.membership.encode());
            encode_other(SNAPSHOT_MARK, &payload, seed, out);
        }
        Op::Watermark(index) => encode_other(WATERMARK, &index.0.to_le_bytes(), seed, out),
    }
    0
}

/// Appends an operation with `first` and the entries at the front of `following` that can form a
/// run with it. Returns the number of entries taken from `following`.
fn encode_entries(first: &Entry, following: &[Op], seed: Seed, out: &mut Vec<u8>) -> usize {
    let start = out.len();
    // The header depends on the payload, so it is filled in afterwards.
    out.put_slice(&[0; HEADER_BYTES]);
    let entries = following.iter().map_while(entry_of);
    let extra_entries = run::encode(first, &mut entries.peekable(), RUN_BYTES_MAX, out);
    let (header_bytes, payload) = out[start..].split_at_mut(HEADER_BYTES);
    let mut header = Header::new(PUT, payload);
    if extra_entries > 0 {
        let following = following[..extra_entries.into()]
            .iter()
            .filter_map(entry_of);
        let entries = std::iter::once(first).chain(following);
        header.set_combined_checksum(extra_entries, entries, payload);
    }
    header_bytes.copy_from_slice(&header.with_checksum(seed, payload));
    out.resize(out.len().next_multiple_of(ALIGNMENT), 0);
    extra_entries.into()
}

/// Returns the entry that `op` writes, if any.
fn entry_of(op: &Op) -> Option<&Entry> {
    match op {
        Op::Put(entry) => Some(entry),
        _ => None,
    }
}

/// Appends an operation that holds no entries.
fn encode_other(kind: u8, payload: &[u8], seed: Seed, out: &mut Vec<u8>) {
    out.put_slice(&Header::new(kind, payload).with_checksum(seed, payload));
    out.put_slice(payload);
    out.resize(out.len().next_multiple_of(ALIGNMENT), 0);
}

/// Encodes an index and a generation.
fn encode_position(index: Index, generation: Generation) -> [u8; POSITION_BYTES] {
    let mut bytes = [0; POSITION_BYTES];
    let mut out = &mut bytes[..];
    out.put_u64_le(index.0);
    generation.encode(&mut out);
    bytes
}

/// Recomputes the checksum of the encoded operation at the front of `bytes` for a segment with
/// `seed`. Returns the operation's length.
pub(crate) fn reseed(bytes: &mut [u8], seed: Seed) -> usize {
    let (header_bytes, payload) = bytes.split_at_mut(HEADER_BYTES);
    let header = Header {
        bytes: std::array::from_fn(|at| header_bytes[at]),
    };
    header_bytes.copy_from_slice(&header.with_checksum(seed, payload));
    header.padded_len()
}

/// Initial value of all checksums in a segment: the CRC of the segment's random salt. The stale
/// operations in a recycled file have another seed, so they never verify.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Seed(pub(crate) u32);

impl Seed {
    pub(crate) fn of(salt: u64) -> Self {
        Self(crc32c::crc32c(&salt.to_le_bytes()))
    }
}

/// Encoded operation header. See "Operations" in `FORMAT.md`.
struct Header {
    bytes: [u8; HEADER_BYTES],
}

impl Header {
    /// Offset of the operation's kind (`u8`).
    const KIND_AT: usize = 0;
    /// Offset of the flag (`u8`) that the combined checksum is computed from the entries' own
    /// checksums, instead of from their bytes.
    const HAS_OWN_CHECKSUMS_AT: usize = 1;
    /// Offset of the number of entries after the first (`u16`).
    const EXTRA_ENTRIES_AT: usize = 2;
    /// Offset of the payload's length without padding (`u32`).
    const PAYLOAD_LEN_AT: usize = 4;
    /// Offset of the operation's checksum (`u32`).
    const CHECKSUM_AT: usize = 8;
    /// Offset of the combined checksum (`u32`), which is 0 unless the operation holds a run.
    const COMBINED_CHECKSUM_AT: usize = 12;

    /// Creates a header without checksums.
    fn new(kind: u8, payload: &[u8]) -> Self {
        let mut bytes = [0; HEADER_BYTES];
        bytes[Self::KIND_AT] = kind;
        bytes[Self::PAYLOAD_LEN_AT..Self::CHECKSUM_AT]
            .copy_from_slice(&(payload.len() as u32).to_le_bytes());
        Self { bytes }
    }

    /// Sets the number of entries after the first, and the combined checksum. The combined checksum
    /// covers the payload that the operation's checksum does not.
    fn set_combined_checksum<'a>(
        &mut self,
        extra_entries: u16,
        entries: impl Iterator<Item = &'a Entry>,
        payload: &[u8],
    ) {
        let has_own_checksums =
            payload.len() / (usize::from(extra_entries) + 1) >= OWN_CHECKSUM_BYTES_MIN;
        let combined = if has_own_checksums {
            let mut checksums = Joint::default();
            for entry in entries {
                checksums.push(entry.checksum);
            }
            checksums.get()
        } else {
            crc32c::crc32c(&payload[self.covered_len()..])
        };
        self.bytes[Self::HAS_OWN_CHECKSUMS_AT] = has_own_checksums.into();
        self.bytes[Self::EXTRA_ENTRIES_AT..Self::PAYLOAD_LEN_AT]
            .copy_from_slice(&extra_entries.to_le_bytes());
        self.bytes[Self::COMBINED_CHECKSUM_AT..].copy_from_slice(&combined.to_le_bytes());
    }

    /// Computes the combined checksum of the entries in `payload`. The error names the first
    /// damaged entry.
    fn combined_checksum(&self, payload: &[u8]) -> Result<u32, RecordError> {
        let has_own_checksums = self.bytes[Self::HAS_OWN_CHECKSUMS_AT] != 0;
        if has_own_checksums {
            run::check(payload, self.extra_entries())
        } else {
            Ok(crc32c::crc32c(&payload[self.covered_len()..]))
        }
    }

    const fn kind(&self) -> u8 {
        self.bytes[Self::KIND_AT]
    }

    /// Returns the number of entries after the first.
    const fn extra_entries(&self) -> u16 {
        let at = Self::EXTRA_ENTRIES_AT;
        u16::from_le_bytes([self.bytes[at], self.bytes[at + 1]])
    }

    const fn payload_len(&self) -> usize {
        self.u32_at(Self::PAYLOAD_LEN_AT) as usize
    }

    const fn stored_checksum(&self) -> u32 {
        self.u32_at(Self::CHECKSUM_AT)
    }

    const fn stored_combined_checksum(&self) -> u32 {
        self.u32_at(Self::COMBINED_CHECKSUM_AT)
    }

    const fn u32_at(&self, at: usize) -> u32 {
        let bytes = &self.bytes;
        u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
    }

    /// Returns the operation's length in bytes, including header and padding.
    const fn padded_len(&self) -> usize {
        (HEADER_BYTES + self.payload_len()).next_multiple_of(ALIGNMENT)
    }

    /// Returns the length of the payload prefix that the operation's checksum covers.
    const fn covered_len(&self) -> usize {
        let len = self.payload_len();
        if self.kind() == PUT && len > record::HEADER_BYTES {
            record::HEADER_BYTES
        } else {
            len
        }
    }

    /// Returns the header bytes with the checksum for a segment with `seed`.
    fn with_checksum(&self, seed: Seed, payload: &[u8]) -> [u8; HEADER_BYTES] {
        let checksum = self.checksum(seed, payload);
        let mut bytes = self.bytes;
        bytes[Self::CHECKSUM_AT..Self::COMBINED_CHECKSUM_AT]
            .copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Computes the operation's checksum: over the fields before the checksum, the covered prefix
    /// of `payload` and, for a run, the combined checksum.
    fn checksum(&self, seed: Seed, payload: &[u8]) -> u32 {
        let fields = &self.bytes[..Self::CHECKSUM_AT];
        let covered = &payload[..self.covered_len()];
        // Hashing one buffer is faster than hashing two, and nearly all operations have this
        // length.
        let checksum = if let Ok(covered) = <&[u8; record::HEADER_BYTES]>::try_from(covered) {
            let mut chunk = AlignedBuffer([0; Header::CHECKSUM_AT + record::HEADER_BYTES]);
            chunk.0[..Self::CHECKSUM_AT].copy_from_slice(fields);
            chunk.0[Self::CHECKSUM_AT..].copy_from_slice(covered);
            crc32c::crc32c_append(seed.0, &chunk.0)
        } else {
            crc32c::crc32c_append(crc32c::crc32c_append(seed.0, fields), covered)
        };
        if self.extra_entries() == 0 {
            checksum
        } else {
            crc32c::crc32c_append(checksum, &self.bytes[Self::COMBINED_CHECKSUM_AT..])
        }
    }
}

/// Checksum input, aligned so that the CPU hashes 8 bytes at a time from the start.
#[repr(align(8))]
struct AlignedBuffer([u8; Header::CHECKSUM_AT + record::HEADER_BYTES]);

/// A decoded operation. Entries borrow from the segment's bytes.
#[derive(Debug)]
pub(crate) enum DecodedOp<'a> {
    /// One entry, or a run of entries.
    Put(Run<'a>),
    /// An operation without entries on the selected log, such as a hard state or a truncation.
    Other(Op),
    /// The selection or removal of a group's log.
    Log(LogOp),
}

impl DecodedOp<'_> {
    /// Converts the operation into one [`Op`] per entry, and copies the entry bodies.
    pub(crate) fn into_ops(self) -> Vec<Result<Op, String>> {
        match self {
            Self::Put(entries) => entries
                .each(Bytes::copy_from_slice)
                .map(|entry| entry.map(Op::Put).map_err(|error| error.to_string()))
                .collect(),
            Self::Other(op) => vec![Ok(op)],
            Self::Log(_) => Vec::new(),
        }
    }
}

/// Decodes the operation at the front of `bytes`, and returns it with its length.
#[inline]
pub(crate) fn decode(bytes: &[u8], seed: Seed) -> Result<(DecodedOp<'_>, usize), DecodeError> {
    let (header, payload) = split_header(bytes, seed)?;
    let op_bytes = header.padded_len();
    match header.kind() {
        PUT => {}
        kind @ (SELECT | REMOVE) => {
            return Ok((DecodedOp::Log(LogOp::decode(kind, payload)?), op_bytes));
        }
        kind => return Ok((DecodedOp::Other(decode_other(kind, payload)?), op_bytes)),
    }
    let entries = Run::decode(payload, header.extra_entries()).map_err(DecodeError::Record)?;
    if header.extra_entries() > 0 {
        let entry_range = || format!("entries {} to {}", entries.first().index, entries.last());
        let found = header
            .combined_checksum(payload)
            .map_err(|error| format!("{}: {error}", entry_range()))?;
        compare_checksums(found, header.stored_combined_checksum(), || {
            entry_range() + " have"
        })?;
    }
    Ok((DecodedOp::Put(entries), op_bytes))
}

/// Returns the length of the operation at the front of `bytes` if all its checksums match, even if
/// this version cannot decode it.
pub(crate) fn verified_len(bytes: &[u8], seed: Seed) -> Option<usize> {
    let (header, payload) = split_header(bytes, seed).ok()?;
    let has_valid_checksums = match (header.kind(), header.extra_entries()) {
        (PUT, 0) => record::is_whole(payload),
        (PUT, _) => header.combined_checksum(payload) == Ok(header.stored_combined_checksum()),
        _ => true,
    };
    has_valid_checksums.then_some(header.padded_len())
}

/// Decodes the payload of a [`DecodedOp::Other`].
fn decode_other(kind: u8, mut payload: &[u8]) -> Result<Op, DecodeError> {
    let op = match kind {
        HARD_STATE => Op::HardState(Bytes::copy_from_slice(std::mem::take(&mut payload))),
        TRUNCATE_FROM => Op::TruncateFrom(Index(take_u64(&mut payload)?)),
        COMPACT => {
            let (upto, generation) = take_position(&mut payload)?;
            Op::Compact { upto, generation }
        }
        SNAPSHOT_MARK => {
            let (index, generation) = take_position(&mut payload)?;
            let membership = Membership::decode(std::mem::take(&mut payload));
            let membership = membership.map_err(|error| error.to_string())?;
            Op::SnapshotMark(SnapshotMark {
                index,
                generation,
                membership,
            })
        }
        WATERMARK => Op::Watermark(Index(take_u64(&mut payload)?)),
        _ => return Err(DecodeError::UnknownKind(kind)),
    };
    if payload.is_empty() {
        Ok(op)
    } else {
        Err(DecodeError::PayloadTooLong)
    }
}

/// The entries that an operation holds, according to its header and its first record header.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct EntryIndices {
    pub(crate) first: Index,
    pub(crate) last: Index,
    pub(crate) generation: Generation,
    /// Length of the operation in bytes, including header and padding.
    pub(crate) op_bytes: usize,
}

/// Identifies the entries of the operation at the front of `bytes`, even if their bodies are
/// damaged.
///
/// The caller tries every aligned offset, in bytes that a client may have chosen, so only the
/// header is verified.
pub(crate) fn decode_indices(bytes: &[u8], seed: Seed) -> Option<EntryIndices> {
    if bytes.first() != Some(&PUT) {
        return None;
    }
    let (header, payload) = split_header(bytes, seed).ok()?;
    let (first, _) = record::decode_header(payload).ok()?;
    let last = first.index.0.saturating_add(header.extra_entries().into());
    Some(EntryIndices {
        first: first.index,
        last: Index(last),
        generation: first.generation,
        op_bytes: header.padded_len(),
    })
}

/// Verifies the operation header at the front of `bytes`, and returns it with the payload.
#[inline]
fn split_header(bytes: &[u8], seed: Seed) -> Result<(Header, &[u8]), DecodeError> {
    let Some((header_bytes, following)) = bytes.split_first_chunk::<HEADER_BYTES>() else {
        return Err(DecodeError::CutShort);
    };
    let header = Header {
        bytes: *header_bytes,
    };
    let Some(payload) = following.get(..header.payload_len()) else {
        return Err(DecodeError::CutShort);
    };
    if header.padded_len() > bytes.len() {
        return Err(DecodeError::CutShort);
    }
    compare_checksums(
        header.checksum(seed, payload),
        header.stored_checksum(),
        || "an operation has".to_owned(),
    )?;
    Ok((header, payload))
}

/// Fails if the checksums differ. `what` returns the start of the error's text, with its verb.
fn compare_checksums(found: u32, stored: u32, what: impl Fn() -> String) -> Result<(), String> {
    if found == stored {
        return Ok(());
    }
    Err(format!(
        "{} checksum {found:08x} instead of {stored:08x}",
        what()
    ))
}

fn take_u64(payload: &mut &[u8]) -> Result<u64, DecodeError> {
    payload
        .try_get_u64_le()
        .map_err(|_| DecodeError::PayloadTooShort)
}

/// Consumes an index and a generation.
fn take_position(payload: &mut &[u8]) -> Result<(Index, Generation), DecodeError> {
    let index = Index(take_u64(payload)?);
    let generation = Generation::decode(payload).map_err(|_| DecodeError::PayloadTooShort)?;
    Ok((index, generation))
}

#[cfg(test)]
mod tests;
