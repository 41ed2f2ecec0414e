//! Tests of `LogSummary`, which must match a model of the full log after any sequence of
//! operations.

use proptest::prelude::*;
use quorate_consensus_api::{Entry, Generation, Index, LogSummary, NodeId, Op, Run};
use quorate_testkit::conformance::Model;

use crate::strategies::{INDEX_END, generations, indices, many_ops};

fn summary_of<'a>(ops: impl IntoIterator<Item = &'a Op>) -> LogSummary {
    let mut summary = LogSummary::default();
    ops.into_iter().for_each(|op| summary.replay(op));
    summary
}

/// Computes the runs of a model log by iterating over its entries.
fn runs_of(log: &Model) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for (&index, entry) in &log.entries {
        match runs.last_mut() {
            Some(run) if run.last.next() == index && run.generation == entry.generation => {
                run.last = index;
            }
            _ => runs.push(Run {
                first: index,
                last: index,
                generation: entry.generation,
            }),
        }
    }
    runs
}

fn compare(summary: &LogSummary, log: &Model) -> Result<(), TestCaseError> {
    let entries: Vec<Entry> = log.entries.values().cloned().collect();
    prop_assert_eq!(log.difference(summary, &entries), None);
    prop_assert_eq!(summary.runs(), runs_of(log));
    prop_assert_eq!(summary.last(), log.last());
    let generation_at = |index| match log.entries.get(&index) {
        Some(entry) => Some(entry.generation),
        None => (index == log.compacted).then_some(log.compacted_generation),
    };
    prop_assert_eq!(Some(summary.last_generation()), generation_at(log.last()));
    for index in (0..=INDEX_END).map(Index) {
        prop_assert_eq!(summary.generation_at(index), generation_at(index));
        let hole = (index.0..=INDEX_END)
            .map(Index)
            .find(|index| !log.entries.contains_key(index));
        prop_assert_eq!(Some(summary.first_hole(index)), hole);
    }
    Ok(())
}

proptest! {
    #[test]
    fn summary_matches_model_after_each_op(ops in many_ops(60)) {
        let mut summary = LogSummary::default();
        let mut log = Model::default();
        for op in &ops {
            summary.replay(op);
            log.write(op);
            compare(&summary, &log)?;
        }
    }

    #[test]
    fn equal_logs_have_equal_summaries(ops in many_ops(40)) {
        let log = Model::of(&ops);
        let marks = [
            log.hard_state.clone().map(Op::HardState),
            log.snapshot.clone().map(Op::SnapshotMark),
            Some(Op::Compact { upto: log.compacted, generation: log.compacted_generation }),
            Some(Op::Watermark(log.watermark)),
        ];
        let rewritten: Vec<Op> = marks.into_iter().flatten().chain(log.entries.into_values().map(Op::Put)).collect();
        prop_assert_eq!(summary_of(&ops), summary_of(&rewritten));
    }

    #[test]
    fn put_run_equals_put_of_each_entry(
        ops in many_ops(40), first in indices(), count in 0..6_u64, generation in generations(),
    ) {
        let mut at_once = summary_of(&ops);
        let mut one_by_one = at_once.clone();
        let last = Index(first.0 + count);
        at_once.put_run(Run { first, last, generation });
        (first.0..=last.0).for_each(|index| one_by_one.put(&Entry::noop(generation, Index(index))));
        prop_assert_eq!(at_once, one_by_one);
    }
}

fn put(round: u64, index: u64) -> Op {
    Op::Put(Entry::noop(Generation::new(round, NodeId(1)), Index(index)))
}

fn run(round: u64, first: u64, last: u64) -> Run {
    Run {
        first: Index(first),
        last: Index(last),
        generation: Generation::new(round, NodeId(1)),
    }
}

#[test]
fn overwrite_inside_run_splits_and_restoring_merges() {
    let mut summary = summary_of(&[put(1, 1), put(1, 2), put(1, 3)]);
    assert_eq!(summary.runs(), [run(1, 1, 3)]);
    summary.replay(&put(2, 2));
    assert_eq!(summary.runs(), [run(1, 1, 1), run(2, 2, 2), run(1, 3, 3)]);
    summary.replay(&put(1, 2));
    assert_eq!(summary.runs(), [run(1, 1, 3)]);
}

#[test]
fn filled_hole_merges_adjacent_runs() {
    let mut summary = summary_of(&[put(1, 1), put(1, 3)]);
    assert_eq!(summary.first_hole(Index(1)), Index(2));
    summary.replay(&put(1, 2));
    assert_eq!(summary.runs(), [run(1, 1, 3)]);
    assert_eq!(summary.first_hole(Index(1)), Index(4));
}

#[test]
fn put_into_compacted_prefix_is_ignored() {
    let compact = |upto| Op::Compact {
        upto: Index(upto),
        generation: Generation::new(1, NodeId(1)),
    };
    let summary = summary_of(&[put(1, 1), put(1, 2), compact(2), put(1, 1), compact(1)]);
    assert_eq!((summary.compacted, summary.last()), (Index(2), Index(2)));
    assert_eq!(summary.runs(), []);
    assert_eq!(summary.generation_at(Index(1)), None);
}
