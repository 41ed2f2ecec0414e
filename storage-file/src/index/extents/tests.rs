//! Tests the size of the in-memory entry index.

use std::sync::Arc;

use quorate_consensus_api::Index;

use super::{Extents, Span};
use crate::format::segment::{Segment, SegmentHeader};
use crate::simulated::SimulatedDisk;

/// Returns an empty in-memory segment with the number `seq`.
pub(crate) fn segment(seq: u64) -> Arc<Segment> {
    let header = SegmentHeader {
        seq,
        salt: seq,
        ..SegmentHeader::default()
    };
    let file = SimulatedDisk::new(1)
        .folder("/log")
        .create("segment")
        .unwrap();
    Arc::new(Segment::new(header, 0, "segment".into(), file))
}

/// Indexes `entries` entries of `bytes` bytes each, `batch` entries per batch. Returns the number
/// of extents and the log size in bytes.
fn extent_count(entries: u64, bytes: u64, batch: u64) -> (usize, u64) {
    let mut extents = Extents::default();
    let mut offset = 4096;
    let segment = segment(1);
    for index in 1..=entries {
        offset += if index % batch == 0 { 48 } else { 0 };
        let span = Span {
            first: Index(index),
            last: Index(index),
            offset,
            bytes: bytes as u32,
            record_bytes: bytes as u32 - 16,
        };
        extents.put(&span, &segment);
        offset += bytes;
    }
    (extents.by_first.len(), offset - 4096)
}

#[test]
fn index_has_at_most_one_extent_per_4_kib() {
    for (entries, bytes, batch) in [
        (50_000, 112, 1),
        (50_000, 112, 1000),
        (20_000, 360, 16),
        (5_000, 2_064, 1),
        (2_000, 4_000, 3),
    ] {
        let (extent_count, log_bytes) = extent_count(entries, bytes, batch);
        assert!(
            extent_count as u64 <= log_bytes / 4096 + 1,
            "{extent_count} extents for {log_bytes} bytes"
        );
        assert!(extent_count > 1);
    }
}
