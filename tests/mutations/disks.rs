//! Tests that the simulator detects the seeded bugs in the rules for damaged, rolled-back and full
//! disks.

use quorate::engine::Engine;
use quorate_mutation::mutate;
use quorate_testkit::simulator::{DEGRADED_CASES, Faults, Plan, Run, run};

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

/// Checks that `bug` violates `property` in the run of one of the first seeds.
fn assert_detects<E: Engine>(bug: &'static str, property: &str, run_of: impl Fn(u64) -> Run) {
    let violates = |seed: &u64| {
        let ran = run_of(*seed).go::<E>();
        ran.is_err_and(|failed| failed.0.property == property)
    };
    mutate(Some(bug));
    let seed = (0..SEEDS).find(violates);
    mutate(None);
    let seed = seed.unwrap_or_else(|| panic!("{bug} is not detected"));
    println!("{bug}: seed {seed}");
    assert!(!violates(&seed), "seed {seed} fails without {bug}");
}

fn simulator_detects_unnoticed_rollback<E: Engine>() {
    let run_of = |seed| Run::of(Plan::rolling_back(seed)).rolling_back();
    let property = "a node on an older image of its disk stops";
    assert_detects::<E>("node/peer-states-forgotten", property, run_of);
    let property = "a node whose committed entries were replaced stops, and keeps them";
    assert_detects::<E>("node/committed-entries-not-compared", property, run_of);
}

fn simulator_detects_log_retained_for_full_follower<E: Engine>() {
    const FULL_FOLLOWER: u64 = 10;
    let run_of = |number| {
        let mut plan = Plan::degraded(FULL_FOLLOWER + number * DEGRADED_CASES);
        plan.faults = plan.faults.map(|faults| Faults {
            keep_bytes_max: 1 << 20,
            ..faults
        });
        Run::of(plan).degraded()
    };
    let property = "no log is retained for a full member";
    assert_detects::<E>("node/log-retained-without-progress", property, run_of);
}

fn simulator_detects_log_dropped_by_crash<E: Engine>() {
    let faults = Faults {
        crash_in_step_one_in: 100,
        down_max_ms: 200,
        snapshot_every_entries: 8,
        ..Faults::none()
    };
    let run_of = |seed| {
        Run::of(Plan {
            seed,
            steps: 5000,
            nodes: Some(3),
            faults: Some(faults),
        })
    };
    let bug = if E::CAPABILITIES.holes {
        "node/snapshot-before-commit-record"
    } else {
        "raft/own-snapshot-drops-log"
    };
    assert_detects::<E>(bug, "a crash drops no retained log", run_of);
}

quorate_tests::on_every_engine! { quorate_tests::each:
    simulator_detects_loss_of_damaged_last_write,
    simulator_detects_unnoticed_rollback,
    simulator_detects_log_retained_for_full_follower,
    simulator_detects_log_dropped_by_crash,
}
