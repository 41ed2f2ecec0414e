//! Tests of hot keys. Durations are in simulated time, so they do not depend on the machine.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{Either, join_all, select};

use super::faulty_route::Mechanism;
use super::progress::{HOT, abandon_ticket, increment};
use super::scripted::{SECOND, world};
use super::world::{Backend, HOSTS, World};
use crate::turn_protocol::{Claim, TurnAction, TurnRequest};
use crate::{Error, Table};

/// The result of a transaction, with its client and the time at which it ended.
type Ended = (u64, Result<u64, Error>, Duration);

/// Runs `rounds` transactions on each of `clients`, which are spread over the hosts. `keys`
/// receives the client and the round. Returns the results in the order in which they ended, with
/// times since the start.
fn run_clients(
    world: &mut World,
    clients: u64,
    rounds: u64,
    duration: Duration,
    keys: fn(u64, u64) -> Vec<String>,
) -> Vec<Ended> {
    let results = Arc::new(Mutex::new(Vec::new()));
    let start = world.sim.now();
    for client in 0..clients {
        let results = results.clone();
        world
            .sim
            .spawn(client % HOSTS + 1, async move |app, process| {
                for round in 0..rounds {
                    let keys = keys(client, round);
                    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                    let result = increment(&app.table, &process, &keys, duration).await;
                    results.lock().unwrap().push((
                        client,
                        result,
                        process.now().saturating_sub(start),
                    ));
                }
            });
    }
    assert!(
        world
            .sim
            .run_until(100 * SECOND, |_| results.lock().unwrap().len() as u64
                == clients * rounds)
    );
    results.lock().unwrap().clone()
}

fn transfer(client: u64, round: u64) -> Vec<String> {
    vec![
        HOT.to_owned(),
        format!("z{}", (client * 31 + round * 7) % 200),
    ]
}

fn only_hot(_: u64, _: u64) -> Vec<String> {
    vec![HOT.to_owned()]
}

/// Asserts that the committed transactions have read consecutive values. Returns their number.
fn assert_serial(results: &[Ended]) -> usize {
    let mut counts: Vec<u64> = results
        .iter()
        .filter_map(|(_, result, _)| result.clone().ok())
        .collect();
    counts.sort_unstable();
    assert!(
        counts.windows(2).all(|two| two[0] + 1 == two[1]),
        "{counts:?}"
    );
    counts.len()
}

#[test]
pub(super) fn hot_key_with_120_clients_is_fair_and_not_slower_than_1_client() {
    let mut world = world(Backend::Raft);
    let alone = run_clients(&mut world, 1, 20, Duration::ZERO, transfer)[19].2 / 20;
    let results = run_clients(&mut world, 120, 4, Duration::ZERO, transfer);
    assert_eq!(assert_serial(&results), 480);
    let contended = results[479].2 / 480;
    println!("a transaction takes {alone:?} with one client, and {contended:?} with 120");
    assert!(contended <= alone);
    assert_fair(&results, 4);
}

/// Runs `rounds` transactions on each of `tables` remote tables and `tasks` tasks of each table.
/// All tables use the queues of host 1.
fn run_remote_clients(
    world: &mut World,
    tables: u64,
    tasks: u64,
    rounds: u64,
    keys: fn(u64, u64) -> Vec<String>,
) -> Vec<Ended> {
    let start = world.sim.now();
    let results = world.sim.call(1, async move |app, process| {
        let remote = |table| {
            app.faulty_route
                .remote_table(&app.table, start.as_nanos() as u64 + table)
        };
        let remotes: Vec<Table> = (0..tables).map(remote).collect();
        let client = async |client: u64| {
            let table = &remotes[(client % tables) as usize];
            let mut results = Vec::new();
            for round in 0..rounds {
                let keys = keys(client, round);
                let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
                let result = increment(table, &process, &keys, Duration::ZERO).await;
                results.push((client, result, process.now().saturating_sub(start)));
            }
            results
        };
        join_all((0..tables * tasks).map(client)).await.concat()
    });
    let mut results = results.unwrap();
    results.sort_by_key(|(_, _, ended)| *ended);
    results
}

