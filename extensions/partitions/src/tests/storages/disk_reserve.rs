//! Splits, exports and imports on a disk that has only its reserve left.

use quorate::Raft;
use quorate_consensus_api::health::ProblemKind;
use quorate_tests::small_disk::SmallDisk;
use quorate_tests::wait::eventually_blocking;
use tempfile::TempDir;

use super::cluster::StorageSimulation;
use super::{Disk, assert_refused, backup_of_two_ranges, send_images};
use crate::tests::assert_no_violation;

/// Free space that is enough for any copy in these tests, but less than the reserve.
const WITHIN_RESERVE_BYTES: u64 = 9 << 20;

/// Runs `test` with three hosts whose databases share a disk with a reserve of 10 MiB.
fn on_small_disk(seed: u64, test: impl FnOnce(&mut StorageSimulation<Disk>, &SmallDisk)) {
    let root = TempDir::new().unwrap();
    let Some(disk) = SmallDisk::mount(root.path(), 100 << 20) else {
        return;
    };
    let directory = TempDir::new_in(root.path()).unwrap();
    let mut cluster = StorageSimulation::in_directory::<Raft>(directory, seed, 3, false);
    cluster
        .world
        .run_ok_on(1, async |actor| actor.partitions.ready().await);
    test(&mut cluster, &disk);
}

#[test]
fn split_and_export_without_room_are_refused_until_room_returns() {
    on_small_disk(31, |cluster, disk| {
        let world = &mut cluster.world;
        world.run_ok_on(1, async |actor| actor.write_once(&["a", "p"]).await);
        disk.leave_free(WITHIN_RESERVE_BYTES);
        world.run_ok_on(2, async |actor| {
            assert_refused(actor.partitions.split("i").await, "abandoned");
            let refusal = actor.back_up().await.unwrap_err();
            assert!(refusal.to_string().contains("no room"), "{refusal}");
            actor.write_once(&["a", "p"]).await
        });
        eventually_blocking("the host reports the problem", || {
            let report = world.run_ok_on(3, async |actor| {
                let map = actor.partitions.context().map_replica();
                Ok(map.health_report().await?)
            });
            report.problem(ProblemKind::NoRoomForCopy).is_some()
        });
        disk.clear();
        world.run_ok_on(2, async |actor| {
            actor.partitions.split("i").await?;
            actor.back_up().await
        });
        assert_no_violation("a split without room", cluster.finish());
    });
}

#[test]
fn import_without_room_is_refused_and_continues_once_room_returns() {
    on_small_disk(32, |cluster, disk| {
        let (backup, _) = backup_of_two_ranges::<Disk>();
        let world = &mut cluster.world;
        world.run_ok_on(1, async |actor| actor.partitions.split("i").await);
        disk.leave_free(WITHIN_RESERVE_BYTES);
        let images = backup.clone();
        let refused = world.on(1, async |actor| {
            send_images(&actor, images, usize::MAX).await
        });
        assert_refused(refused, "no room");
        disk.clear();
        world.run_ok_on(1, async |actor| {
            send_images(&actor, backup, usize::MAX).await
        });
    });
}
