//! Tests of hosts that restart: without a quorum of the map, one after another, and on empty disks.

use quorate_consensus_api::{GroupId, NodeId};

use super::actors::Actor;
use super::assert_no_violation;
use super::scripted::on_each_engine;
use super::world::TestEngine::{MultiPaxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};
use crate::Error;
use crate::map::placement::Stage;

on_each_engine! {
    restarted_hosts_without_map_quorum_serve => restart_without_map_quorum,
    restarted_host_with_stale_map_keeps_its_logs => restart_with_stale_map,
    rolling_restart_after_splits_keeps_all_keys_available => rolling_restart,
    three_hosts_wiped_one_by_one_keep_all_data => rolling_wipe,
    dead_host_of_three_is_replaced_by_new_id => new_id,
}

/// The map is on 1, 2, 3, and a partition on 3, 4, 5. Host 6 has no replica, so its commands cross
/// hosts.
fn restart_without_map_quorum(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 40, ClusterSpec::quiet(6));
    world.move_partition("a", &[(1, 4), (2, 5)]);
    world.sim.run_for(2 * SECOND);
    (1..=2).for_each(|host| world.sim.crash(host));
    for hosts in [&[5][..], &[4], &[3, 4, 5, 6]] {
        hosts.iter().for_each(|host| world.sim.crash(*host));
        hosts.iter().for_each(|host| world.sim.start(*host));
        world.sim.run_for(5 * SECOND);
        [4, 6].into_iter().for_each(|host| world.write_all(host));
    }
    assert!(!world.sim.app(6).unwrap().partitions.context().is_synced());
    world.finish()
}

/// Host 4 gets a replica by a map that is not in its log, and restarts with the earlier map.
pub(super) fn restart_with_stale_map(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 41, ClusterSpec::quiet(4));
    let group = world.group_of("a");
    world.with_stale_map_log(4, async move |actor| {
        actor.partitions.move_replica(group, 3, 4).await
    });
    world.sim.crash(4);
    world.sim.start(4);
    world.audit_logs_for(4, 5 * SECOND);
    world.end_stale_map_log(4);
    world.finish()
}

#[test]
fn map_from_another_host_removes_no_log() {
    let mut world = World::filled(Raft, 45, ClusterSpec::quiet(5));
    let group = world.group_of("a");
    world.move_partition("a", &[(3, 4)]);
    world.with_stale_map_log(4, async move |actor| {
        actor.partitions.move_replica(group, 4, 5).await
    });
    world.sim.run_for(2 * SECOND);
    assert_eq!(world.map(4), world.map(1));
    assert!(world.sim.app(4).unwrap().host.groups().contains(&group));
    world.end_stale_map_log(4);
    assert_no_violation("Raft", world.finish());
}

/// Each host is stopped as soon as the previous host has caught up. Host 3 was down during the last
/// steps of each split.
fn rolling_restart(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 42, ClusterSpec::quiet(3));
    for (at, wiped) in [("i", 1), ("e", 2)] {
        world.split_until(1, at, Stage::Opening);
        world.sim.crash(3);
        world.sim.run_for(5 * SECOND);
        world.run_ok_on(1, async move |actor| actor.partitions.split(at).await);
        world.write_all(1);
        world.sim.start(3);
        world.run_ok_on(3, async |actor| actor.partitions.caught_up().await);
        for (group, _) in world.map(3).groups().skip(1) {
            let applied = |host| {
                world
                    .sim
                    .app(host)
                    .unwrap()
                    .partitions
                    .context()
                    .replica(group)
                    .unwrap()
                    .status()
                    .applied
            };
            assert!(
                applied(3) >= applied(1).min(applied(2)).prev(),
                "{}",
                world.state()
            );
        }
        world.wipe(wiped);
        world.sim.run_for(5 * SECOND);
        world.write_all(3);
        world.sim.start(wiped);
        world.run_ok_on(wiped, async |actor| actor.partitions.caught_up().await);
    }
    world.finish()
}

fn rolling_wipe(engine: TestEngine) -> Violations {
    let mut world = World::filled(
        engine,
        43,
        ClusterSpec {
            slots: Some(3),
            ..ClusterSpec::busy(3)
        },
    );
    for host in 1..=3 {
        world.wipe(host);
        world.sim.start(host);
        world.run_ok_on(host, async |actor| actor.partitions.caught_up().await);
    }
    world.finish()
}

fn new_id(engine: TestEngine) -> Violations {
    let spec = ClusterSpec {
        first_hosts: 3,
        slots: Some(3),
        ..ClusterSpec::quiet(4)
    };
    let mut world = World::filled(engine, 44, spec);
    let replace = async |actor: Actor| actor.partitions.replace_host(3, 4, "").await;
    let refused = world.on(1, replace);
    assert!(
        matches!(&refused, Err(Error::Refused { reason }) if reason.starts_with("host 3 responds")),
        "{refused:?}"
    );
    world.sim.crash(3);
    world.sim.run_for(5 * SECOND);
    (0..2).for_each(|_| world.run_ok_on(1, replace));
    assert_eq!(
        world.map(1).placement(GroupId::ZERO).unwrap().hosts(),
        [1, 2, 4].map(NodeId)
    );
    world.sim.crash(1);
    world.sim.run_for(5 * SECOND);
    world.write_all(4);
    world.finish()
}
