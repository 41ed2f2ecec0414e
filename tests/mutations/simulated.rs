//! Runs simulations with one seeded bug enabled.

use quorate::engine::Engine;
use quorate::{MultiPaxos, Raft};
use quorate_mutation::mutate;
use quorate_testkit::simulator::{Plan, Run};
use quorate_tests::simulation::node_options;

use crate::catalogue::Mutation;
use crate::{degraded, hosted, incarnations, services};

/// Number of events in the fault phase of each seed.
const STEPS: u64 = 3000;

/// The result of searching for one bug: the seeds that ran, and the seeds that detected the bug.
#[derive(Clone, Default, Debug)]
pub(crate) struct SearchResult {
    pub(crate) seeds: u64,
    pub(crate) caught: u64,
    /// The first seed that detected the bug, with the engine and the violated property.
    pub(crate) first: Option<(u64, &'static str, String)>,
}

/// Runs `least` seeds, and then up to `most` seeds until a seed detects the bug.
pub(crate) fn search_seeds(mutation: Mutation, least: u64, most: u64) -> SearchResult {
    let mut result = SearchResult::default();
    while result.seeds < least || (result.caught == 0 && result.seeds < most) {
        let seed = degraded::seed_for(mutation.name, result.seeds).unwrap_or(result.seeds);
        result.seeds += 1;
        let found = if mutation.is_of_groups() {
            shows_on_hosts(mutation, seed)
        } else if mutation.is_of_incarnations() {
            shows_in_incarnations(mutation, seed)
        } else if mutation.is_of_services() {
            services::failure(mutation.name, seed)
                .map(|property| (Raft::NAME.0, property.to_owned()))
        } else if mutation.is_of_degraded_runs() {
            degraded::failure(mutation.name, seed)
                .map(|(engine, property)| (engine, property.to_owned()))
        } else if mutation.name.starts_with("raft/") {
            shows::<Raft>(mutation, seed)
        } else if mutation.name.starts_with("paxos/") {
            shows::<MultiPaxos>(mutation, seed)
        } else {
            shows::<Raft>(mutation, seed).or_else(|| shows::<MultiPaxos>(mutation, seed))
        };
        if let Some((engine, property)) = found {
            result.caught += 1;
            result.first.get_or_insert((seed, engine, property));
        }
    }
    result
}

/// Runs `seed` in the single-cluster simulator. Returns the engine and the violated property, if
/// the run fails.
fn shows<E: Engine>(mutation: Mutation, seed: u64) -> Option<(&'static str, String)> {
    mutate(Some(mutation.name));
    let plan = Plan {
        seed,
        steps: STEPS,
        nodes: None,
        faults: None,
    };
    let ran = Run::of(plan).go_with::<E>(node_options::of::<E>(&plan));
    mutate(None);
    let (violation, _) = *ran.err()?;
    let message = if violation.property == "an assertion" {
        violation.what
    } else {
        violation.property.to_owned()
    };
    Some((
        E::NAME.0,
        message.lines().next().unwrap_or_default().to_owned(),
    ))
}

/// Runs `seed` in the simulator of hosts. Returns the engine and the violated property, if the run
/// fails.
fn shows_on_hosts(mutation: Mutation, seed: u64) -> Option<(&'static str, String)> {
    let failed = hosted::failure(mutation.name, seed, None)?;
    Some((
        Raft::NAME.0,
        failed
            .property
            .map_or("an assertion".to_owned(), |property| property.to_string()),
    ))
}

/// Runs `seed` in the simulation of incarnations. Returns the engine and the violated property, if
/// the run fails.
fn shows_in_incarnations(mutation: Mutation, seed: u64) -> Option<(&'static str, String)> {
    let failed = incarnations::failure(mutation.name, seed, None)?;
    Some((
        Raft::NAME.0,
        failed
            .property
            .map_or("an assertion".to_owned(), |property| property.to_string()),
    ))
}
