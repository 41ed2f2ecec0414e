//! Tests of the planner and its driver in the simulator: a script for each behaviour, and random
//! faults.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use quorate_consensus_api::{GroupId, NodeId};
use quorate_node::NodeConfig;
use quorate_testkit::hosts::ReplicaFault;

use super::properties::{BALANCED, MOVES_LIMITED};
use super::scripted::{on_each_engine, on_engines_with_leader};
use super::table::VALUE_BYTES;
use super::world::TestEngine::{MultiPaxos, Paxos, Raft};
use super::world::{ClusterSpec, SECOND, TestEngine, Violations, World};
use super::{assert_no_violation, seeds};
use crate::{Error, GroupHealth, Map, PlannerConfig, PlannerReport, Report};

on_each_engine! {
    new_host_gets_replicas_and_leaders_within_rate_limit => new_host,
    growing_range_splits_at_size_limit => growing_range,
    replicas_and_map_voters_spread_over_zones => zones,
    initial_layout_with_zones_is_spread_and_survives_restart => initial_zones,
    plan_balances_by_size => plan_by_size,
    dead_host_is_replaced_across_failover_of_planner => dead_host,
    two_dead_hosts_are_not_replaced => two_dead_hosts,
}

on_engines_with_leader! {
    leaders_after_rolling_restart_are_balanced => rolling_restart,
    leaders_with_balancing_disabled_stay => balancing_disabled,
    leaders_stay_in_preferred_zone_and_are_balanced_there => preferred_zone,
    transfer_leader_from_any_host_moves_leader_or_says_why_not => manual_transfer,
}

fn slots(hosts: u64, count: u32, planner: fn(PlannerConfig) -> PlannerConfig) -> ClusterSpec {
    ClusterSpec {
        slots: Some(count),
        planner,
        ..ClusterSpec::quiet(hosts)
    }
}

fn fast(config: PlannerConfig) -> PlannerConfig {
    config.interval(SECOND)
}

/// Puts hosts 1 and 2 into zone `0`, hosts 3 and 4 into zone `1`, and so on.
fn in_pairs(host: NodeId, config: NodeConfig) -> NodeConfig {
    config.zone(((host.0 - 1) / 2).to_string())
}

fn leader_counts(report: &Report) -> Vec<usize> {
    report.hosts.iter().map(|host| host.leaders).collect()
}

fn planner_of(report: &Report) -> &PlannerReport {
    report
        .planner
        .as_ref()
        .unwrap_or_else(|| panic!("no planner runs:\n{report}"))
}

impl World {
    pub(super) fn report(&mut self, host: u64) -> Report {
        self.run_ok_on(host, async |actor| actor.partitions.report().await)
    }

    /// Waits until all groups are healthy, and the planner has done nothing for 6 seconds. Returns
    /// the last report.
    fn until_planner_stops(&mut self, host: u64) -> Report {
        let mut quiet_seconds = 0;
        for _ in 0..120 {
            self.sim.run_for(SECOND);
            let report = self.report(host);
            let is_quiet = report
                .planner
                .as_ref()
                .is_some_and(|it| it.actions.is_empty() && it.waits.is_empty())
                && report
                    .groups()
                    .all(|group| group.health == GroupHealth::Healthy)
                && self.newest_map().is_settled();
            quiet_seconds = if is_quiet { quiet_seconds + 1 } else { 0 };
            if quiet_seconds == 6 {
                return report;
            }
        }
        let report = self.report(host);
        self.history()
            .record_violation(BALANCED, report.to_string());
        report
    }

    /// Finishes the run, and records a violation with the report unless `is_balanced`.
    fn finish_balanced(&mut self, is_balanced: bool, report: &Report) -> Violations {
        if !is_balanced {
            self.history()
                .record_violation(BALANCED, report.to_string());
        }
        self.finish()
    }

    /// Restarts the hosts one at a time. Each host is down for long enough to lose its leaders.
    fn restart_each(&mut self, hosts: &[u64]) {
        for &host in hosts {
            self.sim.kill(host);
            self.sim.run_for(3 * SECOND);
            self.sim.start(host);
            self.run_ok_on(host, async |actor| actor.partitions.ready().await);
            self.sim.run_for(SECOND);
        }
    }
}

