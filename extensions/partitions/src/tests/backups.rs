//! Backups under faults, splits and moves, and their restore onto a cluster of another size.

use std::io::Cursor;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::select;
use quorate_consensus_api::GroupId;

use super::actors::{Actor, all_keys};
use super::properties::{History, RESTORED_WHOLE, WriteOutcome};
use super::table::{Lookup, Rows};
use super::world::TestEngine::{MultiPaxos, Paxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};
use super::{assert_no_violation, seeds};
use crate::backup::{Error, Summary};
use crate::{Key, Partition, Span};

/// A complete backup, and the stamp of its start.
#[derive(Clone)]
struct Backup {
    invoked: u64,
    bytes: Vec<u8>,
    summary: Summary,
}

async fn take(actor: Actor) -> Result<Backup, Error> {
    let invoked = actor.process.stamp();
    let mut bytes = Vec::new();
    let summary = actor.partitions.backup(&mut bytes).await?;
    Ok(Backup {
        invoked,
        bytes,
        summary,
    })
}

fn restore(world: &mut World, bytes: &[u8]) -> Result<Summary, Error> {
    let bytes = Cursor::new(bytes.to_vec());
    world.on(1, async move |actor| actor.partitions.restore(bytes).await)
}

fn empty(engine: TestEngine, seed: u64, hosts: u64, slots: Option<u32>) -> World {
    let mut world = World::new(
        engine,
        seed,
        ClusterSpec {
            slots,
            ..ClusterSpec::quiet(hosts)
        },
    );
    world.run_ok_on(1, async |actor| actor.partitions.ready().await);
    world
}

fn rows(world: &mut World) -> Rows {
    let host = world.newest_map().hosts().last().unwrap().0;
    world.run_ok_on(host, async |actor| actor.scan().await)
}

/// Returns the rows and a backup of a cluster with three ranges.
fn source(engine: TestEngine) -> (Rows, Backup) {
    let mut world = World::filled(engine, 1, ClusterSpec::quiet(3));
    for at in ["f", "k"] {
        world.run_ok_on(1, async move |actor| actor.partitions.split(at).await);
    }
    (rows(&mut world), world.on(2, take).unwrap())
}

/// Checks that each key has a prefix of its final values, with every write that was acknowledged
/// before the backup began. Also checks that each partition has all or nothing of a write.
fn check_contents(
    backup: &Backup,
    restored: &Rows,
    history: &History,
    last: &Rows,
) -> Result<(), String> {
    if let Some((key, values)) = restored
        .iter()
        .find(|(key, values)| !last.get(*key).is_some_and(|last| last.starts_with(values)))
    {
        return Err(format!(
            "{key} has {values:?}, and became {:?}",
            last.get(key)
        ));
    }
    for (value, write) in (0..).zip(&history.writes) {
        let has = |key: &Key| {
            restored
                .get(key)
                .is_some_and(|values| values.contains(&value))
        };
        let is_required =
            matches!(write.outcome, WriteOutcome::Acknowledged { at, .. } if at < backup.invoked);
        let has_all_keys = |span: &Span| write.keys.iter().all(|key| span.contains(key.as_ref()));
        let is_begun = write.keys.iter().any(has) && backup.summary.spans.iter().any(has_all_keys);
        if (is_required || is_begun) && !write.keys.iter().all(has) {
            return Err(format!("the backup lacks {write:?}"));
        }
    }
    Ok(())
}

