//! Simulations of exactly-once commands, splits, exports and imports, with the table in memory and
//! in redb. Each script returns the violated properties, so that `bugs` can run it too.

mod abandoned_splits;
mod cluster;
mod database;
mod disk_reserve;
pub(crate) mod disk_table;
mod finalization;
mod migrations;
mod prices;
mod restore_slips;
mod shutdown;
mod versions;

use std::ops::Range;

use bytes::Bytes;
use quorate::engine::Engine;
use quorate::{Paxos, Raft};
use quorate_consensus_api::{GroupId, NodeId};
use quorate_testkit::hosts::{NetworkFaults, ReplicaFault};

use self::cluster::{Backup, Request, Storage, StorageSimulation};
pub(super) use self::cluster::{Disk, Memory};
use super::actors::Actor;
use super::table::{Append, REPORTS_SIZE, Rows};
use super::world::{SECOND, TIMEOUT, Violations};
use super::{assert_no_violation, seeds};
use crate::import::{self, ImportStage};
use crate::map::placement::Stage;
use crate::shard::import::ImportStep;
use crate::shard::once::OnceOutcome;
use crate::shard::transfer::{Manifest, Progress, ShardStep};
use crate::{Error, Key, KeyRange, Map, Span};

const FIRST: GroupId = Map::FIRST_GROUP;
const SECOND_GROUP: GroupId = GroupId(FIRST.0 + 1);
const IMPORT: u64 = 7;

/// Defines tests that run a script in memory and on disk.
macro_rules! on_both_storages {
    ($($test:ident => $script:ident,)*) => {$(
        #[test]
        fn $test() {
            assert_no_violation("in memory", $script::<Memory>());
            assert_no_violation("on disk", $script::<Disk>());
        }
    )*};
}

on_both_storages! {
    retry_after_restart_split_and_move_gets_first_response => retries,
    retry_after_expiry_is_not_applied => expired_retry,
    export_during_split_misses_no_key => export_of_sealed_half,
    import_with_power_loss_restores_all_keys => import_with_power_loss,
    import_after_write_is_refused => write_before_fence,
    import_damaged_image_is_refused_and_can_be_aborted => damaged_image,
    split_with_lost_chunks_moves_all_keys => split_with_lost_chunks,
    size_without_hooks_follows_writes_and_splits => sizes,
}

fn all() -> Span {
    Span::Range(KeyRange::all())
}

/// Retries each request on `host`, and returns the outcomes.
fn retry_all<S: Storage>(
    cluster: &mut StorageSimulation<S>,
    host: u64,
    requests: &[Request],
) -> Vec<OnceOutcome<usize>> {
    let requests = requests.to_vec();
    cluster.world.run_ok_on(host, async move |actor| {
        let mut outcomes = Vec::new();
        for request in &requests {
            outcomes.extend(actor.attempt(request).await);
        }
        Ok(outcomes)
    })
}

/// Retries requests after a restart from snapshots, after a split that separates the keys of a
/// request, and on a replica that has received its state by a snapshot.
pub(super) fn retries<S: Storage>() -> Violations {
    let (mut cluster, requests) = StorageSimulation::<S>::filled(1, 4);
    for host in 1..=3 {
        cluster.world.run_ok_on(host, async |actor| {
            let replica = actor.partitions.context().replica(FIRST).unwrap();
            replica.read(|_| ()).await?;
            Ok(replica.take_snapshot().await?)
        });
    }
    cluster.restart_all();
    let mut outcomes = retry_all(&mut cluster, 2, &requests);
    cluster
        .world
        .run_ok_on(4, async |actor| actor.partitions.split("i").await);
    outcomes.extend(retry_all(&mut cluster, 4, &requests));
    let apart = cluster.world.run_ok_on(4, async |actor| {
        Ok(actor.write_once(&["a", "m"]).await.err())
    });
    cluster.world.run_ok_on(4, async |actor| {
        actor.partitions.move_replica(FIRST, 1, 4).await
    });
    outcomes.extend(retry_all(&mut cluster, 4, &requests));
    let violations = cluster.finish();
    let is_as_expected = apart == Some(Error::Apart)
        && outcomes == vec![OnceOutcome::Applied(0); 3 * requests.len()];
    assert!(
        is_as_expected || !violations.is_empty(),
        "{apart:?} {outcomes:?}"
    );
    violations
}

pub(super) fn expired_retry<S: Storage>() -> Violations {
    let (mut cluster, requests) = StorageSimulation::<S>::filled(2, 1);
    cluster.world.sim.run_for(301 * SECOND);
    let outcomes = retry_all(&mut cluster, 1, &requests[..1]);
    let violations = cluster.finish();
    assert!(
        matches!(outcomes[..], [OnceOutcome::TimeRejected { .. }]) || !violations.is_empty(),
        "{outcomes:?}"
    );
    violations
}

