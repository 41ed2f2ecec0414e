//! Tests that applying a batch as merged parts gives the same log summary and reads as applying its
//! operations one by one.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    Commands, Entry, EntryKind, Generation, Index, LogSummary, LogTime, Membership, NodeId, Op,
    Prng, ProposalId,
};

use super::push;
use crate::format::batch::{self, BatchHeader, BatchPosition, Body, HEADER_BYTES};
use crate::format::segment::Segment;
use crate::index::extents::tests::segment;
use crate::index::extents::{Extents, Span};
use crate::reader;
use crate::simulated::SimulatedDisk;

/// Returns a random command or membership entry.
fn entry(index: u64, prng: &mut Prng, generation: Generation) -> Entry {
    let (kind, body) = if prng.below(9) == 0 {
        (
            EntryKind::Membership,
            Membership::of_voters([NodeId(1), NodeId(2 + index)])
                .unwrap()
                .encode(),
        )
    } else {
        // Some entries are larger than an extent.
        let bytes = if prng.below(12) == 0 {
            7_000 + prng.below(13_000)
        } else {
            prng.below(300)
        };
        let mut body = BytesMut::new();
        Commands::push(&mut body, &vec![7; bytes as usize]).unwrap();
        (EntryKind::Commands, body.freeze())
    };
    let count = u32::from(kind == EntryKind::Commands);
    let mut entry = Entry::new(
        kind,
        count,
        ProposalId::default(),
        LogTime(1000 + prng.below(3)),
        body,
    );
    (entry.index, entry.generation) = (Index(index), generation);
    entry
}

/// Returns a batch that no engine would write: entries with rising, falling, repeated, skipped or
/// compacted indices, mixed with other operations.
fn ops(prng: &mut Prng, last: &mut u64) -> Vec<Op> {
    let mut ops = Vec::new();
    for _ in 0..prng.below(6) {
        let generation = Generation::new(prng.below(3), NodeId(1));
        match prng.below(8) {
            0 => ops.push(Op::TruncateFrom(Index(last.saturating_sub(prng.below(6))))),
            1 => ops.push(Op::Compact {
                upto: Index(last.saturating_sub(prng.below(30))),
                generation,
            }),
            2 => ops.push(Op::HardState(Bytes::from_static(b"a vote"))),
            3 => ops.push(Op::Watermark(Index(*last))),
            4 => *last = (*last + 10).saturating_sub(prng.below(20)),
            5 => *last = last.saturating_sub(prng.below(3)),
            _ => {}
        }
        for _ in 0..prng.below(12) {
            *last += 1;
            ops.push(Op::Put(entry(*last, prng, generation)));
        }
    }
    ops
}

/// Test writer that appends batches to an in-memory segment.
struct TestWriter {
    segment: Arc<Segment>,
    end: u64,
    seq: u64,
}

impl TestWriter {
    fn new(seq: u64) -> Self {
        Self {
            segment: segment(seq),
            end: 4096,
            seq: 0,
        }
    }

    /// Appends a batch with `padding` zeros. Returns the offset of the batch body.
    fn write(&mut self, ops: &[Op], padding: usize) -> u64 {
        self.seq += 1;
        let header = BatchHeader {
            seq: self.seq,
            ..BatchHeader::default()
        };
        let position = BatchPosition {
            seed: self.segment.seed,
            offset: self.end,
            header,
        };
        let mut bytes = Vec::new();
        batch::encode(
            &[batch::Section {
                log_op: None,
                ops: ops.to_vec(),
            }],
            padding,
            &position,
            &mut bytes,
        );
        let file = self
            .segment
            .file(&*SimulatedDisk::new(1).folder("/log"))
            .unwrap();
        file.write_at(&bytes, self.end).unwrap();
        let body_at = self.end + HEADER_BYTES as u64;
        self.end += bytes.len() as u64;
        body_at
    }
}

/// Writes and indexes each operation as a separate batch.
fn put_one_by_one(ops: &[Op], writer: &mut TestWriter, extents: &mut Extents) {
    for op in ops {
        let offset = writer.write(std::slice::from_ref(op), 0);
        if let Op::Put(entry) = op {
            let index = entry.index;
            let record_bytes = entry.record_len() as u32;
            let bytes = (writer.end - offset) as u32;
            let span = Span {
                first: index,
                last: index,
                offset,
                bytes,
                record_bytes,
            };
            extents.put(&span, &writer.segment);
        } else {
            extents.replay(op);
        }
    }
}

fn read_all(extents: &Extents) -> Vec<Entry> {
    let found = extents.find(&(Index::ZERO..Index(u64::MAX)), u64::MAX);
    let directory = SimulatedDisk::new(1).folder("/log");
    found
        .iter()
        .flat_map(|extent| reader::read_extent(&*directory, extent).unwrap())
        .collect()
}

#[test]
fn merged_parts_match_single_operations() {
    for seed in 0..40 {
        let mut prng = Prng(seed);
        let mut last = initial_last_index(seed);
        let mut writer = TestWriter::new(1);
        let mut one_by_one_writer = TestWriter::new(1);
        let mut one_by_one = LogSummary::default();
        let mut in_parts = LogSummary::default();
        let mut extents_one_by_one = Extents::default();
        let mut extents = Extents::default();
        let mut model: BTreeMap<Index, Entry> = BTreeMap::new();
        for number in 0..40 {
            if prng.below(12) == 0 {
                (writer, one_by_one_writer) =
                    (TestWriter::new(2 + number), TestWriter::new(2 + number));
            }
            let ops = ops(&mut prng, &mut last);
            let body_at = writer.write(&ops, 8 * prng.below(70) as usize);
            put_one_by_one(&ops, &mut one_by_one_writer, &mut extents_one_by_one);
            let mut parts = Vec::new();
            let mut body = Body::default();
            let mut bytes = Vec::new();
            let mut rest = &ops[..];
            while !rest.is_empty() {
                let at = bytes.len();
                let (encoded_ops, following) =
                    rest.split_at(body.push(rest, writer.segment.seed, &mut bytes));
                push(&mut parts, 0, encoded_ops, at as u64, bytes.len() - at);
                rest = following;
            }
            for part in &parts {
                part.replay(&mut in_parts);
                extents.apply_part(part, body_at, &writer.segment);
            }
            for op in &ops {
                match op {
                    Op::Put(entry) if entry.index > one_by_one.compacted => {
                        model.insert(entry.index, entry.clone());
                    }
                    Op::TruncateFrom(from) => model.retain(|index, _| index < from),
                    Op::Compact { upto, .. } => model.retain(|index, _| index > upto),
                    _ => {}
                }
                one_by_one.replay(op);
            }
            assert_eq!(in_parts, one_by_one, "{seed} {number}");
            let expected: Vec<Entry> = model.values().cloned().collect();
            assert!(read_all(&extents_one_by_one) == expected, "{seed} {number}");
            assert!(read_all(&extents) == expected, "{seed} {number}");
            let oldest = |extents: &Extents| {
                extents
                    .in_segments_before(u64::MAX, Index::ZERO, u64::MAX)
                    .iter()
                    .map(|it| it.segment.header.seq)
                    .min()
            };
            assert_eq!(
                oldest(&extents),
                oldest(&extents_one_by_one),
                "{seed} {number}"
            );
        }
    }
}

/// Returns the initial last index: 0 for most seeds, and close to `u64::MAX` for the others.
fn initial_last_index(seed: u64) -> u64 {
    if seed.is_multiple_of(5) {
        u64::MAX - 20_000
    } else {
        0
    }
}
