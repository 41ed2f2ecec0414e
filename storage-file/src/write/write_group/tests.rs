//! Tests that a batch in a write group gets the same bytes as a batch encoded directly for its
//! final position.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::{
    Batch, Commands, Entry, EntryKind, Generation, Index, LogTime, Membership, NodeId, Op,
    ProposalId, SnapshotMark, WriteSeq,
};

use super::{EncodedBatch, WriteGroup};
use crate::format::batch::{self, BatchHeader, BatchPosition, Section};
use crate::format::operation::Seed;

fn position(seed: Seed, offset: u64) -> BatchPosition {
    let header = BatchHeader {
        seq: 7,
        durable_seq: 5,
        prev_checksum: 11,
        file_pages: 13,
        ..Default::default()
    };
    BatchPosition {
        seed,
        offset,
        header,
    }
}

/// Returns batches with every kind of operation. Entry bodies come with and without padding, and
/// some exceed what the operation checksum covers.
fn batches() -> Vec<Batch> {
    let entry = |index: u64, kind: EntryKind, body: Bytes| {
        let mut entry = Entry::new(kind, 1, ProposalId::default(), LogTime(index), body);
        (entry.index, entry.generation) = (Index(index), Generation::new(3, NodeId(2)));
        Op::Put(entry)
    };
    let command = |bytes: usize| {
        let mut body = BytesMut::new();
        Commands::push(&mut body, &vec![7; bytes]).unwrap();
        body.freeze()
    };
    let membership = Membership::of_voters([NodeId(1), NodeId(2)]).unwrap();
    let generation = Generation::new(3, NodeId(2));
    let mark = SnapshotMark {
        index: Index(4),
        generation,
        membership: membership.clone(),
    };
    let entries: Batch = (1..60)
        .map(|at| entry(at, EntryKind::Commands, command(at as usize)))
        .collect();
    let others = [
        Op::HardState(Bytes::from_static(b"a vote")),
        entry(60, EntryKind::Membership, membership.encode()),
        Op::TruncateFrom(Index(61)),
        entry(61, EntryKind::Commands, command(5_000)),
        entry(62, EntryKind::Commands, command(300)),
        Op::SnapshotMark(mark),
        Op::Compact {
            upto: Index(4),
            generation,
        },
        Op::Watermark(Index(50)),
    ];
    vec![
        entries,
        Batch::new(),
        others.into_iter().collect(),
        [Op::Watermark(Index(1))].into_iter().collect(),
    ]
}

#[test]
fn batch_reseeded_for_new_segment_matches_direct_encoding() {
    let first = Seed::of(1);
    let second = Seed::of(2);
    for encoded_for in [first, second] {
        let mut group = WriteGroup::default();
        for (number, batch) in (0..).zip(&batches()) {
            group.push(WriteSeq(number), None, batch, encoded_for);
        }
        // Switch seeds back and forth: a header may have been written for a segment into which the
        // batch then did not fit.
        for (seed, offset) in [(first, 4096), (second, 8192), (first, 12_288)] {
            for (number, batch) in batches()
                .iter()
                .enumerate()
                .filter(|(_, batch)| !batch.is_empty())
            {
                let mut expected = Vec::new();
                let position = position(seed, offset);
                let checksum = batch::encode(
                    &[Section {
                        log_op: None,
                        ops: batch.ops().to_vec(),
                    }],
                    0,
                    &position,
                    &mut expected,
                );
                assert_eq!(group.write_header(number, &position), checksum, "{number}");
                let range = group.batches()[number].start..group.batches()[number].end;
                assert!(
                    group.bytes()[range] == expected,
                    "{number}: the bytes differ"
                );
            }
        }
    }
}

#[test]
fn write_group_tracks_written_batches_and_is_reusable() {
    let mut group = WriteGroup::default();
    assert!(group.is_done(), "there is nothing to write");
    for round in 0..2 {
        for (number, batch) in (0..).zip(&batches()) {
            group.push(WriteSeq(number), None, batch, Seed::of(round));
        }
        let are_empty: Vec<_> = group.batches().iter().map(EncodedBatch::is_empty).collect();
        assert_eq!(are_empty, [false, true, false, false]);
        group.set_written(2);
        assert_eq!((group.written(), group.is_done()), (2, false));
        group.set_written(4);
        assert!(group.is_done());
        group.clear();
        assert!(group.is_done() && group.bytes().is_empty() && group.batches().is_empty());
    }
}
