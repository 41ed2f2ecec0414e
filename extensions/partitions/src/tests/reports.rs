//! Tests of the report in the simulator: its content under faults, and its cost in an idle cluster.

use quorate_consensus_api::NodeId;
use quorate_testkit::hosts::{ReplicaFault, Simulation};

use super::actors::Actor;
use super::assert_no_violation;
use super::properties::REPORTS_FAULTS;
use super::scripted::{on_each_engine, on_engines_with_leader};
use super::table::{Append, STUCK, VALUE_BYTES};
use super::world::TestEngine::{MultiPaxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};
use crate::{GroupHealth, HostState, Map, PlannerConfig, ReplicaRole, Report};

on_each_engine! {
    report_shows_size_load_lag_and_work => busy_partition,
    report_without_map_quorum_shows_dead_hosts => dead_hosts,
}

on_engines_with_leader! {
    idle_cluster_stays_quiescent_under_reports_and_planner => idle,
}

fn busy_partition(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 40, ClusterSpec::quiet(4));
    let group = Map::FIRST_GROUP;
    let leader = world.leader_of(Map::FIRST_GROUP);
    let lagging = NodeId(leader % 3 + 1);
    // In Multi-Paxos, the match index includes the chosen entries in memory, so a stalled disk
    // causes no lag.
    let fault = if engine == Raft {
        ReplicaFault::Stalled
    } else {
        ReplicaFault::Deaf
    };
    // The load is from two hosts, for 21 seconds: 2 writes and 4 reads a second.
    for second in 0..21 {
        if second == 18 {
            world.fault_state.replica_faults.set(
                lagging,
                group,
                fault,
                world.sim.now() + 4 * SECOND,
            );
        }
        for host in [leader, leader % 3 + 1].map(|host| if second < 18 { host } else { leader }) {
            world.sim.spawn(host, async |actor, _| {
                actor.write(vec!["a".into()]).await?;
                actor.read("a".into()).await?;
                actor.read("b".into()).await
            });
        }
        world.sim.run_for(SECOND);
    }
    let report = world.report(4);
    let partition = &report.partitions[0];
    assert_eq!(
        (partition.bytes, partition.group.leader),
        (Some(58 * VALUE_BYTES), Some(NodeId(leader)))
    );
    assert_eq!(
        [
            partition.writes_per_second.round(),
            partition.reads_per_second.round()
        ]
        .map(|it| it.to_string()),
        ["2", "4"]
    );
    let lags = partition
        .group
        .replicas
        .iter()
        .map(|it| (it.host, it.lag_entries.unwrap()));
    assert!(
        lags.clone()
            .all(|(host, lag)| (lag > 0) == (host == lagging)),
        "{:?}",
        lags.collect::<Vec<_>>()
    );
    let hosts: Vec<_> = report
        .hosts
        .iter()
        .map(|host| (host.replicas, host.bytes / VALUE_BYTES))
        .collect();
    assert_eq!(
        (hosts, partition.work()),
        (vec![(1, 58), (1, 58), (1, 58), (0, 0)], None)
    );

    world.sim.crash(4);
    world.sim.spawn(1, async move |actor, _| {
        actor.partitions.move_replica(group, 3, 4).await
    });
    world.sim.run_for(3 * SECOND);
    let partition = world.report(2).partitions.remove(0);
    assert_eq!(
        (partition.work().unwrap(), partition.group.health),
        (
            "moves from host 3 to host 4".to_owned(),
            GroupHealth::Healthy
        )
    );
    world.finish()
}

