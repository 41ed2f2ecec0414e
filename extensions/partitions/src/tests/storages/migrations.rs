//! Keys that move between groups of different versions: by a restore, a split, a move or a
//! recovery. Each value must be migrated exactly once.

use std::io::Cursor;

use quorate_consensus_api::NodeId;
use quorate_testkit::hosts::ReplicaFault;

use super::cluster::{Storage, StorageSimulation};
use super::prices::{Prices, all_at};
use super::versions::{CENTS, EUROS, install};
use super::{Disk, FIRST, SECOND_GROUP, assert_refused, send_images, until_sealed};
use crate::Key;
use crate::backup::{Error, Summary};
use crate::tests::world::{SECOND, TIMEOUT};

/// Defines modules whose tests run a script in memory and on disk.
macro_rules! on_prices_in_both_storages {
    ($($script:ident,)*) => {$(
        mod $script {
            #[test]
            fn in_memory() {
                super::$script::<super::Prices>();
            }

            #[test]
            fn on_disk() {
                super::$script::<super::Disk>();
            }
        }
    )*};
}
pub(super) use on_prices_in_both_storages;

on_prices_in_both_storages! {
    restore_of_older_backup_migrates,
    restore_of_migrated_backup_keeps_values,
    split_of_group_with_older_version_migrates,
    move_during_upgrade_migrates,
    recovery_by_newer_program_migrates,
}

/// Returns keys that fill the first and the last page. The migration drops them if they are 0.
fn dropped_keys() -> Vec<Key> {
    ["00", "01", "y0", "y1"].map(Key::from).into()
}

fn restore_of_older_backup_migrates<S: Storage>() {
    let mut source = StorageSimulation::<S>::with_euros(1);
    source.append(dropped_keys(), 0);
    source.split("i");
    let backup = source.take_backup();
    let mut target = StorageSimulation::<S>::running(CENTS, 4);
    target.restore(&backup).unwrap();
    assert_eq!(target.rows(), all_at(500));
    target.restart_all();
    assert_eq!(target.rows(), all_at(500));
}

fn restore_of_migrated_backup_keeps_values<S: Storage>() {
    let mut source = StorageSimulation::<S>::with_euros(1);
    install(CENTS, [1]);
    source.restart_all();
    assert_eq!(source.rows(), all_at(500));
    let backup = source.take_backup();
    let mut target = StorageSimulation::<S>::running(CENTS, 1);
    target.restore(&backup).unwrap();
    assert_eq!(target.rows(), all_at(500));
}

/// A replica that cannot start keeps the old group from agreeing on the version that the new group
/// has.
fn split_of_group_with_older_version_migrates<S: Storage>() {
    let mut cluster = StorageSimulation::<S>::with_euros(3);
    let until = cluster.world.sim.now() + 20 * SECOND;
    let faults = &cluster.world.fault_state.replica_faults;
    faults.set(NodeId(3), FIRST, ReplicaFault::Absent, until);
    install(CENTS, 1..=3);
    cluster.restart_all();
    cluster.split("i");
    let rows = cluster.rows();
    assert_eq!((rows[&b"a"[..]][0], rows[&b"p"[..]][0]), (5, 500));
    cluster.world.sim.run_for(25 * SECOND);
    assert_eq!(cluster.rows(), all_at(500));
}

/// The move replaces the last host with the old program.
fn move_during_upgrade_migrates<S: Storage>() {
    let mut cluster = StorageSimulation::<S>::with_euros(4);
    install(CENTS, [1, 2, 4]);
    cluster.restart_all();
    let world = &mut cluster.world;
    world.run_ok_on(1, async |actor| {
        actor.partitions.move_replica(FIRST, 3, 4).await
    });
    world.sim.run_for(5 * SECOND);
    let rows = world.run_ok_on(4, async |actor| actor.scan().await);
    assert_eq!(rows, all_at(500));
}

