//! Scripted reproductions of incidents in other multi-group systems, with all checkers enabled.
//! The reports come from `TiKV`, `CockroachDB` and dragonboat.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate::engine::Engine;
use quorate::host::GroupId;
use quorate::runtime::Role;
use quorate::{NodeId, ReadLevel};
use quorate_consensus_api::{Frame, Generation, Lane, Transport};
use quorate_testkit::groups::{Cluster, Plan};
use quorate_testkit::hosts::NetworkFaults;
use quorate_tests::simulation::host_files::Files;
use quorate_tests::simulation::host_options;

pub(crate) const HEARTBEAT: Duration = Duration::from_millis(100);
/// The longest election timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// An upper bound on the latency of a write without faults: a few frames and one or two syncs.
pub(crate) const LATENCY_MAX: Duration = Duration::from_millis(30);

pub(crate) fn start<E: Engine>(plan: Plan) -> Cluster<E> {
    let options = host_options::of::<E>(&plan);
    Cluster::start(plan, Files::new, options)
}

/// Starts a cluster whose logs have large segments, so that the storage seldom requests a
/// compaction.
pub(crate) fn start_with_large_segments<E: Engine>(plan: Plan) -> Cluster<E> {
    let options = host_options::of::<E>(&plan);
    let groups = plan.groups.len() as u64;
    let large_segments = |seed| {
        let mut files = Files::new(seed);
        files.config = files.config.segment_bytes((groups << 12).max(1 << 20));
        files
    };
    Cluster::start(plan, large_segments, options)
}

/// Returns three hosts whose groups are all quiescent.
fn quiescent_cluster<E: Engine>(seed: u64, groups: u32) -> Cluster<E> {
    let mut cluster = start(Plan::quiet(seed, 3, groups));
    await_quiescence(&mut cluster, 3 * groups as usize);
    cluster
}

fn quiescent_replicas<E: Engine>(cluster: &Cluster<E>) -> usize {
    let replicas = cluster
        .groups()
        .into_iter()
        .flat_map(|group| cluster.replicas(group).into_values());
    replicas
        .filter(|replica| replica.quiescent.is_some())
        .count()
}

#[track_caller]
pub(crate) fn await_quiescence<E: Engine>(cluster: &mut Cluster<E>, replicas: usize) {
    let is_quiescent = cluster.run_until(5 * TIMEOUT, |cluster| {
        quiescent_replicas(cluster) == replicas
    });
    assert!(
        is_quiescent,
        "{} of {replicas} replicas are quiescent\n{}",
        quiescent_replicas(cluster),
        cluster.simulation.journal()
    );
}

/// Returns the highest generation of each group.
fn generations<E: Engine>(cluster: &Cluster<E>) -> BTreeMap<GroupId, Generation> {
    let newest = |group| {
        cluster
            .replicas(group)
            .values()
            .map(|replica| replica.generation)
            .max()
            .unwrap()
    };
    cluster
        .groups()
        .into_iter()
        .map(|group| (group, newest(group)))
        .collect()
}

fn roles<E: Engine>(cluster: &Cluster<E>, group: u32) -> (NodeId, [NodeId; 2]) {
    let leader = cluster.leader(group).unwrap();
    let followers: Vec<_> = cluster
        .members(group)
        .into_iter()
        .filter(|node| *node != leader)
        .collect();
    (leader, followers.try_into().unwrap())
}

#[track_caller]
fn write<E: Engine>(cluster: &mut Cluster<E>, node: NodeId, group: impl Into<GroupId>) -> Duration {
    let write = cluster.write(node, group);
    cluster.wait(write).unwrap().unwrap()
}

/// Runs for 1 second, and returns the frames and bytes that all hosts sent.
fn traffic<E: Engine>(cluster: &mut Cluster<E>) -> (u64, u64) {
    let before = cluster.simulation.traffic();
    cluster.run_for(Duration::from_secs(1));
    let after = cluster.simulation.traffic();
    (after.frames - before.frames, after.bytes - before.bytes)
}

