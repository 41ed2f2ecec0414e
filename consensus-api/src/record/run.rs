//! The compact encoding of a run of consecutive entries: the full record of the first entry, then a
//! delta record for each further entry.
//!
//! ```text
//!  0  u32  the entry's checksum
//!  4  u16  length of the body
//!  6  u16  number of commands
//!  8  u16  increase of the proposal's sequence number over the previous entry
//! 10  u16  increase of the log time over the previous entry, in milliseconds
//! 12  ..   body
//! ```
//!
//! Delta records keep small entries small, in the log and on the wire. The enclosing format must
//! store the number of entries and the length of the run.

mod check;

use std::iter::Peekable;

use bytes::{Buf, BufMut, Bytes};

use super::{HEADER_BYTES, RecordError};
use crate::{Entry, EntryKind, Index, LogTime};
pub use check::{Joint, check};

/// The size of a delta record's header, in bytes.
const DELTA_HEADER_BYTES: usize = 12;

const TRUNCATED: RecordError = RecordError::Run("are cut short");
const TRAILING_BYTES: RecordError = RecordError::Run("have bytes left over behind them");
const CONTAINS_MEMBERSHIP: RecordError =
    RecordError::Run("hold a membership, which is never part of a run");
const INDEX_OVERFLOW: RecordError = RecordError::Run("go beyond the last index there is");

/// A zero-copy view of an encoded run.
#[derive(Debug)]
pub struct Run<'a> {
    /// The first entry, without its body.
    first: Entry,
    /// The length of the first entry's body.
    first_bytes: usize,
    /// The number of entries after the first entry.
    delta_count: u16,
    /// The bytes after the first record's header.
    bodies: &'a [u8],
}

/// Encodes a run: `first`, followed by as many entries from `following` as can join the run within
/// `bytes_max` bytes in total. Returns the number of entries taken from `following`. A membership
/// entry never joins a run, because recovery reads every membership entry.
pub fn encode<'a>(
    first: &'a Entry,
    following: &mut Peekable<impl Iterator<Item = &'a Entry>>,
    bytes_max: usize,
    out: &mut impl BufMut,
) -> u16 {
    super::encode(first, out);
    let mut previous = first;
    let mut delta_count = 0;
    let mut bytes = first.record_len();
    while let Some(next) = following.peek() {
        bytes += DELTA_HEADER_BYTES + next.body.len();
        if bytes > bytes_max || delta_count == u16::MAX {
            break;
        }
        let Some(head) = delta_header(previous, next) else {
            break;
        };
        out.put_slice(&head);
        out.put_slice(&next.body);
        previous = *next;
        delta_count += 1;
        following.next();
    }
    delta_count
}

/// Returns the delta header of `next` relative to `previous`, or `None` if `next` cannot join the
/// run.
#[inline]
fn delta_header(previous: &Entry, next: &Entry) -> Option<[u8; DELTA_HEADER_BYTES]> {
    let follows = previous.index < next.index
        && previous.index.next() == next.index
        && previous.generation == next.generation
        && previous.kind == next.kind
        && previous.flags == next.flags
        && previous.proposal.node == next.proposal.node
        && previous.proposal.incarnation == next.proposal.incarnation
        && next.kind != EntryKind::Membership;
    if !follows {
        return None;
    }
    let mut head = [0; DELTA_HEADER_BYTES];
    let mut out = &mut head[..];
    out.put_u32_le(next.checksum);
    out.put_u16_le(next.body.len().try_into().ok()?);
    out.put_u16_le(next.count.try_into().ok()?);
    out.put_u16_le(
        next.proposal
            .sequence
            .checked_sub(previous.proposal.sequence)?
            .try_into()
            .ok()?,
    );
    out.put_u16_le(next.time.0.checked_sub(previous.time.0)?.try_into().ok()?);
    Some(head)
}

