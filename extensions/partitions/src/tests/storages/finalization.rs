//! Upgrades with `manual_finalize`. The new version multiplies each value by 100, so the rows show
//! the version of each partition.

use quorate_consensus_api::{Incompatibility, NodeId, StopCause};
use quorate_testkit::hosts::ReplicaFault;

use super::cluster::{Storage, StorageSimulation};
use super::migrations::on_prices_in_both_storages;
use super::prices::{Prices, all_at};
use super::versions::{CENTS, EUROS, IS_MANUAL, PAGE_VERSION, install};
use super::{Disk, FIRST, SECOND_GROUP, assert_refused, until_sealed};
use crate::map::placement::Stage;
use crate::tests::world::{SECOND, TIMEOUT};
use crate::{Error, mutation};

on_prices_in_both_storages! {
    rollback_after_split_and_move_keeps_values,
    finalize_needs_all_hosts_and_ends_rollback,
    finalize_interrupted_by_power_loss_completes,
    restore_before_finalize_keeps_version,
    recovery_before_finalize_keeps_version,
    finalize_after_automatic_upgrades_begins_at_agreed_version,
    new_cluster_of_mixed_programs_begins_at_lowest_version,
}

/// Gives `manual_finalize` to the hosts that start until the value is dropped.
struct Manual;

impl Manual {
    fn on() -> Self {
        IS_MANUAL.set(true);
        Self
    }
}

impl Drop for Manual {
    fn drop(&mut self) {
        IS_MANUAL.set(false);
        PAGE_VERSION.set(0);
    }
}

impl<S: Storage> StorageSimulation<S> {
    /// Restarts all hosts with the program of `version`.
    fn deploy(&mut self, version: u32) {
        install(version, self.world.sim.nodes().iter().map(|host| host.0));
        self.restart_all();
    }

    fn finalize(&mut self) -> Result<(), Error> {
        let world = &mut self.world;
        world.on(1, async |actor| {
            actor.partitions.finalize_upgrade(CENTS).await
        })
    }

    /// Returns the agreed version and the newest version, as `quorate status` shows them.
    fn shown_versions(&mut self) -> (Option<u32>, u32) {
        self.world.on(1, async |actor| {
            let health = actor.partitions.context().map_replica().health().await;
            (health.agreed_version(), health.newest_version())
        })
    }

    #[track_caller]
    fn assert_runs(&self, host: u64) {
        assert_eq!(
            self.world.sim.app(host).unwrap().host.status().stopped,
            None
        );
    }

    /// Checks that `host` has stopped, because it runs `EUROS` and `CENTS` is agreed.
    #[track_caller]
    fn assert_too_old(&self, host: u64) {
        let stopped = self.world.sim.app(host).unwrap().host.status().stopped;
        assert!(
            matches!(&stopped, Some(StopCause::Incompatible(cause)) if matches!(**cause,
                Incompatibility::OldStateMachine { agreed: CENTS, own: EUROS, .. })),
            "host {host}: {stopped:?}"
        );
    }
}

fn rollback_after_split_and_move_keeps_values<S: Storage>() {
    let _manual = Manual::on();
    let mut cluster = StorageSimulation::<S>::with_euros(4);
    cluster.deploy(CENTS);
    cluster.split("i");
    cluster.world.run_ok_on(1, async |actor| {
        actor.partitions.move_replica(SECOND_GROUP, 3, 4).await
    });
    cluster.world.sim.run_for(6 * SECOND);
    assert_eq!(cluster.rows(), all_at(5));
    assert_eq!(cluster.shown_versions(), (Some(EUROS), CENTS));
    cluster.deploy(EUROS);
    cluster.split("m");
    assert_eq!(cluster.rows(), all_at(5));
    assert_eq!(cluster.shown_versions(), (Some(EUROS), EUROS));
}

/// Host 4 has no replica of a partition.
fn finalize_needs_all_hosts_and_ends_rollback<S: Storage>() {
    let _manual = Manual::on();
    let mut cluster = StorageSimulation::<S>::with_euros(4);
    cluster.split("i");
    install(CENTS, 1..=3);
    cluster.restart_all();
    assert_refused(cluster.finalize(), "node 4 runs version 1");
    cluster.world.sim.crash(4);
    assert_refused(cluster.finalize(), "node 4 has not reported");
    assert_eq!(cluster.rows(), all_at(5));
    install(CENTS, [4]);
    cluster.world.sim.start(4);
    cluster.world.sim.run_for(4 * SECOND);
    assert_eq!(cluster.finalize(), Ok(()));
    assert_eq!(cluster.rows(), all_at(500));
    assert_eq!(cluster.shown_versions(), (Some(CENTS), CENTS));
    cluster.split("m");
    assert_eq!(cluster.rows(), all_at(500));
    install(EUROS, [3, 4]);
    cluster.world.sim.restart(3);
    cluster.world.sim.restart(4);
    cluster.world.sim.run_for(8 * SECOND);
    cluster.assert_too_old(3);
    cluster.assert_too_old(4);
    assert_eq!(
        cluster.finalize().map_err(|it| it.may_have_happened()),
        Err(true)
    );
    assert_eq!(cluster.rows(), all_at(500));
}

