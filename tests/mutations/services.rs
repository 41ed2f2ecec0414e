//! Tests that the simulation of a service detects the seeded bugs of states on disk, timers and
//! change streams.

use quorate::Raft;
use quorate_mutation::mutate;
use quorate_tests::simulation::job_programs::on_disk;

use crate::catalogue::OF_SERVICES;

/// Parts of the causes of failures, each with the property that it belongs to.
const PROPERTIES: [(&str, &str); 5] = [
    ("lacks entries up to", "a node starts after a power loss"),
    (
        "the change stream of",
        "the change stream has the applied commands",
    ),
    ("has lost a session", "sessions survive a restart"),
    ("a request is applied twice", "sessions survive a restart"),
    ("a timer fires twice", "a timer fires once"),
];

/// Maximum number of seeds per bug.
const SEEDS: u64 = 40;

/// Runs `seed` with `bug` enabled, and returns the violated property.
pub(crate) fn failure(bug: &'static str, seed: u64) -> Option<&'static str> {
    mutate(Some(bug));
    let service = on_disk(0, None).with_restores();
    let ran = service.run_seed::<Raft>(seed, <_>::default());
    mutate(None);
    let cause = ran.err()?.cause;
    Some(
        PROPERTIES
            .iter()
            .find(|(part, _)| cause.contains(part))
            .map_or("replicas agree", |(_, property)| property),
    )
}

#[test]
fn service_simulation_detects_each_of_its_bugs() {
    for bug in OF_SERVICES {
        let found = (0..SEEDS).find_map(|seed| Some((seed, failure(bug, seed)?)));
        println!("{bug}: {found:?}");
        assert!(found.is_some(), "{bug} is not found in {SEEDS} seeds");
    }
}