impl<'a> Run<'a> {
    /// Parses the run in `bytes`, which has `delta_count` entries after the first entry. Verifies
    /// the checksum only if the run has a single entry; [`each`](Self::each) verifies the checksums
    /// of a longer run.
    ///
    /// # Errors
    /// Returns a [`RecordError`] if the run is malformed.
    #[inline]
    pub fn decode(bytes: &'a [u8], delta_count: u16) -> Result<Self, RecordError> {
        let (first, first_bytes) = if delta_count == 0 {
            super::check(bytes)?
        } else {
            super::decode_header(bytes)?
        };
        if delta_count > 0 && first.kind == EntryKind::Membership {
            return Err(CONTAINS_MEMBERSHIP);
        }
        let bodies = &bytes[HEADER_BYTES..];
        let bytes_min = first_bytes + usize::from(delta_count) * DELTA_HEADER_BYTES;
        if bodies.len() < bytes_min {
            return Err(TRUNCATED);
        }
        if delta_count == 0 && bodies.len() > bytes_min {
            return Err(TRAILING_BYTES);
        }
        // The largest index is reserved: it means "to the end".
        if first
            .index
            .0
            .checked_add(u64::from(delta_count) + 1)
            .is_none()
        {
            return Err(INDEX_OVERFLOW);
        }
        Ok(Self {
            first,
            first_bytes,
            delta_count,
            bodies,
        })
    }

    /// Returns the first entry, without its body.
    pub const fn first(&self) -> &Entry {
        &self.first
    }

    /// Returns the index of the last entry.
    pub fn last(&self) -> Index {
        Index(self.first.index.0 + u64::from(self.delta_count))
    }

    /// Returns the size of all entries as separate records.
    pub fn record_bytes(&self) -> usize {
        let delta_count = usize::from(self.delta_count);
        HEADER_BYTES * (delta_count + 1) + self.bodies.len() - DELTA_HEADER_BYTES * delta_count
    }

    /// Returns the first entry, with a copy of its body.
    pub fn into_first(self) -> Entry {
        Entry {
            body: Bytes::copy_from_slice(&self.bodies[..self.first_bytes]),
            ..self.first
        }
    }

    /// Returns an iterator that decodes and verifies each entry, and ends after the first error.
    /// `body` converts a slice to an entry's body.
    pub fn each(
        self,
        body: impl Fn(&'a [u8]) -> Bytes,
    ) -> impl Iterator<Item = Result<Entry, RecordError>> {
        let Self {
            first,
            first_bytes,
            mut delta_count,
            mut bodies,
        } = self;
        let mut next = Some((first, first_bytes));
        std::iter::from_fn(move || {
            let (mut entry, bytes) = next.take()?;
            let Some((body_bytes, tail)) = bodies.split_at_checked(bytes) else {
                return Some(Err(TRUNCATED));
            };
            entry.body = body(body_bytes);
            let found = super::checksum(&entry);
            if found != entry.checksum {
                return Some(Err(RecordError::Checksum {
                    found,
                    stated: entry.checksum,
                }));
            }
            bodies = tail;
            if delta_count > 0 {
                let Some((head, tail)) = bodies.split_first_chunk() else {
                    return Some(Err(TRUNCATED));
                };
                delta_count -= 1;
                bodies = tail;
                next = Some(decode_delta(&entry, *head));
            } else if !bodies.is_empty() {
                return Some(Err(TRAILING_BYTES));
            }
            Some(Ok(entry))
        })
    }
}

/// Decodes the delta header `head` relative to `previous`. Returns the entry without its body, and
/// the length of the body.
#[inline]
fn decode_delta(previous: &Entry, head: [u8; DELTA_HEADER_BYTES]) -> (Entry, usize) {
    let mut from = &head[..];
    let checksum = from.get_u32_le();
    let bytes = usize::from(from.get_u16_le());
    let count = from.get_u16_le().into();
    let mut next = Entry {
        checksum,
        count,
        body: Bytes::new(),
        index: previous.index.next(),
        ..*previous
    };
    next.proposal.sequence = next
        .proposal
        .sequence
        .wrapping_add(from.get_u16_le().into());
    next.time = LogTime(next.time.0.wrapping_add(from.get_u16_le().into()));
    (next, bytes)
}
