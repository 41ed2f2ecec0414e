//! Scripted faults at critical points. Each script returns the violated properties, so that `bugs`
//! can run it too.

use std::ops::Range;
use std::time::Duration;

use quorate_consensus_api::{GroupId, NodeId, Payload};
use quorate_testkit::hosts::{NetworkFaults, ReplicaFault, Task};

use super::actors::Actor;
use super::assert_no_violation;
use super::table::{Append, Lookup, Table};
use super::world::TestEngine::{MultiPaxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};
use crate::map::placement::Stage;
use crate::shard::request::{ShardCommand, command_bytes};
use crate::{Error, Key, Map};

const MILLI: Duration = Duration::from_millis(1);

fn keys(names: &[&str]) -> Vec<Key> {
    names.iter().map(|name| Key::from(*name)).collect()
}

/// Defines tests that run a script on Raft and on Multi-Paxos.
macro_rules! on_engines_with_leader {
    ($($test:ident => $script:ident,)*) => {$(
        #[test]
        fn $test() {
            assert_no_violation("Raft", $script(Raft));
            assert_no_violation("Multi-Paxos", $script(MultiPaxos));
        }
    )*};
}

/// Defines the tests of `on_engines_with_leader`, and ignored tests on leaderless Paxos.
macro_rules! on_each_engine {
    ($($test:ident => $script:ident,)*) => {
        $crate::tests::scripted::on_engines_with_leader! { $($test => $script,)* }

        mod on_paxos {
            use $crate::tests::assert_no_violation;
            use $crate::tests::world::TestEngine::Paxos;

            $(
                #[test]
                #[ignore = "takes long"]
                fn $test() {
                    assert_no_violation("Paxos", super::$script(Paxos));
                }
            )*
        }
    };
}

pub(super) use {on_each_engine, on_engines_with_leader};

#[test]
fn split_of_partition_that_is_opening_waits_for_it() {
    for seed in 0..10 {
        let mut world = World::new(Raft, seed, ClusterSpec::quiet(3));
        world.sim.set_network_faults(NetworkFaults {
            delay: MILLI..=50 * MILLI,
            ..NetworkFaults::RELIABLE
        });
        world.run_ok_on(1 + seed % 3, async |actor| {
            let context = actor.partitions.context();
            let has_begun = |map: &Map| {
                map.stage(Map::FIRST_GROUP)
                    .is_some_and(|it| it != Stage::Bootstrapping)
            };
            context
                .map_where(context.after(60 * SECOND), has_begun)
                .await?;
            actor.partitions.split("i").await
        });
    }
}

on_each_engine! {
    router_with_stale_map_returns_correct_results => old_map,
    member_down_during_split_gets_both_halves_later => lagging_member,
    group_with_idle_initial_member_is_bootstrapped_again => idle_initial_member,
    sealed_half_in_snapshot_survives_power_loss => power_loss_with_sealed_half,
    new_group_votes_survive_power_loss => power_loss_after_first_votes,
    duplicate_frame_across_restart_executes_once => duplicates,
    command_with_lost_response_has_unknown_outcome => lost_response,
    move_away_and_back_under_load_completes => away_and_back,
    move_keeps_old_logs_until_new_replicas_vote => last_copy,
    learner_with_lost_log_is_added_again => learner_without_its_log,
    voter_with_lost_log_is_added_again => voter_without_its_log,
    split_under_load_completes => split_under_load,
    move_to_dead_host_can_be_reverted => reverted_move,
    dead_host_can_be_drained_and_removed => dead_host,
}

on_engines_with_leader! {
    split_after_leader_change_completes => deposed_amid_a_split,
}

/// Resets the routers of a host with replicas and a host without to the maps from before a split
/// and before a move.
pub(super) fn old_map(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 1, ClusterSpec::quiet(5));
    world.run_ok_on(1, async |actor| actor.partitions.ready().await);
    let first = world.map(1);
    world.run_ok_on(1, async |actor| actor.partitions.split("i").await);
    world.write_all(1);
    let second = world.map(1);
    let upper = world.group_of("i");
    world.run_ok_on(1, async move |actor| {
        actor.partitions.move_replica(upper, 2, 4).await
    });
    world.sim.run_for(SECOND);
    let mut outcomes = Vec::new();
    for (host, old) in [(2, &first), (5, &first), (2, &second), (5, &second)] {
        let old = old.clone();
        outcomes.push(world.run_ok_on(host, async move |actor| {
            let rewind = || actor.partitions.context().latest.rewind(old.clone());
            rewind();
            actor.read("m".into()).await?;
            rewind();
            actor.scan().await?;
            rewind();
            actor.write(keys(&["m"])).await?;
            rewind();
            Ok(actor.write(keys(&["h", "i"])).await)
        }));
    }
    // A change to the map gives every host the same map again.
    world.run_ok_on(1, async |actor| actor.partitions.drain(5).await);
    let violations = world.finish();
    assert!(
        outcomes.iter().all(|outcome| *outcome == Err(Error::Apart)) || !violations.is_empty(),
        "{outcomes:?}"
    );
    violations
}

