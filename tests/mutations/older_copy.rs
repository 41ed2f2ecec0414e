//! Tests that the simulator, running on real files, detects a storage that accepts an older copy of
//! its files.

use quorate::Raft;
use quorate_mutation::mutate;
use quorate_testkit::simulator::{Faults, Plan, Run};
use quorate_tests::simulation::node_files::Files;

const SEEDS: u64 = 60;

#[test]
fn simulator_on_files_detects_accepted_older_copy() {
    let faults = Faults {
        disk_damage_every_ms: 1000,
        crash_every_ms: 1000,
        down_max_ms: 500,
        ..Faults::none()
    };
    let property = |seed| {
        let plan = Plan {
            seed,
            steps: 3000,
            nodes: Some(3),
            faults: Some(faults),
        };
        let ran = Run::of(plan).on(|_, seed| Files::new(seed)).go::<Raft>();
        ran.err().map(|failed| failed.0.property)
    };
    let first = |bug| {
        mutate(bug);
        let found = (0..SEEDS).find_map(|seed| Some((seed, property(seed)?)));
        mutate(None);
        found
    };
    assert_eq!(first(None), None);
    let found = first(Some("file/older-copy-believed"));
    assert!(
        matches!(found, Some((_, "a disk holds what was acknowledged"))),
        "{found:?}"
    );
}
