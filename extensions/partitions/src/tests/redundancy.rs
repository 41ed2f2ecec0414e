//! Tests of a split while a host is down: no key may end up in a group with fewer voters.

use quorate_consensus_api::NodeId;

use super::actors::Actor;
use super::assert_no_violation;
use super::scripted::on_each_engine;
use super::world::TestEngine::{MultiPaxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};
use crate::Error;
use crate::map::change::Change;
use crate::map::placement::Stage;

on_each_engine! {
    split_while_a_host_is_starting_waits_for_it => starting_host,
    split_while_a_host_is_down_is_refused => host_down,
    split_with_failed_member_waits_and_survives_lost_log => failed_initial_member,
    split_with_drained_member_completes_on_another_host => drained_initial_member,
    split_bootstrapped_by_majority_seals_after_all_vote => majority_as_initial_members,
}

fn without_host_3(engine: TestEngine, seed: u64) -> World {
    let mut world = World::filled(engine, seed, ClusterSpec::quiet(3));
    world.sim.crash(3);
    world.sim.run_for(5 * SECOND);
    world
}

/// Restarts host 3 and then crashes host 1. All keys must stay available.
fn swap_failed_host(mut world: World) -> Violations {
    world.sim.start(3);
    world.run_ok_on(3, async |actor| actor.partitions.ready().await);
    world.sim.crash(1);
    world.sim.run_for(5 * SECOND);
    world.write_all(3);
    world.finish()
}

fn host_down(engine: TestEngine) -> Violations {
    let mut world = without_host_3(engine, 20);
    let outcome = world.on(1, async |actor| actor.partitions.split("i").await);
    let Err(Error::Unavailable { reason }) = &outcome else {
        panic!("{outcome:?}")
    };
    assert!(reason.starts_with("host 3 does not respond"), "{reason}");
    assert!(world.map(1).is_settled(), "the map has recorded nothing");
    world.run_ok_on(1, async |actor| actor.partitions.split("").await);
    swap_failed_host(world)
}

fn starting_host(engine: TestEngine) -> Violations {
    let mut world = without_host_3(engine, 23);
    let split = world
        .sim
        .spawn(1, async |actor, _| actor.partitions.split("i").await);
    world.sim.run_for(2 * SECOND);
    world.sim.start(3);
    world.sim.run_until(20 * SECOND, |_| split.is_over());
    assert_eq!(split.take(), Some(Ok(())));
    world.finish()
}

/// While the split waits for host 3, host 1 loses its log of the new group.
fn failed_initial_member(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 3, ClusterSpec::quiet(3));
    world.split_until(1, "i", Stage::Bootstrapping);
    world.sim.crash(3);
    world.sim.run_for(15 * SECOND);
    world.write_all(2);
    let new_group = world.map(1).partitions()[0]
        .split
        .as_ref()
        .expect("the split waits")
        .group;
    world.on(1, async move |actor| actor.lose_log(new_group).await);
    world.sim.kill(1);
    let violations = world.finish();
    assert_eq!(world.map(1).partitions().len(), 2);
    violations
}

fn drained_initial_member(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 21, ClusterSpec::quiet(4));
    world.split_until(1, "i", Stage::Bootstrapping);
    world.sim.crash(3);
    world.sim.run_for(5 * SECOND);
    world.run_ok_on(1, async |actor| actor.partitions.drain(3).await);
    world.sim.run_for(5 * SECOND);
    assert_eq!(world.map(1).partitions().len(), 1, "the split waits");
    world.run_ok_on(1, async |Actor { partitions, .. }| {
        partitions.run(&partitions.plan().await?).await?;
        partitions.split("i").await
    });
    assert_eq!(
        world
            .map(1)
            .placement(world.group_of("i"))
            .unwrap()
            .to_string(),
        "on 1, 2, 4"
    );
    world.finish()
}

/// The log of a map from 0.1.1 may hold such a split.
fn majority_as_initial_members(engine: TestEngine) -> Violations {
    let mut world = without_host_3(engine, 22);
    let split = Change::Split {
        at: "i".into(),
        initial_members: vec![NodeId(1), NodeId(2)],
    };
    world.run_ok_on(1, async |actor| {
        actor.partitions.context().change(split).await
    });
    world.sim.run_for(10 * SECOND);
    assert_eq!(world.map(1).partitions().len(), 1, "the split waits");
    world.run_ok_on(1, async |actor| {
        actor.write(vec!["h".into(), "i".into()]).await
    });
    swap_failed_host(world)
}