/// Uses the default options. The partitions do not divide evenly, so a planner that exchanges
/// leaders would never stop.
pub(super) fn rolling_restart(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 30, slots(3, 7, |config| config));
    world.restart_each(&[1, 2, 3]);
    let report = world.until_planner_stops(3);
    let mut counts = leader_counts(&report);
    counts.sort_unstable();
    assert!(planner_of(&report).transfers > 0);
    world.finish_balanced(counts == [2, 2, 3], &report)
}

fn balancing_disabled(engine: TestEngine) -> Violations {
    let mut world = World::filled(
        engine,
        31,
        slots(3, 6, |config| fast(config).balance_leaders(false)),
    );
    world.restart_each(&[3]);
    let report = world.until_planner_stops(3);
    assert_eq!(leader_counts(&report)[2], 0, "{report}");
    world.finish()
}

fn preferred_zone(engine: TestEngine) -> Violations {
    let group_config = |host, config| in_pairs(host, config).preferred_zone(Some("0".to_owned()));
    let mut world = World::filled(
        engine,
        32,
        ClusterSpec {
            group_config,
            ..slots(3, 6, fast)
        },
    );
    world.sim.run_for(10 * SECOND);
    world.restart_each(&[2]);
    world.write_all(1);
    let report = world.until_planner_stops(3);
    world.finish_balanced(leader_counts(&report) == [3, 3, 0], &report)
}

fn manual_transfer(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 33, ClusterSpec::quiet(4));
    world.sim.run_for(3 * SECOND);
    let transfer = |world: &mut World, group: GroupId, to: u64| {
        world.on(4, async move |actor| {
            actor.partitions.transfer_leader(group, to).await
        })
    };
    for (group, to) in [GroupId::ZERO, Map::FIRST_GROUP]
        .into_iter()
        .flat_map(|it| [1, 2, 2, 3].map(|to| (it, to)))
    {
        assert_eq!(transfer(&mut world, group, to), Ok(()));
        world.sim.run_for(SECOND / 10);
        assert_eq!(world.leader_of(group), to);
    }
    for (group, to, words) in [
        (Map::FIRST_GROUP, 4, "has no replica"),
        (Map::FIRST_GROUP, 9, "no host 9"),
        (GroupId::ZERO, 4, "voter"),
    ] {
        let outcome = transfer(&mut world, group, to);
        assert!(
            matches!(&outcome, Err(Error::Refused { reason }) if reason.contains(words)),
            "{outcome:?}"
        );
    }
    world.sim.crash(1);
    assert_eq!(
        transfer(&mut world, Map::FIRST_GROUP, 1),
        Err(Error::unavailable("host 1 does not respond"))
    );
    world.finish()
}

/// The first moves take several rounds, because the new host's replicas receive no frames at first.
pub(super) fn new_host(engine: TestEngine) -> Violations {
    let spec = slots(4, 8, |config| {
        fast(config).balance_replicas(true).moves_max(2)
    });
    let mut world = World::new(
        engine,
        34,
        ClusterSpec {
            first_hosts: 3,
            ..spec
        },
    );
    world.run_ok_on(1, async |actor| actor.partitions.ready().await);
    for partition in world.map(1).partitions() {
        let until = world.sim.now() + 5 * SECOND;
        world
            .fault_state
            .replica_faults
            .set(NodeId(4), partition.group, ReplicaFault::Deaf, until);
    }
    world.run_ok_on(1, async |actor| actor.partitions.add_host(4, "").await);
    world.sim.run_for(4 * SECOND);
    let report = world.report(2);
    let moves = world
        .newest_map()
        .groups()
        .filter(|(_, it)| !it.is_settled())
        .count();
    if moves != 2 || !planner_of(&report).waits.concat().contains("moves_max") {
        world
            .history()
            .record_violation(MOVES_LIMITED, report.to_string());
    }
    let report = world.until_planner_stops(4);
    let leaders = leader_counts(&report);
    world.finish_balanced(
        report.hosts.iter().all(|host| host.replicas == 6) && (leaders[3] > 0 || engine == Paxos),
        &report,
    )
}

