//! Hosts that are busy, and so spare their groups' turns. The storms of `seeds.rs` have too few requests for that.

use std::time::Duration;

use quorate::{Engine, Error, NodeId, ReadLevel};
use testkit::groups::{Cluster, Plan};
use testkit::hosts::{Fault, Task};

use crate::incidents::{HEARTBEAT, QUICK, TIMEOUT, await_rest, start, start_roomy};

const GROUPS: u32 = 18;
/// Between two writes to a group. A host then sends and gets some 3,000 frames with entries in a second.
const GAP: Duration = Duration::from_millis(5);

type Write = Task<Result<Duration, Error>>;

/// Writes at the leader of each group that has one, again and again.
fn load<E: Engine>(cluster: &mut Cluster<E>, groups: &[u32], duration: Duration) -> Vec<Write> {
    let (end, mut writes) = (cluster.simulation.now() + duration, Vec::new());
    while cluster.simulation.now() < end {
        for group in groups {
            writes.extend(cluster.leader(*group).map(|leader| cluster.write(leader, *group)));
        }
        cluster.run_for(GAP);
    }
    writes
}

/// How long the slowest takes. All must succeed.
fn slowest<E: Engine>(cluster: &mut Cluster<E>, writes: &[Write]) -> Duration {
    cluster.run_until(TIMEOUT, |_| writes.iter().all(Task::is_over));
    writes.iter().map(|write| write.take().unwrap().unwrap()).max().unwrap()
}

fn all() -> Vec<u32> {
    (1..=GROUPS).collect()
}

/// The followers of a group that are more than twelve commands behind at some time within a heartbeat or two, while all groups write.
fn laggards<E: Engine>(cluster: &mut Cluster<E>, groups: &[u32]) -> Vec<(u32, NodeId)> {
    let (mut found, mut writes) = (Vec::new(), Vec::new());
    for _ in 0..10 {
        writes.extend(load(cluster, groups, HEARTBEAT / 5));
        for group in groups {
            let applied = cluster.applied(*group);
            let most = applied.values().max().unwrap();
            let behind = applied.iter().filter(|(_, commands)| most - *commands > 12);
            found.extend(behind.map(|(node, _)| (*group, *node)));
        }
    }
    assert!(slowest(cluster, &writes) < QUICK, "{}", cluster.simulation.journal());
    found.sort();
    found.dedup();
    found
}

fn resting<E: Engine>(seed: u64) -> Cluster<E> {
    let mut cluster = start_roomy(Plan::quiet(seed, 3, GROUPS));
    await_rest(&mut cluster, 3 * GROUPS as usize);
    cluster
}

/// Busy hosts, and each group's follower that gets its entries late.
fn thrifty<E: Engine>(seed: u64) -> (Cluster<E>, Vec<(u32, NodeId)>) {
    let mut cluster = resting::<E>(seed);
    load(&mut cluster, &all(), 3 * HEARTBEAT);
    let surplus = laggards(&mut cluster, &all());
    assert!(surplus.iter().map(|(group, _)| *group).eq(all()), "one in each group: {surplus:?}");
    (cluster, surplus)
}

fn one_follower_gets_its_entries_late_and_has_all_when_the_writes_end<E: Engine>() {
    let (mut cluster, _) = thrifty::<E>(1);
    cluster.run_for(4 * HEARTBEAT);
    for group in all() {
        let applied: Vec<_> = cluster.applied(group).into_values().collect();
        assert_eq!(applied, [applied[0]; 3], "group {group}");
    }
    await_rest(&mut cluster, 3 * GROUPS as usize);
    cluster.finish();
}

fn on_hosts_with_few_groups_at_work_no_follower_lags<E: Engine>() {
    let mut cluster = resting::<E>(2);
    load(&mut cluster, &[1, 2], 3 * HEARTBEAT);
    assert_eq!(laggards(&mut cluster, &[1, 2]), []);
}