fn check_backups_under_faults(engine: TestEngine, seed: u64) {
    let slots = (seed % 3 == 2).then_some(3);
    let mut world = World::new(
        engine,
        seed,
        ClusterSpec {
            slots,
            has_operators: true,
            ..ClusterSpec::busy(4)
        },
    );
    let backups = Arc::<Mutex<Vec<Backup>>>::default();
    let mut host = 0;
    world.run_with_faults(15 * SECOND, |sim| {
        let backups = backups.clone();
        host = host % 4 + 1;
        sim.spawn(host, async move |actor, _| {
            take(actor)
                .await
                .map(|backup| backups.lock().unwrap().push(backup))
                .is_ok()
        });
    });
    assert_no_violation(format_args!("seed {seed}"), world.finish());
    let last = rows(&mut world);
    let backups = backups.lock().unwrap().clone();
    assert!(!backups.is_empty(), "seed {seed}: no backup is complete");
    for backup in backups.iter().rev().step_by(backups.len().div_ceil(3)) {
        let mut target = empty(engine, seed, 2, slots);
        assert_eq!(restore(&mut target, &backup.bytes).unwrap(), backup.summary);
        let checked = check_contents(backup, &rows(&mut target), &world.history(), &last);
        assert_eq!(checked, Ok(()), "seed {seed}");
    }
}

#[test]
fn backup_under_random_faults_has_acknowledged_writes() {
    seeds(0..1).for_each(|seed| check_backups_under_faults(Raft, seed));
}

#[test]
#[ignore = "takes long"]
fn backup_under_random_faults_with_many_seeds_has_acknowledged_writes() {
    seeds(1..6).for_each(|seed| check_backups_under_faults(Raft, seed));
    seeds(0..3).for_each(|seed| check_backups_under_faults(MultiPaxos, seed));
}

#[test]
#[ignore = "takes long"]
fn backup_under_random_faults_on_paxos_has_acknowledged_writes() {
    seeds(0..3).for_each(|seed| check_backups_under_faults(Paxos, seed));
}

#[test]
fn checker_backup_without_a_key_is_reported() {
    let mut world = World::filled(Raft, 1, ClusterSpec::quiet(3));
    let last = rows(&mut world);
    let backup = world.on(1, take).unwrap();
    let mut missed = last.clone();
    let mut doubled = last.clone();
    missed.pop_last();
    doubled
        .values_mut()
        .for_each(|values| values.push(values[0]));
    let results = [&last, &missed, &doubled]
        .map(|it| check_contents(&backup, it, &world.history(), &last).is_ok());
    assert_eq!(results, [true, false, false]);
}

/// Reads each key, and returns the answers of the partitions that serve.
fn answers(world: &mut World) -> Vec<Rows> {
    world.on(2, async |actor| {
        let read = |key| {
            actor
                .process
                .timeout(SECOND, actor.partitions.query(Lookup::Last(key)))
        };
        let reads = futures::future::join_all(all_keys().map(read)).await;
        reads.into_iter().flatten().flatten().collect()
    })
}

/// Restores a backup whose file changes after its verification, so that the restore stops in the
/// last partition.
fn interrupt_restore(world: &mut World, backup: &Backup) {
    let summary = backup.summary.clone();
    let cut = backup.bytes[..backup.bytes.len() - 30].to_vec();
    let result = world.on(1, async move |actor| {
        actor
            .partitions
            .admin()
            .restore(&summary, Cursor::new(cut))
            .await
    });
    assert!(
        matches!(result, Err(Error::Incomplete { .. })),
        "{result:?}"
    );
}

fn is_restore_reported(world: &mut World) -> bool {
    let report = world.run_ok_on(1, async |actor| actor.partitions.admin().report().await);
    report
        .problems()
        .iter()
        .any(|problem| problem.subject == "restore")
}

/// Interrupts a restore, restarts all hosts, and repeats the restore.
pub(super) fn interrupted_restore() -> Violations {
    let (expected, backup) = source(Raft);
    let mut world = empty(Raft, 2, 5, None);
    interrupt_restore(&mut world, &backup);
    for host in world.sim.nodes() {
        world.sim.restart(host);
    }
    world.sim.run_for(5 * SECOND);
    let visible = answers(&mut world).len();
    if visible > 0 {
        return [(
            RESTORED_WHOLE,
            format!("{visible} keys of an incomplete restore are visible"),
        )]
        .into();
    }
    assert!(is_restore_reported(&mut world));
    restore(&mut world, &backup.bytes).unwrap();
    assert_eq!(rows(&mut world), expected);
    assert!(!is_restore_reported(&mut world));
    Violations::new()
}