/// A member misses the seal and the release, and catches up with the old group by a snapshot.
/// Finally both groups need its vote.
pub(super) fn lagging_member(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 2, ClusterSpec::quiet(3));
    world.split_until(1, "i", Stage::Opening);
    world.sim.crash(3);
    world.sim.run_for(5 * SECOND);
    world.run_ok_on(1, async |actor| actor.partitions.split("i").await);
    (0..3).for_each(|_| world.write_all(2));
    world.sim.start(3);
    world.run_ok_on(3, async |actor| actor.partitions.settled().await);
    world.sim.crash(1);
    world.sim.run_for(5 * SECOND);
    world.write_all(3);
    let lower = world
        .sim
        .app(3)
        .unwrap()
        .partitions
        .context()
        .replica(world.group_of("a"))
        .unwrap();
    let served_span = world.run_ok_on(3, async move |_| {
        Ok(lower.read(|shard| shard.span().cloned()).await?)
    });
    assert_eq!(served_span.unwrap().to_string(), r#""".."i""#);
    world.finish()
}

/// An initial member of the new group responds to probes, but does not run the group.
pub(super) fn idle_initial_member(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 19, ClusterSpec::quiet(3));
    let first = world.split_until(1, "i", Stage::Bootstrapping);
    let actor = world.sim.app(3).unwrap();
    assert!(world.sim.run_until(SECOND, |_| {
        actor.partitions.context().replica(first).is_some()
    }));
    drop(actor);
    world.on(3, async move |actor| actor.lose_log(first).await);
    let violations = world.finish();
    assert_ne!(world.group_of("i"), first);
    violations
}

/// Starts a split at `i`, and waits until the old group's leader has sealed the half. Returns the
/// id of that leader.
fn until_sealed(world: &mut World) -> u64 {
    (0..4).for_each(|_| world.write_all(1));
    let old = world.group_of("a");
    let new_group = world.split_until(1, "i", Stage::Opening);
    let leader = world.leader_of(old);
    world.run_ok_on(leader, async move |actor| {
        let replica = actor.partitions.context().replica(old).unwrap();
        while replica
            .read(move |shard| shard.sealed_to().is_none_or(|(to, _)| to != new_group))
            .await?
        {}
        Ok(())
    });
    leader
}

pub(super) fn power_loss_with_sealed_half(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 4, ClusterSpec::quiet(3));
    until_sealed(&mut world);
    let old = world.group_of("a");
    let snapshots = [1, 2, 3].map(|host| {
        world.sim.spawn(host, async move |actor, _| {
            let replica = actor.partitions.context().replica(old).unwrap();
            replica.read(|_| ()).await?;
            replica.take_snapshot().await
        })
    });
    world
        .sim
        .run_until(SECOND, |_| snapshots.iter().all(Task::is_over));
    assert!(
        snapshots
            .iter()
            .all(|snapshot| snapshot.take().unwrap().is_ok())
    );
    assert_eq!(
        world.map(1).partitions().len(),
        1,
        "the split is in progress"
    );
    (1..=3).for_each(|host| world.sim.crash(host));
    world.finish()
}

/// Transfers leadership during a split. The old leader keeps running, with its steps in flight.
pub(super) fn deposed_amid_a_split(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 5, ClusterSpec::busy(3));
    let leader = until_sealed(&mut world);
    let old = world.group_of("a");
    world.run_ok_on(leader, async move |actor| {
        Ok(actor
            .partitions
            .context()
            .replica(old)
            .unwrap()
            .transfer_leadership(None)
            .await?)
    });
    assert_eq!(
        world.map(leader).partitions().len(),
        1,
        "the split is in progress"
    );
    world.sim.run_for(2 * SECOND);
    world.finish()
}