fn followers_learn_of_the_last_of_several_commits_long_before_a_heartbeat<E: Engine>() {
    let mut cluster = resting::<E>(7);
    let leader = cluster.leader(1).unwrap();
    for gap_ms in (1..8).cycle().take(20) {
        for _ in 0..2 {
            cluster.run_for(Duration::from_millis(gap_ms));
            cluster.write(leader, 1);
        }
        cluster.run_for(HEARTBEAT / 3);
        let applied: Vec<_> = cluster.applied(1).into_values().collect();
        assert_eq!(applied, [applied[0]; 3]);
    }
}

/// One group, in which a write takes about a millisecond.
fn quick<E: Engine>(seed: u64) -> Cluster<E> {
    let mut plan = Plan::quiet(seed, 3, 1);
    plan.setup.disk_delay = Duration::from_micros(100)..=Duration::from_micros(100);
    plan.setup.weather.delay = plan.setup.disk_delay.clone();
    let mut cluster = start_roomy::<E>(plan);
    await_rest(&mut cluster, 3);
    cluster
}

fn the_status_shows_a_lone_write_at_once_and_a_run_of_them_within_half_a_heartbeat<E: Engine>() {
    let mut cluster = quick::<E>(10);
    let leader = cluster.leader(1).unwrap();
    for (writes, lag_ms) in [(1, 6), (30, 51), (1, 6), (200, 51)] {
        let before = cluster.status(leader, 1).unwrap().applied;
        let client = cluster.write_in_a_row(leader, 1, writes);
        assert!(cluster.simulation.run_until(TIMEOUT, |_| client.is_over()));
        cluster.run_for(Duration::from_millis(lag_ms));
        assert_eq!(cluster.status(leader, 1).unwrap().applied.since(before), writes as u64);
        cluster.run_for(HEARTBEAT);
    }
}

fn in_a_run_of_quick_writes_the_entries_carry_the_commit_index<E: Engine>() {
    const WRITES: u64 = 100;
    let mut cluster = quick::<E>(8);
    let (leader, before) = (cluster.leader(1).unwrap(), cluster.simulation.traffic().frames);
    for _ in 0..WRITES {
        let write = cluster.write(leader, 1);
        cluster.run_for(Duration::from_millis(2));
        write.take().unwrap().unwrap();
    }
    // Each follower gets the entry and answers. The rest is for pulses, heartbeats and clocks.
    let frames = cluster.simulation.traffic().frames - before;
    assert!((4 * WRITES..4 * WRITES + WRITES / 3).contains(&frames), "{frames}");
}

fn entries_that_are_lost_after_the_leader_has_freed_them_come_from_its_log<E: Engine>() {
    let (mut cluster, _) = thrifty::<E>(9);
    cluster.simulation.cut(1, 3);
    load(&mut cluster, &all(), 4 * HEARTBEAT);
    let is_level = |cluster: &Cluster<E>| {
        let mut applied = all().into_iter().map(|group| cluster.applied(group));
        applied.all(|applied| applied.values().min() == applied.values().max())
    };
    assert!(!cluster.run_until(3 * HEARTBEAT, is_level));
    cluster.simulation.heal();
    assert!(cluster.run_until(TIMEOUT, is_level), "{}", cluster.simulation.journal());
    assert_eq!(cluster.count("snapshots restored"), 0);
    cluster.finish();
}

/// The groups that host 3 does not lead, if some of them rely on it.
fn led_by_others<E: Engine>(cluster: &Cluster<E>, surplus: &[(u32, NodeId)]) -> Vec<u32> {
    let led: Vec<_> = surplus.iter().filter(|(group, _)| cluster.leader(*group) != Some(NodeId(3))).collect();
    assert!(led.iter().any(|(_, node)| *node != NodeId(3)), "no quorum has host 3: {surplus:?}");
    led.into_iter().map(|(group, _)| *group).collect()
}

