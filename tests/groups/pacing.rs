//! A group that writes much, beside one that writes little.

use std::time::Duration;

use quorate::{Engine, HostConfig, NodeConfig, NodeId};
use testkit::groups::{Cluster, Plan};
use testkit::hosts::{Fault, Task};

use crate::incidents::{HEARTBEAT, QUICK, TIMEOUT, await_rest, start_roomy};

const HEAVY: u32 = 1;
/// One of them is led by the host that leads the heavy group, the other not.
const LIGHT: [u32; 2] = [2, 4];

/// Only seeds of the form 3n + 2 give Multi-Paxos room for a burst: see `options.rs`.
fn resting<E: Engine>(seed: u64) -> Cluster<E> {
    resting_with(seed, HostConfig::default(), TIMEOUT)
}

fn resting_with<E: Engine>(seed: u64, host_config: HostConfig, deadline: Duration) -> Cluster<E> {
    let mut plan = Plan::quiet(seed, 3, 4);
    plan.host_config = host_config;
    plan.config = NodeConfig::default()
        .heartbeat(deadline / 20)
        .election_timeout_min(deadline / 2)
        .election_timeout_max(deadline)
        .request_deadline(deadline);
    let mut cluster = start_roomy(plan);
    await_rest(&mut cluster, 12);
    cluster
}

fn write_to<E: Engine>(cluster: &mut Cluster<E>, group: Option<u32>) {
    if let Some((group, leader)) = group.and_then(|group| Some((group, cluster.leader(group)?))) {
        cluster.write(leader, group);
    }
}

/// Makes the one group heavy, and then has the `light` one write.
fn prepare<E: Engine>(cluster: &mut Cluster<E>, node: NodeId, light: Option<u32>) {
    for _ in 0..200 {
        cluster.write(node, HEAVY);
    }
    cluster.run_for(QUICK / 2);
    write_to(cluster, light);
    cluster.run_for(QUICK / 2);
}

/// Gives the heavy group so many commands at once, while the `light` one writes now and then. Returns how long the slowest takes. All must
/// succeed.
fn burst<E: Engine>(cluster: &mut Cluster<E>, node: NodeId, commands: usize, light: Option<u32>) -> Duration {
    prepare(cluster, node, light);
    let writes: Vec<_> = (0..commands).map(|_| cluster.write(node, HEAVY)).collect();
    while !writes.iter().all(Task::is_over) {
        write_to(cluster, light);
        cluster.run_for(QUICK);
    }
    cluster.run_for(3 * HEARTBEAT);
    writes.iter().map(|write| write.take().unwrap().unwrap()).max().unwrap()
}

fn a_heavy_group_is_slowed_only_while_a_light_one_writes<E: Engine>() {
    let mut cluster = resting::<E>(5);
    let leader = cluster.leader(HEAVY).unwrap();
    assert_eq!(LIGHT.map(|group| cluster.leader(group) == Some(leader)), [false, true]);
    let follower = cluster.members(HEAVY).into_iter().find(|member| *member != leader).unwrap();
    for (node, light) in [(leader, LIGHT[0]), (leader, LIGHT[1]), (follower, LIGHT[0])] {
        // Twenty of the smallest windows, which take 40 ms. The window may grow meanwhile.
        let paced = burst(&mut cluster, node, 640, Some(light));
        assert!((QUICK * 2 / 3..2 * QUICK).contains(&paced), "{paced:?}");
        let alone = burst(&mut cluster, node, 640, None);
        assert!(alone < QUICK / 3, "{alone:?}");
    }
    cluster.finish();
}

fn a_host_that_does_not_pace_slows_no_group<E: Engine>() {
    let mut cluster = resting_with::<E>(5, HostConfig::default().paces(false), TIMEOUT);
    let leader = cluster.leader(HEAVY).unwrap();
    let slowest = burst(&mut cluster, leader, 640, Some(LIGHT[0]));
    assert!(slowest < QUICK / 3, "{slowest:?}");
}

fn a_paced_group_proposes_in_each_slot_though_no_answer_wakes_it<E: Engine>() {
    let mut cluster = resting::<E>(8);
    let leader = cluster.leader(HEAVY).unwrap();
    prepare(&mut cluster, leader, Some(LIGHT[0]));
    for follower in cluster.members(HEAVY).into_iter().filter(|member| *member != leader) {
        cluster.simulation.pause(follower);
    }
    (0..2000).for_each(|_| write_to(&mut cluster, Some(HEAVY)));
    let [before, after] = [30, 50].map(|millis| {
        cluster.run_for(Duration::from_millis(millis));
        cluster.status(leader, HEAVY).unwrap().last
    });
    // The first status is from 50 ms after the run that made the group heavy. It stays so for another 34 ms, which are 17 slots.
    assert!((15..=19).contains(&after.since(before)), "from {before} to {after}");
}

fn no_command_is_held_back_for_more_than_an_eighth_of_its_timeout<E: Engine>() {
    // In an eighth of this the window cannot grow enough for the burst.
    let deadline = TIMEOUT / 4;
    let mut cluster = resting_with::<E>(2, HostConfig::default(), deadline);
    let leader = cluster.leader(HEAVY).unwrap();
    let slowest = burst(&mut cluster, leader, 10_000, Some(LIGHT[0]));
    assert!((deadline / 8..deadline / 8 + QUICK).contains(&slowest), "{slowest:?}");
}

fn every_law_holds_for_a_paced_group_under_each_fault<E: Engine>() {
    for (seed, fault) in (0..).zip(Fault::ALL) {
        let mut cluster = resting::<E>(seed);
        for step in 0..20 {
            if step == 5 {
                cluster.simulation.inject_for(1 + seed % 3, fault, TIMEOUT);
            }
            (0..100).for_each(|_| write_to(&mut cluster, Some(HEAVY)));
            write_to(&mut cluster, Some(LIGHT[0]));
            cluster.run_for(QUICK / 6);
        }
        cluster.finish();
    }
}

with_leaders! {
    a_heavy_group_is_slowed_only_while_a_light_one_writes,
    a_host_that_does_not_pace_slows_no_group,
    a_paced_group_proposes_in_each_slot_though_no_answer_wakes_it,
    no_command_is_held_back_for_more_than_an_eighth_of_its_timeout,
    #[ignore = "takes long"] every_law_holds_for_a_paced_group_under_each_fault,
}
