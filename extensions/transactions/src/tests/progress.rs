//! The check of progress at the end of every random run: without faults, every transaction on a hot
//! key commits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::Time;
use quorate_testkit::hosts::Process;

use super::history::{Property, Violation, require};
use super::world::{HOSTS, Scenario, World};
use crate::protocol::{Command, QueueAction, Step};
use crate::{Error, Table};

/// A key in the first partition that the random clients do not use.
pub(super) const HOT: &str = "HOT";

/// Increments the counters `keys`, and sleeps for `duration` before the commit. Returns the old
/// value of the first counter.
pub(super) async fn increment(
    table: &Table,
    process: &Process,
    keys: &[&str],
    duration: Duration,
) -> Result<u64, Error> {
    let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
    let process = process.clone();
    let work = table.transact(async move |t| {
        let counts: Vec<Option<u64>> = t.get_many(&keys).await?;
        for (key, count) in keys.iter().zip(&counts) {
            t.put(key, count.unwrap_or(0) + 1)?;
        }
        if !duration.is_zero() {
            process.sleep(duration).await;
        }
        Ok(counts[0].unwrap_or(0))
    });
    work.await
}

/// Leaves a ticket in the queue of [`HOT`], as a crashed coordinator would.
pub(super) fn abandon_ticket(world: &mut World, ticket: u64) {
    let action = QueueAction::Join {
        is_writer: true,
        replaces: None,
    };
    let step = Step::Queue {
        key: Bytes::from_static(HOT.as_bytes()),
        ticket,
        action,
    };
    let command = Command {
        limits: world.scenario.config().limits(),
        resolutions: Vec::new(),
        step,
    };
    world
        .on(1, async move |app| {
            app.route.propose(command, Time::MAX).await
        })
        .unwrap();
}

/// Runs a long transaction against a writer on each host, behind the ticket of a dead coordinator.
pub(super) fn check_progress(world: &mut World, scenario: Scenario) -> Result<(), Violation> {
    let time_unit = scenario.time_unit();
    let is_over = Arc::new(AtomicBool::new(false));
    let results = Arc::new(std::sync::Mutex::new(Vec::new()));
    abandon_ticket(world, 1);
    for host in 1..=HOSTS {
        let is_over = is_over.clone();
        let results = results.clone();
        world.sim.spawn(host, async move |app, process| {
            while !is_over.load(Ordering::Relaxed) {
                let result = increment(&app.table, &process, &[HOT], Duration::ZERO).await;
                results.lock().unwrap().push(result);
                process.sleep(time_unit / 4).await;
            }
        });
    }
    world.sim.run_for(time_unit * 4);
    let long = world.sim.call(2, async move |app, process| {
        increment(&app.table, &process, &[HOT, "long"], time_unit / 2).await
    });
    is_over.store(true, Ordering::Relaxed);
    world.sim.run_for(time_unit * 10);
    let results: Result<Vec<u64>, Error> = results.lock().unwrap().drain(..).chain(long).collect();
    let mut counts = results.map_err(|error| Violation(Property::Progress, error.to_string()))?;
    counts.sort_unstable();
    let is_serial = counts.iter().copied().eq(0..counts.len() as u64);
    require(is_serial, Property::Serializable, || {
        format!("the increments of a hot key read {counts:?}")
    })
}
