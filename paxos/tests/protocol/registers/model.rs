//! Exhaustive model checking of single-decree Paxos with three acceptors, two proposers, two
//! ballots and one crash. The search runs the real acceptor and proposer of a write-once register
//! ([`quorate_paxos::register`]). It explores every order of deliveries, losses, duplicates and
//! crashes, including crashes before a write is durable, until no new state is reachable.
//!
//! A third ballot needs a dedicated machine:
//!
//! ```sh
//! QUORATE_BALLOTS=3 cargo test --profile proof -p quorate-paxos --test model -- --ignored --nocapture
//! ```

mod member;
mod model_state;

use std::collections::HashSet;
use std::time::Instant;

use model_state::{Bounds, ModelState};

/// The statistics of a search.
struct Stats {
    states: usize,
    steps: usize,
    depth: usize,
    /// The values that were chosen in any state.
    chosen: HashSet<Vec<u8>>,
    /// Number of states in which a client has a response.
    responded: usize,
}

/// Explores all reachable states breadth first. Panics if a state violates safety.
fn search(bounds: &Bounds) -> Stats {
    let start = ModelState::new(bounds);
    let mut known = HashSet::from([start.fingerprint()]);
    let mut stats = Stats {
        states: 1,
        steps: 0,
        depth: 0,
        chosen: HashSet::new(),
        responded: 0,
    };
    let mut level = vec![start];
    while !level.is_empty() {
        let mut next = Vec::new();
        for state in level {
            for transition in state.transitions(bounds) {
                let mut after = state.clone();
                stats.steps += 1;
                if !after.apply(&transition, bounds) {
                    continue;
                }
                if known.insert(after.fingerprint()) {
                    after.check();
                    stats.chosen.extend(after.chosen().map(<[u8]>::to_vec));
                    stats.responded += usize::from(after.has_response());
                    next.push(after);
                }
            }
        }
        stats.states = known.len();
        stats.depth += 1;
        if env_number("QUORATE_TELL", 0) > 0 {
            eprintln!("depth {}: {} states", stats.depth, stats.states);
        }
        level = next;
    }
    stats
}

/// Returns the number in the environment variable `name`, or `default`.
fn env_number(name: &str, default: usize) -> usize {
    std::env::var(name)
        .ok()
        .and_then(|given| given.parse().ok())
        .unwrap_or(default)
}

fn explore(bounds: &Bounds) {
    let begin = Instant::now();
    let stats = search(bounds);
    println!(
        "single-decree Paxos, {bounds:?}: {} states, {} transitions, depth {}, search complete; {} states with a client response; {:.1} s",
        stats.states,
        stats.steps,
        stats.depth,
        stats.responded,
        begin.elapsed().as_secs_f64()
    );
    assert_eq!(
        stats.chosen.len(),
        bounds.proposers,
        "each proposer's value is chosen in some run"
    );
    assert!(stats.responded > 0, "no client ever got a response");
}

/// The small search that is part of every test run.
#[test]
fn register_with_one_ballot_and_crash_chooses_one_value() {
    explore(&Bounds {
        acceptors: 3,
        proposers: 2,
        ballots: 1,
        crashes: 1,
    });
}

#[test]
#[ignore = "takes half a minute with optimisation"]
fn register_with_two_ballots_and_crash_chooses_one_value() {
    let ballots = env_number("QUORATE_BALLOTS", 2);
    let crashes = env_number("QUORATE_CRASHES", 1);
    explore(&Bounds {
        acceptors: 3,
        proposers: 2,
        ballots,
        crashes,
    });
}
