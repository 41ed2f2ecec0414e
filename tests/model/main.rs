//! Bounded breadth-first model checking of the real engines. After every choice, the search checks
//! all invariants of the engine, and that committed entries never change.
//!
//! The default bounds take seconds. For a deeper search, run
//! `QUORATE_STATES=5000000 cargo test --profile proof --all-features --test model -- --nocapture`.
//! Each test prints the depth that it reached.

#[cfg(feature = "paxos")]
mod changes;
#[cfg(any(feature = "raft", feature = "multi-paxos"))]
mod quiescence;
#[cfg(all(feature = "raft", feature = "__mutations"))]
mod seeded;
mod torn;

use std::time::Instant;

use quorate::NodeId;
use quorate::engine::Engine;
use quorate_testkit::workbench::{Bounds, Choice, Search, Workbench, search};

/// Returns the maximum number of states in a search. The default is small enough for an ordinary
/// test run.
fn states_max() -> usize {
    let configured = std::env::var("QUORATE_STATES")
        .ok()
        .and_then(|states| states.parse().ok());
    configured.unwrap_or(12_000)
}

fn bounds(candidates: &[u64], rounds_max: u64, crashes_max: u64) -> Bounds {
    Bounds {
        timeouts: candidates.iter().copied().map(NodeId).collect(),
        rounds_max,
        proposals_max: 1,
        reads_max: 0,
        crashes_max,
        repeats: false,
        packets_max: 8,
    }
}

/// Searches from `start`, and prints statistics. Panics with the choices that lead to a violation.
fn explore<E: Engine>(what: &str, start: &Workbench<E>, bounds: Bounds) {
    let begin = Instant::now();
    let plan = Search {
        bounds,
        depth_max: 200,
        states_max: states_max(),
    };
    let found = search(start, &plan);
    println!(
        "engine {}, {what}: {} states, all within {} choices{}, {} invariants evaluated, {:.1} s",
        E::NAME,
        found.states,
        found.depth,
        if found.exhausted {
            ", and there is nothing beyond"
        } else {
            ""
        },
        found.checks,
        begin.elapsed().as_secs_f64(),
    );
    if let Some((invariant, choices)) = found.violation {
        panic!("{invariant}\nby these choices: {choices:#?}");
    }
    assert!(found.states > 1000, "the search visited too few states");
}

/// Returns a cluster in which all members know node 1 as the leader.
fn led<E: Engine>(options: E::Options) -> Workbench<E> {
    let mut bench = Workbench::<E>::new(3, options, 1);
    bench.choose(&Choice::Timeout(NodeId(1)));
    bench.settle_without(|_, _| false, 10_000);
    bench
}

fn concurrent_elections_keep_invariants<E: Engine>() {
    let mut start = Workbench::<E>::new(3, E::Options::default(), 1);
    start.sync_at_once = true;
    explore(
        "two candidates from the beginning",
        &start,
        bounds(&[1, 2], 2, 0),
    );
}

/// A crash loses the writes that are not durable.
fn proposal_with_rival_and_crash_keeps_invariants<E: Engine>() {
    explore(
        "a proposal, a rival and a crash",
        &led::<E>(E::Options::default()),
        bounds(&[2], 3, 1),
    );
}

quorate_tests::on_every_engine! { quorate_tests::each:
    concurrent_elections_keep_invariants,
    proposal_with_rival_and_crash_keeps_invariants,
}
