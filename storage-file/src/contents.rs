//! The content of one segment, read and checked independently, so that several segments can be read in parallel. The contents of all
//! segments, replayed in order, are the log.

use std::sync::Arc;

use consensus_api::{EntryKind, Index, StorageError};

use crate::disk::Folder;
use crate::extents::Span;
use crate::logs::Logs;
use crate::operation::{LogId, LogOp, Placed};
use crate::parts::{self, Part};
use crate::scan::{Scan, Stop, Tail};
use crate::segment::{REMEDY, Segment};

/// The content of a segment, up to its end or its first invalid batch.
#[allow(clippy::struct_excessive_bools, reason = "independent findings")]
pub(crate) struct Contents {
    /// Their offsets count from the start of the file.
    parts: Vec<Part>,
    pub(crate) has_operations: bool,
    pub(crate) file_bytes: u64,
    /// The offset at which the valid batches end.
    pub(crate) end: u64,
    /// The number that the next batch must have.
    pub(crate) expected: u64,
    /// The checksum of the header before the next batch.
    pub(crate) prev_checksum: u32,
    /// Why the next batch is invalid, if it was checked.
    pub(crate) problem: Option<String>,
    /// Whether the next batch's checksums are right all the same.
    pub(crate) is_whole: bool,
    /// The entries still recognisable in the next batch.
    salvaged: Option<(Index, Index)>,
    /// The file was durably at least this many pages long.
    pub(crate) file_pages: u32,
    /// The oldest segment that this one states as needed.
    pub(crate) oldest_needed: u64,
    /// What follows the valid batches in the last segment. In other segments the rest is void.
    pub(crate) tail: Tail,
    /// Whether the last valid batch closed the log.
    pub(crate) is_closed: bool,
    /// Whether the last valid batches mark the end.
    pub(crate) is_marked: bool,
    /// In the last segment: the bytes before `end` that may not be durable.
    pub(crate) doubtful: Vec<u8>,
}

impl Contents {
    /// Reads a segment of the log in `folder`; `next` is the following one, if any.
    pub(crate) fn read(
        folder: &dyn Folder,
        segment: &Segment,
        next: Option<&Segment>,
    ) -> Result<Self, StorageError> {
        let mut scan = Scan::new(segment, folder)?;
        if next.is_none() {
            scan.keep_doubtful()?;
        }
        let mut parts = Vec::new();
        let mut problem = None;
        while next.is_none_or(|next| scan.offset < next.header.prev_end) {
            let count = parts.len();
            let last = if let Some(Part::Entries(span, _)) = parts.last() { Some(*span) } else { None };
            match scan.next(|op, offset, bytes| take_in(&mut parts, op, offset, bytes)) {
                // The next batch begins in group 0.
                Ok(()) if parts[count..].iter().any(|part| matches!(part, Part::Log(_))) => {
                    parts.push(Part::Log(LogOp::Select(LogId::FIRST)));
                }
                Ok(()) => {}
                Err(Stop::Failed(error)) => return Err(error),
                Err(Stop::Bad(found)) => {
                    // Takes back what the invalid batch has added.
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
            prev_checksum: scan.prev_checksum,
            salvaged: if problem.is_some() { scan.salvage()? } else { None },
            is_whole: problem.is_some() && scan.is_whole()?,
            problem,
            file_pages: scan.file_pages,
            oldest_needed: scan.oldest_needed(),
            tail: if next.is_none() { scan.tail()? } else { Tail::blank(scan.expected) },
            is_closed: scan.is_closed,
            is_marked: scan.is_marked,
            doubtful: scan.take_doubtful(),
        })
    }

    /// Adds the whole content after that of the earlier segments.
    pub(crate) fn replay(&mut self, segment: &Arc<Segment>, logs: &mut Logs) {
        logs.replay(&std::mem::take(&mut self.parts), segment);
    }

    /// The error for damage after the valid batches. `found` is the problem, `proof` says how the damage was recognised.
    pub(crate) fn damage(&self, segment: &Segment, found: &str, proof: &str, intact: Index) -> StorageError {
        let concerned = match self.salvaged {
            Some((low, high)) => format!("the batch held at least entries {low} to {high}"),
            None => "the entries in the batch can no longer be identified".to_owned(),
        };
        let problem = format!(
            "batch {}: {found}. It was acknowledged: {proof}; {concerned}; the log reached entry {intact} before it. Nothing \
             was changed; {REMEDY}",
            self.expected
        );
        StorageError::Corrupt { file: segment.path.clone(), offset: self.end, problem }
    }
}

/// Adds an operation, with its offset in the file and its length.
fn take_in(parts: &mut Vec<Part>, op: Placed<'_>, offset: u64, bytes: u32) {
    let entries = match op {
        Placed::Put(entries) => entries,
        Placed::Other(op) => return parts.push(Part::Other(op)),
        Placed::Log(op) => return parts.push(Part::Log(op)),
    };
    let (first, last, generation) = (entries.first().index, entries.last(), entries.first().generation);
    let span = Span { first, last, offset, bytes, record_bytes: entries.record_bytes() as u32 };
    if entries.first().kind == EntryKind::Membership {
        parts.push(Part::Membership(span, entries.into_first()));
    } else {
        parts::push_entries(parts, 0, span, generation);
    }
}