fn quiescent_leader_gradually_partitioned_is_replaced_by_newest_log<E: Engine>() {
    for seed in 0..4 {
        let mut cluster = quiescent_cluster::<E>(seed, 2);
        let (leader, [behind, newest]) = roles(&cluster, 1);
        cluster.simulation.sever(leader, behind);
        write(&mut cluster, leader, 1);
        let is_quiescent = |cluster: &Cluster<E>| cluster.replicas(1)[&newest].quiescent.is_some();
        assert!(
            cluster.run_until(5 * TIMEOUT, is_quiescent),
            "{}",
            cluster.simulation.journal()
        );
        let committed = cluster.replicas(1)[&newest].commit;
        cluster.simulation.sever(leader, newest);
        // In Multi-Paxos either follower may be elected, because a new leader fetches the entries
        // that it lacks.
        let successors = if E::CAPABILITIES.holes {
            vec![newest, behind]
        } else {
            vec![newest]
        };
        let leads = |cluster: &Cluster<E>| {
            successors
                .iter()
                .any(|node| cluster.replicas(1)[node].role == Role::Leader)
        };
        assert!(
            cluster.run_until(2 * TIMEOUT, leads),
            "{}",
            cluster.simulation.journal()
        );
        write(&mut cluster, behind, 1);
        assert!(cluster.replicas(1)[&behind].commit > committed);
        cluster.finish();
    }
}

fn group_with_host_lacking_host_heartbeats_stays_active<E: Engine>() {
    let mut plan = Plan::quiet(2, 3, 6);
    plan.without_host_heartbeats = (1..=3).map(NodeId).collect();
    let mut cluster = start::<E>(plan);
    cluster.run_for(2 * TIMEOUT);
    for node in 1..=2 {
        cluster.restart_as(node, true);
        cluster.run_for(2 * TIMEOUT);
        let before = generations(&cluster);
        let is_disturbed = |cluster: &Cluster<E>| {
            let is_led = |group| {
                cluster
                    .replicas(group)
                    .values()
                    .all(|replica| replica.leader.is_some())
            };
            !cluster.groups().into_iter().all(is_led) || quiescent_replicas(cluster) > 0
        };
        assert!(
            !cluster.run_until(4 * TIMEOUT, is_disturbed),
            "{}",
            cluster.simulation.journal()
        );
        assert_eq!(generations(&cluster), before);
    }
    cluster.restart_as(3, true);
    cluster.run_for(HEARTBEAT);
    await_quiescence(&mut cluster, 18);
    cluster.finish();
}

/// Drops all frames on a link for a moment, once when the leader quiesces and once when it wakes.
fn lost_quiesce_or_wake_message_causes_no_election<E: Engine>() {
    let mut cluster = quiescent_cluster::<E>(3, 2);
    let before = generations(&cluster);
    let (leader, [follower, _]) = roles(&cluster, 1);
    let lose_for_a_moment = |cluster: &mut Cluster<E>| {
        cluster.run_for(HEARTBEAT);
        cluster
            .simulation
            .set_network_faults(NetworkFaults::RELIABLE);
        cluster.simulation.heal();
    };
    // Measures the time from a write until the group is quiescent.
    write(&mut cluster, leader, 1);
    let wrote = cluster.simulation.now();
    await_quiescence(&mut cluster, 6);
    let active_for = cluster.simulation.now().saturating_sub(wrote);
    for is_silent in [false, true] {
        let begin_to_lose = |cluster: &mut Cluster<E>| {
            if is_silent {
                cluster.simulation.set_network_faults(NetworkFaults {
                    lost_one_in: 1,
                    ..NetworkFaults::RELIABLE
                });
            } else {
                cluster.simulation.cut(leader, follower);
            }
        };
        write(&mut cluster, leader, 1);
        cluster.run_for(active_for.saturating_sub(2 * HEARTBEAT));
        begin_to_lose(&mut cluster);
        assert!(cluster.run_until(4 * HEARTBEAT, |cluster| {
            cluster.replicas(1)[&leader].quiescent.is_some()
        }));
        lose_for_a_moment(&mut cluster);
        assert!(
            cluster.replicas(1)[&follower].quiescent.is_none(),
            "the quiesce message was not lost"
        );
        await_quiescence(&mut cluster, 6);

        begin_to_lose(&mut cluster);
        let wake_write = cluster.write(leader, 1);
        cluster.run_for(LATENCY_MAX);
        assert!(
            cluster.replicas(1)[&follower].quiescent.is_some(),
            "the wake message was not lost"
        );
        lose_for_a_moment(&mut cluster);
        cluster.wait(wake_write).unwrap().unwrap();
        await_quiescence(&mut cluster, 6);
        cluster.run_for(2 * TIMEOUT);
        assert_eq!(
            generations(&cluster),
            before,
            "{}",
            cluster.simulation.journal()
        );
    }
    cluster.finish();
}

