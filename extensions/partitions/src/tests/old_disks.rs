//! Tests of a host that starts on its disk of an earlier cluster of the same name.

use super::actors::{Actor, all_keys};
use super::assert_no_violation;
use super::properties::{FENCED, History};
use super::scripted::on_both_engines;
use super::world::TestEngine::{MultiPaxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};

on_both_engines! {
    old_disk_with_higher_epoch_deletes_nothing => moved_cluster,
    old_disk_with_recovered_map_replaces_nothing => recovered_cluster,
}

/// Returns a cluster of the hosts 1 to 4, in which host 4 has replaced host 1 as a replica of the only partition.
fn earlier_cluster(engine: TestEngine, seed: u64) -> World {
    let mut world = World::filled(engine, seed, ClusterSpec { first_hosts: 3, ..ClusterSpec::quiet(4) });
    world.run_ok_on(1, async |actor| actor.partitions.add_host(4, "").await);
    world.move_partition("a", &[(1, 4)]);
    world
}

/// The map of the earlier cluster has a higher epoch, and assigns no partition to host 1.
pub(super) fn moved_cluster(engine: TestEngine) -> Violations {
    let mut world = earlier_cluster(engine, 70);
    world.run_ok_on(1, async |Actor { partitions, .. }| {
        partitions.split("e").await?;
        partitions.split("i").await
    });
    begin_again_beside_host_4(world)
}

/// The map of the earlier cluster has a later generation.
pub(super) fn recovered_cluster(engine: TestEngine) -> Violations {
    let mut world = earlier_cluster(engine, 71);
    world.sim.run_for(SECOND);
    (1..=2).for_each(|host| world.sim.crash(host));
    assert!(world.recover(4, &[1, 2]).map.is_some());
    begin_again_beside_host_4(world)
}

/// Bootstraps a new cluster on the hosts 1 to 3, and adds host 4 with its old disk. Then restarts the other hosts in turn.
fn begin_again_beside_host_4(mut world: World) -> Violations {
    world.sim.run_for(3 * SECOND);
    let old_epoch = world.map(4).epoch();
    world.sim.crash(4);
    (1..=3).for_each(|host| world.wipe(host));
    *world.history() = History::default();
    (1..=3).for_each(|host| world.sim.start(host));
    world.write_all(1);
    world.sim.spawn(1, async |actor, _| actor.partitions.add_host(4, "").await);
    world.sim.run_for(3 * SECOND);
    let map = world.map(1);
    assert!(map.epoch() < old_epoch && map.hosts().count() == 4, "{map}");

    world.sim.start(4);
    for host in 1..=3 {
        world.sim.run_for(3 * SECOND);
        world.sim.crash(host);
        world.sim.start(host);
    }
    world.sim.run_for(5 * SECOND);
    let mut violations = Violations::new();
    let has_data = |host: &u64| {
        let has_log = |actor: Actor| actor.host.groups().contains(&map.group_of(b"a").unwrap());
        world.map(*host).epoch() < old_epoch && world.sim.app(*host).is_some_and(has_log)
    };
    if let Some(host) = (1..=3).find(|host| !has_data(host)) {
        violations.insert(FENCED, format!("host {host} has adopted the old map\n{}", world.state()));
        return violations;
    }
    let refusal = world.on(4, async |actor| actor.read("a".into()).await).unwrap_err().to_string();
    assert!(refusal.contains("belongs to another cluster"), "{refusal}");
    assert_eq!(world.run_ok_on(1, async |actor| actor.scan().await).len(), all_keys().count());

    // The remedy of the refusal.
    world.wipe(4);
    world.sim.start(4);
    world.finish()
}
