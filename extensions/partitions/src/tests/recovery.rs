//! Tests of the unsafe recovery in the simulator. Where the survivors have every write, the history
//! tolerates no loss.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use quorate_consensus_api::{GroupId, NodeId, Payload};
use quorate_testkit::hosts::{ReplicaFault, Simulation};

use super::actors::Actor;
use super::disasters::random_disaster;
use super::properties::FENCED;
use super::scripted::on_each_engine;
use super::table::{Lookup, Table};
use super::world::TestEngine::{MultiPaxos, Paxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};
use super::{assert_no_violation, seeds};
use crate::map::change::Change;
use crate::map::placement::Stage;
use crate::map::recovery::{Piece, RecoveryStep};
use crate::{Error, Map, RecoveryPlan};

on_each_engine! {
    partition_with_one_survivor_is_rebuilt_and_hosts_are_removed => lost_partition,
    partition_without_survivor_restarts_empty => no_survivor,
    map_and_partitions_are_rebuilt_on_last_of_three_hosts => last_host,
    map_is_rebuilt_from_learner => only_learners,
    map_with_all_voters_wiped_is_rebuilt => wiped_voters,
    stale_map_adopts_completed_split => map_without_split,
    stale_survivor_drops_keys_of_missed_split => survivor_without_split,
    most_advanced_of_two_survivors_is_chosen => two_survivors,
    lost_group_of_split_is_filled_from_healthy_parent => lost_new_group,
    interrupted_recovery_of_split_is_resumed => interrupted,
    returning_lost_hosts_serve_no_old_data => returning_hosts,
    cluster_whose_lost_host_blocks_version_is_recovered => version_not_agreed,
}

fn sources(plan: &RecoveryPlan) -> Vec<Option<u64>> {
    plan.partitions
        .iter()
        .map(|partition| partition.source.map(|source| source.host.0))
        .collect()
}

fn lose(world: &mut World, hosts: &[u64]) {
    world.sim.run_for(SECOND);
    hosts.iter().for_each(|host| world.sim.crash(*host));
}

/// Returns a cluster with the map and the lower partition on 1, 2, 3, and the upper partition on 3,
/// 4, 5.
fn two_partitions(engine: TestEngine, seed: u64) -> World {
    let mut world = World::filled(engine, seed, ClusterSpec::quiet(5));
    world.run_ok_on(1, async |actor| actor.partitions.split("i").await);
    world.move_partition("i", &[(1, 4), (2, 5)]);
    world.write_all(1);
    world
}

fn lost_partition(engine: TestEngine) -> Violations {
    let mut world = two_partitions(engine, 50);
    assert!(world.plan_recovery(1, &[]).unwrap().is_empty());
    lose(&mut world, &[4]);
    let refusal = |world: &mut World, lost| world.plan_recovery(1, lost).unwrap_err().to_string();
    assert!(
        refusal(&mut world, &[])
            .starts_with("host 4 does not respond; start it, or declare it lost")
    );
    assert!(refusal(&mut world, &[4, 9]).starts_with("there is no host 9"));
    world.sim.sever(1, 5);
    assert!(refusal(&mut world, &[4, 5]).starts_with("host 5 responds"));
    world.sim.heal();
    assert!(world.plan_recovery(1, &[4]).unwrap().is_empty());
    lose(&mut world, &[5]);
    let plan = world.recover(1, &[4, 5]);
    assert_eq!((plan.map, sources(&plan)), (None, vec![Some(3)]), "{plan}");
    assert_eq!(
        world
            .map(2)
            .placement(world.group_of("i"))
            .unwrap()
            .to_string(),
        "on 1, 2, 3"
    );
    world.write_all(2);
    world.run_ok_on(1, async |Actor { partitions, .. }| {
        partitions.remove_host(4).await?;
        partitions.remove_host(5).await
    });
    world.finish()
}