fn groups_with_dead_host_quiesce<E: Engine>() {
    let mut cluster = quiescent_cluster::<E>(4, 12);
    let (_, idle_bytes) = traffic(&mut cluster);
    cluster.simulation.crash(3);
    cluster.run_for(2 * TIMEOUT);
    for group in 1..=12 {
        write(&mut cluster, NodeId(1), group);
    }
    await_quiescence(&mut cluster, 24);
    assert!(!cluster.run_until(3 * TIMEOUT, |cluster| quiescent_replicas(cluster) < 24));
    assert!(traffic(&mut cluster).1 <= idle_bytes);
    // Node 3 has missed a write in each group, and must catch up without any client request.
    cluster.simulation.start(3);
    await_quiescence(&mut cluster, 36);
    assert!(
        (1..=12).all(|group| cluster.replicas(group)[&NodeId(3)].commit
            == cluster.replicas(group)[&NodeId(1)].commit)
    );
    cluster.finish();
}

/// The stopped replica lags, while its host keeps sending host heartbeats.
fn group_with_stopped_replica_quiesces<E: Engine>() {
    let mut cluster = quiescent_cluster::<E>(11, 2);
    let (leader, [absent, _]) = roles(&cluster, 1);
    cluster.stop(absent, 1, 10 * TIMEOUT, true);
    cluster.run_for(HEARTBEAT);
    write(&mut cluster, leader, 1);
    await_quiescence(&mut cluster, 5);
    assert!(!cluster.run_until(2 * TIMEOUT, |cluster| quiescent_replicas(cluster) < 5));
    // The replica must catch up without a client request, before it would start an election.
    cluster.hold(absent, 1, Duration::ZERO);
    let commit = cluster.replicas(1)[&leader].commit;
    let has_caught_up = |cluster: &Cluster<E>| {
        cluster
            .replicas(1)
            .get(&absent)
            .is_some_and(|it| it.commit == commit)
    };
    assert!(
        cluster.run_until(5 * HEARTBEAT, has_caught_up),
        "{}",
        cluster.simulation.journal()
    );
    cluster.finish();
}

fn busy_groups_during_mass_wake_keep_leader_and_latency<E: Engine>() {
    let mut cluster = quiescent_cluster::<E>(5, 60);
    let busy: Vec<u32> = (1..=60)
        .filter(|group| cluster.leader(*group) != Some(NodeId(3)))
        .take(2)
        .collect();
    let before = generations(&cluster);
    let write_to_busy_groups = |cluster: &mut Cluster<E>, duration| {
        let end = cluster.simulation.now() + duration;
        while cluster.simulation.now() < end {
            for group in &busy {
                let took = write(cluster, cluster.leader(*group).unwrap(), *group);
                assert!(
                    took < LATENCY_MAX,
                    "{took:?}\n{}",
                    cluster.simulation.journal()
                );
                cluster.run_for(HEARTBEAT);
            }
        }
    };
    // Wakes the groups first by a read on each group, then by the crash of a host that leads a
    // third of them.
    let reads: Vec<_> = (1..=60)
        .map(|group| cluster.read(2, group, ReadLevel::Linearizable))
        .collect();
    write_to_busy_groups(&mut cluster, TIMEOUT / 2);
    assert!(reads.iter().all(|read| read.take() == Some(Ok(()))));
    assert_eq!(generations(&cluster), before);
    cluster.simulation.crash(3);
    write_to_busy_groups(&mut cluster, 2 * TIMEOUT);
    let after = generations(&cluster);
    assert!(
        before
            .iter()
            .all(|(group, at)| (after[group] == *at) == (at.node != NodeId(3))),
        "{before:?}\n{after:?}"
    );
}

/// Restarts one host, and then all hosts.
fn check_restarts<E: Engine>(groups: u32) {
    let mut plan = Plan::quiet(6, 3, groups);
    let replicas = 3 * groups as usize;
    plan.poll_interval = TIMEOUT / 4;
    let mut cluster = start_with_large_segments::<E>(plan);
    await_quiescence(&mut cluster, replicas);
    let (frames, bytes) = traffic(&mut cluster);
    assert!(
        frames <= 66 && bytes <= 66 * 40,
        "idle hosts send {frames} frames and {bytes} bytes a second"
    );
    for node in (1..=3).map(NodeId) {
        let led = (1..=groups)
            .filter(|group| cluster.leader(*group) == Some(node))
            .count();
        assert!(
            led >= groups as usize / 4,
            "node {node} leads {led} of {groups} groups"
        );
    }
    let heartbeat_bytes = heartbeat_bytes::<E>();
    restart(&mut cluster, &[3], heartbeat_bytes);
    restart(&mut cluster, &[1, 2, 3], heartbeat_bytes);
}

