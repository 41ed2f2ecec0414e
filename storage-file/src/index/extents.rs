//! In-memory index from log indices to positions in segments. The index is sparse: it has one
//! extent per [`EXTENT_BYTES_MAX`] of log, or per operation if operations are larger, not one per
//! entry.

use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_consensus_api::{Index, Op, record};

use crate::format::operation::EXTENT_BYTES_MAX;
use crate::format::segment::{Segment, SegmentPosition};
use crate::index::parts::Part;

/// Index range and disk position of consecutive entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) first: Index,
    pub(crate) last: Index,
    /// Offset of the first operation.
    pub(crate) offset: u64,
    /// Length from `offset` to the end of the last operation.
    pub(crate) bytes: u32,
    /// Total size of the entries as separate records, which is what a read counts against its
    /// limit.
    pub(crate) record_bytes: u32,
}

impl Span {
    /// Extends the span by `next` if the indices are consecutive and the result fits into an
    /// extent. Returns whether the span was extended.
    pub(crate) fn try_extend(&mut self, next: &Self) -> bool {
        let bytes = next.offset + u64::from(next.bytes) - self.offset;
        let follows =
            self.last < next.first && self.last.next() == next.first && bytes <= EXTENT_BYTES_MAX;
        if follows {
            self.last = next.last;
            self.bytes = bytes as u32;
            self.record_bytes += next.record_bytes;
        }
        follows
    }
}

/// Entries that are consecutive in the log and on disk. Only batch headers and operations without
/// entries may lie between them.
#[derive(Clone)]
pub(crate) struct Extent {
    /// Index of the first live entry.
    pub(crate) first: Index,
    /// Index of the last live entry.
    pub(crate) last: Index,
    /// Segment that holds the entries, in `bytes` bytes at `offset`.
    pub(crate) segment: Arc<Segment>,
    pub(crate) offset: u64,
    pub(crate) bytes: u32,
    /// Total size of the entries' records while all are live. Zero once any entry was truncated,
    /// overwritten or compacted.
    record_bytes: u32,
}

impl Extent {
    /// Returns the offset at which the last entry ends.
    const fn end(&self) -> u64 {
        self.offset + self.bytes as u64
    }

    /// Returns whether all entries written in the extent are still live.
    const fn is_all_live(&self) -> bool {
        self.record_bytes > 0
    }

    /// Returns a lower bound for the total record size of the live entries.
    fn record_bytes_min(&self) -> u64 {
        let count = self.last.since(self.first).saturating_add(1);
        count
            .saturating_mul(record::HEADER_BYTES as u64)
            .max(self.record_bytes.into())
    }
}

/// Index of the live entries of one log: extents sorted by first index, without overlaps. Keeps
/// [`Segment::extents`] up to date.
///
/// An entry is *live* until it is truncated, overwritten or compacted.
#[derive(Default)]
pub(crate) struct Extents {
    by_first: VecDeque<Extent>,
    /// Sum of the extents' lengths on disk.
    bytes: u64,
    /// Index up to which the log is compacted.
    compacted: Index,
    /// Upper bound of all live indices. Avoids reading the newest extent, which is a cache miss
    /// when there are many logs.
    highest: Index,
    /// End of the entry written last, whether or not that entry is still live. `None` if the newest
    /// extent must not grow.
    last_put: Option<SegmentPosition>,
}

impl fmt::Debug for Extents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Extents")
            .field("extents", &self.by_first.len())
            .finish_non_exhaustive()
    }
}

impl Extents {
    /// Applies a part of a batch whose body begins at the offset `body_at` of `segment`.
    pub(crate) fn apply_part(&mut self, part: &Part, body_at: u64, segment: &Arc<Segment>) {
        match part {
            Part::Entries(span, _) | Part::Membership(span, _) => {
                self.put(
                    &Span {
                        offset: body_at + span.offset,
                        ..*span
                    },
                    segment,
                );
            }
            Part::Other(op) => self.replay(op),
            Part::Log(_) => {}
        }
    }

    /// Applies a truncation or compaction. Other operations do not affect the index.
    pub(crate) fn replay(&mut self, op: &Op) {
        match op {
            Op::TruncateFrom(from) => drop(self.remove_range(*from, Index(u64::MAX))),
            Op::Compact { upto, .. } if *upto > self.compacted => {
                self.remove_range(Index::ZERO, *upto);
                self.by_first.shrink_to(2 * self.by_first.len());
                self.compacted = *upto;
            }
            _ => {}
        }
    }

    /// Removes the extents in `segment`, after its entries have moved to another file.
    pub(crate) fn remove_segment(&mut self, segment: u64) {
        self.by_first
            .retain(|extent| extent.segment.header.seq != segment);
        self.bytes = self
            .by_first
            .iter()
            .map(|extent| u64::from(extent.bytes))
            .sum();
    }

    /// Prevents the newest extent from growing, because entries of another log follow it on disk.
    pub(crate) const fn end_extent(&mut self) {
        self.last_put = None;
    }

    /// Adds consecutive entries, and replaces existing entries with the same indices.
    pub(crate) fn put(&mut self, span: &Span, segment: &Arc<Segment>) {
        if span.last > self.compacted {
            self.insert_range(span, segment);
            self.highest = self.highest.max(span.last);
        }
        self.last_put = Some(SegmentPosition {
            seq: segment.header.seq,
            offset: span.offset + u64::from(span.bytes),
        });
    }

