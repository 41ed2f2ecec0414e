//! Scripted tests that inject one fault at one step of the protocol.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_consensus_api::{LogTime, Raw, Time};
use quorate_testkit::hosts::WALL_START;

use super::clients::{Failure, KEYS, Plan, key, lists};
use super::faulty_route::CommandFault;
use super::history::{Lists, Property, Violation};
use super::world::{BOUND, Backend, HOSTS, Scenario, World};
use crate::protocol::{Command, Leftovers, Reply, Resolution, Step, Verdict};
use crate::{
    Error, HybridTime, KEY_BYTES_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX, Table,
    TableConfig, Transaction,
};

/// A key of each partition. The first key is the primary.
pub(super) const PARTITION_KEYS: [u8; 3] = [0, 4, 8];
pub(super) const YEAR_MS: i64 = 365 * 86_400_000;
pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) fn world(backend: Backend) -> World {
    let mut world = World::new(Scenario::new(backend, 1));
    world.sim.run_for(3 * SECOND);
    world
}

pub(super) fn append(
    world: &mut World,
    host: u64,
    number: u32,
    keys: &[u8],
) -> Result<Lists, Failure> {
    let plan = Plan::appending(number, keys);
    world.on(host, |app| plan.run(app.table, None))
}

/// Returns lists in which each of `keys` holds `list`.
pub(super) fn same_lists(keys: &[u8], list: &[u32]) -> Lists {
    keys.iter().map(|key| (*key, list.to_vec())).collect()
}

/// Injects `fault` into the first command that matches `is_target`.
pub(super) fn inject_once(world: &World, fault: CommandFault, is_target: fn(&Command) -> bool) {
    let mut fault = Some(fault);
    world.command_faults().script = Some(Box::new(move |command| {
        fault.take_if(|_| is_target(command))
    }));
}

fn is_prepare(command: &Command) -> bool {
    matches!(command.step, Step::Prepare { .. })
}

fn is_commit(command: &Command) -> bool {
    matches!(command.step, Step::Commit { .. })
}

pub(super) fn is_finish(command: &Command) -> bool {
    matches!(command.resolutions[..], [Resolution::Finish { .. }, ..])
}

fn is_settle(command: &Command) -> bool {
    matches!(command.resolutions[..], [Resolution::Settle(_), ..])
}

#[test]
fn commit_sends_one_command_per_partition_and_idle_table_none() {
    let mut world = world(Backend::Raft);
    append(&mut world, 1, 1, &[0, 1, 2]).unwrap();
    world.sim.run_for(SECOND);
    assert_eq!(world.command_faults().sent, 1);
    world.on(1, |app| async move {
        for number in 2..12 {
            Plan::appending(number, &[0, 4])
                .run(app.table.clone(), None)
                .await
                .unwrap();
        }
    });
    let sent = world.command_faults().sent;
    assert!(
        (21..=24).contains(&sent),
        "{sent}: most resolutions are piggybacked on the next transaction"
    );

    world.sim.run_for(10 * SECOND);
    assert_eq!(
        PARTITION_KEYS.map(|key| world.leftovers(1, key)),
        [(); 3].map(|()| Some(Leftovers::default()))
    );
    let sent = world.command_faults().sent;
    world.sim.run_for(10 * SECOND);
    assert_eq!(
        world.command_faults().sent,
        sent,
        "an idle table sends no command once the garbage is collected"
    );
}

fn crash_at_each_step(backend: Backend) {
    let mut world = world(backend);
    let mut expected = Vec::new();
    let steps: [fn(&Command) -> bool; 4] = [is_prepare, is_commit, is_finish, is_settle];
    let crashes = steps.into_iter().flat_map(|step| {
        [
            (step, CommandFault::CrashBefore),
            (step, CommandFault::CrashAfter),
        ]
    });
    for (number, (step, crash)) in (0..).zip(crashes) {
        // Each host crashes twice, so the primary's leader crashes too.
        let victim = u64::from(number) % HOSTS + 1;
        let other = u64::from(number + 1) % HOSTS + 1;
        let name = world.on(other, |app| async move { app.table.name(key(0)) });
        let plan = Plan::appending(number, &PARTITION_KEYS);
        let sent = Some(name.clone());
        inject_once(&world, crash, step);
        world
            .sim
            .spawn(victim, move |app, _| plan.run(app.table, sent));
        assert!(
            world
                .sim
                .run_until(5 * SECOND, |sim| sim.process(victim).is_none()),
            "{number}"
        );
        world.sim.kill(victim);

        let before = same_lists(&PARTITION_KEYS, &expected);
        let has_committed = number >= 3;
        expected.push(number);
        let seen = world.read(other, PARTITION_KEYS).unwrap();
        assert_eq!(
            seen,
            if has_committed {
                same_lists(&PARTITION_KEYS, &expected)
            } else {
                before.clone()
            },
            "{number}"
        );
        let again = world.on(other, move |app| {
            Plan::appending(number, &PARTITION_KEYS).run(app.table, Some(name))
        });
        assert_eq!(
            again,
            Ok(before),
            "{number}: the retry returns the result of the run that committed"
        );
        world.sim.start(victim);
        world.sim.run_for(2 * SECOND);
        assert_eq!(
            world.read(victim, PARTITION_KEYS),
            Ok(same_lists(&PARTITION_KEYS, &expected))
        );
    }
}