/// Returns the bytes per second that an idle group sends if it does not quiesce.
fn heartbeat_bytes<E: Engine>() -> usize {
    let mut plan = Plan::quiet(6, 3, 1);
    plan.without_host_heartbeats = (1..=3).map(NodeId).collect();
    let mut cluster = start::<E>(plan);
    cluster.run_for(2 * TIMEOUT);
    traffic(&mut cluster).1 as usize
}

/// Restarts `hosts`, and checks the cost. Only the groups that these hosts lead may wake, with
/// about one election each. Their traffic must stay below that of their heartbeats in two election
/// timeouts, plus the checks for a rollback between each two members. Each other group may cost one
/// record in the full resync.
fn restart<E: Engine>(cluster: &mut Cluster<E>, hosts: &[u64], heartbeat_bytes: usize) {
    let before = generations(cluster);
    let sent = cluster.simulation.traffic();
    let began = cluster.simulation.now();
    let (leaderless, unaffected): (Vec<_>, Vec<_>) = before
        .iter()
        .partition(|(_, at)| hosts.contains(&at.node.0));
    hosts
        .iter()
        .for_each(|node| cluster.simulation.crash(*node));
    hosts
        .iter()
        .for_each(|node| cluster.simulation.start(*node));
    let mut led_after = None;
    let is_quiescent = cluster.run_until(10 * TIMEOUT, |cluster| {
        let woken = unaffected
            .iter()
            .filter(|(group, at)| cluster.replicas(**group)[&at.node].quiescent != Some(**at));
        assert_eq!(
            woken.count(),
            0,
            "leaders on hosts that did not restart have woken\n{}",
            cluster.simulation.journal()
        );
        if leaderless
            .iter()
            .all(|(group, _)| cluster.leader(**group).is_some())
        {
            led_after.get_or_insert(cluster.simulation.now().saturating_sub(began));
        }
        quiescent_replicas(cluster) == 3 * before.len()
    });
    assert!(is_quiescent, "{}", cluster.simulation.journal());
    let after = generations(cluster);
    let bytes = cluster.simulation.traffic().bytes - sent.bytes;
    let elections = before
        .iter()
        .map(|(group, at)| after[group].round - at.round)
        .sum::<u64>() as usize;
    let groups = before.len();
    let leaderless = leaderless.len();
    println!(
        "{groups} groups, {hosts:?} restart: led after {led_after:?}, {elections} elections, {bytes} bytes; heartbeats: {heartbeat_bytes}"
    );
    assert!(
        elections <= leaderless + leaderless / 4,
        "{elections} elections for {leaderless} groups"
    );
    // In each direction: the seen state, and the queries and responses for checksums.
    let check_bytes = 6 * 500;
    assert!(
        bytes as usize <= 200 * groups + (4 * heartbeat_bytes + check_bytes) * leaderless,
        "{bytes} bytes for {leaderless} of {groups} groups"
    );
}

fn restart_with_many_groups_causes_no_election_storm<E: Engine>() {
    check_restarts::<E>(90);
}

fn replica_with_lost_log_is_refused_until_replaced<E: Engine>() {
    let mut cluster = quiescent_cluster::<E>(8, 3);
    let (leader, [victim, _]) = roles(&cluster, 2);
    (1..=3).for_each(|group| _ = write(&mut cluster, victim, group));
    cluster.run_for(HEARTBEAT);
    await_quiescence(&mut cluster, 9);
    let known = cluster
        .status(leader, 2)
        .unwrap()
        .membership
        .store(victim)
        .unwrap();
    cluster.lose(victim, 2);
    let is_refused = |cluster: &Cluster<E>| {
        let refusals = cluster
            .status(victim, 2)
            .map_or_default(|status| status.refused_stores);
        refusals
            .iter()
            .any(|it| it.node == victim && it.known == known && it.found != known)
    };
    assert!(cluster.run_until(TIMEOUT, is_refused));
    let refused = cluster.write(victim, 2);
    assert!(
        !cluster
            .wait(refused)
            .unwrap()
            .unwrap_err()
            .may_have_happened()
    );
    for (node, group) in [(victim, 1), (leader, 2), (victim, 3)] {
        assert!(write(&mut cluster, node, group) < LATENCY_MAX);
    }
    assert!(cluster.replace(2, victim, victim));
    assert!(
        cluster.run_until(5 * TIMEOUT, |cluster| !cluster.is_replacing(2)),
        "{}",
        cluster.simulation.journal()
    );
    // The replaced member's vote must count again.
    cluster.simulation.crash(
        roles(&cluster, 2)
            .1
            .into_iter()
            .find(|node| *node != victim)
            .unwrap(),
    );
    write(&mut cluster, victim, 2);
    assert_eq!(cluster.simulation.process(victim).unwrap().incarnation(), 1);
    cluster.finish();
}