#[test]
fn restore_interrupted_serves_nothing_until_repeated() {
    assert_no_violation("an interrupted restore", interrupted_restore());
}

/// Runs a restore onto a single range, and cancels it once `splits` splits have begun.
pub(super) async fn restore_until_split<S: Partition>(
    actor: &Actor<S>,
    backup: Cursor<Vec<u8>>,
    splits: usize,
) {
    let admin = actor.partitions.admin();
    // Besides the groups of the splits, the map has its own group and that of the first range.
    let begun = async {
        while admin.current_map().await.unwrap().groups().count() < splits + 2 {
            actor.process.sleep(Duration::from_millis(1)).await;
        }
    };
    select(pin!(actor.partitions.restore(backup)), pin!(begun)).await;
}

#[test]
fn restore_interrupted_while_it_splits_serves_nothing_until_repeated() {
    let (expected, backup) = source(Raft);
    for splits in [1, 2] {
        let mut world = empty(Raft, 2, 3, None);
        let bytes = Cursor::new(backup.bytes.clone());
        world.on(1, async move |actor| {
            restore_until_split(&actor, bytes, splits).await;
        });
        world.sim.run_for(5 * SECOND);
        assert_eq!(world.map(1).partitions().len(), splits + 1);
        assert_eq!(answers(&mut world), [], "after {splits} splits");
        assert!(is_restore_reported(&mut world));
        restore(&mut world, &backup.bytes).unwrap();
        assert_eq!(rows(&mut world), expected);
    }
}

#[test]
fn restore_repeated_during_its_split_completes() {
    let mut source = World::filled(Raft, 1, ClusterSpec::quiet(3));
    for at in ["c", "e", "g", "i", "k", "m", "o"] {
        source.run_ok_on(1, async move |actor| actor.partitions.split(at).await);
    }
    let backup = source.on(1, take).unwrap();
    let expected = rows(&mut source);
    for splits in [1, 3, 7] {
        let mut world = empty(Raft, 2, 3, None);
        let bytes = Cursor::new(backup.bytes.clone());
        world.on(1, async move |actor| {
            restore_until_split(&actor, bytes.clone(), splits).await;
            actor.partitions.restore(bytes).await.unwrap();
        });
        assert_eq!(rows(&mut world), expected);
    }
}

#[test]
fn restore_onto_ranges_with_same_boundaries_spreads_them() {
    let (expected, backup) = source(Raft);
    let mut world = empty(Raft, 2, 5, None);
    for at in ["f", "k"] {
        world.run_ok_on(1, async move |actor| actor.partitions.split(at).await);
    }
    restore(&mut world, &backup.bytes).unwrap();
    let map = world.map(1);
    let holds_partition = |host| {
        map.groups()
            .any(|(group, it)| group != GroupId::ZERO && it.hosts().contains(&host))
    };
    assert!(map.hosts().all(holds_partition), "{map}");
    assert_eq!(rows(&mut world), expected);
}

const ROUND_TRIP: Duration = Duration::from_millis(60);

/// Puts `ROUND_TRIP` between all hosts.
fn set_round_trip(world: &mut World) {
    let hosts = world.sim.nodes();
    for [one, other] in hosts
        .iter()
        .flat_map(|one| hosts.iter().map(move |other| [*one, *other]))
    {
        world
            .sim
            .set_link_delay(one, other, ROUND_TRIP / 2..=ROUND_TRIP / 2);
    }
}