/// Starts a split at `i`, and waits until host 1 has applied the seal.
fn until_sealed<S: Storage>(cluster: &mut StorageSimulation<S>) {
    cluster
        .world
        .sim
        .spawn(1, async |actor, _| actor.partitions.split("i").await);
    cluster.world.sim.run_until(TIMEOUT, |sim| {
        sim.app(1).unwrap().partitions.map().stage(SECOND_GROUP) == Some(Stage::Opening)
    });
    cluster.world.run_ok_on(1, async |actor| {
        let replica = actor.partitions.context().replica(FIRST).unwrap();
        while replica.read(|shard| shard.sealed_to().is_none()).await? {}
        Ok(())
    });
}

/// Exports from a host without replicas while the new group of a split cannot open.
pub(super) fn export_of_sealed_half<S: Storage>() -> Violations {
    let (mut cluster, _) = StorageSimulation::<S>::filled(3, 4);
    until_sealed(&mut cluster);
    for host in cluster.world.sim.nodes() {
        let until = cluster.world.sim.now() + SECOND / 2;
        cluster.world.fault_state.replica_faults.set(
            host,
            SECOND_GROUP,
            ReplicaFault::Stalled,
            until,
        );
    }
    let backup = cluster
        .world
        .run_ok_on(4, async |actor| actor.back_up().await);
    let violations = cluster.finish();
    assert!(backup.len() == 2 || !violations.is_empty(), "{backup:?}");
    violations
}

/// Returns the backup and the rows of a cluster with two ranges.
fn backup_of_two_ranges<S: Storage>() -> (Backup, Rows) {
    let (mut source, _) = StorageSimulation::<S>::filled(4, 1);
    source.world.run_ok_on(1, async |actor| {
        actor.partitions.split("i").await?;
        Ok((actor.back_up().await?, actor.scan().await?))
    })
}

/// Imports the first `chunks_max` chunks of each image, and loads the complete images.
async fn send_images<S: Storage>(
    actor: &Actor<S>,
    backup: Backup,
    chunks_max: usize,
) -> Result<(), Error> {
    for (image, chunks) in backup {
        import::begin(actor.router(), IMPORT, &image.span).await?;
        for (number, chunk) in (0..).zip(chunks).take(chunks_max) {
            import::write(actor.router(), IMPORT, &image, number, &[chunk]).await?;
        }
        if chunks_max as u64 >= image.chunks {
            import::load(actor.router(), IMPORT, &image).await?;
        }
    }
    Ok(())
}