#[test]
fn coordinator_crash_at_any_step_blocks_nothing_and_retry_succeeds() {
    crash_at_each_step(Backend::Raft);
    crash_at_each_step(Backend::MultiPaxos);
}

#[test]
fn coordinator_crash_at_any_step_on_paxos_blocks_nothing() {
    crash_at_each_step(Backend::Paxos);
}

/// Reproduces tikv#921.
#[test]
pub(super) fn prepare_and_commit_after_abort_have_no_effect() {
    let mut world = world(Backend::Raft);
    for (number, step) in (0..).zip([is_prepare, is_commit]) {
        inject_once(&world, CommandFault::Delay, step);
        append(&mut world, 1, number, &PARTITION_KEYS).unwrap();
        world.sim.run_for(SECOND / 10);
        let late = world.command_faults().late.pop().unwrap();
        let reply = world.on(
            2,
            |app| async move { app.route.propose(late, Time::MAX).await },
        );
        assert_eq!(reply, Ok(Reply::Decided(Verdict::Aborted)));
        assert!(
            PARTITION_KEYS
                .iter()
                .all(|key| world.leftovers(2, *key).unwrap().locks.is_empty())
        );
    }
    assert_eq!(
        world.read(3, PARTITION_KEYS),
        Ok(same_lists(&PARTITION_KEYS, &[0, 1]))
    );
}

/// Reproduces tidb#33641 and tikv#8589: one secondary gets no `Finish` for longer than
/// `outcome_retention`.
#[test]
pub(super) fn acknowledged_commit_is_visible_in_every_partition() {
    let mut world = world(Backend::MultiPaxos);
    let is_for_last_partition =
        |resolution: &Resolution| resolution.keys().iter().any(|it| **it == key(8));
    let script = move |command: &Command| {
        command
            .resolutions
            .iter()
            .any(is_for_last_partition)
            .then_some(CommandFault::Delay)
    };
    world.command_faults().script = Some(Box::new(script));
    append(&mut world, 1, 7, &PARTITION_KEYS).unwrap();
    world.sim.run_for(SECOND / 10);
    world.sim.crash_all();
    world.sim.run_for(60 * SECOND);
    (1..=HOSTS).for_each(|host| world.sim.start(host));
    world.sim.run_for(8 * SECOND);
    assert_eq!(world.leftovers(1, 8).unwrap().locks.len(), 1);
    for (host, key) in (2..).zip(PARTITION_KEYS) {
        assert_eq!(world.read(host, [key]), Ok(same_lists(&[key], &[7])));
    }
}

/// Reproduces cockroachdb/docs#18334.
#[test]
pub(super) fn clock_a_year_ahead_fails_only_its_own_transactions() {
    let mut world = world(Backend::Raft);
    for host in 1..=HOSTS {
        world.sim.set_wall(host, YEAR_MS, None);
        world.sim.run_for(2 * SECOND);
        for keys in [&PARTITION_KEYS[..1], &PARTITION_KEYS] {
            let refused = append(&mut world, host, 99, keys);
            assert!(
                matches!(refused, Err(Failure::Table(Error::ClockAhead(_)))),
                "host {host} is not stopped: {refused:?}"
            );
        }
        let read = world.on(host, |app| async move {
            app.table.read_at(app.table.now(), [key(0)]).await
        });
        assert!(matches!(read, Err(Error::ClockAhead(_))), "{read:?}");
        append(&mut world, host % HOSTS + 1, host as u32, &PARTITION_KEYS).unwrap();

        world.sim.set_wall(host, 0, None);
        append(&mut world, host, host as u32, &PARTITION_KEYS).unwrap();
        let soon = HybridTime::at(LogTime(
            WALL_START.0 + (world.sim.now() + SECOND).as_millis() as u64,
        ));
        assert!((1..=HOSTS).all(|host| world.sim.app(host).unwrap().table.now() < soon));
        // Members poll each other's clocks every few seconds. Before the next poll, two wrong
        // readings would form a majority.
        world.sim.run_for(20 * SECOND);
    }
    assert_eq!(
        world.read(1, PARTITION_KEYS),
        Ok(same_lists(&PARTITION_KEYS, &[1, 1, 2, 2, 3, 3, 4, 4]))
    );
}