/// The map is on hosts 1, 2, 3. The partitions are on 1, 2, 3, on 1, 4, 5, and on 2, 3, 4.
pub(super) fn dead_hosts(engine: TestEngine) -> Violations {
    use GroupHealth::{Healthy, NoQuorum, UnderReplicated};
    let mut world = World::filled(
        engine,
        41,
        ClusterSpec {
            slots: Some(3),
            ..ClusterSpec::quiet(5)
        },
    );
    world.sim.run_for(6 * SECOND);
    let expect = |world: &mut World, health: [GroupHealth; 4]| -> Report {
        let report = world.report(5);
        if !report.groups().map(|group| group.health).eq(health) {
            world
                .history()
                .record_violation(REPORTS_FAULTS, report.to_string());
        }
        world.sim.run_for(SECOND);
        report
    };
    assert!(
        expect(&mut world, [Healthy; 4])
            .groups()
            .all(|group| group.survives_without(NodeId(1)))
    );
    world.sim.crash(2);
    world.sim.run_for(5 * SECOND);
    let report = expect(
        &mut world,
        [UnderReplicated, UnderReplicated, Healthy, UnderReplicated],
    );
    assert!(
        report
            .groups()
            .map(|group| group.survives_without(NodeId(1)))
            .eq([false, false, true, true])
    );
    world.sim.crash(1);
    world.sim.run_for(5 * SECOND);
    let report = expect(
        &mut world,
        [NoQuorum, NoQuorum, UnderReplicated, UnderReplicated],
    );
    let dead = report
        .hosts
        .iter()
        .filter(|host| host.state == HostState::Unreachable);
    assert!(
        dead.map(|host| host.id.0).eq([1, 2]) && report.planner.is_none(),
        "{report}"
    );
    let lost = &report.partitions[0];
    assert!(
        lost.group.leader.is_none() && lost.bytes.is_some(),
        "{report}"
    );
    assert_eq!(lost.group.replicas[0].role, ReplicaRole::Unknown);
    world.finish()
}

/// Checks that no replica of a partition wakes in an idle cluster. Returns the bytes per second
/// that all hosts send together.
fn idle_traffic(
    engine: TestEngine,
    partitions: u32,
    planner: fn(PlannerConfig) -> PlannerConfig,
) -> u64 {
    let mut world = World::new(
        engine,
        42,
        ClusterSpec {
            slots: Some(partitions),
            planner,
            ..ClusterSpec::quiet(3)
        },
    );
    world.run_ok_on(1, async |actor| actor.partitions.ready().await);
    world.sim.run_for(30 * SECOND);
    let is_awake = |sim: &Simulation<Actor>| {
        sim.nodes()
            .into_iter()
            .any(|host| sim.app(host).unwrap().host.status().quiescent <= partitions as usize)
    };
    let before = world.sim.traffic().bytes;
    assert!(
        !world.sim.run_until(20 * SECOND, is_awake),
        "the planner has woken a group"
    );
    let bytes = world.sim.traffic().bytes - before;
    let report = world
        .sim
        .spawn(2, async |actor, _| actor.partitions.report().await);
    assert!(
        !world.sim.run_until(5 * SECOND, is_awake),
        "the report has woken a group"
    );
    let report = report.take().unwrap().unwrap();
    assert!(
        report
            .partitions
            .iter()
            .all(|it| it.group.health == GroupHealth::Healthy && it.bytes.is_some())
    );
    bytes / 20
}

#[test]
fn report_counts_stuck_locks_of_each_partition() {
    let mut world = World::new(Raft, 43, ClusterSpec::quiet(4));
    let report = world.run_ok_on(4, async |Actor { partitions, .. }| {
        partitions.propose(Append(vec![STUCK.into()], 1)).await?;
        partitions.split("m").await?;
        partitions.report().await
    });
    assert!(
        report
            .partitions
            .iter()
            .map(|partition| partition.stuck_locks)
            .eq([0, 1]),
        "{report}"
    );
}

fn all_enabled(config: PlannerConfig) -> PlannerConfig {
    config
        .balance_replicas(true)
        .split_ranges(true)
        .replace_after(Some(600 * SECOND))
}

fn idle(engine: TestEngine) -> Violations {
    idle_traffic(engine, 6, all_enabled);
    Violations::new()
}

#[test]
#[ignore = "takes long"]
fn idle_cluster_with_1000_partitions_sends_little() {
    let bytes = idle_traffic(Raft, 1000, all_enabled);
    println!("all hosts together send {bytes} bytes a second");
    assert!(bytes < 16_000);
}
