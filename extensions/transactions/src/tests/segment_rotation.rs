//! Power loss at each disk operation of a segment rotation: the shared log starts a segment, copies
//! the entries of an idle partition forward, and frees the oldest segment. Runs are deterministic,
//! so each power loss hits a replay of the same rotation.

use std::sync::mpsc;
use std::time::Duration;

use quorate_storage_file::internal::faulty::Operation;

use super::scripted::SECOND;
use super::world::{Backend, Scenario, World};

const STEP: Duration = Duration::from_millis(1);
/// A key above the clients' keys, in a partition of its own.
const IDLE_KEY: &str = "z";
/// The host of the idle partition that loses power. `PEER` also has the key, and `ABSENT` has
/// missed the write.
const HOST: u64 = 3;
const PEER: u64 = 1;
const ABSENT: u64 = 4;

/// Returns a world whose idle partition has a single write. A longer log would be replaced by a
/// snapshot instead of being copied.
fn busy_world() -> World {
    let mut world = World::new(Scenario::new(Backend::Raft, 0));
    world
        .on(HOST, async |app| {
            app.partitions.unwrap().split(IDLE_KEY).await
        })
        .unwrap();
    world.sim.crash(ABSENT);
    world.start_clients(u64::MAX);
    world.sim.run_for(6 * SECOND);
    world
        .on(HOST, async |app| {
            app.table.transact(async |t| t.put(IDLE_KEY, 7_u8)).await
        })
        .unwrap();
    world
}

/// Returns the number of steps before the rotation, and its number of disk operations. A rotation
/// is recognized by the read of the old segment, right after the log has started a new segment.
fn find_rotation() -> Option<(usize, u64)> {
    let mut world = busy_world();
    let (disk, plan) = world.disks[HOST as usize - 1].clone();
    let (reader, reads) = mpsc::channel();
    plan.listen(move |operation, _| {
        if operation == Operation::Read {
            let _ = reader.send(());
        }
    });
    let oldest = || {
        disk.names("/logs")
            .into_iter()
            .find(|name| name.strip_suffix(".wal").is_some())
    };
    (0..30_000).find_map(|steps| {
        let before = oldest();
        let began = disk.counts().operations;
        world.sim.run_for(STEP);
        let has_rotated = reads.try_iter().count() > 0 && oldest() != before;
        has_rotated.then(|| (steps, disk.counts().operations - began))
    })
}

#[test]
#[ignore = "computes for long"]
fn power_loss_during_segment_rotation_keeps_properties() {
    let (steps, operations) = find_rotation().expect("copies free the oldest segment");
    println!("{operations} operations after {steps} steps");
    // Include the next write and its sync: data that the rotation left unsynced is lost only then.
    for operation in 0..operations + 2 {
        let mut world = busy_world();
        (0..steps).for_each(|_| world.sim.run_for(STEP));
        // Advance the disk's random generator, so that each replay loses different data.
        let directory = world.disks[HOST as usize - 1].0.folder("/logs");
        (0..operation).for_each(|_| _ = directory.random());
        world.sim.crash_amid_writes_for(HOST, operation, 100 * STEP);
        assert!(world.sim.run_until(SECOND, |sim| sim.app(HOST).is_none()));
        // Only the disk that lost power has the key now.
        world.sim.crash(PEER);
        world.sim.start(ABSENT);
        world.sim.run_for(6 * SECOND);
        let view = world.on(HOST, async |app| app.table.read([IDLE_KEY]).await);
        assert_eq!(
            view.unwrap().get(IDLE_KEY),
            Ok(Some(7_u8)),
            "operation {operation}"
        );
        world
            .finish_and_check()
            .unwrap_or_else(|violation| panic!("operation {operation}: {violation:?}"));
    }
}