#[test]
fn backup_and_restore_at_distance_take_few_round_trips() {
    let mut world = World::filled(Raft, 1, ClusterSpec::quiet(4));
    (0..120).for_each(|_| world.write_all(1));
    let expected = rows(&mut world);
    let map = world.newest_map();
    let placement = map.placement(world.group_of("a")).unwrap();
    let remote = map.hosts().find(|host| !placement.has_replica_on(*host));
    set_round_trip(&mut world);
    let began = world.sim.now();
    let backup = world.on(remote.unwrap().0, take).unwrap();
    let backup_took = world.sim.now().abs_diff(began);

    let mut world = empty(Raft, 2, 3, None);
    set_round_trip(&mut world);
    let began = world.sim.now();
    restore(&mut world, &backup.bytes).unwrap();
    let restore_took = world.sim.now().abs_diff(began);
    assert_eq!(rows(&mut world), expected);

    let chunks = (backup.summary.data_bytes / 8) as u32;
    let took = format!("{chunks} chunks: {backup_took:?} and {restore_took:?}");
    println!("{took}");
    assert!(backup_took < ROUND_TRIP * chunks / 10, "{took}");
    assert!(restore_took < ROUND_TRIP * chunks / 4, "{took}");
}

#[test]
fn restore_cancelled_at_any_time_can_be_repeated() {
    let (expected, backup) = source(Raft);
    let mut world = empty(Raft, 3, 3, None);
    // The timeouts grow slowly, so that attempts end in each step. Each attempt continues from the
    // state that the previous attempt has left.
    let attempts = (1..400).position(|step| {
        let bytes = Cursor::new(backup.bytes.clone());
        let timeout = Duration::from_millis(7) * step;
        let result = world.on(1, async move |actor| {
            actor
                .process
                .timeout(timeout, actor.partitions.restore(bytes))
                .await
        });
        // The last step of a cancelled attempt may still take effect.
        matches!(result, Some(Ok(_) | Err(Error::AlreadyRestored)))
    });
    assert!(attempts > Some(3), "{attempts:?}");
    assert_eq!(rows(&mut world), expected);
}

#[test]
fn restore_aborted_leaves_empty_cluster_and_completed_keeps_later_writes() {
    let (mut expected, backup) = source(Raft);
    let mut world = empty(Raft, 2, 3, None);
    let abort = |world: &mut World| {
        let summary = backup.summary.clone();
        world.on(1, async move |actor| {
            actor.partitions.admin().abort_restore(&summary).await
        })
    };
    interrupt_restore(&mut world, &backup);
    abort(&mut world).unwrap();
    assert_eq!(rows(&mut world), Rows::new());
    restore(&mut world, &backup.bytes).unwrap();
    world.run_ok_on(1, async |actor| actor.write(vec!["p".into()]).await);
    world.run_ok_on(1, async |actor| actor.partitions.split("m").await);
    expected.get_mut(&b"p"[..]).unwrap().push(0);
    assert!(matches!(abort(&mut world), Err(Error::Failed { .. })));
    let repeated = restore(&mut world, &backup.bytes);
    assert!(
        matches!(repeated, Err(Error::AlreadyRestored)),
        "{repeated:?}"
    );
    assert_eq!(rows(&mut world), expected);
}

#[test]
fn restore_onto_data_or_other_boundaries_changes_nothing() {
    let (_, backup) = source(Raft);
    let mut with_data = empty(Raft, 2, 3, None);
    let mut with_cut = empty(Raft, 2, 3, None);
    with_data.run_ok_on(1, async |actor| actor.partitions.split("f").await);
    with_data.run_ok_on(1, async |actor| actor.write(vec!["p".into()]).await);
    with_cut.run_ok_on(1, async |actor| actor.partitions.split("g").await);
    for (mut world, cause) in [
        (with_data, "nothing was restored"),
        (with_cut, "boundary at \"g\""),
        (empty(Raft, 2, 3, Some(3)), "by_range"),
    ] {
        let before = (rows(&mut world), world.newest_map());
        assert!(matches!(
            restore(&mut world, &backup.bytes[1..]),
            Err(Error::File(_))
        ));
        let refused = restore(&mut world, &backup.bytes);
        assert!(
            matches!(&refused, Err(Error::Failed { reason }) if reason.contains(cause)),
            "{refused:?}"
        );
        assert_eq!((rows(&mut world), world.newest_map()), before);
    }
}
