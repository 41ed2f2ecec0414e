//! Traces of simulated runs, which TLC validates against the specification in `spec/splits`.
//!
//! The tests write each trace as a TLA+ module into the directory `QUORATE_TRACES`. TLC must accept
//! the files `correct-*.tla`, and must reject the files `bug-*.tla`. `cargo xtask full traces` runs
//! the tests and TLC.

pub(crate) mod recorder;
mod tla;

use std::path::Path;
use std::{env, fs};

use bytes::Bytes;

use self::recorder::{Event, Recorder};
use super::clients::key;
use super::world::{Backend, CUTS, Scenario, World};
use super::{more_seeds, scenario};
use crate::mutation;
use crate::protocol::Leftovers;

/// Waits until a tablet has unfinished work at a key other than its first, and splits the tablet at
/// that key.
fn split_model_at(world: &mut World, keys: fn(Leftovers) -> Vec<Bytes>) {
    let limit = world.scenario.time_unit() * 20;
    world
        .sim
        .run_until(limit, |_| recorder::find_inner_key(keys).is_some());
    recorder::find_inner_key(keys)
        .into_iter()
        .for_each(|at| world.model.split(&at));
}

/// Runs clients under faults, with splits, and returns the events.
fn record(scenario: Scenario, bug: &'static str) -> Vec<Event> {
    mutation::ON.set(Some(bug));
    Recorder::start(CUTS.map(|cut| Bytes::copy_from_slice(&key(cut))));
    let mut world = World::new(Scenario {
        is_hashed: false,
        ..scenario
    });
    world.start_clients(8);
    world.sim.run_for(scenario.time_unit() * 2);
    if scenario.backend == Backend::Model {
        split_model_at(&mut world, |left| {
            left.locks.into_iter().map(|lock| lock.key).collect()
        });
        split_model_at(&mut world, |left| {
            left.unsettled
                .into_iter()
                .map(|it| it.attempt.name.primary)
                .collect()
        });
    } else {
        for (host, at) in [(1, 2), (2, 6), (3, 10)] {
            world.sim.spawn(host, async move |app, _| {
                app.partitions?.split(&key(at)[..]).await.ok()
            });
        }
        world.sim.run_for(scenario.time_unit() * 4);
    }
    world.run_with_faults(if bug.is_empty() { 24 } else { 12 });
    mutation::ON.set(None);
    Recorder::stop()
}

fn write_trace(name: &str, scenario: Scenario, bug: &'static str) {
    let events = record(scenario, bug);
    assert!(
        events
            .iter()
            .any(|event| matches!(event, Event::Seal { .. })),
        "{name} has no split"
    );
    let module = tla::module(&events);
    if let Some(directory) = env::var_os("QUORATE_TRACES") {
        fs::write(Path::new(&directory).join(format!("{name}.tla")), module).unwrap();
    }
}

fn write_correct_trace(backend: Backend, seed: u64) {
    write_trace(
        &format!("correct-{backend:?}-{seed}"),
        scenario(backend, seed),
        "",
    );
}

fn write_trace_with_bug(bug: &'static str) {
    write_trace(
        &format!("bug-{}", bug.replace('/', "-")),
        scenario(Backend::Model, 0),
        bug,
    );
}

#[test]
#[ignore = "writes the input of TLC"]
fn few_traces_for_tlc_have_splits() {
    write_correct_trace(Backend::Model, 1);
    write_correct_trace(Backend::Raft, 4);
    [
        "split/locks-lost",
        "coordinator/undecided-taken-for-aborted",
    ]
    .into_iter()
    .for_each(write_trace_with_bug);
}

#[test]
#[ignore = "writes the input of TLC"]
fn many_traces_for_tlc_have_splits() {
    for seed in more_seeds(2) {
        for backend in [Backend::Model, Backend::Raft, Backend::MultiPaxos] {
            write_correct_trace(backend, seed);
        }
    }
    let bugs = [
        "scan/prepared-insert-missed",
        "split/decisions-lost",
        "tablet/intent-hidden",
        "tablet/open-moment-read",
        "tablet/reads-not-locked",
        "tablet/reads-unchecked",
        "versions/deletion-ignored",
    ];
    bugs.into_iter().for_each(write_trace_with_bug);
}
