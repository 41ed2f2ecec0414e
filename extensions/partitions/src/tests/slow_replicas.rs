//! Tests of the router and the planner with a replica whose state machine gets no entries.

use quorate_consensus_api::NodeId;
use quorate_testkit::hosts::ReplicaFault;

use super::assert_no_violation;
use super::scripted::{on_each_engine, on_engines_with_leader};
use super::world::TestEngine::{MultiPaxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};
use crate::planner::procedures::balance_leader;
use crate::{Error, Key, Map};

on_each_engine! {
    router_after_timeout_avoids_its_own_replica => routing,
}

on_engines_with_leader! {
    balancing_moves_no_leader_to_impaired_replica => balancing,
}

/// Returns a world in which a follower is stalled for 30 s, and the host of that follower.
fn with_stalled_follower(engine: TestEngine) -> (World, u64) {
    let spec = ClusterSpec {
        group_config: |_, config| config.apply_ahead_bytes_max(0),
        ..ClusterSpec::quiet(3)
    };
    let mut world = World::filled(engine, 40, spec);
    let host = world.leader_of(Map::FIRST_GROUP) % 3 + 1;
    world.fault_state.replica_faults.set(
        NodeId(host),
        Map::FIRST_GROUP,
        ReplicaFault::Stalled,
        world.sim.now() + 30 * SECOND,
    );
    (world, host)
}

fn routing(engine: TestEngine) -> Violations {
    let (mut world, host) = with_stalled_follower(engine);
    let first = world.on(host, async |actor| actor.write(vec![Key::from("a")]).await);
    assert!(first.is_err_and(|error| error.may_have_happened()));
    let began = world.sim.now();
    world.run_ok_on(host, async |actor| {
        actor.write(vec![Key::from("a")]).await?;
        actor.read(Key::from("a")).await
    });
    assert!(world.sim.now() < began + SECOND);
    world.sim.run_for(30 * SECOND);
    world.finish()
}

fn balancing(engine: TestEngine) -> Violations {
    let (mut world, host) = with_stalled_follower(engine);
    let leader = world.leader_of(Map::FIRST_GROUP);
    let balance = |world: &mut World| {
        world.on(leader, async move |actor| {
            balance_leader(actor.partitions.router(), Map::FIRST_GROUP, NodeId(host)).await
        })
    };
    world.run_ok_on(leader, async |actor| {
        actor.write(vec![Key::from("a")]).await
    });
    world.sim.run_for(2 * SECOND);
    let outcome = balance(&mut world);
    assert!(
        matches!(&outcome, Err(Error::Unavailable { reason }) if reason.contains("impaired")),
        "{outcome:?}"
    );
    world.sim.run_for(35 * SECOND);
    assert_eq!(balance(&mut world), Ok(()));
    world.finish()
}