#[test]
fn clock_a_year_behind_catches_up() {
    let mut world = world(Backend::Raft);
    append(&mut world, 2, 1, &PARTITION_KEYS).unwrap();
    world.sim.run_for(8 * SECOND);
    world.sim.set_wall(1, -YEAR_MS, None);
    // The transaction reads nothing, so the host learns the time only when its name is rejected as
    // expired.
    let written = world.on(1, |app| async move {
        app.table.transact(async |t| t.delete(key(0))).await
    });
    assert_eq!(written, Ok(()));
    assert!(world.sim.app(1).unwrap().table.now().wall() > WALL_START);
}

#[test]
fn isolated_replica_serves_closed_timestamp() {
    let mut world = world(Backend::Raft);
    append(&mut world, 1, 1, &[0]).unwrap();
    let timestamp = world.sim.app(1).unwrap().table.now();
    append(&mut world, 1, 2, &[0]).unwrap();
    world.sim.run_for(SECOND / 2);
    let map = world.sim.app(1).unwrap().partitions.unwrap().map();
    (1..=HOSTS).for_each(|host| world.sim.isolate(host));
    for host in map
        .placement(map.group_of(&key(0)).unwrap())
        .unwrap()
        .hosts()
    {
        let view = world.on(host.0, move |app| async move {
            app.table.read_at(timestamp, [key(0)]).await
        });
        assert_eq!(lists(&view.unwrap(), [0]), same_lists(&[0], &[1]));
    }
    assert!(
        matches!(world.read(1, [0]), Err(Error::Unavailable { .. })),
        "a read of the current state needs a majority"
    );

    world.sim.heal();
    world.sim.run_for(8 * SECOND);
    let view = world.on(1, move |app| async move {
        app.table.read_at(timestamp, [key(0)]).await
    });
    assert!(matches!(view, Err(Error::Collected { .. })), "{view:?}");
}

#[test]
pub(super) fn outcome_is_available_on_any_host_until_name_expires() {
    let mut world = world(Backend::Model);
    inject_once(&world, CommandFault::LoseResponse, is_commit);
    assert_eq!(
        append(&mut world, 1, 1, &[0, 4]),
        Ok(same_lists(&[0, 4], &[])),
        "the table looks up the outcome after a lost response"
    );
    world.sim.run_for(SECOND / 10);

    world.command_faults().script = Some(Box::new(|command| {
        (!is_prepare(command)).then_some(CommandFault::LoseResponse)
    }));
    let Err(Failure::Table(Error::OutcomeUnknown { name })) = append(&mut world, 1, 2, &[0, 4])
    else {
        panic!()
    };
    world.command_faults().script = None;
    let outcome = |world: &mut World, name| {
        world.on(
            2,
            |app| async move { app.table.outcome::<Lists>(&name).await },
        )
    };
    assert_eq!(
        outcome(&mut world, name.clone()),
        Ok(Some(same_lists(&[0, 4], &[1])))
    );

    let unused = world.sim.app(3).unwrap().table.name(key(0));
    assert_eq!(outcome(&mut world, unused.clone()), Ok(None));
    let withdrawn = Err(Failure::Table(Error::Withdrawn {
        name: unused.clone(),
    }));
    assert_eq!(
        world.on(3, |app| Plan::appending(3, &[0])
            .run(app.table, Some(unused))),
        withdrawn
    );

    world.sim.run_for(SECOND);
    assert_eq!(
        outcome(&mut world, name.clone()),
        Err(Error::Forgotten { name: name.clone() })
    );
    let forgotten = Err(Failure::Table(Error::Forgotten { name: name.clone() }));
    assert_eq!(
        world.on(3, |app| Plan::appending(2, &[0, 4])
            .run(app.table, Some(name))),
        forgotten
    );
    assert_eq!(world.read(4, [0, 4]), Ok(same_lists(&[0, 4], &[1, 2])));
}

