//! Scripted reproductions of incidents in other multi-group systems, with all checkers enabled. `docs/dev/incidents.md` lists the reports.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use consensus_api::{Frame, Generation, Lane, Transport};
use quorate::{Engine, GroupId, NodeId, ReadLevel, Role};
use testkit::groups::{Cluster, Plan};
use testkit::hosts::Weather;

use crate::files::Files;
use crate::options;

pub(crate) const HEARTBEAT: Duration = Duration::from_millis(100);
/// The longest election timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(2);
/// An upper bound on the latency of a write without faults: a few frames and 1 or 2 syncs.
pub(crate) const QUICK: Duration = Duration::from_millis(30);

pub(crate) fn start<E: Engine>(plan: Plan) -> Cluster<E> {
    let options = options::of::<E>(&plan);
    Cluster::start(plan, Files::new, options)
}

/// Starts a cluster whose logs have large segments, so that the storage seldom requests a compaction.
pub(crate) fn start_roomy<E: Engine>(plan: Plan) -> Cluster<E> {
    let (options, groups) = (options::of::<E>(&plan), plan.groups.len() as u64);
    let roomy = |seed| {
        let mut files = Files::new(seed);
        files.config = files.config.segment_bytes((groups << 12).max(1 << 20));
        files
    };
    Cluster::start(plan, roomy, options)
}

/// Returns 3 hosts whose groups are all quiescent.
fn resting<E: Engine>(seed: u64, groups: u32) -> Cluster<E> {
    let mut cluster = start(Plan::quiet(seed, 3, groups));
    await_rest(&mut cluster, 3 * groups as usize);
    cluster
}

fn resting_replicas<E: Engine>(cluster: &Cluster<E>) -> usize {
    let replicas = cluster.groups().into_iter().flat_map(|group| cluster.replicas(group).into_values());
    replicas.filter(|replica| replica.resting.is_some()).count()
}

#[track_caller]
pub(crate) fn await_rest<E: Engine>(cluster: &mut Cluster<E>, replicas: usize) {
    let rests = cluster.run_until(5 * TIMEOUT, |cluster| resting_replicas(cluster) == replicas);
    assert!(rests, "{} of {replicas} rest\n{}", resting_replicas(cluster), cluster.simulation.journal());
}

/// Returns the highest generation of each group.
fn generations<E: Engine>(cluster: &Cluster<E>) -> BTreeMap<GroupId, Generation> {
    let newest = |group| cluster.replicas(group).values().map(|replica| replica.generation).max().unwrap();
    cluster.groups().into_iter().map(|group| (group, newest(group))).collect()
}