fn no_survivor(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 51, ClusterSpec::quiet(6));
    world.run_ok_on(1, async |actor| actor.partitions.split("i").await);
    world.move_partition("i", &[(1, 4), (2, 5), (3, 6)]);
    lose(&mut world, &[4, 5]);
    let mut outdated = world.plan_recovery(1, &[4, 5]).unwrap();
    lose(&mut world, &[6]);
    outdated.lost.push(NodeId(6));
    let refused = world.on(1, async move |actor| {
        actor.partitions.unsafe_recover(&outdated).await
    });
    assert!(
        matches!(&refused, Err(Error::Refused { reason }) if reason.contains("no survivor")),
        "{refused:?}"
    );
    let plan = world.recover(1, &[4, 5, 6]);
    assert!(
        plan.to_string()
            .starts_with(r#""i"..: group 1000001 has no survivor, and restarts EMPTY"#),
        "{plan}"
    );
    world.accept_losses(1, &plan);
    assert_eq!(
        world.run_ok_on(2, async |actor| actor.scan().await).len(),
        8
    );
    world.write_all(3);
    world.finish()
}

/// The survivor restarts, so it does not know that its last entries are committed. Afterwards new
/// hosts replace the lost hosts.
fn last_host(engine: TestEngine) -> Violations {
    let spec = ClusterSpec {
        first_hosts: 3,
        slots: Some(2),
        ..ClusterSpec::quiet(5)
    };
    let mut world = World::filled(engine, 52, spec);
    lose(&mut world, &[1, 2, 3]);
    world.sim.start(3);
    let plan = world.recover(3, &[1, 2]);
    assert_eq!(
        (plan.map.is_some(), sources(&plan)),
        (true, vec![Some(3); 2]),
        "{plan}"
    );
    world.write_all(3);
    world.run_ok_on(3, async |Actor { partitions, .. }| {
        partitions.replace_host(1, 4, "").await?;
        partitions.replace_host(2, 5, "").await
    });
    assert!(
        world
            .map(3)
            .groups()
            .all(|(_, it)| it.to_string() == "on 3, 4, 5"),
        "{}",
        world.map(3)
    );
    lose(&mut world, &[3, 4, 5]);
    [4, 5].into_iter().for_each(|host| world.sim.start(host));
    world.sim.run_for(5 * SECOND);
    world.write_all(4);
    world.finish()
}

/// Loses all voters of the map, and then the only voter of the next generation that has kept
/// running.
fn only_learners(engine: TestEngine) -> Violations {
    let mut world = two_partitions(engine, 53);
    world.move_partition("a", &[(1, 4)]);
    lose(&mut world, &[1, 2, 3]);
    let plan = world.recover(5, &[1, 2, 3]);
    assert_eq!(
        (plan.map.is_some(), sources(&plan)),
        (true, vec![Some(4)]),
        "{plan}"
    );
    world.write_all(5);
    world.sim.run_for(3 * SECOND);
    lose(&mut world, &[4]);
    world.recover(5, &[1, 2, 3, 4]);
    assert_eq!(world.map(5).generation(), 2);
    world.write_all(5);
    world.finish()
}

fn wiped_voters(engine: TestEngine) -> Violations {
    let mut world = two_partitions(engine, 54);
    world.move_partition("a", &[(1, 4)]);
    world.sim.run_for(SECOND);
    (1..=3).for_each(|host| world.wipe(host));
    (1..=3).for_each(|host| world.sim.start(host));
    world.sim.run_for(5 * SECOND);
    assert!(
        world
            .on(1, async |actor| actor.read("a".into()).await)
            .is_err(),
        "no empty cluster has begun"
    );
    let plan = world.recover(2, &[]);
    assert_eq!(
        (plan.map.is_some(), sources(&plan)),
        (true, vec![Some(4)]),
        "{plan}"
    );
    world.write_all(1);
    world.finish()
}

/// The only surviving map does not know two splits and their groups.
pub(super) fn map_without_split(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 55, ClusterSpec::quiet(3));
    world.with_stale_map_log(3, async |Actor { partitions, .. }| {
        partitions.split("i").await?;
        partitions.split("m").await
    });
    world.write_all(1);
    lose(&mut world, &[1, 2, 3]);
    world.end_stale_map_log(3);
    world.sim.start(3);
    world.sim.run_for(SECOND);
    assert_eq!(world.map(3).partitions().len(), 1, "the map is stale");
    world.recover_with_losses(3, &[1, 2], None);
    world.history().losses.clear();
    world.finish()
}