#[test]
fn clock_bound_wait_tolerates_skew_and_fails_without_bound() {
    let mut world = World::new(Scenario {
        is_bounded: true,
        ..Scenario::new(Backend::Raft, 1)
    });
    let bound = Some(BOUND * 10);
    let skew = BOUND.as_millis() as i64 * 10;
    world.sim.set_wall(1, skew, bound);
    world.sim.set_wall(2, -skew, bound);
    append(&mut world, 1, 1, &PARTITION_KEYS).unwrap();
    assert_eq!(
        world.read(2, PARTITION_KEYS),
        Ok(same_lists(&PARTITION_KEYS, &[1]))
    );
    world.sim.set_wall(2, 0, None);
    assert_eq!(
        append(&mut world, 2, 2, &PARTITION_KEYS),
        Err(Error::NoClockBound.into())
    );
    assert_eq!(world.read(2, PARTITION_KEYS), Err(Error::NoClockBound));
}

#[test]
fn clocks_beyond_bound_violate_only_real_time_order() {
    let mut world = World::new(Scenario {
        is_bounded: true,
        ..Scenario::new(Backend::Model, 1)
    });
    world.sim.set_wall(1, 200, Some(BOUND));
    world.sim.set_wall(2, -200, Some(BOUND));
    world.start_clients(8);
    world.sim.run_for(2 * SECOND);
    // The properties are checked in order, so all properties before these two hold.
    let verdict = world.finish_and_check();
    assert!(
        matches!(
            verdict,
            Err(Violation(Property::Fresh | Property::RealTime, _))
        ),
        "{verdict:?}"
    );
}

#[test]
fn transaction_reads_own_writes_and_error_writes_nothing() {
    let (view, runs) = world(Backend::Model).on(1, |app| async move {
        let runs = AtomicU32::new(0);
        let written = app.table.transact(async |t| {
            t.put("a", 1_u32)?;
            t.put("z", "one".to_owned())?;
            t.put("gone", 1_u32)?;
            t.delete("gone")?;
            Ok::<_, Error>((t.get::<u32>("a").await?, t.get::<u32>("gone").await?))
        });
        assert_eq!(written.await, Ok((Some(1), None)));
        let refused = app.table.transact(async |t| {
            runs.fetch_add(1, Ordering::Relaxed);
            t.put("a", 2_u32)?;
            Err::<(), _>(Failure::Refusal(Lists::new()))
        });
        assert_eq!(refused.await, Err(Failure::Refusal(Lists::new())));
        (
            app.table.read(["a", "z", "gone"]).await.unwrap(),
            runs.into_inner(),
        )
    });
    assert_eq!(
        (view.get("a"), view.get("z"), runs),
        (Ok(Some(1_u32)), Ok(Some("one".to_owned())), 1)
    );
    assert_eq!(view.get::<u32>("gone"), Ok(None));
    assert!(matches!(view.get::<u32>("z"), Err(Error::Encoding { .. })));
    assert!(matches!(
        view.get::<u32>("unread"),
        Err(Error::Refused { .. })
    ));
}

#[test]
fn repeated_get_in_any_key_order_returns_own_value() {
    let seen = world(Backend::Raft).on(1, |app| async move {
        app.table
            .transact(async |t| (0..9_u8).try_for_each(|key| t.put([key], key)))
            .await?;
        let work = app.table.transact(async |t| {
            t.put([4], 40_u8)?;
            let mut seen = Vec::new();
            for key in [7, 2, 9, 8, 0, 2, 4, 9, 7, 0, 8] {
                seen.extend(t.get::<u8>([key]).await?);
            }
            Ok::<_, Error>(seen)
        });
        work.await
    });
    assert_eq!(seen, Ok(vec![7, 2, 8, 0, 2, 40, 7, 0, 8]));
}

#[test]
fn transaction_over_limit_with_ignored_error_writes_nothing() {
    type Excess = fn(&mut Transaction) -> Result<(), Error>;
    let excesses: [Excess; 3] = [
        |t| t.put(vec![0; KEY_BYTES_MAX + 1], ()),
        |t| t.put("b", Raw(vec![0; TRANSACTION_BYTES_MAX].into())),
        |t| (0..TRANSACTION_KEYS_MAX).try_for_each(|key| t.delete(key.to_le_bytes())),
    ];
    let mut world = world(Backend::Model);
    for excess in excesses {
        let work = async move |t: &mut Transaction| t.put("a", ()).map(|()| drop(excess(t)));
        let ended = world.on(1, move |app| async move { app.table.transact(work).await });
        assert!(matches!(ended, Err(Error::TooLarge { .. })), "{ended:?}");
    }
    assert_eq!(world.command_faults().sent, 0);
    assert_eq!(
        world
            .read(1, 0..KEYS)
            .unwrap()
            .into_values()
            .flatten()
            .count(),
        0
    );
}