fn roles<E: Engine>(cluster: &Cluster<E>, group: u32) -> (NodeId, [NodeId; 2]) {
    let leader = cluster.leader(group).unwrap();
    let followers: Vec<_> = cluster.members(group).into_iter().filter(|node| *node != leader).collect();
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

fn a_resting_leader_that_is_cut_off_bit_by_bit_is_succeeded_by_the_newest_log<E: Engine>() {
    for seed in 0..4 {
        let mut cluster = resting::<E>(seed, 2);
        let (leader, [behind, newest]) = roles(&cluster, 1);
        cluster.simulation.sever(leader, behind);
        write(&mut cluster, leader, 1);
        let rests = |cluster: &Cluster<E>| cluster.replicas(1)[&newest].resting.is_some();
        assert!(cluster.run_until(5 * TIMEOUT, rests), "{}", cluster.simulation.journal());
        let committed = cluster.replicas(1)[&newest].commit;
        cluster.simulation.sever(leader, newest);
        // In Multi-Paxos either follower may be elected, because a new leader fetches the entries that it lacks.
        let successors = if E::CAPABILITIES.holes { vec![newest, behind] } else { vec![newest] };
        let leads = |cluster: &Cluster<E>| {
            successors.iter().any(|node| cluster.replicas(1)[node].role == Role::Leader)
        };
        assert!(cluster.run_until(2 * TIMEOUT, leads), "{}", cluster.simulation.journal());
        write(&mut cluster, behind, 1);
        assert!(cluster.replicas(1)[&behind].commit > committed);
        cluster.finish();
    }
}

fn no_group_rests_towards_a_host_that_knows_no_pulses<E: Engine>() {
    let mut plan = Plan::quiet(2, 3, 6);
    plan.restless = (1..=3).map(NodeId).collect();
    let mut cluster = start::<E>(plan);
    cluster.run_for(2 * TIMEOUT);
    for node in 1..=2 {
        cluster.restart_as(node, true);
        cluster.run_for(2 * TIMEOUT);
        let before = generations(&cluster);
        let slips = |cluster: &Cluster<E>| {
            let is_led = |group| cluster.replicas(group).values().all(|replica| replica.leader.is_some());
            !cluster.groups().into_iter().all(is_led) || resting_replicas(cluster) > 0
        };
        assert!(!cluster.run_until(4 * TIMEOUT, slips), "{}", cluster.simulation.journal());
        assert_eq!(generations(&cluster), before);
    }
    cluster.restart_as(3, true);
    cluster.run_for(HEARTBEAT);
    await_rest(&mut cluster, 18);
    cluster.finish();
}

/// Drops all frames on a link for a moment, once when the leader quiesces and once when it wakes.
fn a_lost_rest_or_waking_causes_no_election<E: Engine>() {
    let mut cluster = resting::<E>(3, 2);
    let (before, (leader, [follower, _])) = (generations(&cluster), roles(&cluster, 1));
    let lose_for_a_moment = |cluster: &mut Cluster<E>| {
        cluster.run_for(HEARTBEAT);
        cluster.simulation.set_weather(Weather::FAIR);
        cluster.simulation.heal();
    };
    // Measures the time from a write until the group is quiescent.
    write(&mut cluster, leader, 1);
    let wrote = cluster.simulation.now();
    await_rest(&mut cluster, 6);
    let awake = cluster.simulation.now().saturating_sub(wrote);
    for is_silent in [false, true] {
        let begin_to_lose = |cluster: &mut Cluster<E>| {
            if is_silent {
                cluster.simulation.set_weather(Weather { lost_one_in: 1, ..Weather::FAIR });
            } else {
                cluster.simulation.cut(leader, follower);
            }
        };
        write(&mut cluster, leader, 1);
        cluster.run_for(awake.saturating_sub(2 * HEARTBEAT));
        begin_to_lose(&mut cluster);
        assert!(cluster.run_until(4 * HEARTBEAT, |cluster| cluster.replicas(1)[&leader].resting.is_some()));
        lose_for_a_moment(&mut cluster);
        assert!(cluster.replicas(1)[&follower].resting.is_none(), "the signal was not lost");
        await_rest(&mut cluster, 6);

        begin_to_lose(&mut cluster);
        let waking = cluster.write(leader, 1);
        cluster.run_for(QUICK);
        assert!(cluster.replicas(1)[&follower].resting.is_some(), "the waking was not lost");
        lose_for_a_moment(&mut cluster);
        cluster.wait(waking).unwrap().unwrap();
        await_rest(&mut cluster, 6);
        cluster.run_for(2 * TIMEOUT);
        assert_eq!(generations(&cluster), before, "{}", cluster.simulation.journal());
    }
    cluster.finish();
}

fn a_dead_host_keeps_no_group_awake<E: Engine>() {
    let mut cluster = resting::<E>(4, 12);
    let (_, idle_bytes) = traffic(&mut cluster);
    cluster.simulation.crash(3);
    cluster.run_for(2 * TIMEOUT);
    for group in 1..=12 {
        write(&mut cluster, NodeId(1), group);
    }
    await_rest(&mut cluster, 24);
    assert!(!cluster.run_until(3 * TIMEOUT, |cluster| resting_replicas(cluster) < 24));
    assert!(traffic(&mut cluster).1 <= idle_bytes);
    // Node 3 has missed a write in each group, and must catch up without any client request.
    cluster.simulation.start(3);
    await_rest(&mut cluster, 36);
    assert!((1..=12).all(
        |group| cluster.replicas(group)[&NodeId(3)].commit == cluster.replicas(group)[&NodeId(1)].commit
    ));
    cluster.finish();
}

/// The stopped replica lags, while its host keeps sending host heartbeats.
fn a_replica_that_does_not_run_keeps_no_group_awake<E: Engine>() {
    let mut cluster = resting::<E>(11, 2);
    let (leader, [absent, _]) = roles(&cluster, 1);
    cluster.stop(absent, 1, 10 * TIMEOUT, true);
    cluster.run_for(HEARTBEAT);
    write(&mut cluster, leader, 1);
    await_rest(&mut cluster, 5);
    assert!(!cluster.run_until(2 * TIMEOUT, |cluster| resting_replicas(cluster) < 5));
    // The replica must catch up without a client request, before it would start an election.
    cluster.hold(absent, 1, Duration::ZERO);
    let commit = cluster.replicas(1)[&leader].commit;
    let has_caught_up =
        |cluster: &Cluster<E>| cluster.replicas(1).get(&absent).is_some_and(|it| it.commit == commit);
    assert!(cluster.run_until(5 * HEARTBEAT, has_caught_up), "{}", cluster.simulation.journal());
    cluster.finish();
}

fn when_all_groups_wake_those_with_work_keep_their_leaders_and_their_latency<E: Engine>() {
    let mut cluster = resting::<E>(5, 60);
    let busy: Vec<u32> = (1..=60).filter(|group| cluster.leader(*group) != Some(NodeId(3))).take(2).collect();
    let before = generations(&cluster);
    let work = |cluster: &mut Cluster<E>, duration| {
        let end = cluster.simulation.now() + duration;
        while cluster.simulation.now() < end {
            for group in &busy {
                let took = write(cluster, cluster.leader(*group).unwrap(), *group);
                assert!(took < QUICK, "{took:?}\n{}", cluster.simulation.journal());
                cluster.run_for(HEARTBEAT);
            }
        }
    };
    // Wakes the groups first by a read on each group, then by the crash of a host that leads a third of them.
    let reads: Vec<_> = (1..=60).map(|group| cluster.read(2, group, ReadLevel::Linearizable)).collect();
    work(&mut cluster, TIMEOUT / 2);
    assert!(reads.iter().all(|read| read.take() == Some(Ok(()))));
    assert_eq!(generations(&cluster), before);
    cluster.simulation.crash(3);
    work(&mut cluster, 2 * TIMEOUT);
    let after = generations(&cluster);
    assert!(
        before.iter().all(|(group, at)| (after[group] == *at) == (at.node != NodeId(3))),
        "{before:?}\n{after:?}"
    );
}

/// Restarts one host, and then all hosts.
fn restart_without_a_storm<E: Engine>(groups: u32) {
    let (mut plan, replicas) = (Plan::quiet(6, 3, groups), 3 * groups as usize);
    plan.look_every = TIMEOUT / 4;
    let mut cluster = start_roomy::<E>(plan);
    await_rest(&mut cluster, replicas);
    let (frames, bytes) = traffic(&mut cluster);
    assert!(frames <= 66 && bytes <= 66 * 40, "idle hosts send {frames} frames and {bytes} bytes a second");
    for node in (1..=3).map(NodeId) {
        let led = (1..=groups).filter(|group| cluster.leader(*group) == Some(node)).count();
        assert!(led >= groups as usize / 4, "node {node} leads {led} of {groups} groups");
    }
    let heartbeat_bytes = heartbeat_bytes::<E>();
    restart(&mut cluster, &[3], heartbeat_bytes);
    restart(&mut cluster, &[1, 2, 3], heartbeat_bytes);
}

/// Returns the bytes per second that an idle group sends if it does not quiesce.
fn heartbeat_bytes<E: Engine>() -> usize {
    let mut plan = Plan::quiet(6, 3, 1);
    plan.restless = (1..=3).map(NodeId).collect();
    let mut cluster = start::<E>(plan);
    cluster.run_for(2 * TIMEOUT);
    traffic(&mut cluster).1 as usize
}

/// Restarts `hosts`, and checks the cost. Only the groups that these hosts lead may wake, with about 1 election each. Their traffic must stay
/// below that of their heartbeats in 2 election timeouts. Each other group may cost one record in the full resync.
fn restart<E: Engine>(cluster: &mut Cluster<E>, hosts: &[u64], heartbeat_bytes: usize) {
    let (before, sent, began) =
        (generations(cluster), cluster.simulation.traffic(), cluster.simulation.now());
    let (orphans, spared): (Vec<_>, Vec<_>) = before.iter().partition(|(_, at)| hosts.contains(&at.node.0));
    hosts.iter().for_each(|node| cluster.simulation.crash(*node));
    hosts.iter().for_each(|node| cluster.simulation.start(*node));
    let mut led_after = None;
    let rests = cluster.run_until(10 * TIMEOUT, |cluster| {
        let woken =
            spared.iter().filter(|(group, at)| cluster.replicas(**group)[&at.node].resting != Some(**at));
        assert_eq!(woken.count(), 0, "leaders that lived are awake\n{}", cluster.simulation.journal());
        if orphans.iter().all(|(group, _)| cluster.leader(**group).is_some()) {
            led_after.get_or_insert(cluster.simulation.now().saturating_sub(began));
        }
        resting_replicas(cluster) == 3 * before.len()
    });
    assert!(rests, "{}", cluster.simulation.journal());
    let (after, bytes) = (generations(cluster), cluster.simulation.traffic().bytes - sent.bytes);
    let elections = before.iter().map(|(group, at)| after[group].round - at.round).sum::<u64>() as usize;
    let (groups, orphans) = (before.len(), orphans.len());
    println!(
        "{groups} groups, {hosts:?} restart: led after {led_after:?}, {elections} elections, {bytes} bytes; heartbeats: {heartbeat_bytes}"
    );
    assert!(elections <= orphans + orphans / 4, "{elections} elections for {orphans} groups");
    assert!(
        bytes as usize <= 200 * groups + 4 * heartbeat_bytes * orphans,
        "{bytes} bytes for {orphans} of {groups} groups"
    );
}

fn hosts_with_many_groups_restart_without_a_storm<E: Engine>() {
    restart_without_a_storm::<E>(90);
}

fn a_replica_whose_log_is_lost_is_refused_by_name_and_let_in_again<E: Engine>() {
    let mut cluster = resting::<E>(8, 3);
    let (leader, [victim, _]) = roles(&cluster, 2);
    (1..=3).for_each(|group| _ = write(&mut cluster, victim, group));
    cluster.run_for(HEARTBEAT);
    await_rest(&mut cluster, 9);
    let known = cluster.status(leader, 2).unwrap().membership.store(victim).unwrap();
    cluster.lose(victim, 2);
    let is_refused = |cluster: &Cluster<E>| {
        let refusals = cluster.status(victim, 2).map(|status| status.refused_stores).unwrap_or_default();
        refusals.iter().any(|it| it.node == victim && it.known == known && it.found != known)
    };
    assert!(cluster.run_until(TIMEOUT, is_refused));
    let refused = cluster.write(victim, 2);
    assert!(!cluster.wait(refused).unwrap().unwrap_err().may_have_happened());
    for (node, group) in [(victim, 1), (leader, 2), (victim, 3)] {
        assert!(write(&mut cluster, node, group) < QUICK);
    }
    assert!(cluster.replace(2, victim, victim));
    assert!(
        cluster.run_until(5 * TIMEOUT, |cluster| !cluster.is_replacing(2)),
        "{}",
        cluster.simulation.journal()
    );
    // The replaced member's vote must count again.
    cluster.simulation.crash(roles(&cluster, 2).1.into_iter().find(|node| *node != victim).unwrap());
    write(&mut cluster, victim, 2);
    assert_eq!(cluster.simulation.process(victim).unwrap().life(), 1);
    cluster.finish();
}

/// Responses to the leader's host heartbeats queue up during the pause, and look recent afterwards.
fn a_leader_that_stood_still_while_it_rested_has_no_lease<E: Engine>() {
    let mut cluster = resting::<E>(9, 1);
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

/// One group's log stalls on every host, and a channel without a reader is flooded beyond its limit.
fn a_group_that_takes_nothing_delays_no_other<E: Engine>() {
    const DEAF: u32 = u32::MAX - 1;
    let mut cluster = resting::<E>(10, 2);
    let before = generations(&cluster)[&GroupId(2)];
    (1..=3).for_each(|node| cluster.stall(node, 1, 3 * TIMEOUT));
    let stuck: Vec<_> = (1..=3).map(|node| cluster.write(node, 1)).collect();
    let (leader, [sender, _]) = roles(&cluster, 2);
    let _deaf = cluster.simulation.app(leader).unwrap().host().channel(DEAF).unwrap();
    let flood = cluster.simulation.spawn(sender, move |service, process| async move {
        let (mut channel, body) = (service.host().channel(DEAF).unwrap(), Bytes::from(vec![0; 1 << 20]));
        for _ in 0..200 {
            channel.send(leader, Lane::Data, Frame { head: Bytes::new(), body: body.clone() }).unwrap();
            process.sleep(Duration::from_millis(10)).await;
        }
    });
    while !flood.is_over() {
        assert!(write(&mut cluster, sender, 2) < QUICK);
    }
    assert!(stuck.iter().all(|write| !write.is_over()));
    assert_eq!(generations(&cluster)[&GroupId(2)], before);
    cluster.finish();
}

with_leaders! {
    a_resting_leader_that_is_cut_off_bit_by_bit_is_succeeded_by_the_newest_log,
    no_group_rests_towards_a_host_that_knows_no_pulses,
    a_lost_rest_or_waking_causes_no_election,
    a_dead_host_keeps_no_group_awake,
    a_replica_that_does_not_run_keeps_no_group_awake,
    when_all_groups_wake_those_with_work_keep_their_leaders_and_their_latency,
    hosts_with_many_groups_restart_without_a_storm,
    a_replica_whose_log_is_lost_is_refused_by_name_and_let_in_again,
    a_leader_that_stood_still_while_it_rested_has_no_lease,
    a_group_that_takes_nothing_delays_no_other,
}

#[cfg(feature = "raft")]
#[test]
#[ignore = "takes long"]
fn hosts_with_10_000_groups_restart_without_a_storm() {
    restart_without_a_storm::<quorate::Raft>(10_000);
}

/// Shows that `Property::Deadlines` can fail. No seeded bug leaves a request without a response and does not also keep its replica busy.
/// The test uses requests that wait for the request budget instead: their timeout has not started yet.
#[cfg(feature = "raft")]
#[test]
#[should_panic(expected = "every request is answered")]
fn a_request_that_is_answered_late_is_complained_about() {
    let mut plan = Plan::quiet(12, 3, 1);
    plan.config = plan.config.request_bytes_max(32).command_bytes_max(32);
    let mut cluster = start::<quorate::Raft>(plan);
    cluster.simulation.isolate(1);
    cluster.run_for(HEARTBEAT);
    (0..40).for_each(|_| _ = cluster.write(1, 1));
    cluster.run_for(4 * TIMEOUT);
}
