//! Tests of hosts whose groups write at a steady rate, mostly a higher rate than in the random
//! runs of `seeds.rs`.

use std::time::Duration;

use quorate::config::HostConfig;
use quorate::engine::Engine;
use quorate::{Error, NodeId};
use quorate_testkit::groups::{Cluster, Plan};
use quorate_testkit::hosts::{Fault, Task};
use quorate_tests::simulation::host_files::Files;

use crate::incidents::{
    HEARTBEAT, LATENCY_MAX, TIMEOUT, await_quiescence, start, start_with_large_segments,
};

const GROUPS: u32 = 18;
/// Interval between writes to a group.
const GAP: Duration = Duration::from_millis(5);

type Write = Task<Result<Duration, Error>>;

/// Writes on the leader of each of `groups` every `GAP`, for `duration`. Skips groups without a
/// leader.
fn load<E: Engine>(cluster: &mut Cluster<E>, groups: &[u32], duration: Duration) -> Vec<Write> {
    let end = cluster.simulation.now() + duration;
    let mut writes = Vec::new();
    while cluster.simulation.now() < end {
        for group in groups {
            writes.extend(
                cluster
                    .leader(*group)
                    .map(|leader| cluster.write(leader, *group)),
            );
        }
        cluster.run_for(GAP);
    }
    writes
}

/// Returns the highest latency of `writes`. Panics unless all writes succeed.
fn slowest<E: Engine>(cluster: &mut Cluster<E>, writes: &[Write]) -> Duration {
    cluster.run_until(TIMEOUT, |_| writes.iter().all(Task::is_over));
    writes
        .iter()
        .map(|write| write.take().unwrap().unwrap())
        .max()
        .unwrap()
}

fn all() -> Vec<u32> {
    (1..=GROUPS).collect()
}

/// Writes to `groups` for two heartbeat intervals, and returns the followers that were ever more
/// than 12 commands behind.
fn laggards<E: Engine>(cluster: &mut Cluster<E>, groups: &[u32]) -> Vec<(u32, NodeId)> {
    let mut found = Vec::new();
    let mut writes = Vec::new();
    for _ in 0..10 {
        writes.extend(load(cluster, groups, HEARTBEAT / 5));
        for group in groups {
            let applied = cluster.applied(*group);
            let most = applied.values().max().unwrap();
            let behind = applied.iter().filter(|(_, commands)| most - *commands > 12);
            found.extend(behind.map(|(node, _)| (*group, *node)));
        }
    }
    assert!(
        slowest(cluster, &writes) < LATENCY_MAX,
        "{}",
        cluster.simulation.journal()
    );
    found.sort();
    found.dedup();
    found
}

fn quiescent_cluster<E: Engine>(seed: u64) -> Cluster<E> {
    let mut cluster = start_with_large_segments(Plan::quiet(seed, 3, GROUPS));
    await_quiescence(&mut cluster, 3 * GROUPS as usize);
    cluster
}

fn followers_under_load_do_not_lag<E: Engine>() {
    let mut cluster = quiescent_cluster::<E>(2);
    load(&mut cluster, &all(), 3 * HEARTBEAT);
    assert_eq!(laggards(&mut cluster, &all()), []);
    await_quiescence(&mut cluster, 3 * GROUPS as usize);
    cluster.finish();
}

fn writes_one_follower_paused_stay_fast<E: Engine>() {
    let mut cluster = quiescent_cluster::<E>(3);
    load(&mut cluster, &all(), 3 * HEARTBEAT);
    let groups: Vec<u32> = all()
        .into_iter()
        .filter(|group| cluster.leader(*group) != Some(NodeId(3)))
        .collect();
    cluster.simulation.pause(3);
    let writes = load(&mut cluster, &groups, 4 * HEARTBEAT);
    assert!(
        slowest(&mut cluster, &writes) < LATENCY_MAX,
        "{}",
        cluster.simulation.journal()
    );
}