fn finalize_interrupted_by_power_loss_completes<S: Storage>() {
    let _manual = Manual::on();
    let mut cluster = StorageSimulation::<S>::with_euros(3);
    cluster.split("i");
    cluster.deploy(CENTS);
    let sim = &mut cluster.world.sim;
    let finalization = sim.spawn(1, async |actor, _| {
        actor.partitions.finalize_upgrade(CENTS).await
    });
    sim.run_until(TIMEOUT, |sim| {
        sim.app(1).unwrap().partitions.agreed_version() == CENTS
    });
    assert!(!finalization.is_over());
    cluster.restart_all();
    cluster.world.sim.run_for(4 * SECOND);
    assert_eq!(cluster.rows(), all_at(500));
    assert_eq!(cluster.finalize(), Ok(()));
}

fn restore_before_finalize_keeps_version<S: Storage>() {
    let _manual = Manual::on();
    let mut source = StorageSimulation::<S>::with_euros(1);
    source.split("i");
    let old = source.take_backup();
    source.deploy(CENTS);
    assert_eq!(source.finalize(), Ok(()));
    let new = source.take_backup();
    let mut target = StorageSimulation::<S>::running(EUROS, 1);
    target.deploy(CENTS);
    let refusal = target.restore(&new).unwrap_err().to_string();
    assert!(refusal.contains("finalize"), "{refusal}");
    target.restore(&old).unwrap();
    assert_eq!(target.rows(), all_at(5));
    target.deploy(EUROS);
    assert_eq!(target.rows(), all_at(5));
}

/// Host 4 has no replica that shows the version, and gets one of the rebuilt group.
fn recovery_before_finalize_keeps_version<S: Storage>() {
    let _manual = Manual::on();
    let mut cluster = StorageSimulation::<S>::with_euros(4);
    let world = &mut cluster.world;
    world.sim.run_for(SECOND);
    world.sim.crash_all();
    install(CENTS, [1, 4]);
    world.sim.start(1);
    world.sim.start(4);
    world.sim.run_for(4 * SECOND);
    world.run_ok_on(1, async |actor| {
        let plan = actor.partitions.plan_recovery([2, 3]).await?;
        actor.partitions.unsafe_recover(&plan).await
    });
    assert_eq!(cluster.rows(), all_at(5));
    assert_eq!(cluster.shown_versions(), (Some(EUROS), CENTS));
}

/// The map of such a cluster has no version, like a map of release 0.1.3.
fn finalize_after_automatic_upgrades_begins_at_agreed_version<S: Storage>() {
    let recorded = |cluster: &StorageSimulation<S>| {
        let actor = cluster.world.sim.app(1).unwrap();
        actor.partitions.context().latest.service_version()
    };
    let mut cluster = StorageSimulation::<S>::with_euros(1);
    assert_eq!(recorded(&cluster), 0);
    let _manual = Manual::on();
    cluster.deploy(CENTS);
    cluster.split("i");
    assert_eq!((cluster.rows(), recorded(&cluster)), (all_at(5), EUROS));
    assert_eq!(cluster.finalize(), Ok(()));
    assert_eq!(cluster.rows(), all_at(500));
}

#[test]
fn rollback_after_automatic_upgrade_stops_host() {
    let mut cluster = StorageSimulation::<Prices>::with_euros(3);
    cluster.deploy(CENTS);
    assert_eq!(cluster.shown_versions(), (Some(CENTS), CENTS));
    install(EUROS, [3]);
    cluster.world.sim.restart(3);
    cluster.world.sim.run_for(8 * SECOND);
    cluster.assert_too_old(3);
}

/// Host 4 is no voter of the map.
fn new_cluster_of_mixed_programs_begins_at_lowest_version<S: Storage>() {
    let _manual = Manual::on();
    install(CENTS, 1..=3);
    install(EUROS, [4]);
    let mut cluster = StorageSimulation::<S>::new(31, 4, false);
    let world = &mut cluster.world;
    world.run_ok_on(1, async |actor| actor.partitions.ready().await);
    world.sim.run_for(2 * SECOND);
    assert_eq!(cluster.shown_versions(), (Some(EUROS), CENTS));
    cluster.assert_runs(4);
}

/// Returns a cluster without `manual_finalize`, in which only host 4 runs the old program. Host 4
/// has no replica, so the partition has the new version.
fn half_upgraded<S: Storage>() -> StorageSimulation<S> {
    let mut cluster = StorageSimulation::<S>::with_euros(4);
    install(CENTS, 1..=3);
    cluster.restart_all();
    assert_eq!(cluster.rows(), all_at(500));
    cluster
}