/// Duplicates every frame within seconds, finally across a restart of the receiver. Host 4 has no
/// replica.
pub(super) fn duplicates(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 6, ClusterSpec::quiet(4));
    let doubling = NetworkFaults {
        doubled_one_in: 1,
        lateness_max: 10 * SECOND,
        ..NetworkFaults::RELIABLE
    };
    world.run_ok_on(4, async |actor| actor.partitions.ready().await);
    world.sim.set_network_faults(doubling.clone());
    world.write_all(4);
    world.sim.run_for(2 * SECOND);
    for _ in 0..4 {
        world.run_ok_on(4, async |actor| actor.write(keys(&["a"])).await);
        world.sim.set_network_faults(NetworkFaults::RELIABLE);
        for host in 1..=3 {
            world.sim.restart(host);
        }
        world.sim.run_for(10 * SECOND);
        world.sim.set_network_faults(doubling.clone());
    }
    world.finish()
}

/// Restarts the host that executed a command before its response is delivered.
pub(super) fn lost_response(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 7, ClusterSpec::quiet(4));
    world.write_all(4);
    let leader = world.leader_of(world.group_of("a"));
    world.sim.cut(leader, 4);
    let write = world
        .sim
        .spawn(4, async |actor, _| actor.write(keys(&["a"])).await);
    world.sim.run_for(100 * MILLI);
    world.sim.restart(leader);
    world.sim.heal();
    world.sim.run_until(20 * SECOND, |_| write.is_over());
    let outcome = write.take().unwrap();
    let violations = world.finish();
    assert!(
        matches!(outcome, Err(Error::OutcomeUnknown { .. })) || !violations.is_empty(),
        "{outcome:?}"
    );
    violations
}

/// Moves the replicas so that no initial replica remains. Frames of the removed replicas arrive
/// late.
pub(super) fn away_and_back(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 8, ClusterSpec::busy(4));
    let group = world.group_of("a");
    world.sim.set_network_faults(NetworkFaults {
        doubled_one_in: 10,
        lateness_max: SECOND,
        ..NetworkFaults::RELIABLE
    });
    for (from, to) in [(1, 4), (2, 1), (3, 2)] {
        world.run_ok_on(4, async move |actor| {
            actor.partitions.move_replica(group, from, to).await
        });
    }
    assert_eq!(
        world.map(4).placement(group).unwrap().to_string(),
        "on 1, 2, 4"
    );
    world.finish()
}

/// Moves two of three replicas concurrently.
pub(super) fn last_copy(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 12, ClusterSpec::quiet(5));
    let group = world.group_of("a");
    for (from, to) in [(1, 4), (2, 5)] {
        world.sim.spawn(3, async move |actor, _| {
            actor.partitions.move_replica(group, from, to).await
        });
    }
    let violations = world.finish();
    assert_eq!(
        world.map(3).placement(group).unwrap().to_string(),
        "on 3, 4, 5"
    );
    violations
}

/// Host 4 receives no map updates while its replica is moved away and back. Then it receives only
/// the first of the two moves. The script needs Raft, whose learners receive entries only from the
/// leader.
pub(super) fn late_map() -> Violations {
    let mut world = World::filled(Raft, 13, ClusterSpec::quiet(4));
    let group = world.group_of("a");
    world.run_ok_on(4, async move |actor| {
        actor.partitions.move_replica(group, 3, 4).await
    });
    world.run_ok_on(1, async move |Actor { partitions, .. }| {
        partitions
            .context()
            .replica(group)
            .unwrap()
            .transfer_leadership(Some(NodeId(1)))
            .await?;
        Ok(partitions
            .context()
            .map_replica()
            .transfer_leadership(Some(NodeId(3)))
            .await?)
    });
    world.sim.sever(3, 4);
    world.run_ok_on(1, async move |actor| {
        actor.partitions.move_replica(group, 4, 3).await
    });
    let map_without_host_4 = world.map(1);
    world.sim.spawn(1, async move |actor, _| {
        actor.partitions.move_replica(group, 2, 4).await
    });
    world.sim.run_for(2 * SECOND);
    assert!(
        world.map(4).epoch() < map_without_host_4.epoch(),
        "{}",
        world.state()
    );
    world.on(4, async |actor| {
        actor
            .partitions
            .context()
            .latest
            .offer_as_own(map_without_host_4);
    });
    world.sim.run_for(SECOND);
    world.sim.heal();
    world.audit_logs_for(4, 5 * SECOND);
    world.finish()
}

#[test]
fn host_with_late_map_loses_no_vote() {
    assert_no_violation("Raft", late_map());
}

pub(super) fn learner_without_its_log(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 14, ClusterSpec::quiet(4));
    let group = world.group_of("a");
    let leader = world.leader_of(group);
    let replica = world
        .sim
        .app(leader)
        .unwrap()
        .partitions
        .context()
        .replica(group)
        .unwrap();
    world.sim.spawn(1, async move |actor, _| {
        actor.partitions.move_replica(group, 3, 4).await
    });
    assert!(world.sim.run_until(5 * SECOND, |_| {
        replica.status().membership.store(NodeId(4)).is_some()
    }));
    world.sim.isolate(4);
    world.on(4, async move |actor| actor.lose_log(group).await);
    world.sim.kill(4);
    drop(replica);
    world.finish()
}