/// Asserts that no client has finished `count` transactions before every client has finished its
/// first.
fn assert_fair(results: &[Ended], count: usize) {
    let nth_of = |client, n| {
        results
            .iter()
            .enumerate()
            .filter(|(_, it)| it.0 == client)
            .nth(n)
            .unwrap()
            .0
    };
    let all = |n| results.iter().map(move |(client, ..)| nth_of(*client, n));
    assert!(all(0).max() < all(count - 1).min());
}

/// Asserts that no other client has finished more than two transactions during any later
/// transaction of a client.
fn assert_round_robin(results: &[Ended], clients: u64) {
    for client in 0..clients {
        let ends: Vec<usize> = (0..results.len())
            .filter(|at| results[*at].0 == client)
            .collect();
        for two in ends.windows(2) {
            let count = |other| {
                results[two[0]..two[1]]
                    .iter()
                    .filter(|it| it.0 == other)
                    .count()
            };
            assert!(
                (0..clients).map(count).max() <= Some(2),
                "client {client} was overtaken"
            );
        }
    }
}

#[test]
fn hot_key_with_120_remote_clients_is_fair_and_not_slower_than_1_client() {
    for (tables, tasks) in [(120, 1), (1, 120)] {
        let mut world = world(Backend::Raft);
        let alone = run_remote_clients(&mut world, 1, 1, 20, transfer)[19].2 / 20;
        let results = run_remote_clients(&mut world, tables, tasks, 4, transfer);
        assert_eq!(assert_serial(&results), 480);
        let contended = results[479].2 / 480;
        println!(
            "a transaction takes {alone:?} with one client, and {contended:?} with {tables} tables"
        );
        assert!(contended <= alone);
        assert_round_robin(&results, 120);
        // The excess transactions of one table are ordered by arrival. So a client that commits
        // before the queue exists keeps that lead.
        if tasks == 1 {
            // The first client commits several times while the others learn of the conflict. The
            // round robin limits its lead afterwards.
            let queued: Vec<Ended> = results
                .iter()
                .filter(|it| it.0 != results[0].0)
                .cloned()
                .collect();
            assert_fair(&queued, 3);
        }
    }
}

#[test]
pub(super) fn hot_key_with_private_second_keys_queues_only_for_hot_key() {
    let mut world = world(Backend::Raft);
    let private = |client, _| vec![HOT.to_owned(), format!("z{client}")];
    assert_eq!(
        assert_serial(&run_clients(&mut world, 24, 3, Duration::ZERO, private)),
        72
    );
    assert_eq!(
        assert_serial(&run_remote_clients(&mut world, 24, 1, 3, private)),
        72
    );
    assert!(
        !world
            .command_faults()
            .mechanisms
            .contains(&Mechanism::TicketInPrepare)
    );
}

#[test]
pub(super) fn second_key_without_contention_loses_its_queue() {
    let mut world = world(Backend::Raft);
    let is_done = world.sim.call(1, async move |app, process| {
        // Without reads, each transaction begins to commit before the previous ticket of "z" has
        // been removed.
        let write_both = async || {
            let write = app
                .table
                .transact(async |t| t.put(HOT, 0_u64).and_then(|()| t.put("z", 0_u64)));
            write.await.unwrap();
        };
        let second = async {
            process.sleep(SECOND / 10).await;
            join_all((0..6).map(|_| increment(&app.table, &process, &["z"], Duration::ZERO))).await;
            assert!(app.table.coordinator().has_queue(&"z".into()));
            write_both().await;
            write_both().await;
        };
        // These transactions are slow, so the queue of "z" ends while the client waits for the
        // first key.
        let other = async |_| {
            for _ in 0..1000 {
                increment(&app.table, &process, &[HOT], SECOND / 100)
                    .await
                    .unwrap();
            }
        };
        let others = join_all((0..4).map(other));
        matches!(select(pin!(second), others).await, Either::Left(_))
    });
    assert_eq!(is_done, Some(true));
    assert!(
        !world
            .command_faults()
            .mechanisms
            .contains(&Mechanism::TicketInPrepare)
    );
}