    /// Indexes the entries of `span` that are not compacted. Extends the newest extent if possible.
    fn insert_range(&mut self, span: &Span, segment: &Arc<Segment>) {
        let Span {
            first,
            last,
            offset,
            bytes,
            record_bytes,
        } = *span;
        let is_all_live = first > self.compacted;
        if let Some(last_put) = self.last_put
            && let Some(newest) = self.by_first.back_mut()
        {
            // Merge only adjacent spans: a reader could not distinguish a dead entry in between
            // from the live entries.
            let adjoins = last_put.seq == newest.segment.header.seq
                && last_put.offset == newest.end()
                && Arc::ptr_eq(&newest.segment, segment)
                && offset >= newest.end();
            let fits = adjoins && offset + u64::from(bytes) - newest.offset <= EXTENT_BYTES_MAX;
            let follows = newest.last < first && newest.last.next() == first;
            if fits && is_all_live && newest.is_all_live() && follows {
                self.bytes += offset + u64::from(bytes) - newest.end();
                newest.last = last;
                newest.bytes = (offset + u64::from(bytes) - newest.offset) as u32;
                newest.record_bytes += record_bytes;
                return;
            }
        }
        let first = first.max(self.compacted.next());
        let at = self.remove_range(first, last);
        let record_bytes = if is_all_live { record_bytes } else { 0 };
        self.insert(
            at,
            Extent {
                first,
                last,
                segment: segment.clone(),
                offset,
                bytes,
                record_bytes,
            },
        );
    }

    fn insert(&mut self, at: usize, extent: Extent) {
        extent.segment.extents.fetch_add(1, Relaxed);
        self.bytes += u64::from(extent.bytes);
        if self.by_first.len() < 4 {
            self.by_first.reserve_exact(1); // most logs of a host are short
        }
        self.by_first.insert(at, extent);
    }

    /// Removes the entries `first..=last`. Returns the position in `by_first` at which to insert
    /// that range.
    fn remove_range(&mut self, first: Index, last: Index) -> usize {
        // Common case: an append, with nothing to remove.
        if self.highest < first
            || self
                .by_first
                .back()
                .is_none_or(|newest| newest.last < first)
        {
            return self.by_first.len();
        }
        let start = self.by_first.partition_point(|extent| extent.last < first);
        let end = self.by_first.partition_point(|extent| extent.first <= last);
        // The parts of the first and the last extent that lie outside of the range stay.
        let mut below = None;
        let mut above = None;
        for extent in self.by_first.drain(start..end) {
            extent.segment.extents.fetch_sub(1, Relaxed);
            self.bytes -= u64::from(extent.bytes);
            if extent.first < first {
                below = Some(Extent {
                    last: first.prev(),
                    record_bytes: 0,
                    ..extent.clone()
                });
            }
            if extent.last > last {
                above = Some(Extent {
                    first: last.next(),
                    record_bytes: 0,
                    ..extent
                });
            }
        }
        let at = start + usize::from(below.is_some());
        if let Some(above) = above {
            self.insert(start, above);
        }
        if let Some(below) = below {
            self.insert(start, below);
        }
        at
    }

    /// Returns the extents that hold the entries in `range`, in ascending order, until they cover
    /// `bytes_max` bytes of records.
    pub(crate) fn find(&self, range: &Range<Index>, bytes_max: u64) -> Vec<Extent> {
        let mut found = Vec::new();
        if range.start >= range.end {
            return found;
        }
        let start = self
            .by_first
            .partition_point(|extent| extent.last < range.start);
        let mut bytes = 0_u64;
        for extent in self
            .by_first
            .range(start..)
            .take_while(|extent| extent.first < range.end)
        {
            if bytes >= bytes_max && !found.is_empty() {
                break;
            }
            let first = extent.first.max(range.start);
            let last = extent.last.min(range.end.prev());
            let is_whole_extent = first == extent.first && last == extent.last;
            let record_bytes = if is_whole_extent {
                extent.record_bytes
            } else {
                0
            };
            let part = Extent {
                first,
                last,
                record_bytes,
                ..extent.clone()
            };
            bytes = bytes.saturating_add(part.record_bytes_min());
            found.push(part);
        }
        found
    }

    /// Returns the extents after the index `after` that lie in segments older than `segment`, until
    /// they cover `bytes_max` bytes.
    pub(crate) fn in_segments_before(
        &self,
        segment: u64,
        after: Index,
        bytes_max: u64,
    ) -> Vec<Extent> {
        let mut bytes = 0;
        let start = self.by_first.partition_point(|extent| extent.last <= after);
        let old = self
            .by_first
            .range(start..)
            .filter(|extent| extent.segment.header.seq < segment);
        let wanted = old.take_while(|extent| {
            let is_wanted = bytes < bytes_max;
            bytes += u64::from(extent.bytes);
            is_wanted
        });
        wanted.cloned().collect()
    }

    /// Returns the approximate disk usage in bytes of the live entries in segments older than
    /// `segment`.
    pub(crate) fn bytes_before(&self, segment: u64) -> u64 {
        let old = self
            .by_first
            .iter()
            .filter(|extent| extent.segment.header.seq < segment);
        old.map(|extent| u64::from(extent.bytes)).sum()
    }

    /// Returns the highest live index in the segments older than `segment`.
    pub(crate) fn highest_before(&self, segment: u64) -> Option<Index> {
        self.by_first
            .iter()
            .rev()
            .find(|extent| extent.segment.header.seq < segment)
            .map(|extent| extent.last)
    }

    /// Returns the approximate disk usage in bytes of all live entries.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for Extents {
    fn drop(&mut self) {
        self.remove_range(Index::ZERO, Index(u64::MAX));
    }
}

#[cfg(test)]
pub(crate) mod tests;
