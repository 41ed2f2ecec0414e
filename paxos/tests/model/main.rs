//! Exhaustive model checking of single-decree Paxos with 3 acceptors, 2 proposers, 2 ballots and 1 crash. The search runs the real acceptor
//! and proposer of a write-once register ([`quorate_paxos::register`]). It explores every order of deliveries, losses, duplicates and crashes,
//! including crashes before a write is durable, until no new state is reachable.
//!
//! A third ballot needs a dedicated machine:
//!
//! ```sh
//! QUORATE_BALLOTS=3 cargo test --profile proof -p quorate-paxos --test model -- --ignored --nocapture
//! ```

#[path = "../common/member.rs"]
mod member;
mod state;

use std::collections::HashSet;
use std::time::Instant;

use state::{Bounds, ModelState};

/// The statistics of a search.
struct Seen {
    states: usize,
    steps: usize,
    depth: usize,
    /// The values that were chosen in any state.
    chosen: HashSet<Vec<u8>>,
    ended: usize,
}

/// Explores all reachable states breadth first. Panics if a state violates safety.
fn search(bounds: &Bounds) -> Seen {
    let start = ModelState::new(bounds);
    let mut known = HashSet::from([start.fingerprint()]);
    let mut seen = Seen { states: 1, steps: 0, depth: 0, chosen: HashSet::new(), ended: 0 };
    let mut level = vec![start];
    while !level.is_empty() {
        let mut next = Vec::new();
        for state in level {
            for transition in state.transitions(bounds) {
                let mut after = state.clone();
                seen.steps += 1;
                if !after.apply(&transition, bounds) {
                    continue;
                }
                if known.insert(after.fingerprint()) {
                    after.check();
                    seen.chosen.extend(after.chosen().map(<[u8]>::to_vec));
                    seen.ended += usize::from(after.has_response());
                    next.push(after);
                }
            }
        }
        seen.states = known.len();
        seen.depth += 1;
        if bound("QUORATE_TELL", 0) > 0 {
            eprintln!("{} away: {} states", seen.depth, seen.states);
        }
        level = next;
    }
    seen
}

fn bound(name: &str, unless: usize) -> usize {
    std::env::var(name).ok().and_then(|given| given.parse().ok()).unwrap_or(unless)
}

fn explore(bounds: &Bounds) {
    let begin = Instant::now();
    let seen = search(bounds);
    println!(
        "single-decree Paxos, {bounds:?}: {} states, {} steps, the farthest {} away, and there is nothing beyond; {} states in which a proposer was answered; {:.1} s",
        seen.states,
        seen.steps,
        seen.depth,
        seen.ended,
        begin.elapsed().as_secs_f64()
    );
    assert_eq!(seen.chosen.len(), bounds.proposers, "each proposer's value is chosen in some run");
    assert!(seen.ended > 0, "no proposer was ever answered");
}

/// The small search that is part of every test run.
#[test]
fn one_ballot_and_a_crash_choose_one_value() {
    explore(&Bounds { acceptors: 3, proposers: 2, ballots: 1, crashes: 1 });
}

#[test]
#[ignore = "takes half a minute with optimisation"]
fn two_ballots_of_two_proposers_and_a_crash_choose_one_value() {
    let (ballots, crashes) = (bound("QUORATE_BALLOTS", 2), bound("QUORATE_CRASHES", 1));
    explore(&Bounds { acceptors: 3, proposers: 2, ballots, crashes });
}