/// Afterwards one key grows beyond the limit. Its range cannot split, and the report says so.
fn growing_range(engine: TestEngine) -> Violations {
    let planner = |config| {
        fast(config)
            .split_ranges(true)
            .range_bytes_max(5 * VALUE_BYTES)
    };
    let mut world = World::filled(
        engine,
        35,
        ClusterSpec {
            planner,
            ..ClusterSpec::quiet(3)
        },
    );
    let report = world.until_planner_stops(1);
    let sizes: Vec<_> = report
        .partitions
        .iter()
        .map(|partition| partition.bytes)
        .collect();
    assert_eq!(
        (sizes, planner_of(&report).splits),
        (vec![Some(4 * VALUE_BYTES); 4], 3),
        "{report}"
    );
    for _ in 0..8 {
        world.run_ok_on(1, async |actor| actor.write(vec!["a".into()]).await);
    }
    world.sim.run_for(10 * SECOND);
    let report = world.report(2);
    assert_eq!(report.partitions[0].span.to_string(), r#""".."b""#);
    assert!(
        planner_of(&report)
            .last_error
            .as_ref()
            .is_some_and(|it| it.contains("no split key")),
        "{report}"
    );
    world.finish()
}

/// Returns true if each group has its voters in three zones.
fn is_spread(report: &Report) -> bool {
    report.groups().all(|group| {
        let zones = group
            .replicas
            .iter()
            .filter_map(|replica| report.host(replica.host)?.zone.as_ref());
        zones.collect::<BTreeSet<_>>().len() == 3
    })
}

fn zones(engine: TestEngine) -> Violations {
    let spec = slots(6, 4, |config| fast(config).balance_replicas(true));
    let mut world = World::new(
        engine,
        36,
        ClusterSpec {
            group_config: in_pairs,
            ..spec
        },
    );
    world.run_ok_on(6, async |actor| actor.partitions.ready().await);
    let report = world.until_planner_stops(6);
    world.finish_balanced(
        is_spread(&report) && report.hosts.iter().all(|host| host.replicas == 2),
        &report,
    )
}

/// The planner moves no replica. Afterwards the first zone fails, and another host restarts.
fn initial_zones(engine: TestEngine) -> Violations {
    let mut world = World::new(
        engine,
        44,
        ClusterSpec {
            zones: "aabbcc",
            ..slots(6, 2, fast)
        },
    );
    world.run_ok_on(6, async |actor| actor.partitions.settled().await);
    let report = world.until_planner_stops(6);
    [1, 2].into_iter().for_each(|host| world.sim.crash(host));
    world.restart_each(&[3]);
    world.sim.run_for(3 * SECOND);
    world.write_all(3);
    assert_eq!(world.report(3).hosts[0].zone.as_deref(), Some("a"));
    world.finish_balanced(is_spread(&report), &report)
}

/// Counts are balanced, but one of four ranges has most of the bytes. So one host should have the
/// three other ranges, and not the large range.
fn plan_by_size(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 37, ClusterSpec::quiet(4));
    let report = world.run_ok_on(1, async |actor| {
        let partitions = &actor.partitions;
        for at in ["n", "o", "p"] {
            partitions.split(at).await?;
        }
        partitions.run(&partitions.plan().await?).await?;
        assert_eq!(partitions.plan().await?.moves(), []);
        partitions.report().await
    });
    let mut loads: Vec<_> = report
        .hosts
        .iter()
        .map(|host| host.bytes / VALUE_BYTES)
        .collect();
    loads.sort_unstable();
    world.finish_balanced(loads == [3, 15, 15, 15], &report)
}

fn replacing(config: PlannerConfig) -> PlannerConfig {
    fast(config).replace_after(Some(8 * SECOND)).moves_max(1)
}

/// The leader of the map dies. Its successor begins the replacement, and a third host completes it.
fn dead_host(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 38, slots(4, 4, replacing));
    let dead = world.leader_of(GroupId::ZERO);
    world.sim.crash(dead);
    world.sim.run_for(6 * SECOND);
    let report = world.report(4);
    assert!(
        planner_of(&report)
            .waits
            .concat()
            .contains("is replaced in"),
        "{report}"
    );
    let has_vote = |map: &Map| {
        map.placement(GroupId::ZERO)
            .is_some_and(|it| it.is_settled_on(NodeId(4)))
    };
    assert!(world.sim.run_until(30 * SECOND, |sim| has_vote(
        &sim.app(4).unwrap().partitions.map()
    )));
    // Without transfers, the successor itself completes the replacement.
    let last = if engine == Paxos { 2 } else { 4 };
    world.run_ok_on(4, async move |actor| {
        actor.partitions.transfer_leader(GroupId::ZERO, last).await
    });
    let report = world.until_planner_stops(4);
    assert!(
        planner_of(&report).host == NodeId(last) && planner_of(&report).moves > 0,
        "{report}"
    );
    world.run_ok_on(4, async move |actor| {
        actor.partitions.remove_host(dead).await
    });
    world.write_all(4);
    world.sim.start(dead);
    world.history().is_over = true;
    world.run_ok_on(4, async |actor| actor.scan().await);
    world.history().check_linearizable();
    world.history().violations()
}

