//! Tests of a host that keeps its disk, or also its process, from before the restore of a cluster
//! under the same name.

use std::io::Cursor;
use std::mem;

use quorate_testkit::Random;

use super::actors::{Actor, all_keys};
use super::properties::{FENCED, History};
use super::scripted::on_each_engine;
use super::world::TestEngine::{MultiPaxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};
use super::{assert_no_violation, seeds};

on_each_engine! {
    old_disk_with_higher_epoch_deletes_nothing => moved_cluster,
    old_disk_with_recovered_map_replaces_nothing => recovered_cluster,
}

/// Returns a cluster of the hosts 1 to 4, in which host 4 has replaced host 1 as a replica of the
/// only partition. Also returns a backup.
fn earlier_cluster(engine: TestEngine, seed: u64) -> (World, Vec<u8>) {
    let mut world = World::filled(
        engine,
        seed,
        ClusterSpec {
            first_hosts: 3,
            ..ClusterSpec::quiet(4)
        },
    );
    world.run_ok_on(1, async |actor| actor.partitions.add_host(4, "").await);
    // Host 4 proposes the move, whose outcome would be unknown if a snapshot of the map arrived then.
    world.sim.run_for(SECOND);
    world.move_partition("a", &[(1, 4)]);
    let backup = world.on(1, async |actor| {
        let mut backup = Vec::new();
        actor.partitions.backup(&mut backup).await.map(|_| backup)
    });
    (world, backup.unwrap())
}

/// The map of the earlier cluster has a higher epoch, and assigns no partition to host 1.
pub(super) fn moved_cluster(engine: TestEngine) -> Violations {
    let (mut world, backup) = earlier_cluster(engine, 70);
    world.run_ok_on(1, async |Actor { partitions, .. }| {
        partitions.split("e").await?;
        partitions.split("i").await
    });
    restore_beside_host_4(world, backup, None)
}

/// The map of the earlier cluster has a later generation.
pub(super) fn recovered_cluster(engine: TestEngine) -> Violations {
    let (mut world, backup) = earlier_cluster(engine, 71);
    world.sim.run_for(SECOND);
    (1..=2).for_each(|host| world.sim.crash(host));
    assert!(world.recover(4, &[1, 2]).map.is_some());
    restore_beside_host_4(world, backup, None)
}

/// The seed decides the history of the earlier cluster, whether host 4 keeps running, and how often
/// the hosts crash.
pub(super) fn random_restore(engine: TestEngine, seed: u64) -> Violations {
    let (mut world, backup) = earlier_cluster(engine, seed);
    let mut random = Random::new(seed);
    for at in ["e", "i", "m"]
        .into_iter()
        .take(random.between(2, 3) as usize)
    {
        world.run_ok_on(1, async move |actor| actor.partitions.split(at).await);
    }
    if random.one_in(2) {
        world.sim.run_for(SECOND);
        (1..=2).for_each(|host| world.sim.crash(host));
        world.recover(4, &[1, 2]);
    }
    restore_beside_host_4(world, backup, Some(random))
}

#[test]
fn restore_beside_old_process_or_disk_under_random_crashes_loses_nothing() {
    for seed in seeds(0..4) {
        let engine = if seed % 4 == 3 { MultiPaxos } else { Raft };
        assert_no_violation(format_args!("seed {seed}"), random_restore(engine, seed));
    }
}

/// Restores `backup` onto a new cluster of the hosts 1 to 3, and adds host 4 with its old disk.
/// Then restarts the other hosts in turn.
fn restore_beside_host_4(
    mut world: World,
    backup: Vec<u8>,
    mut random: Option<Random>,
) -> Violations {
    world.sim.run_for(3 * SECOND);
    let old_epoch = world.map(4).epoch();
    if random.as_mut().is_none_or(|random| random.one_in(3)) {
        world.sim.crash(4);
    }
    (1..=3).for_each(|host| world.wipe(host));
    // An empty host joins the first cluster whose leader calls it, so host 4 must step down first.
    world.sim.run_for(5 * SECOND);
    // The backup has all writes.
    let writes = mem::take(&mut world.history().writes);
    *world.history() = History::default();
    world.history().writes = writes;
    (1..=3).for_each(|host| world.sim.start(host));
    world.run_ok_on(1, async |actor| actor.partitions.ready().await);
    world
        .on(1, async |actor| {
            actor.partitions.restore(Cursor::new(backup)).await
        })
        .unwrap();
    world.write_all(1);
    world
        .sim
        .spawn(1, async |actor, _| actor.partitions.add_host(4, "").await);
    world.sim.run_for(3 * SECOND);
    let map = world.map(1);
    assert!(map.epoch() < old_epoch && map.hosts().count() == 4, "{map}");

    world.sim.start(4);
    let further = random
        .iter_mut()
        .flat_map(|random| [(); 4].map(|()| random.between(1, 4)));
    for host in (1..=3).chain(further) {
        world.sim.run_for(3 * SECOND);
        world.sim.restart(host);
    }
    world.sim.run_for(5 * SECOND);
    let mut violations = Violations::new();
    let has_data = |host: &u64| {
        let has_log = |actor: Actor| actor.host.groups().contains(&map.group_of(b"a").unwrap());
        world.map(*host).epoch() < old_epoch && world.sim.app(*host).is_some_and(has_log)
    };
    if let Some(host) = (1..=3).find(|host| !has_data(host)) {
        violations.insert(
            FENCED,
            format!("host {host} has adopted the old map\n{}", world.state()),
        );
        return violations;
    }
    let refusal = world
        .on(4, async |actor| actor.read("a".into()).await)
        .unwrap_err()
        .to_string();
    assert!(refusal.contains("belongs to another cluster"), "{refusal}");
    assert_eq!(
        world.run_ok_on(1, async |actor| actor.scan().await).len(),
        all_keys().count()
    );

    // The remedy of the refusal.
    world.wipe(4);
    world.sim.start(4);
    world.finish()
}
