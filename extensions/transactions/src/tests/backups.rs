//! Backups of a table under faults, splits and moves, and their restore.

use std::io::Cursor;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::executor::block_on;
use futures::future::join;
use quorate_partitions::backup::{Error, Restored, Summary};
use quorate_partitions::internal::{Reader, Record};
use quorate_testkit::hosts::{Process, Scenario as _};
use tokio::io::{AsyncReadExt, duplex};

use super::clients::{ClientState, Failure, KEYS, Plan, key, lists_of_entries};
use super::history::{Lists, Operation, Property, Response, Violation, require};
use super::world::{App, Backend, HOSTS, RECOVERY_UNITS_MAX, Scenario, World};
use super::{more_seeds, scenario};
use crate::Entry;
use crate::backup::timestamp_of;

/// The hosts that take backups.
const BACKUP_HOSTS: [u64; 2] = [1, HOSTS];

/// For each backup that has ended, the time at which it began, or its error.
pub(super) type Results = Vec<Result<Duration, Error>>;

/// Takes a backup into an output that accepts 16 bytes for each `pause`.
pub(super) async fn take(
    app: &App,
    process: &Process,
    pause: Duration,
) -> Result<(Summary, Vec<u8>), Error> {
    let (to, mut from) = duplex(16);
    let receive = async {
        let mut bytes = Vec::new();
        while (&mut from).take(16).read_to_end(&mut bytes).await.unwrap() > 0 {
            process.sleep(pause).await;
        }
        bytes
    };
    let admin = app.partitions.as_ref().unwrap().admin();
    let (summary, bytes) = join(app.table.backup_through(&admin, to), receive).await;
    Ok((summary?, bytes))
}

/// Returns the list of each key in a backup. A key that occurs twice has its values twice.
pub(super) fn lists_in(backup: &[u8]) -> Lists {
    let mut entries = Vec::new();
    let mut reader = block_on(Reader::open(backup)).unwrap();
    while let Some((_, record)) = block_on(reader.next()).unwrap() {
        let Record::Rows(page) = record else { continue };
        entries.extend(
            page.into_iter()
                .map(|(key, value)| Entry::new(key.0, value)),
        );
    }
    lists_of_entries(&entries, 0..KEYS)
}

/// Takes backups, if this is one of the [`BACKUP_HOSTS`]. Records the result of each backup, and
/// records the backup as a read of all keys, so that the checkers of reads apply.
pub(super) async fn take_repeatedly(app: App, process: Process, state: Arc<Mutex<ClientState>>) {
    if !BACKUP_HOSTS.contains(&process.id().0) {
        return;
    }
    while !state.lock().unwrap().is_over {
        let start = process.now();
        let began = Some(process.stamp());
        let result =
            take(&app, &process, Duration::from_millis(200))
                .await
                .map(|(summary, bytes)| {
                    let response = Response {
                        ended: process.stamp(),
                        read: lists_in(&bytes),
                        timestamp: timestamp_of(&summary).ok(),
                    };
                    state.lock().unwrap().history.0.push(Operation {
                        began,
                        responses: vec![response],
                        ..Operation::default()
                    });
                    start
                });
        state
            .lock()
            .unwrap()
            .backups
            .get_or_insert_default()
            .push(result);
        process.sleep(Duration::from_secs(1)).await;
    }
}

/// Returns a world with clients and backups. A host that restarts resumes its backups.
fn start_backups(scenario: Scenario, faults_one_in: u64) -> World {
    let mut world = World::new(scenario);
    world.start_clients(faults_one_in);
    world.shared_state.lock().unwrap().backups = Some(Results::new());
    for host in BACKUP_HOSTS {
        let state = world.shared_state.clone();
        world.sim.spawn(host, move |app, process| {
            take_repeatedly(app, process, state)
        });
    }
    world
}

fn results(world: &World) -> Results {
    let state = world.shared_state.lock().unwrap();
    state.backups.clone().unwrap_or_default()
}

/// Runs clients and backups under faults, and checks all properties. Returns the number of complete
/// backups that began during the faults.
fn simulate_faults(scenario: Scenario) -> Result<usize, Violation> {
    let mut world = start_backups(scenario, 8);
    world.run_with_faults(30);
    // A backup often takes longer than its host runs between two crashes.
    world.stop_faults();
    let faults_end = world.sim.now();
    let ended = results(&world).len();
    let completes = world.run_until(scenario.time_unit() * RECOVERY_UNITS_MAX, |world| {
        results(world)[ended..].iter().any(Result::is_ok)
    });
    require(completes, Property::Recovers, || {
        format!(
            "no backup completes after the faults: {:?}",
            results(&world)
        )
    })?;
    let starts = results(&world).into_iter().flatten();
    world.finish_and_check()?;
    Ok(starts.filter(|start| *start < faults_end).count())
}

/// A backup takes several seconds here, and the history retention is 1.5 s.
#[test]
pub(super) fn backup_slower_than_history_retention_is_consistent() {
    let mut world = start_backups(Scenario::new(Backend::Raft, 1), 0);
    world.sim.run_for(world.scenario.time_unit() * 20);
    world.finish_and_check().unwrap();
    let results = results(&world);
    assert!(
        results.len() >= 2 && results.iter().all(Result::is_ok),
        "{results:?}"
    );
}