fn two_dead_hosts(engine: TestEngine) -> Violations {
    let mut world = World::filled(engine, 39, slots(5, 2, replacing));
    world.run_ok_on(5, async |actor| actor.partitions.ready().await);
    [3, 5].into_iter().for_each(|host| world.sim.crash(host));
    world.sim.run_for(15 * SECOND);
    let report = world.report(4);
    assert!(
        planner_of(&report)
            .waits
            .concat()
            .contains("2 hosts are unreachable"),
        "{report}"
    );
    assert!(report.hosts.iter().all(|host| !host.is_draining));
    world.sim.start(5);
    world.sim.run_for(5 * SECOND);
    assert!(world.map(1).is_draining(NodeId(3)));
    world.finish()
}

/// Runs five hosts in three zones with clients, random faults and all functions of the planner. Odd
/// seeds also have operators. Returns whether the planner has completed a transfer, a move, a split
/// and a replacement.
fn run_random_faults(engine: TestEngine, seed: u64) -> [bool; 4] {
    let planner = |config: PlannerConfig| {
        let config = config
            .interval(Duration::from_millis(700))
            .replace_after(Some(SECOND))
            .moves_max(2);
        config
            .balance_replicas(true)
            .split_ranges(true)
            .range_bytes_max(32 * VALUE_BYTES)
    };
    let spec = ClusterSpec {
        planner,
        group_config: in_pairs,
        has_operators: seed % 2 == 1,
        ..ClusterSpec::busy(5)
    };
    let mut world = World::filled(engine, seed, spec);
    world.run_with_faults(15 * SECOND, |_| ());
    assert_no_violation(format_args!("seed {seed}"), world.finish());
    let report = world.until_planner_stops(1);
    let is_empty = report
        .hosts
        .iter()
        .all(|host| !host.is_draining || host.replicas == 0);
    let is_small = report
        .partitions
        .iter()
        .all(|partition| partition.bytes <= Some(32 * VALUE_BYTES));
    assert_no_violation(
        format_args!("seed {seed}"),
        world.finish_balanced(is_empty && is_small, &report),
    );
    world.history().planner_actions
}

/// Runs `seeds`, and further seeds until each kind of action has occurred.
fn check_random_faults(engine: TestEngine, seeds: Range<u64>) {
    // Leaderless Paxos has no transfers to wait for.
    let mut occurred = [engine == Paxos, false, false, false];
    for seed in seeds.start..seeds.end + 6 {
        let actions = run_random_faults(engine, seed);
        println!(
            "seed {seed} keeps all properties; transfers, moves, splits, replacements: {actions:?}"
        );
        occurred = std::array::from_fn(|kind| occurred[kind] || actions[kind]);
        if seed + 1 >= seeds.end && occurred == [true; 4] {
            return;
        }
    }
    panic!("of transfers, moves, splits and replacements, these have occurred: {occurred:?}");
}

#[test]
fn random_faults_with_planner_on_raft_keep_properties() {
    check_random_faults(Raft, seeds(0..1));
}

#[test]
#[ignore = "takes long"]
fn random_faults_with_planner_on_multi_paxos_keep_properties() {
    check_random_faults(MultiPaxos, seeds(1..2));
}

#[test]
#[ignore = "takes long"]
fn many_seeds_with_planner_keep_properties() {
    check_random_faults(Raft, seeds(0..6));
    check_random_faults(MultiPaxos, seeds(0..6));
}

#[test]
#[ignore = "takes long"]
fn many_seeds_with_planner_on_paxos_keep_properties() {
    check_random_faults(Paxos, seeds(0..6));
}