#[test]
fn move_of_upgraded_group_to_old_host_waits_and_keeps_the_host() {
    let mut cluster = half_upgraded::<Prices>();
    let sim = &mut cluster.world.sim;
    sim.spawn(1, async |actor, _| {
        actor.partitions.move_replica(FIRST, 3, 4).await
    });
    sim.run_for(8 * SECOND);
    cluster.assert_runs(4);
    cluster.world.sim.restart(4);
    cluster.world.sim.run_for(8 * SECOND);
    cluster.assert_runs(4);
    assert!(!cluster.world.map(1).is_settled());
    install(CENTS, [4]);
    cluster.world.sim.restart(4);
    let world = &mut cluster.world;
    world.run_ok_on(1, async |actor| actor.partitions.settled().await);
    assert_eq!(cluster.rows(), all_at(500));
}

#[test]
fn manual_finalize_added_during_upgrade_keeps_old_host() {
    let mut cluster = half_upgraded::<Prices>();
    let _manual = Manual::on();
    cluster.world.sim.restart(1);
    cluster.world.sim.run_for(12 * SECOND);
    cluster.assert_runs(4);
}

#[test]
fn host_on_disk_without_replicas_reports_its_version_at_once() {
    let mut cluster = StorageSimulation::<Disk>::with_euros(4);
    cluster.world.sim.restart(4);
    cluster.world.sim.run_for(2 * SECOND);
    let runs = cluster.world.run_ok_on(4, async |actor| {
        let replica = actor.partitions.context().map_replica();
        Ok(replica.health_report().await?.machine_version)
    });
    assert_eq!(runs, EUROS);
}

#[test]
fn split_on_disk_whose_sender_left_the_new_group_is_abandoned() {
    let _manual = Manual::on();
    let mut cluster = StorageSimulation::<Disk>::with_euros(6);
    cluster.deploy(CENTS);
    let world = &mut cluster.world;
    let until = world.sim.now() + 8 * SECOND;
    for host in 1..=3 {
        let faults = &world.fault_state.replica_faults;
        faults.set(NodeId(host), FIRST, ReplicaFault::Stalled, until);
    }
    let sim = &mut world.sim;
    let split = sim.spawn(1, async |actor, _| actor.partitions.split("i").await);
    sim.run_until(TIMEOUT, |sim| {
        sim.app(1).unwrap().partitions.map().stage(SECOND_GROUP) == Some(Stage::Opening)
    });
    for host in 1..=3 {
        world.run_ok_on(1, async move |actor| {
            let partitions = actor.partitions;
            partitions.move_replica(SECOND_GROUP, host, host + 3).await
        });
    }
    world.sim.run_until(TIMEOUT, |_| split.is_over());
    assert_refused(split.take().unwrap(), "was abandoned");
    assert_eq!(cluster.rows(), all_at(5));
}

#[test]
fn pages_of_unfinalized_version_abandon_split_and_need_rollback_for_recovery() {
    let _manual = Manual::on();
    let mut cluster = StorageSimulation::<Disk>::with_euros(3);
    cluster.deploy(CENTS);
    PAGE_VERSION.set(CENTS);
    let world = &mut cluster.world;
    let split = world.on(1, async |actor| actor.partitions.split("i").await);
    assert_refused(split, "was abandoned");
    let mut recover = || {
        world.sim.crash_all();
        world.sim.start(1);
        world.sim.run_for(4 * SECOND);
        world.on(1, async |actor| {
            let plan = actor.partitions.plan_recovery([2, 3]).await?;
            actor.partitions.unsafe_recover(&plan).await
        })
    };
    let refusal = recover().unwrap_err().to_string();
    assert!(refusal.contains("roll the surviving hosts"), "{refusal}");
    PAGE_VERSION.set(0);
    install(EUROS, [1]);
    assert_eq!(recover(), Ok(()));
    assert_eq!(cluster.rows(), all_at(5));
}

/// Finalizes after the seal of a split, and before the new group gets a page. Returns the number of
/// partitions.
fn finalize_during_transfer() -> usize {
    let _manual = Manual::on();
    let mut cluster = StorageSimulation::<Disk>::with_euros(3);
    cluster.deploy(CENTS);
    cluster.world.run_ok_on(1, async |actor| {
        actor.partitions.transfer_leader(FIRST, 1).await
    });
    until_sealed(&mut cluster);
    let until = cluster.world.sim.now() + SECOND / 2;
    for host in 1..=3 {
        let faults = &cluster.world.fault_state.replica_faults;
        faults.set(NodeId(host), SECOND_GROUP, ReplicaFault::Stalled, until);
    }
    let _ = cluster.finalize();
    cluster.world.sim.run_for(5 * SECOND);
    assert_eq!(cluster.rows(), all_at(500));
    cluster.world.map(1).partitions().len()
}

#[test]
fn finalize_during_split_on_disk_waits_for_the_pages() {
    assert_eq!(finalize_during_transfer(), 2);
    mutation::ON.set(Some("upgrade/transfer-not-pinned"));
    let without_pin = finalize_during_transfer();
    mutation::ON.set(None);
    assert_eq!(without_pin, 1, "the split is abandoned");
}