/// Responses to the leader's host heartbeats queue up during the pause, and look recent afterwards.
fn quiescent_leader_after_pause_has_no_lease<E: Engine>() {
    let mut cluster = quiescent_cluster::<E>(9, 1);
    let (leader, [follower, _]) = roles(&cluster, 1);
    cluster.simulation.pause(leader);
    cluster.run_for(HEARTBEAT * 3);
    // The leader must not learn of its successor from the queued frames.
    cluster.simulation.isolate(leader);
    cluster.run_for(2 * TIMEOUT);
    write(&mut cluster, follower, 1);
    let read = cluster.read(leader, 1, ReadLevel::Lease);
    cluster.simulation.resume(leader);
    assert!(cluster.wait(read).unwrap().is_err());
    cluster.finish();
}

/// One group's log stalls on every host, and a channel without a reader is flooded beyond its
/// limit.
fn stalled_group_delays_no_other_group<E: Engine>() {
    const UNREAD_CHANNEL: u32 = u32::MAX - 1;
    let mut cluster = quiescent_cluster::<E>(10, 2);
    let before = generations(&cluster)[&GroupId(2)];
    (1..=3).for_each(|node| cluster.stall(node, 1, 3 * TIMEOUT));
    let stuck: Vec<_> = (1..=3).map(|node| cluster.write(node, 1)).collect();
    let (leader, [sender, _]) = roles(&cluster, 2);
    let _unread = cluster
        .simulation
        .app(leader)
        .unwrap()
        .host()
        .channel(UNREAD_CHANNEL)
        .unwrap();
    let flood = cluster
        .simulation
        .spawn(sender, move |service, process| async move {
            let mut channel = service.host().channel(UNREAD_CHANNEL).unwrap();
            let body = Bytes::from(vec![0; 1 << 20]);
            for _ in 0..200 {
                channel
                    .send(
                        leader,
                        Lane::Data,
                        Frame {
                            head: Bytes::new(),
                            body: body.clone(),
                        },
                    )
                    .unwrap();
                process.sleep(Duration::from_millis(10)).await;
            }
        });
    while !flood.is_over() {
        assert!(write(&mut cluster, sender, 2) < LATENCY_MAX);
    }
    assert!(stuck.iter().all(|write| !write.is_over()));
    assert_eq!(generations(&cluster)[&GroupId(2)], before);
    cluster.finish();
}

with_leaders! {
    quiescent_leader_gradually_partitioned_is_replaced_by_newest_log,
    group_with_host_lacking_host_heartbeats_stays_active,
    lost_quiesce_or_wake_message_causes_no_election,
    groups_with_dead_host_quiesce,
    group_with_stopped_replica_quiesces,
    busy_groups_during_mass_wake_keep_leader_and_latency,
    restart_with_many_groups_causes_no_election_storm,
    replica_with_lost_log_is_refused_until_replaced,
    quiescent_leader_after_pause_has_no_lease,
    stalled_group_delays_no_other_group,
}

#[cfg(feature = "raft")]
#[test]
#[ignore = "takes long"]
fn restart_with_10_000_groups_causes_no_election_storm() {
    check_restarts::<quorate::Raft>(10_000);
}

/// Shows that `Property::Deadlines` can fail. No seeded bug leaves a request without a response and
/// does not also keep its replica busy. The test uses requests that wait for the request budget
/// instead: their timeout has not started yet.
#[cfg(feature = "raft")]
#[test]
#[should_panic(expected = "every request is answered")]
fn late_response_violates_deadlines() {
    let mut plan = Plan::quiet(12, 3, 1);
    plan.config = plan.config.request_bytes_max(32).command_bytes_max(32);
    let mut cluster = start::<quorate::Raft>(plan);
    cluster.simulation.isolate(1);
    cluster.run_for(HEARTBEAT);
    (0..40).for_each(|_| _ = cluster.write(1, 1));
    cluster.run_for(4 * TIMEOUT);
}
