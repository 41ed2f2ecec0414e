//! Simulation tests of bootstrap, failure detection and the autopilot. All tests run at 10 % packet
//! loss.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use crate::gossip::FORGET_AFTER;
use crate::machine::Machine;
use crate::state_file::State;
use crate::tests::network::{DRIFT, Network};

pub(super) const SECOND: Duration = Duration::from_secs(1);
const REPLACE_AFTER: Duration = Duration::from_secs(10);

fn all_assigned(network: &Network) -> bool {
    network
        .processes
        .values()
        .all(|process| process.agent.is_assigned())
}

fn is_any_suspected(network: &Network) -> bool {
    network
        .processes
        .values()
        .any(|process| process.agent.gossip().suspects().next().is_some())
}

/// Returns a converged cluster of `machines` machines.
pub(super) fn formed(
    seed: u64,
    machines: usize,
    expected: usize,
    replace_after: Option<Duration>,
) -> Network {
    let mut network = Network::new(seed, expected, replace_after);
    (0..machines).for_each(|at| network.start(at, None));
    network.run(12 * SECOND);
    assert!(
        network.is_converged() && !is_any_suspected(&network),
        "seed {seed}"
    );
    network
}

/// Returns the value of the environment variable `name`, or `default`.
fn env_or(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

#[test]
fn machines_started_in_any_order_bootstrap_within_five_seconds() {
    for (machines, seeds) in [(3, 40), (5, 40), (50, 2)] {
        for seed in 0..seeds {
            let mut network = Network::new(seed, machines, None);
            let mut order: Vec<usize> = (0..machines).collect();
            order.shuffle(&mut network.rng);
            for at in order {
                // Vary the starts from nearly simultaneous to widely spread.
                let delay_ms = network
                    .rng
                    .random_range(0..[100, 4000, 40_000][seed as usize % 3]);
                network.run(Duration::from_millis(delay_ms / machines as u64));
                assert!(
                    network.log.members.is_empty(),
                    "a cluster was bootstrapped before all machines started"
                );
                network.start(at, None);
            }
            let took = network.run_until(5 * SECOND, all_assigned);
            assert!(took.is_some(), "{machines} machines, seed {seed}");
            network.run(SECOND);
            assert!(network.is_converged(), "{machines} machines, seed {seed}");
        }
    }
}

#[test]
fn machines_partitioned_at_start_form_one_cluster() {
    for seed in 0..20 {
        let mut network = Network::new(seed, 3, None);
        for at in 0..6 {
            network.start(at, None);
            network.processes.get_mut(&at).unwrap().side = at % 2 == 1;
        }
        network.run(15 * SECOND);
        assert!(
            network.log.members.is_empty(),
            "seed {seed}: no side reaches all seeds"
        );
        network
            .processes
            .values_mut()
            .for_each(|process| process.side = false);
        network.run(15 * SECOND);
        assert!(network.is_converged(), "seed {seed}");
    }
}

#[test]
fn seeds_wiped_together_bootstrap_no_second_cluster() {
    for seed in 0..20 {
        let mut network = formed(seed, 6, 3, Some(REPLACE_AFTER));
        for at in 0..3 {
            network.kill(at);
            network.run(3 * REPLACE_AFTER);
        }
        (0..3).for_each(|at| network.start(at, None));
        network.run(10 * SECOND);
        assert!(network.is_converged(), "seed {seed}");
    }
}

#[test]
fn killed_machine_is_suspected_within_3s_and_by_all_within_5s() {
    for (machines, seeds) in [(3, 40), (5, 40), (50, 1)] {
        for seed in 0..seeds {
            let mut network = formed(seed, machines, machines, None);
            let dead = network.kill(seed as usize % machines).machine;
            let took = network.run_until(3 * SECOND, is_any_suspected);
            let took = took.unwrap_or_else(|| panic!("{machines} machines, seed {seed}"));
            network.run((5 * SECOND).saturating_sub(took));
            assert!(
                network
                    .processes
                    .values()
                    .all(|it| it.agent.gossip().suspects().eq([dead])),
                "seed {seed}"
            );
        }
    }
}

/// `cargo xtask full discovery-long` sets `QUORATE_SIMULATED_SECONDS=36000` (10 hours).
#[test]
fn live_machine_is_never_suspected() {
    let time = Duration::from_secs(env_or("QUORATE_SIMULATED_SECONDS", 600));
    for machines in [3, 5] {
        let mut network = formed(7, machines, machines, None);
        // The autopilots have nothing to do, and would take most of the time.
        network
            .processes
            .values_mut()
            .for_each(|process| process.polls_at = Duration::MAX);
        assert_eq!(
            network.run_until(time, is_any_suspected),
            None,
            "{machines} machines: a false alarm"
        );
    }
}

#[test]
fn idle_traffic_per_machine_is_independent_of_cluster_size() {
    let [few, many] = [5, 25].map(|machines| {
        let mut network = formed(1, machines, 3, None);
        let before = network.sent_count;
        network.run(10 * SECOND);
        (network.sent_count - before) / machines as u64
    });
    assert!(many < 2 * few, "{few} and {many} datagrams");
}

#[test]
fn dead_machine_record_is_dropped_after_timeout() {
    let mut network = formed(1, 4, 3, None);
    network
        .processes
        .values_mut()
        .for_each(|process| process.polls_at = Duration::MAX);
    network.kill(3);
    network.run(FORGET_AFTER.mul_f64(1.01 + DRIFT));
    assert!(
        network
            .processes
            .values()
            .all(|process| process.agent.gossip().machines().len() == 3)
    );
}

#[test]
fn dead_machine_with_reused_address_never_reappears() {
    for seed in 0..10 {
        let mut network = formed(seed, 3, 3, None);
        let dead = network.kill(2).machine;
        let records = |network: &Network| -> Vec<Machine> {
            let all = network
                .processes
                .values()
                .flat_map(|process| process.agent.gossip().machines());
            all.filter(|machine| machine.id == dead).collect()
        };
        network.run(Duration::from_millis(200 * seed));
        network.start(2, None);
        network.run(8 * SECOND);
        let revived = network.run_until(40 * SECOND, |network| {
            records(network).iter().any(Machine::is_alive)
        });
        assert_eq!((revived, records(&network).len()), (None, 0), "seed {seed}");
    }
}

#[test]
fn machine_removed_while_running_stays_out_and_is_not_suspected() {
    for seed in 0..10 {
        let mut network = formed(seed, 4, 3, Some(REPLACE_AFTER));
        let at = *network
            .processes
            .iter()
            .find(|(_, process)| process.node() == Some(2))
            .unwrap()
            .0;
        network.log.members.remove(&2);
        network.log.pending_removals.insert(at);
        network.run(15 * SECOND);
        let state = network.kill(at);
        assert!(
            network.is_converged(),
            "the standby was not promoted, seed {seed}"
        );
        assert_eq!(network.run_until(20 * SECOND, is_any_suspected), None);
        network.start(at, Some(state));
        network.run(5 * SECOND);
        assert!(
            network.is_converged() && !network.log.members[&2].is_voter,
            "the restarted machine is a standby"
        );
    }
}

/// Injects a random fault: kills a machine, starts a machine at any address with or without its
/// data, or partitions or heals the network.
fn inject_fault(network: &mut Network, dead: &mut Vec<State>) {
    let at = network.rng.random_range(0..8);
    match (
        network.rng.random_range(0..6),
        network.processes.contains_key(&at),
    ) {
        (0, _) => network
            .processes
            .values_mut()
            .for_each(|it| it.side = network.rng.random_bool(0.3)),
        (1, _) => network
            .processes
            .values_mut()
            .for_each(|it| it.side = false),
        (2 | 3, true) => dead.push(network.kill(at)),
        (2, false) => network.start(at, None),
        (_, false) => network.start(at, dead.pop()),
        (_, true) => {}
    }
}

/// `QUORATE_SEEDS` sets the number of seeds.
#[test]
fn autopilot_under_faults_stays_safe_and_repairs_cluster() {
    let mut kinds = Vec::new();
    for seed in 0..env_or("QUORATE_SEEDS", 24) {
        println!("seed {seed}");
        let replace_after = (seed % 4 != 0).then_some(REPLACE_AFTER);
        let mut network = formed(seed, 4, 3, replace_after);
        (network.log.false_gossip_rate, network.delay_max) =
            ([0.0, 0.2, 1.0][seed as usize % 3], SECOND / 10);
        let mut dead = Vec::new();
        for _ in 0..25 {
            inject_fault(&mut network, &mut dead);
            let delay = Duration::from_millis(network.rng.random_range(0..8000));
            network.run(delay);
            assert!(
                network.log.voters().count() * 2 > network.policy.voters,
                "too few voters are left"
            );
        }
        // Recovery phase: all killed machines return at new addresses, and at least one machine
        // runs at a seed.
        (network.log.false_gossip_rate, network.delay_max) = (0.0, SECOND / 100);
        network
            .processes
            .values_mut()
            .for_each(|process| process.side = false);
        (8..)
            .zip(dead)
            .for_each(|(at, state)| network.start(at, Some(state)));
        if !network.processes.contains_key(&0) {
            network.start(0, None);
        }
        network.run(60 * SECOND);
        let known: Vec<_> = network
            .processes
            .values()
            .map(|it| it.agent.gossip().machines())
            .collect();
        assert!(known.concat().iter().all(Machine::is_alive), "{known:?}");
        let waiting: Vec<_> = network
            .processes
            .iter()
            .map(|(at, it)| (at, it.node(), it.agent.wait_reason()))
            .collect();
        assert!(
            network.is_converged(),
            "{waiting:?}\n{:?}",
            network.log.members
        );
        kinds.extend(
            network
                .log
                .steps
                .iter()
                .map(|step| format!("{:?}", discriminant(step))),
        );
    }
    assert_eq!(
        BTreeSet::from_iter(kinds).len(),
        5,
        "each kind of step was taken, except a demotion"
    );
}
