//! Scripted tests in which wall clocks are stepped, or a read has a future timestamp.

use std::time::Duration;

use quorate_consensus_api::LogTime;
use quorate_testkit::hosts::WALL_START;

use super::clients::{Failure, Plan, key, lists};
use super::history::Lists;
use super::scripted::{PARTITION_KEYS, SECOND, YEAR_MS, append, same_lists, world};
use super::world::{BOUND, Backend, HOSTS, Scenario, World};
use crate::{Error, HybridTime, TransactionName};

const HOUR_MS: i64 = 3_600_000;

/// Returns the lead of a host's table clock over the true time, in milliseconds.
fn ahead_ms(world: &World, host: u64) -> i64 {
    let shown = world.sim.app(host).unwrap().table.now().wall();
    shown.0.cast_signed() - timestamp_in(world, Duration::ZERO).wall().0.cast_signed()
}

fn timestamp_in(world: &World, time: Duration) -> HybridTime {
    HybridTime::at(LogTime(
        WALL_START.0 + (world.sim.now() + time).as_millis() as u64,
    ))
}

fn with_clock_bound_wait(backend: Backend) -> World {
    let mut world = World::new(Scenario {
        is_bounded: true,
        ..Scenario::new(backend, 1)
    });
    world.sim.run_for(3 * SECOND);
    world
}

/// Asserts that each host can append its number in a named transaction, and read it back at its own
/// timestamp.
fn all_hosts_work(world: &mut World, keys: &'static [u8]) {
    for host in 1..=HOSTS {
        let view = world.on(host, async move |app| {
            let name = app.table.name(key(keys[0]));
            Plan::appending(host as u32, keys)
                .run(app.table.clone(), Some(name))
                .await
                .unwrap();
            app.table
                .read_at(app.table.now(), keys.iter().copied().map(key))
                .await
                .unwrap()
        });
        assert!(
            lists(&view, keys.iter().copied())
                .values()
                .all(|list| list.last() == Some(&(host as u32)))
        );
    }
}

#[test]
pub(super) fn all_clocks_stepped_forward_transactions_continue() {
    const STEP_MS: i64 = 15_000;
    let mut world = world(Backend::Raft);
    (1..=HOSTS).for_each(|host| world.sim.set_wall(host, STEP_MS, None));
    all_hosts_work(&mut world, &PARTITION_KEYS);

    // After the restart, host 4 has no record of the step.
    world.sim.restart(4);
    world.sim.run_for(3 * SECOND);
    assert!(ahead_ms(&world, 4) >= STEP_MS);
    append(&mut world, 4, 5, &PARTITION_KEYS).unwrap();
    all_hosts_work(&mut world, &PARTITION_KEYS);

    world.sim.run_for(60 * SECOND);
    assert!(
        (1..=HOSTS).all(|host| ahead_ms(&world, host) >= STEP_MS),
        "all hosts use their wall clocks again"
    );
    all_hosts_work(&mut world, &PARTITION_KEYS);
}

#[test]
pub(super) fn lagging_log_time_accepts_time_of_other_partition() {
    let mut world = world(Backend::Model);
    (1..=HOSTS).for_each(|host| world.sim.set_wall(host, HOUR_MS, None));
    world.model.set_log_ahead(&key(0), HOUR_MS.cast_unsigned());
    world.sim.run_for(SECOND);
    assert!((1..=HOSTS).all(|host| ahead_ms(&world, host) > HOUR_MS - 1000));
    all_hosts_work(&mut world, &PARTITION_KEYS[1..]);
}

#[test]
pub(super) fn all_clocks_stepped_by_a_week_transactions_continue() {
    for (mut world, bound) in [
        (world(Backend::Raft), None),
        (with_clock_bound_wait(Backend::MultiPaxos), Some(BOUND)),
    ] {
        append(&mut world, 1, 9, &PARTITION_KEYS[..1]).unwrap();
        (1..=HOSTS).for_each(|host| world.sim.set_wall(host, 7 * 24 * HOUR_MS, bound));
        // This transaction waits for log time. If it has retried meanwhile, the jump expires the
        // record of its aborted attempt, and with it the name.
        let name = world.sim.app(1).unwrap().table.name(key(PARTITION_KEYS[0]));
        let first = world.on(1, |app| {
            Plan::appending(8, &PARTITION_KEYS).run(app.table, Some(name))
        });
        assert!(
            matches!(first, Ok(_) | Err(Failure::Table(Error::Forgotten { .. }))),
            "{first:?}"
        );
        all_hosts_work(&mut world, &PARTITION_KEYS);
    }
}

#[test]
fn single_clock_an_hour_ahead_falls_back_to_log_time() {
    let mut world = world(Backend::Model);
    world.sim.set_wall(1, HOUR_MS, None);
    all_hosts_work(&mut world, &PARTITION_KEYS);
    world.sim.restart(1);
    world.sim.run_for(SECOND / 10);
    let name = world.sim.app(1).unwrap().table.name(key(0));
    let refused = world.on(1, |app| {
        Plan::appending(9, &PARTITION_KEYS).run(app.table, Some(name))
    });
    assert!(
        matches!(refused, Err(Failure::Table(Error::ClockAhead(_)))),
        "{refused:?}"
    );
    world.sim.run_for(SECOND);
    all_hosts_work(&mut world, &PARTITION_KEYS);
    assert!((1..=HOSTS).all(|host| ahead_ms(&world, host).abs() < 1000));
}