pub(super) fn voter_without_its_log(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 17, ClusterSpec::quiet(3));
    let group = world.group_of("a");
    world.on(3, async move |actor| actor.lose_log(group).await);
    world.sim.kill(3);
    world.finish()
}

pub(super) fn split_under_load(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 15, ClusterSpec::busy(4));
    world.run_ok_on(4, async |actor| actor.partitions.split("i").await);
    world.finish()
}

pub(super) fn reverted_move(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 9, ClusterSpec::quiet(4));
    let group = world.group_of("a");
    world.sim.crash(4);
    world.sim.spawn(1, async move |actor, _| {
        actor.partitions.move_replica(group, 3, 4).await
    });
    world.sim.run_for(3 * SECOND);
    assert_eq!(
        world.map(2).placement(group).unwrap().to_string(),
        "on 1, 2, 4 (joining: 4) (leaving: 3)"
    );
    world.write_all(3);
    world.run_ok_on(2, async move |actor| {
        actor.partitions.move_replica(group, 4, 3).await
    });
    assert_eq!(
        world.map(2).placement(group).unwrap().to_string(),
        "on 1, 2, 3"
    );
    world.finish()
}

/// Replaces a dead host that was also a voter of the map. Afterwards the cluster tolerates the loss
/// of another host.
pub(super) fn dead_host(engine: TestEngine) -> Violations {
    let mut world = World::filled(
        engine,
        10,
        ClusterSpec {
            first_hosts: 3,
            slots: Some(3),
            ..ClusterSpec::quiet(4)
        },
    );
    world.sim.crash(1);
    world.sim.run_for(5 * SECOND);
    world.run_ok_on(2, async |Actor { partitions, .. }| {
        partitions.add_host(4, "").await?;
        partitions.drain(1).await?;
        partitions.run(&partitions.plan().await?).await?;
        partitions.remove_host(1).await
    });
    world.sim.crash(2);
    world.sim.run_for(5 * SECOND);
    world.write_all(4);
    world.finish()
}

#[test]
fn requests_without_map_quorum_and_stale_reads_without_leader_succeed() {
    let mut world = World::filled(Raft, 11, ClusterSpec::quiet(5));
    let group = world.group_of("a");
    for (from, to) in [(1, 4), (2, 5)] {
        world.run_ok_on(1, async move |actor| {
            actor.partitions.move_replica(group, from, to).await
        });
    }
    world.sim.run_for(SECOND);
    (1..=2).for_each(|host| world.sim.crash(host));
    world.sim.run_for(5 * SECOND);
    world.write_all(4);
    assert!(
        world
            .on(4, async |actor| actor.partitions.split("i").await)
            .is_err()
    );
    (3..=4).for_each(|host| world.sim.crash(host));
    world.sim.run_for(5 * SECOND);
    let stale = world.run_ok_on(5, async |actor| {
        actor.partitions.query_stale(Lookup::Last("a".into())).await
    });
    assert_eq!(stale.into_values().collect::<Vec<_>>(), [[16]]);
    let refused = world.on(5, async |actor| actor.read("a".into()).await);
    assert!(
        matches!(refused, Err(Error::Unavailable { .. })),
        "{refused:?}"
    );
    assert_no_violation("Raft", world.finish());
}

#[test]
fn command_across_seal_before_map_update_fails_as_apart() {
    let mut world = World::filled(Raft, 12, ClusterSpec::quiet(3));
    let leader = until_sealed(&mut world);
    for host in world.sim.nodes() {
        world.fault_state.replica_faults.set(
            host,
            GroupId::ZERO,
            ReplicaFault::Stalled,
            world.sim.now() + 20 * SECOND,
        );
    }
    let outcome = world.on(leader, async |actor| actor.write(keys(&["h", "i"])).await);
    assert_eq!(outcome, Err(Error::Apart));
    world.run_ok_on(leader, async |actor| {
        for keys in actor
            .partitions
            .group_by_partition(keys(&["h", "i"]), Key::as_ref)
            .await?
        {
            actor.write(keys).await?;
        }
        Ok(())
    });
    assert!(
        world
            .map(leader)
            .partition_of(b"i")
            .unwrap()
            .split
            .is_some()
    );
    assert_no_violation("Raft", world.finish());
}