#[test]
fn remote_client_alone_after_contention_stops_queueing() {
    let mut world = world(Backend::Raft);
    let command_faults = world
        .sim
        .app(1)
        .unwrap()
        .faulty_route
        .command_faults
        .clone();
    let queued = world.sim.call(1, async move |app, process| {
        let table = app.faulty_route.remote_table(&app.table, 1);
        let run = async || {
            increment(&table, &process, &[HOT], Duration::ZERO)
                .await
                .unwrap()
        };
        let has_queued = || {
            command_faults
                .lock()
                .unwrap()
                .mechanisms
                .remove(&Mechanism::HostedCommit)
        };
        join_all((0..8).map(|_| run())).await;
        run().await;
        let during = has_queued();
        run().await;
        (during, has_queued())
    });
    assert_eq!(queued, Some((true, false)));
}

#[test]
fn cancelled_remote_transactions_delay_nobody() {
    let mut world = world(Backend::Raft);
    let lock_timeout = world.scenario.config().lock_timeout;
    let cancelled = world.sim.call(1, async move |app, process| {
        let table = app.faulty_route.remote_table(&app.table, 1);
        let slow =
            join_all((0..20).map(|_| increment(&table, &process, &[HOT], lock_timeout / 20)));
        select(pin!(slow), pin!(process.sleep(lock_timeout / 2))).await;
    });
    assert!(cancelled.is_some());
    let (_, result, took) = run_clients(&mut world, 1, 1, Duration::ZERO, only_hot).remove(0);
    assert!(
        result.is_ok() && took < lock_timeout / 2,
        "{result:?} after {took:?}"
    );
}

#[test]
fn dead_remote_clients_delay_a_key_for_1_turn() {
    let mut world = world(Backend::Raft);
    let lock_timeout = world.scenario.config().lock_timeout;
    for run in 0..20 {
        let claim = Claim {
            is_writer: true,
            has_conflicted: true,
            duration: lock_timeout,
        };
        let action = TurnAction::Take {
            key: HOT.into(),
            claim,
            age: Duration::ZERO,
            timeout: lock_timeout / 4,
        };
        world.sim.spawn(1, async move |app, _| {
            app.table
                .coordinator()
                .serve_turn_request(TurnRequest { run, action })
                .await
        });
    }
    world.sim.run_for(lock_timeout / 5);
    let (_, result, took) = run_remote_clients(&mut world, 1, 1, 1, only_hot).remove(0);
    assert_eq!(result, Ok(0));
    assert!(
        (lock_timeout / 2..lock_timeout * 3 / 2).contains(&took),
        "{took:?}"
    );
}

#[test]
fn hot_keys_in_opposite_orders_do_not_deadlock() {
    let keys = |client, round| {
        let mut keys = [HOT, "e-hot", "z-hot"].map(str::to_owned).to_vec();
        keys[1..].rotate_left((client % 2) as usize);
        keys.truncate(2 + (round % 2) as usize);
        keys.reverse();
        keys
    };
    let results = run_clients(&mut world(Backend::Raft), 16, 3, Duration::ZERO, keys);
    assert!(
        results.iter().all(|(_, result, _)| result.is_ok()),
        "{results:?}"
    );
    let results = run_remote_clients(&mut world(Backend::Raft), 16, 1, 3, keys);
    assert!(
        results.iter().all(|(_, result, _)| result.is_ok()),
        "{results:?}"
    );
}