/// Sets two hosts of the partition of key 0 a year ahead until that partition adopts their time.
/// Only one of the two hosts has a replica of the partition of key 4. Returns a host that was never
/// ahead.
fn jump_a_majority(world: &mut World, bound: Option<Duration>) -> u64 {
    let map = world.sim.app(1).unwrap().partitions.unwrap().map();
    let hosts = |list_key| {
        map.placement(map.group_of(&key(list_key)).unwrap())
            .unwrap()
            .hosts()
            .to_vec()
    };
    let first = hosts(0);
    let other = hosts(4);
    let outsider = *first.iter().find(|host| !other.contains(host)).unwrap();
    let wrong = [
        outsider,
        *first.iter().find(|host| **host != outsider).unwrap(),
    ]
    .map(|host| host.0);
    wrong
        .iter()
        .for_each(|host| world.sim.set_wall(*host, YEAR_MS, bound));
    let has_jumped = (0..10).any(|_| {
        world.sim.run_for(SECOND);
        world
            .on(wrong[0], async |app| {
                app.table.read_at(app.table.now(), [key(0)]).await
            })
            .is_ok()
    });
    assert!(has_jumped);
    wrong
        .iter()
        .for_each(|host| world.sim.set_wall(*host, 0, bound));
    (1..=HOSTS).find(|host| !wrong.contains(host)).unwrap()
}

#[test]
pub(super) fn majority_clock_jump_in_one_partition_blocks_no_host() {
    let mut world = world(Backend::Raft);
    let host = jump_a_majority(&mut world, None);
    world.read(host, [0]).unwrap();
    append(&mut world, host, 1, &[4]).unwrap();

    // A snapshot that includes the later of two commits of one table must include the earlier
    // commit.
    append(&mut world, host, 2, &[0]).unwrap();
    let between = world.sim.app(host).unwrap().table.now();
    append(&mut world, host, 3, &[4]).unwrap();
    let view = world.on(host, async move |app| {
        app.table.read_at(between, [key(0), key(4)]).await
    });
    assert_eq!(
        lists(&view.unwrap(), [0, 4]),
        [(0, vec![2]), (4, vec![1])].into()
    );
    all_hosts_work(&mut world, &PARTITION_KEYS);

    world.sim.set_wall(host, 2 * YEAR_MS, None);
    let refused = append(&mut world, host, 9, &PARTITION_KEYS);
    assert!(
        matches!(refused, Err(Failure::Table(Error::ClockAhead(_)))),
        "a single clock that is ahead is rejected: {refused:?}"
    );
    world.sim.set_wall(host, 0, None);
    all_hosts_work(&mut world, &PARTITION_KEYS);
    assert!(ahead_ms(&world, host) < YEAR_MS + HOUR_MS);
}

#[test]
pub(super) fn clock_bound_wait_future_partition_delays_no_other() {
    let mut world = with_clock_bound_wait(Backend::Raft);
    jump_a_majority(&mut world, Some(BOUND));
    for host in 1..=HOSTS {
        world.read(host, [0]).unwrap();
        let refused = append(&mut world, host, 9, &[0, 4]);
        assert!(
            matches!(refused, Err(Failure::Table(Error::ClockAhead(_)))),
            "{refused:?}"
        );
        append(&mut world, host, host as u32, &[4]).unwrap();
        assert!(ahead_ms(&world, host) < 1000);
    }
    assert_eq!(world.read(1, [4]), Ok(same_lists(&[4], &[1, 2, 3, 4])));
}

#[test]
pub(super) fn clock_bound_wait_future_read_delays_no_writer() {
    let mut world = with_clock_bound_wait(Backend::Raft);
    let timestamp = timestamp_in(&world, 3 * SECOND);
    let reader = world.sim.spawn(1, async move |app, _| {
        app.table.read_at(timestamp, PARTITION_KEYS.map(key)).await
    });
    world.sim.run_for(SECOND / 2);
    for host in 1..=2 {
        let began = world.sim.now();
        append(&mut world, host, host as u32, &PARTITION_KEYS).unwrap();
        assert!(world.sim.now() < began + SECOND / 2 && !reader.is_over());
    }
    assert!(world.sim.run_until(3 * SECOND, |_| reader.is_over()));
    assert_eq!(
        lists(&reader.take().unwrap().unwrap(), PARTITION_KEYS),
        same_lists(&PARTITION_KEYS, &[1, 2])
    );

    let beyond_the_deadline = timestamp_in(&world, 6 * SECOND);
    let refused = world.on(1, async move |app| {
        app.table.read_at(beyond_the_deadline, [key(0)]).await
    });
    assert!(matches!(refused, Err(Error::ClockAhead(_))), "{refused:?}");
}

#[test]
pub(super) fn clock_bound_wait_future_name_delays_only_its_caller() {
    let mut world = with_clock_bound_wait(Backend::Model);
    let name = TransactionName {
        created_at: timestamp_in(&world, 3 * SECOND),
        nonce: 1,
        primary: key(0).to_vec().into(),
    };
    let asked = name.clone();
    world.sim.spawn(1, async move |app, _| {
        app.table.outcome::<Lists>(&asked).await
    });
    world.sim.spawn(2, move |app, _| {
        Plan::appending(9, &[0]).run(app.table, Some(name))
    });
    world.sim.run_for(SECOND / 2);
    let began = world.sim.now();
    append(&mut world, 3, 1, &[0]).unwrap();
    assert!(
        world.sim.now() < began + SECOND,
        "the commit has waited for the name's time"
    );
}