/// The survivor of the lower partition has missed a split, whose upper partition is healthy and has
/// newer writes.
fn survivor_without_split(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 56, ClusterSpec::quiet(5));
    let lower = world.group_of("a");
    world.run_ok_on(1, async move |actor| {
        actor.partitions.transfer_leader(lower, 1).await
    });
    world.sim.run_for(SECOND);
    let deafen = |world: &World, until| {
        world
            .fault_state
            .replica_faults
            .set(NodeId(3), lower, ReplicaFault::Deaf, until);
    };
    deafen(&world, Duration::MAX);
    world.run_ok_on(1, async |actor| actor.partitions.split("i").await);
    world.move_partition("i", &[(1, 4), (2, 5)]);
    world.run_ok_on(4, async |actor| actor.write(vec!["k".into()]).await);
    lose(&mut world, &[1, 2]);
    deafen(&world, Duration::ZERO);
    assert_eq!(sources(&world.recover(4, &[1, 2])), [Some(3)]);
    let rebuilt = world.group_of("a");
    let keys = world.run_ok_on(3, async move |actor| {
        Ok(actor
            .partitions
            .context()
            .replica(rebuilt)
            .unwrap()
            .typed::<Table>()
            .read(|shard| shard.state().0.len())
            .await?)
    });
    assert_eq!(keys, 8);
    world.finish()
}

/// Host 3 was down while its replica moved to host 4, and still has its stale log.
pub(super) fn two_survivors(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 57, ClusterSpec::quiet(4));
    lose(&mut world, &[3]);
    world.sim.run_for(5 * SECOND);
    world.move_partition("a", &[(3, 4)]);
    world.write_all(1);
    lose(&mut world, &[1, 2]);
    world.sim.start(3);
    world.sim.run_for(3 * SECOND);
    world.recover_with_losses(3, &[1, 2], None);
    world.history().losses.clear();
    world.finish()
}

/// The new group of a split loses its quorum before the old group has sealed the keys.
pub(super) fn lost_new_group(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 58, ClusterSpec::quiet(3));
    lose(&mut world, &[3]);
    world.sim.run_for(5 * SECOND);
    let split = Change::Split {
        at: "i".into(),
        initial_members: vec![NodeId(1), NodeId(2)],
    };
    world.run_ok_on(1, async |actor| {
        actor.partitions.context().change(split).await
    });
    world.sim.run_for(3 * SECOND);
    let new_group = world.map(1).partitions()[0].split.as_ref().unwrap().group;
    world.on(1, async move |actor| actor.lose_log(new_group).await);
    world.sim.kill(1);
    [1, 3].into_iter().for_each(|host| world.sim.start(host));
    world.sim.run_for(5 * SECOND);
    let plan = world.recover(2, &[]);
    assert_eq!(
        plan.partitions
            .iter()
            .map(|it| it.source.unwrap().group)
            .collect::<Vec<_>>(),
        [Map::FIRST_GROUP]
    );
    world.write_all(3);
    world.finish()
}

/// Loses the quorum amid a split, and then the caller at a later and later point of the recovery.
fn interrupted(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 59, ClusterSpec::quiet(3));
    world.sim.run_for(SECOND);
    world.split_until(1, "i", Stage::Opening);
    world.sim.run_for(SECOND / 10);
    (1..=2).for_each(|host| world.sim.crash(host));
    let mut interruptions = 0;
    loop {
        let plan = world.plan_recovery(3, &[1, 2]).unwrap();
        let epoch = world.map(3).epoch();
        let task = world.sim.spawn(3, async move |actor, _| {
            actor.partitions.unsafe_recover(&plan).await
        });
        let has_begun = |sim: &Simulation<Actor>| {
            sim.app(3)
                .is_some_and(|it| it.partitions.map().epoch() > epoch)
        };
        assert!(
            world.sim.run_until(20 * SECOND, has_begun) && interruptions < 10,
            "{}",
            world.state()
        );
        world
            .sim
            .run_until(SECOND / 2 * interruptions, |_| task.is_over());
        if let Some(outcome) = task.take() {
            assert_eq!(outcome, Ok(()));
            break;
        }
        world.sim.crash(3);
        world.sim.start(3);
        world.sim.run_for(5 * SECOND);
        interruptions += 1;
    }
    assert!(interruptions > 1);
    assert_eq!(world.map(3).partitions().len(), 2);
    world.write_all(3);
    world.finish()
}