#[test]
#[ignore = "computes for long"]
fn backups_under_random_faults_keep_properties() {
    let run = |seed: u64| {
        let backend = match seed % 3 {
            0 => Backend::Raft,
            1 => Backend::MultiPaxos,
            _ => Backend::Paxos,
        };
        simulate_faults(scenario(backend, seed))
            .unwrap_or_else(|violation| panic!("seed {seed}: {violation:?}"))
    };
    let backups: usize = more_seeds(4).map(run).sum();
    println!("{backups} backups that began during faults are complete");
    assert!(backups > 0);
}

pub(super) fn restore(
    world: &mut World,
    summary: &Summary,
    bytes: &[u8],
) -> Result<Restored, Error> {
    let summary = summary.clone();
    let bytes = Cursor::new(bytes.to_vec());
    world.on(2, async move |app| {
        app.table
            .restore_through(&app.partitions.unwrap().admin(), &summary, bytes)
            .await
    })
}

pub(super) fn append_to_all(world: &mut World, number: u32) {
    let keys: Vec<u8> = (0..KEYS).collect();
    world.on(1, async move |app| {
        Plan::appending(number, &keys)
            .run(app.table, None)
            .await
            .unwrap()
    });
}

#[test]
fn restore_interrupted_serves_nothing_and_keeps_data_when_repeated() {
    let mut source = World::new(Scenario::new(Backend::Raft, 1));
    append_to_all(&mut source, 1);
    source.on(1, async |app| {
        app.partitions.unwrap().split("c").await.unwrap();
    });
    let backup = source.sim.call(1, async |app, process| {
        take(&app, &process, Duration::ZERO).await
    });
    let (summary, bytes) = backup.unwrap().unwrap();
    append_to_all(&mut source, 2);
    assert!(
        matches!(
            restore(&mut source, &summary, &bytes),
            Err(Error::Failed { .. })
        ),
        "the table has data"
    );
    assert_eq!(source.read(1, [0]).unwrap()[&0], [1, 2]);

    for is_hashed in [false, true] {
        let mut target = World::new(Scenario {
            is_hashed,
            ..Scenario::new(Backend::Raft, 2)
        });
        let interrupted = restore(&mut target, &summary, &bytes[..bytes.len() - 1]);
        assert!(
            matches!(interrupted, Err(Error::Incomplete { .. })),
            "{interrupted:?}"
        );
        assert!(matches!(
            target.read(3, [0]),
            Err(crate::Error::Unavailable { .. })
        ));
        let problems = target.on(3, async |app| {
            app.partitions
                .unwrap()
                .admin()
                .report()
                .await
                .unwrap()
                .problems()
        });
        assert!(
            problems.iter().any(|problem| problem.subject == "restore"),
            "{problems:?}"
        );
        assert_eq!(
            restore(&mut target, &summary, &bytes).unwrap(),
            Restored::Now
        );
        assert_eq!(target.read(3, 0..KEYS).unwrap(), lists_in(&bytes));
        assert_eq!(
            target.on(2, async |app| app
                .partitions
                .unwrap()
                .map()
                .partitions()
                .len()),
            4
        );
        let plan = target.on(2, async |app| app.partitions.unwrap().plan().await.unwrap());
        assert_eq!(plan.moves(), [], "the restore has spread the partitions");
        append_to_all(&mut target, 3);
        assert_eq!(
            restore(&mut target, &summary, &bytes).unwrap(),
            Restored::Earlier
        );
        assert!(
            target
                .read(3, 0..KEYS)
                .unwrap()
                .values()
                .all(|list| *list == [1, 3])
        );
    }
}

/// The clients keep their names, whether the transactions have committed, failed or were cancelled.
#[test]
pub(super) fn names_of_earlier_clients_commit_nothing_after_restore() {
    let mut source = World::new(Scenario::new(Backend::Raft, 4));
    source.start_clients(8);
    source.run_with_faults(3);
    source.finish_and_check().unwrap();
    let backup = source.sim.call(1, async |app, process| {
        take(&app, &process, Duration::ZERO).await
    });
    let (summary, bytes) = backup.unwrap().unwrap();
    let mut target = World::new(Scenario::new(Backend::Raft, 5));
    restore(&mut target, &summary, &bytes).unwrap();
    let names = source.shared_state.lock().unwrap().names.clone();
    assert!(!names.is_empty());
    for (name, plan) in names.into_iter().rev().take(20) {
        let outcome = target.on(1, move |app| {
            Plan {
                fails_if_odd: false,
                ..plan
            }
            .run(app.table, Some(name))
        });
        assert!(
            matches!(outcome, Err(Failure::Table(crate::Error::Forgotten { .. }))),
            "{outcome:?}"
        );
    }
    assert_eq!(target.read(3, 0..KEYS).unwrap(), lists_in(&bytes));
}

#[test]
fn load_that_another_caller_has_begun_again_does_not_finish() {
    let mut world = World::new(Scenario::new(Backend::Raft, 3));
    let entry = |list_key| (key(list_key).to_vec().into(), Bytes::from_static(&[0]));
    let finished = world.on(1, async move |app| {
        let load = app.table.bulk_load(7);
        let timestamp = app.table.now();
        load.begin(timestamp).await?;
        load.write([entry(0)]).await?;
        // The operator begins again while the first caller is stalled.
        load.abort().await?;
        load.begin(timestamp).await?;
        load.write([entry(8)]).await?;
        app.table.coordinator().finish_load_with(7, 2).await
    });
    assert!(
        finished
            .as_ref()
            .is_err_and(|error| error.to_string().contains("1 of the 2 keys")),
        "{finished:?}"
    );
    assert!(matches!(
        world.read(2, [8]),
        Err(crate::Error::Unavailable { .. })
    ));
}