/// A result that fails to encode if it holds `true`.
#[derive(PartialEq, Debug, serde::Deserialize)]
struct Unencodable(bool);

impl serde::Serialize for Unencodable {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        if self.0 {
            Err(serde::ser::Error::custom("cannot be encoded"))
        } else {
            to.serialize_bool(false)
        }
    }
}

/// The commit of an earlier call under the same name arrives during the failing call, or after it.
#[test]
pub(super) fn named_transaction_too_large_or_unencodable_withdraws_name() {
    type Outcome = (Unencodable, Vec<u8>);
    type Flaw = fn(&mut Transaction) -> Result<Outcome, Error>;
    const FINE: Outcome = (Unencodable(false), Vec::new());
    let flaws: [Flaw; 4] = [
        |t| t.put(vec![0; KEY_BYTES_MAX + 1], ()).map(|()| FINE),
        |t| t.put("b", Unencodable(true)).map(|()| FINE),
        |_| Ok((Unencodable(false), vec![0; TRANSACTION_BYTES_MAX])),
        |_| Ok((Unencodable(true), Vec::new())),
    ];
    let mut world = world(Backend::Model);
    for (flaw, arrives_during) in flaws
        .into_iter()
        .flat_map(|flaw| [(flaw, false), (flaw, true)])
    {
        let name = world.sim.app(1).unwrap().table.name("a");
        let sent = name.clone();
        let delayed_commit = Arc::new(Mutex::new(None));
        let captured = delayed_commit.clone();
        world.command_faults().script = Some(Box::new(move |command| {
            is_commit(command)
                .then(|| *captured.lock().unwrap() = Some(command.clone()))
                .map(|()| CommandFault::CrashBefore)
        }));
        world.sim.spawn(1, async move |app, _| {
            app.table
                .transact_as(&sent, async |t| t.put("a", ()).map(|()| FINE))
                .await
        });
        assert!(world.sim.run_until(SECOND, |sim| sim.process(1).is_none()));
        world.sim.start(1);
        world.command_faults().script = None;
        let late = delayed_commit.lock().unwrap().take().unwrap();
        let (ended, reply) = world.on(2, async move |app| {
            let route = app.route.clone();
            let early = late.clone();
            let work = async move |t: &mut Transaction| {
                if arrives_during {
                    route.propose(early, Time::MAX).await.unwrap();
                }
                flaw(t)
            };
            (
                app.table.transact_as(&name, work).await,
                app.route.propose(late, Time::MAX).await,
            )
        });
        if arrives_during {
            assert_eq!(ended, Ok(FINE));
        } else {
            assert!(
                matches!(ended, Err(Error::TooLarge { .. } | Error::Encoding { .. })),
                "{ended:?}"
            );
            assert_eq!(reply, Ok(Reply::Decided(Verdict::Withdrawn)));
        }
    }
}

#[test]
fn start_conflicting_options_fails() {
    let world = world(Backend::Model);
    let process = world.sim.process(1).unwrap();
    let refusal = |config| {
        let route = Box::new(world.model.route(&process));
        Table::start(route, Arc::new(process.clock()), config)
            .unwrap_err()
            .to_string()
    };
    assert!(refusal(TableConfig::default().lock_timeout(10 * SECOND)).contains("lock_timeout"));
    assert!(
        refusal(TableConfig::default().outcome_retention(10 * SECOND))
            .contains("outcome_retention")
    );
    assert!(refusal(TableConfig::default()).contains("tokio runtime"));
}

#[test]
fn transaction_on_full_disks_returns_that_cause() {
    let mut world = world(Backend::Raft);
    for host in 1..=HOSTS {
        assert!(world.sim.limit_free_space(host, 0));
    }
    let mut put = || {
        world.on(1, async |app| {
            app.table
                .transact(async |t| t.put(key(0), vec![1_u8; 200]))
                .await
        })
    };
    // The logs still have room in their preallocated files.
    while put().is_ok() {}
    // The logs become full at different times. Until the last does, a write may be in some logs.
    let refusal = (0..60)
        .map(|_| put())
        .find(|outcome| !outcome.as_ref().is_err_and(Error::may_have_happened));
    assert_eq!(refusal, Some(Err(Error::unavailable("the disk is full"))));
}
