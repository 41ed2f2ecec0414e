//! [`Part`]: operations with consecutive entries merged, so that summary and index are updated once
//! per run instead of once per entry.

use quorate_consensus_api::{Entry, EntryKind, Generation, LogSummary, Op, Run};

use crate::format::operation::LogOp;
use crate::index::extents::Span;

/// One operation or a run of entries. Offsets are relative to the batch body or, during recovery,
/// to the segment.
pub(crate) enum Part {
    /// Consecutive entries with the same generation.
    Entries(Span, Generation),
    /// A membership entry, which is never merged.
    Membership(Span, Entry),
    /// An operation without entries, such as a hard state or a truncation.
    Other(Op),
    /// Selects or removes a log. Determines the log of the following parts.
    Log(LogOp),
}

impl Part {
    /// Applies the part to a log summary.
    pub(crate) fn replay(&self, summary: &mut LogSummary) {
        match self {
            Self::Entries(Span { first, last, .. }, generation) => {
                summary.put_run(Run {
                    first: *first,
                    last: *last,
                    generation: *generation,
                });
            }
            Self::Membership(_, entry) => summary.put(entry),
            Self::Other(op) => summary.replay(op),
            Self::Log(_) => {}
        }
    }

    pub(crate) const fn has_entries(&self) -> bool {
        matches!(self, Self::Entries(..) | Self::Membership(..))
    }
}

/// Adds `ops`, which are encoded as one operation of `bytes` bytes at `offset`. `first` is the
/// position in `parts` of the batch's first part.
pub(crate) fn push(parts: &mut Vec<Part>, first: usize, ops: &[Op], offset: u64, bytes: usize) {
    let (entry, last) = match ops {
        [Op::Put(entry), .., Op::Put(last)] => (entry, last.index),
        [Op::Put(entry)] => (entry, entry.index),
        ops => return parts.extend(ops.iter().cloned().map(Part::Other)),
    };
    let records = ops.iter().map(|op| {
        if let Op::Put(entry) = op {
            entry.record_len()
        } else {
            0
        }
    });
    let record_bytes = records.sum::<usize>() as u32;
    let span = Span {
        first: entry.index,
        last,
        offset,
        bytes: bytes as u32,
        record_bytes,
    };
    if entry.kind == EntryKind::Membership {
        parts.push(Part::Membership(span, entry.clone()));
    } else {
        push_entries(parts, first, span, entry.generation);
    }
}

/// Adds consecutive entries of one generation. Merges them into the last of `parts[first..]` if
/// they directly follow that part.
pub(crate) fn push_entries(
    parts: &mut Vec<Part>,
    first: usize,
    span: Span,
    generation: Generation,
) {
    if let Some(Part::Entries(run, run_generation)) = parts[first..].last_mut()
        && *run_generation == generation
        && run.try_extend(&span)
    {
        return;
    }
    parts.push(Part::Entries(span, generation));
}

#[cfg(test)]
mod tests;