fn import_with_power_loss<S: Storage>() -> Violations {
    let (backup, rows) = backup_of_two_ranges::<S>();
    let mut target = StorageSimulation::<S>::new(5, 4, false);
    let first_attempt = backup.clone();
    target.world.run_ok_on(4, async |actor| {
        actor.partitions.ready().await?;
        actor.partitions.split("i").await?;
        send_images(&actor, first_attempt, 1).await
    });
    target.restart_all();
    let imported = target.world.run_ok_on(4, async |actor| {
        let spans: Vec<Span> = backup.iter().map(|(image, _)| image.span.clone()).collect();
        let stage = import::begin(actor.router(), IMPORT, &spans[1]).await;
        assert_eq!(stage, Ok(ImportStage::Receiving { chunks: 1 }));
        assert_refused(
            import::begin(actor.router(), IMPORT + 1, &spans[1]).await,
            "another backup",
        );
        assert_refused(
            import::open(actor.router(), IMPORT, &spans[1]).await,
            "has not loaded",
        );
        send_images(&actor, backup, usize::MAX).await?;
        assert!(
            matches!(actor.scan().await, Err(Error::Unavailable { .. })),
            "the partitions are fenced"
        );
        for span in &spans {
            assert_eq!(import::open(actor.router(), IMPORT, span).await, Ok(true));
            assert_eq!(
                import::open(actor.router(), IMPORT + 1, span).await,
                Ok(false)
            );
            assert_eq!(
                import::begin(actor.router(), IMPORT, span).await,
                Ok(ImportStage::Opened)
            );
            assert_eq!(import::abort(actor.router(), IMPORT, span).await, Ok(true));
        }
        actor.scan().await
    });
    assert_eq!(imported, rows);
    // The history lacks the imported writes, so the other properties cannot be checked.
    target.world.history().violations()
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(outcome: Result<T, Error>, words: &str) {
    assert!(
        matches!(&outcome, Err(Error::Refused { reason }) if reason.contains(words)),
        "{outcome:?}"
    );
}

/// A command is applied after the importer has found the partition empty. An abort must not delete
/// its value.
pub(super) fn write_before_fence<S: Storage>() -> Violations {
    let mut cluster = StorageSimulation::<S>::new(6, 1, false);
    let fenced = cluster.world.run_ok_on(1, async |actor| {
        let router = actor.router();
        let step = |step| ShardStep::Import {
            id: IMPORT,
            span: all(),
            step,
        };
        actor.partitions.ready().await?;
        let Progress::Watching(index) = router.send_step(FIRST, &step(ImportStep::Watch)).await?
        else {
            panic!()
        };
        actor.write_once(&["a"]).await?;
        let fenced = router
            .send_step(FIRST, &step(ImportStep::Fence(index)))
            .await;
        import::abort(router, IMPORT, &all()).await?;
        Ok((
            fenced,
            import::begin(router, IMPORT, &all()).await,
            import::abort(router, IMPORT, &all()).await,
        ))
    });
    let violations = cluster.finish();
    if violations.is_empty() {
        assert_refused(fenced.0, "has applied a command");
        assert_refused(fenced.1, "is not empty");
    }
    violations
}

fn damaged_image<S: Storage>() -> Violations {
    let (backup, _) = backup_of_two_ranges::<S>();
    let mut target = StorageSimulation::<S>::new(7, 1, false);
    target.world.run_ok_on(1, async move |actor| {
        let router = actor.router();
        let (image, chunks) = &backup[0];
        actor.partitions.ready().await?;
        assert_refused(
            import::begin(router, IMPORT, &image.span).await,
            "the same partitions",
        );
        actor.partitions.split("i").await?;
        import::begin(router, IMPORT, &image.span).await?;
        assert_refused(
            import::write(router, IMPORT, image, 1, &chunks[1..2]).await,
            "needs chunk 0",
        );
        import::write(router, IMPORT, image, 0, &chunks[..1]).await?;
        assert_refused(import::load(router, IMPORT, image).await, "chunks");
        import::abort(router, IMPORT, &image.span).await?;
        // The image of another service has a valid checksum.
        let foreign = vec![Bytes::from_static(&[0xff; 3])];
        let described =
            crate::image::Spool::in_memory(foreign.clone()).image(image.span.clone(), 0);
        let described = crate::image::Image {
            is_on_disk: image.is_on_disk,
            ..described
        };
        assert_refused(
            send_images(&actor, vec![(described, foreign)], 1).await,
            "cannot import",
        );
        assert_eq!(import::abort(router, IMPORT, &image.span).await, Ok(false));
        assert_eq!(import::open(router, IMPORT, &image.span).await, Ok(false));
        assert_eq!(actor.scan().await?, Rows::new());
        actor.write_once(&["a"]).await
    });
    target.finish()
}

/// The old group's leader reaches the new group only by RPCs, which the network loses and reorders.
/// On disk, the last page also arrives first, and a key's row exceeds a chunk.
pub(super) fn split_with_lost_chunks<S: Storage>() -> Violations {
    let (mut cluster, _) = StorageSimulation::<S>::filled(8, 3);
    cluster.world.run_ok_on(1, async |actor| {
        let append = Append(vec![Key::from("q"); 150], u64::from(u8::MAX));
        actor.partitions.propose(S::command(append)).await?;
        Ok(actor
            .partitions
            .context()
            .replica(FIRST)
            .unwrap()
            .transfer_leadership(Some(NodeId(1)))
            .await?)
    });
    until_sealed(&mut cluster);
    if cluster
        .world
        .sim
        .app(1)
        .unwrap()
        .partitions
        .context()
        .disk
        .is_some()
    {
        let manifest = Manifest::of(Span::Range(KeyRange::starting_at("i")), 0, &[]);
        let last = ShardStep::TakePage {
            start: "r".into(),
            next: None,
            manifest,
            offset: 0,
            bytes: Bytes::new(),
        };
        cluster.world.run_ok_on(1, async move |actor| {
            actor.router().send_step(SECOND_GROUP, &last).await
        });
    }
    cluster
        .world
        .sim
        .app(1)
        .unwrap()
        .partitions
        .context()
        .replicas_mut()
        .remove(&SECOND_GROUP);
    let faults = NetworkFaults {
        lost_one_in: 8,
        late_one_in: 3,
        lateness_max: SECOND / 20,
        ..NetworkFaults::RELIABLE
    };
    cluster.world.sim.set_network_faults(faults);
    cluster.world.sim.run_until(TIMEOUT, |sim| {
        sim.app(1).unwrap().partitions.map().is_settled()
    });
    cluster
        .world
        .sim
        .set_network_faults(NetworkFaults::RELIABLE);
    let violations = cluster.finish();
    let long_row = cluster
        .world
        .run_ok_on(2, async |actor| actor.scan().await)
        .remove(&Key::from("q"));
    assert!(long_row.is_some_and(|row| row.len() == 150) || !violations.is_empty());
    violations
}

fn sizes<S: Storage>() -> Violations {
    REPORTS_SIZE.set(false);
    let (mut cluster, _) = StorageSimulation::<S>::filled(9, 1);
    cluster.world.run_ok_on(1, async |actor| {
        let replica = actor.partitions.context().replica(FIRST).unwrap();
        let clock = actor.partitions.clock();
        let before = replica.size_bytes(clock.now()).await?;
        actor.write_once(&["e", "f", "g", "h"]).await?;
        let grown = replica.size_bytes(clock.now()).await?;
        actor
            .partitions
            .split(replica.split_key().await?.unwrap())
            .await?;
        let halved = replica.size_bytes(clock.now()).await?;
        assert!(
            before < grown && (grown / 3..grown * 2 / 3).contains(&halved),
            "{before} {grown} {halved}"
        );
        Ok(())
    });
    REPORTS_SIZE.set(true);
    cluster.finish()
}

/// Cuts the power of all hosts, or kills one host, at a random point after the seal. Returns true
/// if the split was in progress then.
fn interrupt_split_on_disk(seed: u64) -> bool {
    let (mut cluster, requests) = StorageSimulation::<Disk>::filled(seed, 3);
    until_sealed(&mut cluster);
    cluster
        .world
        .sim
        .run_for(SECOND / 100 * (seed * 7 % 20) as u32);
    let was_in_progress = !cluster.world.map(1).is_settled();
    if seed.is_multiple_of(2) {
        cluster.restart_all();
    } else {
        cluster.world.sim.kill(1 + seed % 3);
        cluster.world.sim.run_for(4 * SECOND);
    }
    assert_no_violation(format_args!("seed {seed}"), cluster.finish());
    assert_eq!(
        retry_all(&mut cluster, 1, &requests),
        vec![OnceOutcome::Applied(0); requests.len()],
        "seed {seed}"
    );
    was_in_progress
}

#[test]
fn split_on_disk_interrupted_by_kills_loses_nothing() {
    assert!(
        seeds(0..2)
            .filter(|seed| interrupt_split_on_disk(*seed))
            .count()
            > 0
    );
}

#[test]
fn replica_on_disk_without_log_keeps_old_database_as_orphan() {
    let (mut cluster, _) = StorageSimulation::<Disk>::filled(10, 3);
    cluster.world.run_ok_on(3, async |actor| {
        // Only a flush makes the data of this database durable.
        actor
            .partitions
            .context()
            .replica(FIRST)
            .unwrap()
            .take_snapshot()
            .await?;
        actor.lose_log(FIRST).await;
        Ok(())
    });
    cluster.world.sim.kill(3);
    assert_no_violation("on disk", cluster.finish());
    assert!(
        cluster
            .directory_of(NodeId(3))
            .join("orphan-1000000-1")
            .is_dir()
    );
}

fn check_random_faults<S: Storage, E: Engine>(seeds: Range<u64>, seconds: u32) {
    let mut acknowledged = 0;
    let mut splits = 0;
    for seed in seeds {
        let mut cluster =
            StorageSimulation::<S>::in_directory::<E>(tempfile::tempdir().unwrap(), seed, 4, true);
        cluster.world.run_with_faults(seconds * SECOND, |_| ());
        assert_no_violation(format_args!("seed {seed}"), cluster.finish());
        acknowledged += cluster.world.history().acknowledged();
        splits += cluster.world.map(1).partitions().len() - 1;
    }
    println!("{acknowledged} writes were acknowledged, {splits} ranges split");
    assert!(
        acknowledged > 10 && splits > 0,
        "too few writes or splits have occurred"
    );
}

#[test]
fn random_faults_with_retries_and_backups_keep_properties() {
    check_random_faults::<Memory, Raft>(seeds(0..1), 15);
}

#[test]
#[ignore = "takes long"]
fn random_faults_on_both_storages_keep_properties() {
    check_random_faults::<Memory, Raft>(seeds(1..4), 20);
    check_random_faults::<Disk, Raft>(seeds(0..4), 20);
}

#[test]
#[ignore = "takes long"]
fn random_faults_on_disk_and_paxos_keep_properties() {
    check_random_faults::<Disk, Paxos>(seeds(0..4), 20);
}

#[test]
#[ignore = "takes long"]
fn split_on_disk_interrupted_at_many_points_loses_nothing() {
    assert!(
        seeds(2..14)
            .filter(|seed| interrupt_split_on_disk(*seed))
            .count()
            > 3
    );
}
