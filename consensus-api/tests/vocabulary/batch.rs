//! Tests of `Batch`: writing a merged batch has the same effect as writing its parts in order.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_consensus_api::{Batch, Entry, Generation, Index, NodeId, Op};
use quorate_testkit::conformance::Model;

use crate::strategies::{entries, many_ops};

proptest! {
    #[test]
    fn merged_batch_equals_sequential_writes(before in many_ops(12), a in many_ops(16), b in many_ops(16)) {
        let one_by_one = Model::of(before.iter().chain(&a).chain(&b));
        let mut merged = Batch::from_iter(a);
        merged.merge(Batch::from_iter(b));
        prop_assert_eq!(Model::of(before.iter().chain(merged.ops())), one_by_one);
    }

    #[test]
    fn merge_is_associative(batches in prop::collection::vec(many_ops(6), 0..6)) {
        let one_by_one = Model::of(batches.iter().flatten());
        let batches: Vec<Batch> = batches.into_iter().map(Batch::from_iter).collect();
        let merge = |mut a: Batch, b: Batch| { a.merge(b); a };
        let from_the_left = batches.iter().cloned().fold(Batch::new(), merge);
        let from_the_right = batches.into_iter().rev().fold(Batch::new(), |later, batch| merge(batch, later));
        prop_assert_eq!(Model::of(from_the_left.ops()), one_by_one.clone());
        prop_assert_eq!(Model::of(from_the_right.ops()), one_by_one);
    }

    #[test]
    fn batch_holds_at_most_1_hard_state_and_watermark(ops in many_ops(40)) {
        let batch = Batch::from_iter(ops);
        let count = |wanted: fn(&Op) -> bool| batch.ops().iter().filter(|op| wanted(op)).count();
        prop_assert!(count(|op| matches!(op, Op::HardState(_))) <= 1);
        prop_assert!(count(|op| matches!(op, Op::Watermark(_))) <= 1);
    }

    #[test]
    fn entry_bytes_is_sum_of_record_lengths(entries in prop::collection::vec(entries(), 0..8)) {
        let batch = entries.iter().cloned().map(Op::Put).collect::<Batch>();
        prop_assert_eq!(batch.entry_bytes(), entries.iter().map(Entry::record_len).sum::<usize>());
    }
}

#[test]
fn merge_keeps_highest_watermark() {
    let mut batch = Batch::from_iter([Op::Watermark(Index(9))]);
    batch.merge(Batch::from_iter([Op::Watermark(Index(4))]));
    assert_eq!(batch.ops(), [Op::Watermark(Index(9))]);
}

#[test]
fn truncation_drops_earlier_puts_from_batch() {
    let put = |index| Op::Put(Entry::noop(Generation::new(1, NodeId(1)), Index(index)));
    let batch = Batch::from_iter([put(3), put(4), put(5), Op::TruncateFrom(Index(4)), put(4)]);
    assert_eq!(batch.ops(), [put(3), Op::TruncateFrom(Index(4)), put(4)]);
}

#[test]
fn batch_is_lazy_only_with_watermarks() {
    assert!(Batch::new().is_lazy() && Batch::new().is_empty());
    let mut batch = Batch::from_iter([Op::Watermark(Index(1))]);
    assert!(batch.is_lazy() && !batch.is_empty());
    batch.push(Op::HardState(Bytes::new()));
    assert!(!batch.is_lazy());
}
