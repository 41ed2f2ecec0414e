//! A service with sessions, timers, labels, an outbox and change streams under random faults, in
//! memory and on disk, on every engine. `QUORATE_SEEDS=0..1000` runs those seeds.

mod flawed;
mod generators;
mod new_field;
mod restores;
mod uploads;

use std::ops::Range;

use quorate::engine::Engine;
use quorate::{Raft, StateMachine};
use quorate_testkit::requested_seeds;
use quorate_testkit::service::Service;
use quorate_tests::simulation::job_programs::{in_memory, on_disk};

/// The events that every run must have.
const EVENTS: [&str; 10] = [
    "changes checked",
    "commands applied",
    "commands at a version above 0",
    "events delivered",
    "member lists applied",
    "responses checked",
    "retries in sessions",
    "snapshots restored",
    "states compared",
    "timers fired",
];
/// The further events that a large sample must have.
const RARE_EVENTS: [&str; 2] = ["events delivered again", "reads checked"];

/// Runs the seeds in `sample`, unless `QUORATE_SEEDS` is set.
fn check<E: Engine>(service: Service<impl StateMachine, impl StateMachine>, sample: Range<u64>) {
    let expected = EVENTS
        .iter()
        .chain(RARE_EVENTS.iter().filter(|_| sample.end - sample.start > 1));
    let counts = service.simulate::<E>(requested_seeds().unwrap_or(sample.clone()));
    println!("{}: {counts:?}", E::NAME);
    let absent: Vec<_> = expected
        .filter(|event| !counts.contains_key(*event))
        .collect();
    assert!(
        absent.is_empty() || requested_seeds().is_some(),
        "these events never occurred: {absent:?}"
    );
}

fn upgrade_in_memory_passes<E: Engine>() {
    check::<E>(in_memory(1).upgraded_from(in_memory(0)), 1..2);
}

fn state_on_disk_passes<E: Engine>() {
    check::<E>(on_disk(1, None), 0..1);
}

fn move_to_disk_passes<E: Engine>() {
    check::<E>(on_disk(1, None).upgraded_from(in_memory(0)), 2..3);
}

fn large_sample_in_memory_passes<E: Engine>() {
    check::<E>(in_memory(1), 10..20);
    check::<E>(in_memory(1).upgraded_from(in_memory(0)), 20..30);
}

fn large_sample_on_disk_passes<E: Engine>() {
    check::<E>(on_disk(1, None), 10..25);
    check::<E>(on_disk(1, None).upgraded_from(on_disk(0, None)), 25..35);
}

fn large_sample_of_moves_to_disk_passes<E: Engine>() {
    check::<E>(on_disk(1, None).upgraded_from(in_memory(0)), 10..20);
}

#[test]
fn same_seed_gives_same_report() {
    for seed in requested_seeds().unwrap_or(3..4) {
        let run = || {
            on_disk(1, None)
                .upgraded_from(on_disk(0, None))
                .run_seed::<Raft>(seed, <_>::default())
        };
        assert_eq!(run().unwrap(), run().unwrap(), "seed {seed}");
    }
}

quorate_tests::on_every_engine! { quorate_tests::each:
    upgrade_in_memory_passes,
    state_on_disk_passes,
    move_to_disk_passes,
    #[ignore = "takes long"] large_sample_in_memory_passes,
    #[ignore = "takes long"] large_sample_on_disk_passes,
    #[ignore = "takes long"] large_sample_of_moves_to_disk_passes,
}
