//! Reads and verifies one segment independently of the others, so that recovery can read segments
//! in parallel. Replaying the [`Contents`] of all segments in order rebuilds the log.

use std::sync::Arc;

use quorate_consensus_api::{EntryKind, Index};

use crate::disk::Folder;
use crate::error::{DamageKind, DamagedLog, ReadError};
use crate::format::decode_error::DecodeError;
use crate::format::operation::{DecodedOp, LogId, LogOp};
use crate::format::segment::Segment;
use crate::index::extents::Span;
use crate::index::logs::Logs;
use crate::index::parts::{self, Part};
use crate::recovery::scan::{Scan, ScanError, Tail};

/// Result of scanning a segment up to its end or its first invalid batch.
#[allow(clippy::struct_excessive_bools, reason = "independent findings")]
pub(crate) struct Contents {
    /// Operations of the valid batches, with offsets from the start of the file.
    parts: Vec<Part>,
    pub(crate) has_operations: bool,
    pub(crate) file_bytes: u64,
    /// Offset at which the valid batches end.
    pub(crate) end: u64,
    /// Number that the batch at `end` must have.
    pub(crate) expected: u64,
    /// Highest batch that a valid batch records as durable.
    pub(crate) confirmed_batch: u64,
    /// Checksum of the last valid header.
    pub(crate) prev_checksum: u32,
    /// Reason why the batch at `end` is invalid, if the scan tried to read that batch.
    pub(crate) problem: Option<DecodeError>,
    /// True if the batch at `end` cannot be decoded although all its checksums match.
    pub(crate) has_valid_checksums: bool,
    /// Lowest and highest index of the entries that can be identified in the invalid batch.
    salvaged: Option<(Index, Index)>,
    /// Highest durable file length that a valid batch records, in pages.
    pub(crate) file_pages: u32,
    /// Oldest segment that this segment records as needed.
    pub(crate) oldest_needed: u64,
    /// Bytes after the valid batches. Only scanned in the last segment; in earlier segments they
    /// have no meaning.
    pub(crate) tail: Tail,
    /// True if the last valid batch closed the log.
    pub(crate) is_closed: bool,
    /// True if the last valid batches are an end marker: two empty batches that confirm all earlier
    /// batches as durable.
    pub(crate) has_end_marker: bool,
    /// Bytes before `end` that no later batch confirms as durable. Only kept for the last segment.
    pub(crate) unconfirmed: Vec<u8>,
}

impl Contents {
    /// Scans `segment`. `next` is the following segment, or `None` for the last segment.
    pub(crate) fn read(
        directory: &dyn Folder,
        segment: &Segment,
        next: Option<&Segment>,
    ) -> Result<Self, ReadError> {
        let mut scan = Scan::new(segment, directory)?;
        if next.is_none() {
            scan.keep_unconfirmed()?;
        }
        let mut parts = Vec::new();
        let mut problem = None;
        while next.is_none_or(|next| scan.offset < next.header.prev_end) {
            // A batch may extend the last part, so a rollback needs that part's span too.
            let count = parts.len();
            let last = if let Some(Part::Entries(span, _)) = parts.last() {
                Some(*span)
            } else {
                None
            };
            match scan.next(|op, offset, bytes| push_op(&mut parts, op, offset, bytes)) {
                Ok(()) => {
                    let has_log_op = parts[count..]
                        .iter()
                        .any(|part| matches!(part, Part::Log(_)));
                    if has_log_op {
                        // The next batch begins in group 0 again.
                        parts.push(Part::Log(LogOp::Select(LogId::FIRST)));
                    }
                }
                Err(ScanError::Failed(error)) => return Err(error.into()),
                Err(ScanError::InvalidBatch(found)) => {
                    // Roll back the parts that the invalid batch has added.
                    parts.truncate(count);
                    if let (Some(Part::Entries(span, _)), Some(last)) = (parts.last_mut(), last) {
                        *span = last;
                    }
                    problem = Some(found);
                    break;
                }
            }
        }
        Ok(Self {
            has_operations: !parts.is_empty(),
            parts,
            file_bytes: scan.file_bytes(),
            end: scan.offset,
            expected: scan.expected,
            confirmed_batch: scan.confirmed_batch,
            prev_checksum: scan.prev_checksum,
            salvaged: if problem.is_some() {
                scan.salvage()?
            } else {
                None
            },
            has_valid_checksums: problem.is_some() && scan.has_valid_checksums()?,
            problem,
            file_pages: scan.file_pages,
            oldest_needed: scan.oldest_needed(),
            tail: if next.is_none() {
                scan.tail()?
            } else {
                Tail::blank(scan.expected)
            },
            is_closed: scan.is_closed,
            has_end_marker: scan.has_end_marker,
            unconfirmed: scan.take_unconfirmed(),
        })
    }

    /// Applies the segment's operations to `logs`. Earlier segments must have been replayed.
    pub(crate) fn replay(&mut self, segment: &Arc<Segment>, logs: &mut Logs) {
        logs.replay(&std::mem::take(&mut self.parts), segment);
    }

    /// Returns the error for damage at `end`. `found` describes the fault, `proof` the evidence
    /// that the batch was acknowledged. `intact` is the last entry before the damage.
    pub(crate) fn damage_error(
        &self,
        segment: &Segment,
        kind: DamageKind,
        found: &str,
        proof: &str,
        intact: Index,
    ) -> ReadError {
        let affected_entries = match self.salvaged {
            Some((low, high)) => format!("the batch held at least entries {low} to {high}"),
            None => "the entries in the batch can no longer be identified".to_owned(),
        };
        let fault = format!(
            "batch {}: {found}. It was acknowledged: {proof}; {affected_entries}; the log reached entry \
             {intact} before it",
            self.expected
        );
        let file = segment.path.clone();
        DamagedLog {
            file,
            offset: self.end,
            kind,
            fault,
            says_unchanged: true,
            store: None,
        }
        .into()
    }
}

/// Adds a decoded operation with its file offset and length to `parts`.
fn push_op(parts: &mut Vec<Part>, op: DecodedOp<'_>, offset: u64, bytes: u32) {
    let entries = match op {
        DecodedOp::Put(entries) => entries,
        DecodedOp::Other(op) => return parts.push(Part::Other(op)),
        DecodedOp::Log(op) => return parts.push(Part::Log(op)),
    };
    let first = entries.first().index;
    let last = entries.last();
    let generation = entries.first().generation;
    let span = Span {
        first,
        last,
        offset,
        bytes,
        record_bytes: entries.record_bytes() as u32,
    };
    if entries.first().kind == EntryKind::Membership {
        parts.push(Part::Membership(span, entries.into_first()));
    } else {
        parts::push_entries(parts, 0, span, generation);
    }
}
