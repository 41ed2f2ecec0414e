//! Proptest strategies for entries and log operations.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_consensus_api::{
    Entry, EntryKind, Generation, Incarnation, Index, LogTime, Membership, NodeId, Op, ProposalId,
    SnapshotMark,
};

/// The exclusive upper bound of indices. It is small, so that operations often affect the same
/// index.
pub(crate) const INDEX_END: u64 = 16;

/// Generates generations from a small set, so that neighbouring entries often share a generation.
pub(crate) fn generations() -> impl Strategy<Value = Generation> {
    (1..4_u64, 1..3_u64).prop_map(|(round, node)| Generation::new(round, NodeId(node)))
}

/// Generates indices below `INDEX_END`, including 0.
pub(crate) fn indices() -> impl Strategy<Value = Index> {
    (0..INDEX_END).prop_map(Index)
}

/// Generates entries of several kinds with short bodies.
pub(crate) fn entries() -> impl Strategy<Value = Entry> {
    let kinds = prop_oneof![
        Just(EntryKind::Commands),
        Just(EntryKind::Noop),
        Just(EntryKind::Membership)
    ];
    let proposals =
        (any::<u64>(), any::<u64>(), any::<u64>()).prop_map(|(node, incarnation, sequence)| {
            ProposalId {
                node: NodeId(node),
                incarnation: Incarnation(incarnation),
                sequence,
            }
        });
    let bodies = prop::collection::vec(any::<u8>(), 0..24).prop_map(Bytes::from);
    (
        generations(),
        1..INDEX_END,
        kinds,
        any::<u32>(),
        proposals,
        any::<u64>(),
        bodies,
    )
        .prop_map(
            |(generation, index, kind, count, proposal, time, body)| Entry {
                generation,
                index: Index(index),
                ..Entry::new(kind, count, proposal, LogTime(time), body)
            },
        )
}

/// Generates log operations, mostly puts.
pub(crate) fn ops() -> impl Strategy<Value = Op> {
    let marks = (indices(), generations(), 1..5_u64).prop_map(|(index, generation, node)| {
        Op::SnapshotMark(SnapshotMark {
            index,
            generation,
            membership: Membership::of_voters([NodeId(node)]).expect("the membership is valid"),
        })
    });
    prop_oneof![
        8 => entries().prop_map(Op::Put),
        2 => indices().prop_map(Op::TruncateFrom),
        1 => (indices(), generations()).prop_map(|(upto, generation)| Op::Compact { upto, generation }),
        1 => any::<[u8; 4]>().prop_map(|bytes| Op::HardState(Bytes::copy_from_slice(&bytes))),
        1 => marks,
        1 => indices().prop_map(Op::Watermark),
    ]
}

/// Generates sequences of fewer than `count` operations.
pub(crate) fn many_ops(count: usize) -> impl Strategy<Value = Vec<Op>> {
    prop::collection::vec(ops(), 0..count)
}
