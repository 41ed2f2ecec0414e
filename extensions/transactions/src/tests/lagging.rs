//! Transactions while the partition map or a replica lags.

use quorate_consensus_api::GroupId;
use quorate_testkit::hosts::{ReplicaFault, Simulation};

use super::clients::key;
use super::faulty_route::CommandFault;
use super::scripted::{SECOND, append, inject_once, is_finish, same_lists, world};
use super::world::{App, Backend};

#[test]
pub(super) fn transaction_across_split_with_stalled_map_commits() {
    let mut world = world(Backend::Raft);
    let map_of =
        |sim: &Simulation<App>, host: u64| sim.app(host).unwrap().partitions.unwrap().map();
    // One epoch records the split, and the next records the bootstrap of its new group.
    let bootstrapped = map_of(&world.sim, 1).epoch() + 2;
    world.sim.spawn(1, async |app, _| {
        app.partitions?.split(&key(2)[..]).await.ok()
    });
    assert!(world.sim.run_until(10 * SECOND, |sim| {
        (1..=4).all(|host| map_of(sim, host).epoch() >= bootstrapped)
    }));
    for host in world.sim.nodes() {
        world.fault_state.replica_faults.set(
            host,
            GroupId::ZERO,
            ReplicaFault::Stalled,
            world.sim.now() + 60 * SECOND,
        );
    }
    world.sim.run_for(2 * SECOND);
    append(&mut world, 1, 1, &[0, 2]).unwrap();
    append(&mut world, 2, 2, &[4, 2, 0]).unwrap();
    assert_eq!(world.read(3, [0, 2]), Ok(same_lists(&[0, 2], &[1, 2])));
    assert!(
        map_of(&world.sim, 1)
            .partition_of(&key(2))
            .unwrap()
            .split
            .is_some()
    );
}

#[test]
pub(super) fn stale_lock_on_lagging_replica_blocks_no_transaction() {
    let mut world = world(Backend::Raft);
    let map = world.sim.app(1).unwrap().partitions.unwrap().map();
    let group = map.group_of(&key(4)).unwrap();
    let leads = |app: App| {
        app.partitions
            .unwrap()
            .led()
            .iter()
            .any(|span| span.contains(&key(4)))
    };
    let hosts = map.placement(group).unwrap().hosts();
    let leader = *hosts
        .iter()
        .find(|host| leads(world.sim.app(**host).unwrap()))
        .unwrap();
    let follower = *hosts.iter().find(|host| **host != leader).unwrap();
    inject_once(&world, CommandFault::Delay, is_finish);
    append(&mut world, 1, 1, &[0, 4]).unwrap();
    world.sim.run_for(SECOND / 4);
    world.sim.sever(leader, follower);
    // The sweepers finish the commit, and its record in the primary expires.
    world.sim.run_for(15 * SECOND);
    assert_eq!(
        append(&mut world, follower.0, 2, &[4]),
        Ok(same_lists(&[4], &[1]))
    );
}
