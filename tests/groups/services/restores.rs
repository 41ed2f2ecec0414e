//! Restores of random positions and times, which must give the state that the cluster had there.

use quorate::StateMachine;
use quorate::engine::Engine;
use quorate_testkit::requested_seeds;
use quorate_testkit::service::Service;
use quorate_tests::simulation::job_programs::{in_memory, on_disk};

/// The events that a sample must have.
const EVENTS: [&str; 4] = [
    "restores refused",
    "restores to a time",
    "restores to an entry",
    "restores within an entry",
];

fn check<E: Engine>(service: Service<impl StateMachine>) {
    let seeds = requested_seeds().unwrap_or(0..1);
    let counts = service.with_restores().simulate::<E>(seeds);
    println!("{}: {counts:?}", E::NAME);
    for event in EVENTS {
        assert!(
            counts.contains_key(event) || requested_seeds().is_some(),
            "this event never occurred: {event}"
        );
    }
}

fn restore_in_memory_gives_recorded_state<E: Engine>() {
    check::<E>(in_memory(1));
}

fn restore_on_disk_gives_recorded_state<E: Engine>() {
    check::<E>(on_disk(1, None));
}

quorate_tests::on_every_engine! { quorate_tests::each:
    restore_in_memory_gives_recorded_state,
    restore_on_disk_gives_recorded_state,
}
