//! Tests that the simulator detects a vote that denies an acknowledged entry.

use quorate::engine::Engine;
use quorate_mutation::mutate;
use quorate_testkit::simulator::{Faults, Plan, run};

const SEEDS: u64 = 60;

fn simulator_detects_loss_of_damaged_last_write<E: Engine>() {
    let faults = Faults {
        disk_damage_every_ms: 2000,
        partition_every_ms: 1000,
        partition_max_ms: 2000,
        ..Faults::none()
    };
    let violation = |seed| {
        let plan = Plan {
            seed,
            steps: 5000,
            nodes: Some(3),
            faults: Some(faults),
        };
        run::<E>(plan).err().map(|failed| (seed, failed.0))
    };
    let first = |bug| {
        mutate(bug);
        let found = (0..SEEDS).find_map(violation);
        mutate(None);
        found
    };
    let found = first(None);
    assert!(found.is_none(), "{found:?}");
    for bug in ["quorum/torn-vote-counts", "quorum/any-tail-covered"] {
        assert!(first(Some(bug)).is_some(), "{bug}");
    }
}

quorate_tests::on_every_engine! { quorate_tests::each:
    simulator_detects_loss_of_damaged_last_write,
}