/// The lost hosts have kept the survivor's group at the old version.
fn recovery_by_newer_program_migrates<S: Storage>() {
    let mut cluster = StorageSimulation::<S>::with_euros(3);
    cluster.append(dropped_keys(), 0);
    let world = &mut cluster.world;
    world.sim.run_for(SECOND);
    world.sim.crash_all();
    install(CENTS, [1]);
    world.sim.start(1);
    world.sim.run_for(4 * SECOND);
    world.run_ok_on(1, async |actor| {
        let plan = actor.partitions.plan_recovery([2, 3]).await?;
        actor.partitions.unsafe_recover(&plan).await
    });
    assert_eq!(cluster.rows(), all_at(500));
}

/// Restarts all hosts, of which only host 3 keeps the old program, and makes host 1 the leader.
fn upgrade_partly(cluster: &mut StorageSimulation<Disk>) {
    install(CENTS, [1, 2]);
    cluster.restart_all();
    cluster.world.run_ok_on(1, async |actor| {
        actor.partitions.transfer_leader(FIRST, 1).await
    });
}

#[test]
fn split_on_disk_during_upgrade_waits_while_all_keys_serve() {
    let mut cluster = StorageSimulation::<Disk>::with_euros(3);
    upgrade_partly(&mut cluster);
    let sim = &mut cluster.world.sim;
    sim.spawn(1, async |actor, _| actor.partitions.split("i").await);
    sim.run_for(3 * SECOND);
    assert!(!cluster.world.map(1).is_settled());
    assert_eq!(cluster.rows(), all_at(5));
    install(CENTS, [3]);
    cluster.world.sim.restart(3);
    cluster.world.sim.run_for(10 * SECOND);
    assert_eq!(cluster.world.map(1).partitions().len(), 2);
    assert_eq!(cluster.rows(), all_at(500));
}

#[test]
fn sealed_split_on_disk_is_abandoned_by_upgraded_leader() {
    let mut cluster = StorageSimulation::<Disk>::with_euros(3);
    until_sealed(&mut cluster);
    let until = cluster.world.sim.now() + 8 * SECOND;
    for host in cluster.world.sim.nodes() {
        let faults = &cluster.world.fault_state.replica_faults;
        faults.set(host, SECOND_GROUP, ReplicaFault::Stalled, until);
    }
    upgrade_partly(&mut cluster);
    cluster.world.sim.run_until(TIMEOUT, |sim| {
        sim.app(1).unwrap().partitions.map().is_settled()
    });
    assert_eq!(cluster.world.map(1).partitions().len(), 1);
    assert_eq!(cluster.rows(), all_at(5));
}

/// A client of release 0.1.3 sends the pages as they are in the backup.
#[test]
fn import_of_pages_that_were_not_migrated_is_refused() {
    let mut source = StorageSimulation::<Disk>::with_euros(1);
    let images = source
        .world
        .run_ok_on(1, async |actor| actor.back_up().await);
    let mut target = StorageSimulation::<Disk>::running(CENTS, 1);
    let sent = target.world.on(1, async |actor| {
        send_images(&actor, images, usize::MAX).await
    });
    assert_refused(sent, "were not migrated");
}

#[test]
fn restore_on_disk_interrupted_by_upgrade_is_right_after_abort() {
    let backup = StorageSimulation::<Disk>::with_euros(1).take_backup();
    let mut target = StorageSimulation::<Disk>::running(EUROS, 1);
    let bytes = backup.clone();
    let summary = target.world.on(1, async move |actor| {
        let summary = Summary::verify(&bytes[..]).await.unwrap();
        let half = Cursor::new(&bytes[..bytes.len() * 3 / 4]);
        let admin = actor.partitions.admin();
        admin.restore(&summary, half).await.unwrap_err();
        summary
    });
    install(CENTS, [1]);
    target.restart_all();
    let refused = target.restore(&backup);
    assert!(
        matches!(&refused, Err(Error::Incomplete { reason }) if reason.contains("abort")),
        "{refused:?}"
    );
    target.world.on(1, async move |actor| {
        actor
            .partitions
            .admin()
            .abort_restore(&summary)
            .await
            .unwrap();
    });
    target.restore(&backup).unwrap();
    assert_eq!(target.rows(), all_at(500));
}