#[test]
fn command_with_local_replica_sends_no_rpc() {
    let mut world = World::filled(Raft, 16, ClusterSpec::quiet(3));
    let group = world.group_of("a");
    let host = world.leader_of(group) % 3 + 1;
    let [routed, plain] = [true, false].map(|is_routed| {
        let before = world.sim.traffic().frames;
        world.run_ok_on(host, async move |Actor { partitions, .. }| {
            for value in 0..50 {
                let command = Append(keys(&["a"]), value);
                if is_routed {
                    partitions.propose(command).await?;
                } else {
                    let shard_command = command_bytes(&command)
                        .and_then(ShardCommand::decode)
                        .unwrap();
                    partitions
                        .context()
                        .replica(group)
                        .unwrap()
                        .typed::<Table>()
                        .propose(shard_command)
                        .await?;
                }
            }
            Ok(())
        });
        world.sim.traffic().frames - before
    });
    // An RPC and its response for each command would add 100 frames.
    assert!(routed < plain + 25, "{routed} frames instead of {plain}");
}

/// Number of disk operations among which the point of the power loss is chosen.
const SPLIT_OPERATIONS: u64 = 40;

/// Cuts the power during a split. The new group has its own log from its first vote on, and nothing
/// that the old group does may replace that log. Returns the world, the new group, and whether the
/// split was in progress when the old group's leader crashed.
fn power_fails_amid_a_split(engine: TestEngine, seed: u64) -> (World, GroupId, bool) {
    let mut world = World::filled(engine, seed, ClusterSpec::quiet(3));
    let stage = if seed.is_multiple_of(4) {
        Stage::Bootstrapping
    } else {
        Stage::Opening
    };
    let new_group = world.split_until(1, "i", stage);
    // Even seeds crash all hosts, odd seeds only the leader.
    let leader = world.leader_of(world.group_of("a"));
    for host in (1..=3).filter(|host| seed.is_multiple_of(2) || *host == leader) {
        world
            .sim
            .crash_amid_writes(host, seed * 7 % SPLIT_OPERATIONS);
    }
    let mut was_in_progress = true;
    world.sim.run_until(SECOND, |sim| {
        let Some(actor) = sim.app(leader) else {
            return true;
        };
        was_in_progress = actor.partitions.map().partitions().len() == 1;
        false
    });
    world.sim.run_for(SECOND);
    (world, new_group, was_in_progress)
}

/// Crashes all hosts after the new group has elected a leader, and before it has its keys.
pub(super) fn power_loss_after_first_votes(engine: TestEngine) -> Violations {
    let (mut world, _, was_in_progress) = power_fails_amid_a_split(engine, 6);
    assert!(was_in_progress);
    world.finish()
}

pub(super) fn power_fails_amid_splits(engines: &[TestEngine], seeds: Range<u64>) {
    let mut interrupted = 0;
    let mut voters = 0;
    for seed in seeds.clone() {
        for &engine in engines {
            let (mut world, new_group, was_in_progress) = power_fails_amid_a_split(engine, seed);
            assert_no_violation(format_args!("seed {seed}"), world.finish());
            assert_eq!(world.map(1).partitions().len(), 2, "seed {seed}");
            interrupted += usize::from(was_in_progress);
            voters += world
                .history()
                .voters_restarted
                .iter()
                .filter(|group| **group == new_group)
                .count();
        }
    }
    println!(
        "{interrupted} splits were interrupted, {voters} replicas of new groups were checked for their votes"
    );
    let runs = seeds.count() * engines.len();
    assert!(
        2 * interrupted >= runs,
        "the power has mostly failed too late"
    );
    assert!(
        2 * voters >= runs,
        "the power has mostly failed before the first vote"
    );
}

#[test]
fn split_power_loss_at_any_point_loses_nothing() {
    power_fails_amid_splits(&[Raft, MultiPaxos], super::seeds(0..3));
}

#[test]
#[ignore = "takes long"]
fn hundreds_of_partitions_bootstrap_and_rebalance() {
    let mut world = World::new(
        Raft,
        18,
        ClusterSpec {
            first_hosts: 3,
            slots: Some(200),
            ..ClusterSpec::quiet(4)
        },
    );
    world.run_ok_on(1, async |actor| actor.partitions.ready().await);
    world.write_all(1);
    world.run_ok_on(1, async |Actor { partitions, .. }| {
        partitions.add_host(4, "").await?;
        partitions.run(&partitions.plan().await?).await
    });
    assert_no_violation("Raft", world.finish());
    assert_eq!(world.sim.app(4).unwrap().host.groups().len(), 1 + 150);
}