fn if_the_quickest_follower_hangs_writes_wait_for_a_heartbeat_and_then_no_more<E: Engine>() {
    let (mut cluster, surplus) = thrifty::<E>(3);
    let groups = led_by_others(&cluster, &surplus);
    cluster.simulation.pause(3);
    let first = load(&mut cluster, &groups, 4 * HEARTBEAT);
    let later = load(&mut cluster, &groups, 4 * HEARTBEAT);
    let waited = slowest(&mut cluster, &first);
    assert!((QUICK..HEARTBEAT + QUICK).contains(&waited), "{waited:?}");
    assert!(slowest(&mut cluster, &later) < QUICK, "{}", cluster.simulation.journal());
}

fn a_read_at_a_follower_whose_entries_wait_is_quick<E: Engine>() {
    let (mut cluster, surplus) = thrifty::<E>(5);
    // No further write wakes the leaders.
    let reads: Vec<_> =
        surplus.iter().map(|(group, node)| cluster.read(*node, *group, ReadLevel::Linearizable)).collect();
    cluster.run_for(QUICK);
    assert!(reads.iter().all(|read| read.take() == Some(Ok(()))));
}

fn a_compaction_takes_no_entries_away_that_wait_for_a_follower<E: Engine>() {
    let mut cluster = start::<E>(Plan::quiet(6, 3, GROUPS));
    await_rest(&mut cluster, 3 * GROUPS as usize);
    load(&mut cluster, &all(), 8 * HEARTBEAT);
    cluster.run_for(TIMEOUT);
    assert!(cluster.count("compactions that a storage asked for") > 0);
    assert_eq!(cluster.count("snapshots restored"), 0);
}

fn the_clients_of_a_group_come_to_share_each_entry<E: Engine>() {
    const WRITES: u64 = 80;
    let mut cluster = resting::<E>(4);
    let (leader, others) = (cluster.leader(1).unwrap(), &all()[1..]);
    let before = cluster.status(leader, 1).unwrap().last;
    load(&mut cluster, others, 3 * HEARTBEAT);
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(cluster.write_in_a_row(leader, 1, WRITES as usize));
        load(&mut cluster, others, GAP);
    }
    while !clients.iter().all(Task::is_over) {
        load(&mut cluster, others, HEARTBEAT);
    }
    assert!(clients.iter().all(|client| client.take() == Some(Ok(()))));
    cluster.run_for(TIMEOUT);
    let entries = cluster.status(leader, 1).unwrap().last.since(before);
    assert!((WRITES..WRITES * 5 / 4).contains(&entries), "{entries}");
}

fn every_law_holds_on_busy_hosts_under_each_fault<E: Engine>() {
    for (seed, fault) in (0..).zip(Fault::ALL) {
        let start = if seed % 2 == 0 { start_roomy::<E> } else { start };
        let mut cluster = start(Plan::quiet(seed, 3, GROUPS));
        await_rest(&mut cluster, 3 * GROUPS as usize);
        load(&mut cluster, &all(), 4 * HEARTBEAT);
        cluster.simulation.inject_for(1 + seed % 3, fault, TIMEOUT);
        load(&mut cluster, &all(), TIMEOUT + 5 * HEARTBEAT);
        cluster.finish();
    }
}

with_leaders! {
    one_follower_gets_its_entries_late_and_has_all_when_the_writes_end,
    on_hosts_with_few_groups_at_work_no_follower_lags,
    followers_learn_of_the_last_of_several_commits_long_before_a_heartbeat,
    in_a_run_of_quick_writes_the_entries_carry_the_commit_index,
    the_status_shows_a_lone_write_at_once_and_a_run_of_them_within_half_a_heartbeat,
    entries_that_are_lost_after_the_leader_has_freed_them_come_from_its_log,
    if_the_quickest_follower_hangs_writes_wait_for_a_heartbeat_and_then_no_more,
    a_read_at_a_follower_whose_entries_wait_is_quick,
    a_compaction_takes_no_entries_away_that_wait_for_a_follower,
    the_clients_of_a_group_come_to_share_each_entry,
    #[ignore = "takes long"] every_law_holds_on_busy_hosts_under_each_fault,
}