#[test]
fn hot_key_with_a_coordinator_for_each_client_commits_all() {
    let mut world = world(Backend::Model);
    let model = world.model.clone();
    let config = world.scenario.config();
    let results = world.sim.call(1, async move |_, process| {
        let client = async |client: u64| {
            let config = config
                .clone()
                .seed(Some(client))
                .request_deadline(10 * SECOND)
                .outcome_retention(20 * SECOND);
            let table = Table::start(
                Box::new(model.route(&process)),
                Arc::new(process.clock()),
                config,
            )
            .unwrap();
            let mut results = Vec::new();
            for _ in 0..3 {
                results.push((
                    client,
                    increment(&table, &process, &[HOT], Duration::ZERO).await,
                    process.now(),
                ));
            }
            results
        };
        join_all((0..16).map(client)).await.concat()
    });
    assert_eq!(assert_serial(&results.unwrap()), 48);
}

#[test]
fn overloaded_hot_key_keeps_committing_and_reports_only_conflicts() {
    let mut world = world(Backend::Raft);
    let duration = Duration::from_millis(200);
    let results = run_clients(&mut world, 40, 2, duration, only_hot);
    let failures: Vec<_> = results
        .iter()
        .filter_map(|(_, result, _)| result.clone().err())
        .collect();
    assert!(
        !failures.is_empty() && failures.iter().all(|error| *error == Error::Conflict),
        "{failures:?}"
    );
    let capacity = results[79].2.as_millis() / duration.as_millis();
    assert!(
        assert_serial(&results) as u128 > capacity / 2,
        "{} failures",
        failures.len()
    );
}

#[test]
fn dead_tickets_delay_a_key_for_bounded_time() {
    let mut world = world(Backend::Raft);
    (0..20).for_each(|ticket| abandon_ticket(&mut world, ticket));
    let (_, result, took) = run_clients(&mut world, 1, 1, Duration::ZERO, only_hot).remove(0);
    assert_eq!(result, Ok(0));
    assert!(took < world.scenario.time_unit() * 5 / 2, "{took:?}");
}

#[test]
fn hung_closure_loses_its_turn() {
    let mut world = world(Backend::Raft);
    abandon_ticket(&mut world, 1);
    world.sim.spawn(1, async |app, _| {
        let runs = Mutex::new(0);
        let work = app.table.transact(async |t| {
            *runs.lock().unwrap() += 1;
            if *runs.lock().unwrap() > 1 {
                std::future::pending::<()>().await;
            }
            t.put(HOT, 99_u64)
        });
        work.await
    });
    world.sim.run_for(SECOND / 4);
    assert_eq!(
        assert_serial(&run_clients(&mut world, 8, 1, Duration::ZERO, only_hot)),
        8
    );
}

#[test]
fn closure_beyond_deadline_times_out_and_writes_nothing() {
    let mut world = world(Backend::Raft);
    let duration = world.scenario.config().request_deadline + SECOND;
    assert_eq!(
        run_clients(&mut world, 1, 1, duration, only_hot)[0].1,
        Err(Error::TimedOut)
    );
    assert_eq!(
        run_clients(&mut world, 1, 1, Duration::ZERO, only_hot)[0].1,
        Ok(0)
    );
}

#[test]
fn hot_key_in_unavailable_partition_reports_unavailable() {
    let mut world = world(Backend::Model);
    abandon_ticket(&mut world, 1);
    let model = world.model.clone();
    world.sim.spawn(1, async move |_, process| {
        process.sleep(Duration::from_millis(45)).await;
        model.stall(HOT.as_bytes(), Duration::MAX);
    });
    let results = run_clients(&mut world, 8, 1, Duration::ZERO, only_hot);
    assert!(
        results
            .iter()
            .all(|(_, result, _)| matches!(result, Err(Error::Unavailable { .. }))),
        "{results:?}"
    );
}

#[test]
fn hot_key_before_agreement_on_version_1_commits_without_queue() {
    let mut world = world(Backend::Raft);
    world.command_faults().is_version_0 = true;
    assert_eq!(
        assert_serial(&run_clients(&mut world, 8, 2, Duration::ZERO, transfer)),
        16
    );
    assert!(world.command_faults().refused > 0);
}