fn last_commit_reaches_followers_before_next_heartbeat<E: Engine>() {
    let mut cluster = quiescent_cluster::<E>(7);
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

/// Returns a cluster with a single group, in which a write takes about 1 ms.
fn fast_cluster<E: Engine>(seed: u64) -> Cluster<E> {
    let mut plan = Plan::quiet(seed, 3, 1);
    plan.setup.disk_delay = Duration::from_micros(100)..=Duration::from_micros(100);
    plan.setup.network_faults.delay = plan.setup.disk_delay.clone();
    let mut cluster = start_with_large_segments::<E>(plan);
    await_quiescence(&mut cluster, 3);
    cluster
}

fn status_after_writes_lags_at_most_5_ms<E: Engine>() {
    let mut cluster = fast_cluster::<E>(10);
    let leader = cluster.leader(1).unwrap();
    for writes in [1, 30, 1, 200] {
        let before = cluster.status(leader, 1).unwrap().applied;
        let client = cluster.write_in_a_row(leader, 1, writes);
        assert!(cluster.simulation.run_until(TIMEOUT, |_| client.is_over()));
        cluster.run_for(Duration::from_millis(6));
        assert_eq!(
            cluster.status(leader, 1).unwrap().applied.since(before),
            writes as u64
        );
        cluster.run_for(HEARTBEAT);
    }
}

fn follower_after_partition_catches_up_without_snapshot<E: Engine>() {
    let mut cluster = quiescent_cluster::<E>(9);
    cluster.simulation.cut(1, 3);
    load(&mut cluster, &all(), 4 * HEARTBEAT);
    let has_caught_up = |cluster: &Cluster<E>| {
        let mut applied = all().into_iter().map(|group| cluster.applied(group));
        // A replica that has applied no command is not in the map.
        applied
            .all(|applied| applied.len() == 3 && applied.values().min() == applied.values().max())
    };
    assert!(!cluster.run_until(3 * HEARTBEAT, has_caught_up));
    cluster.simulation.heal();
    assert!(
        cluster.run_until(TIMEOUT, has_caught_up),
        "{}",
        cluster.simulation.journal()
    );
    assert_eq!(cluster.count("snapshots restored"), 0);
    cluster.finish();
}

fn compaction_under_load_causes_no_snapshot_transfer<E: Engine>() {
    let mut cluster = start::<E>(Plan::quiet(6, 3, GROUPS));
    await_quiescence(&mut cluster, 3 * GROUPS as usize);
    load(&mut cluster, &all(), 8 * HEARTBEAT);
    cluster.run_for(TIMEOUT);
    assert!(cluster.count("compactions requested by a storage") > 0);
    assert_eq!(cluster.count("snapshots restored"), 0);
}

fn all_properties_hold_on_busy_hosts_under_each_fault<E: Engine>() {
    for (seed, fault) in (0..).zip(Fault::ALL) {
        let start = if seed % 2 == 0 {
            start_with_large_segments::<E>
        } else {
            start
        };
        let mut cluster = start(Plan::quiet(seed, 3, GROUPS));
        await_quiescence(&mut cluster, 3 * GROUPS as usize);
        load(&mut cluster, &all(), 4 * HEARTBEAT);
        cluster.simulation.inject_for(1 + seed % 3, fault, TIMEOUT);
        load(&mut cluster, &all(), TIMEOUT + 5 * HEARTBEAT);
        cluster.finish();
    }
}

fn quiescent_groups_of_killed_host_elect_before_timeout<E: Engine>() {
    // The other tests of this file enable leases, with which only the timeout counts.
    let mut cluster =
        Cluster::<E>::start(Plan::quiet(7, 3, GROUPS), Files::new, E::Options::default());
    await_quiescence(&mut cluster, 3 * GROUPS as usize);
    let killed = cluster.leader(1).unwrap();
    cluster.simulation.kill(killed);
    let have_leaders = |cluster: &Cluster<E>| {
        all()
            .into_iter()
            .all(|group| cluster.leader(group).is_some_and(|leader| leader != killed))
    };
    assert!(
        cluster.run_until(5 * HEARTBEAT, have_leaders),
        "{}",
        cluster.simulation.journal()
    );
}

/// Returns the frames that one write to a group causes if the writes are `gap` apart. The count
/// excludes the host heartbeats.
fn frames_per_write<E: Engine>(config: HostConfig, gap: Duration) -> u64 {
    const WRITES: u32 = 10;
    let mut plan = Plan::quiet(12, 3, 1);
    plan.host_config = config;
    let mut cluster = Cluster::<E>::start(plan, Files::new, E::Options::default());
    await_quiescence(&mut cluster, 3);
    let leader = cluster.leader(1).unwrap();
    let [idle, written] = [false, true].map(|writes| {
        let before = cluster.simulation.traffic().frames;
        for _ in 0..WRITES {
            let write = writes.then(|| cluster.write(leader, 1));
            cluster.run_for(gap);
            assert!(write.is_none_or(|write| write.take().unwrap().is_ok()));
        }
        cluster.simulation.traffic().frames - before
    });
    (written - idle) / u64::from(WRITES)
}

fn sparse_writes_cause_few_heartbeats<E: Engine>() {
    let frames = frames_per_write::<E>(HostConfig::default(), 9 * HEARTBEAT);
    assert!(frames <= 28, "{frames} frames");
}

fn new_leader_stays_awake_for_ten_heartbeats<E: Engine>() {
    let mut cluster = start_with_large_segments::<E>(Plan::quiet(13, 3, 1));
    assert!(cluster.run_until(2 * TIMEOUT, |cluster| cluster.leader(1).is_some()));
    let leader = cluster.leader(1).unwrap();
    let is_quiescent = |cluster: &Cluster<E>| cluster.replicas(1)[&leader].quiescent.is_some();
    assert!(!cluster.run_until(9 * HEARTBEAT, is_quiescent));
    assert!(cluster.run_until(4 * HEARTBEAT, is_quiescent));
}

with_leaders! {
    sparse_writes_cause_few_heartbeats,
    new_leader_stays_awake_for_ten_heartbeats,
    quiescent_groups_of_killed_host_elect_before_timeout,
    writes_one_follower_paused_stay_fast,
    followers_under_load_do_not_lag,
    last_commit_reaches_followers_before_next_heartbeat,
    status_after_writes_lags_at_most_5_ms,
    follower_after_partition_catches_up_without_snapshot,
    compaction_under_load_causes_no_snapshot_transfer,
    #[ignore = "takes long"] all_properties_hold_on_busy_hosts_under_each_fault,
}
