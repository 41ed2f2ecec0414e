//! Tests of partitions on leaderless Paxos, where the first reachable voter of a group counts as
//! its leader.

use std::time::Duration;

use quorate_consensus_api::{GroupId, NodeId};
use quorate_testkit::hosts::ReplicaFault;

use super::assert_no_violation;
use super::world::TestEngine::Paxos;
use super::world::{ClusterSpec, SECOND, World};
use crate::map::placement::Stage;
use crate::{Error, GroupHealth, Map};

/// Returns the running hosts that count as leaders of `group`, each by its own view.
fn leaders(world: &World, group: GroupId) -> Vec<u64> {
    let leads = |host: &NodeId| {
        let actor = world.sim.app(*host);
        actor.is_some_and(|actor| actor.partitions.context().leads(group))
    };
    let hosts = world.sim.nodes().into_iter();
    hosts.filter(leads).map(|host| host.0).collect()
}

#[test]
fn first_voter_down_or_without_log_next_voter_leads() {
    let mut world = World::filled(Paxos, 80, ClusterSpec::quiet(4));
    let group = Map::FIRST_GROUP;
    world.sim.run_for(SECOND);
    assert_eq!(leaders(&world, group), [1]);
    assert_eq!(leaders(&world, GroupId::ZERO), [1]);

    world.sim.crash(1);
    world.sim.run_for(3 * SECOND);
    assert_eq!(leaders(&world, group), [2]);
    assert_eq!(leaders(&world, GroupId::ZERO), [2]);

    // Host 1 is connected again, but only another host can add its replica again.
    world.sim.start(1);
    world.on(1, async move |actor| actor.lose_log(group).await);
    world.sim.kill(1);
    assert_no_violation("Paxos", world.finish());
}

#[test]
fn split_and_move_with_two_leaders_complete() {
    let mut world = World::filled(Paxos, 81, ClusterSpec::busy(4));
    let group = Map::FIRST_GROUP;
    (0..4).for_each(|_| world.write_all(1));
    let new_group = world.split_until(1, "i", Stage::Opening);
    world.sim.sever(1, 2);
    world.run_ok_on(3, async |actor| actor.partitions.settled().await);
    world.sim.run_for(3 * SECOND);
    assert_eq!(leaders(&world, group), [1, 2]);
    assert_eq!(leaders(&world, new_group), [1, 2]);

    world.run_ok_on(3, async move |actor| {
        actor.partitions.move_replica(group, 3, 4).await
    });
    assert_no_violation("Paxos", world.finish());
    assert_eq!(world.map(4).partitions().len(), 2);
}

#[test]
fn request_on_replica_without_quorum_goes_to_another_replica() {
    let mut world = World::filled(Paxos, 82, ClusterSpec::quiet(3));
    let faults = &world.fault_state.replica_faults;
    let until = world.sim.now() + 30 * SECOND;
    faults.set(NodeId(3), Map::FIRST_GROUP, ReplicaFault::Deaf, until);
    world.sim.run_for(3 * SECOND);
    let began = world.sim.now();
    world.write_all(3);
    assert!(world.sim.now() < began + SECOND);
}

#[test]
fn report_with_broken_link_shows_first_voter_as_leader() {
    let mut world = World::filled(Paxos, 83, ClusterSpec::quiet(3));
    world.sim.sever(1, 3);
    world.sim.run_for(3 * SECOND);
    let report = world.report(2);
    for group in report.groups() {
        assert_eq!(group.leader, Some(NodeId(1)), "{report}");
        assert_eq!(group.health, GroupHealth::Healthy, "{report}");
    }
}

#[test]
fn leaders_on_one_host_are_not_transferred() {
    let spec = ClusterSpec {
        slots: Some(3),
        planner: |config| config.interval(Duration::from_millis(500)),
        ..ClusterSpec::quiet(3)
    };
    let mut world = World::filled(Paxos, 84, spec);
    world.sim.run_for(3 * SECOND);
    let report = world.report(2);
    let planner = report.planner.as_ref().unwrap();
    assert_eq!(report.hosts[0].leaders, 3, "{report}");
    assert!(
        planner.waits.is_empty() && planner.last_error.is_none(),
        "{report}"
    );
    let outcome = world.on(1, async |actor| {
        actor.partitions.transfer_leader(Map::FIRST_GROUP, 2).await
    });
    assert!(
        matches!(&outcome, Err(Error::Refused { reason }) if reason.contains("leadership")),
        "{outcome:?}"
    );
}