/// The lost hosts are a majority of the old map and of the old partition, and are far from the
/// survivor.
pub(super) fn returning_hosts(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 60, ClusterSpec::quiet(3));
    lose(&mut world, &[1, 2]);
    world.recover(3, &[1, 2]);
    world.write_all(3);
    let read = async |actor: Actor| actor.partitions.query_stale(Lookup::Last("a".into())).await;
    let current = world.run_ok_on(3, read);
    for host in 1..=2 {
        world.sim.set_link_delay(host, 3, SECOND / 10..=SECOND / 10);
        world.sim.start(host);
    }
    let served = world.on(1, read);
    if served.as_ref().is_ok_and(|served| *served != current) {
        world.history().record_violation(
            FENCED,
            format!("host 1 serves {served:?}, and not {current:?}"),
        );
    }
    (1..=2).for_each(|host| {
        world
            .sim
            .set_link_delay(host, 3, Duration::ZERO..=Duration::ZERO);
    });
    world.sim.run_for(10 * SECOND);
    world.write_all(1);
    world.finish()
}

/// The map has a quorum, but cannot agree on its version without the lost hosts.
fn version_not_agreed(engine: TestEngine) -> Violations {
    let mut world = two_partitions(engine, 61);
    lose(&mut world, &[4, 5]);
    for host in 1..=3 {
        world
            .sim
            .app(host)
            .unwrap()
            .partitions
            .context()
            .latest
            .forget_version();
    }
    let plan = world.recover(2, &[4, 5]);
    assert_eq!(
        (plan.map.is_some(), sources(&plan)),
        (true, vec![Some(3)]),
        "{plan}"
    );
    world.write_all(1);
    world.finish()
}

fn check_random_disasters(engine: TestEngine, seeds: Range<u64>) -> usize {
    let mut outcomes = BTreeSet::new();
    for seed in seeds {
        let (mut world, reached) = random_disaster(engine, seed);
        assert_no_violation(format_args!("seed {seed}"), world.finish());
        println!("seed {seed} keeps all properties after {reached:?}");
        outcomes.extend(reached);
    }
    outcomes.len()
}

#[test]
fn random_disasters_keep_properties() {
    check_random_disasters(Raft, seeds(0..1));
    check_random_disasters(MultiPaxos, seeds(2..3));
}

#[test]
#[ignore = "takes long"]
fn many_random_disasters_keep_properties_and_reach_all_outcomes() {
    assert_eq!(check_random_disasters(Raft, seeds(0..12)), 5);
    assert_eq!(check_random_disasters(MultiPaxos, seeds(0..12)), 5);
}

#[test]
#[ignore = "takes long"]
fn many_random_disasters_on_paxos_keep_properties() {
    assert_eq!(check_random_disasters(Paxos, seeds(0..12)), 5);
}

/// Logs hold these bytes.
#[test]
fn recovery_step_encoding_is_stable() {
    let old = World::filled(
        Raft,
        62,
        ClusterSpec {
            slots: Some(1),
            ..ClusterSpec::quiet(1)
        },
    )
    .map(1)
    .partitions()[0]
        .clone();
    let pieces = vec![Piece {
        span: old.span.clone(),
        group: None,
    }];
    let steps = [
        (RecoveryStep::Begin, &b"\x00"[..]),
        (
            RecoveryStep::Freeze {
                group: GroupId(5),
                survivors: vec![NodeId(3)],
            },
            b"\x01\x05\x01\x03",
        ),
        (
            RecoveryStep::Replace {
                old,
                pieces,
                live: vec![NodeId(3)],
            },
            b"\x02\x01\x00\x01\xc0\x84\x3d\x00\x01\x01\x00\x01\x00\x01\x03",
        ),
        (RecoveryStep::End, b"\x03"),
    ];
    for (step, bytes) in steps {
        assert_eq!(
            Change::Recovery(step).into_bytes().unwrap(),
            [b"\x0a", bytes].concat()
        );
    }
    assert_eq!(
        (Stage::Frozen, Stage::Recovering).into_bytes().unwrap(),
        b"\x03\x04"[..]
    );
}
