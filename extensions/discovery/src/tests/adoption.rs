//! Simulation tests of restored clusters, and of the faults that discovery reports. All tests run
//! at 10 % packet loss.

use std::time::Duration;

use quorate_consensus_api::ClusterId;
use quorate_consensus_api::health::{Condition, ProblemKind};
use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use crate::diagnosis::{self, Debounce, REPORT_AFTER, SeedName};
use crate::machine::MachineId;
use crate::profile::Profile;
use crate::state_file::State;
use crate::tests::network::{Network, endpoint};
use crate::tests::simulated::{SECOND, formed};

const RESTORED: ClusterId = ClusterId([7; 16]);
const EMPTY: ClusterId = ClusterId([9; 16]);

fn seed_names() -> Vec<SeedName> {
    (0..3)
        .map(|at| SeedName {
            name: endpoint(at).to_string(),
            has_other_ip_version: false,
        })
        .collect()
}

fn conditions(network: &Network, at: usize) -> Vec<Condition> {
    diagnosis::conditions(&network.processes[&at].agent, &seed_names())
}

fn waiting_for(network: &Network, at: usize) -> String {
    diagnosis::waiting_for(&network.processes[&at].agent, &seed_names(), None).unwrap()
}

/// Returns the state of a machine that finds the log of `node`, and no state file.
fn with_log(network: &mut Network, node: u64) -> State {
    State {
        machine: MachineId(network.rng.random()),
        ..State::default()
    }
    .with_log_of(node)
}

/// Stops the modelled node of a machine, and reports `id` as its cluster ID.
fn detach(network: &mut Network, at: usize, id: ClusterId) {
    let process = network.processes.get_mut(&at).unwrap();
    process.polls_at = Duration::MAX;
    process.agent.set_cluster_id(process.clock(network.now), id);
}

#[test]
fn restored_machines_in_any_start_order_keep_ids_and_are_joined() {
    for seed in 0..30 {
        let mut network = Network::new(seed, 3, None);
        network.profile.bootstraps = false;
        network.policy.follows_moves = seed % 3 != 0;
        let nodes: &[u64] = if seed % 2 == 0 { &[7] } else { &[1, 2, 3] };
        let restored: Vec<State> = nodes
            .iter()
            .map(|node| with_log(&mut network, *node))
            .collect();
        network.log.restore(RESTORED, &restored);
        let mut states: Vec<_> = restored
            .into_iter()
            .map(Some)
            .chain([None, None, None])
            .collect();
        states.shuffle(&mut network.rng);
        let mut machines: Vec<_> = states.into_iter().enumerate().collect();
        machines.shuffle(&mut network.rng);
        for (at, state) in machines {
            network.start(at, state);
            let delay = Duration::from_millis(network.rng.random_range(0..6000));
            network.run(delay);
        }
        network.run(15 * SECOND);
        assert!(
            network.is_converged(),
            "seed {seed}: {:?}",
            network.log.members
        );
        assert!(
            nodes.iter().all(|node| network.log.members[node].is_voter),
            "seed {seed}"
        );
        assert!(
            network
                .processes
                .keys()
                .all(|at| conditions(&network, *at).is_empty()),
            "seed {seed}"
        );
    }
}

#[test]
fn empty_machines_that_see_log_or_objection_do_not_bootstrap() {
    for seed in 0..10 {
        let mut network = Network::new(seed, 3, None);
        let reason = if seed % 2 == 0 {
            let state = with_log(&mut network, 2);
            network.start(3, Some(state));
            "has the log of node 2"
        } else {
            network.start_with(
                3,
                None,
                Profile {
                    bootstraps: false,
                    ..network.profile.clone()
                },
            );
            "waits for an existing cluster"
        };
        (0..3).for_each(|at| network.start(at, None));
        network.run(20 * SECOND);
        assert!(network.log.members.is_empty(), "seed {seed}");
        assert!(
            waiting_for(&network, 0).contains(reason),
            "{}",
            waiting_for(&network, 0)
        );
        network.kill(3);
        network.run(10 * SECOND);
        assert!(network.is_converged(), "seed {seed}");
    }
}

#[test]
fn restored_machine_beside_empty_cluster_reports_mismatch_until_it_stops() {
    let mut network = formed(1, 3, 3, None);
    (0..3).for_each(|at| detach(&mut network, at, EMPTY));
    network.now += 7200 * SECOND; // wall clocks differ by up to an hour
    let state = with_log(&mut network, 1);
    network.start(3, Some(state));
    detach(&mut network, 3, RESTORED);
    network.run(10 * SECOND);
    for (at, age) in [
        (0, "The other cluster is newer"),
        (3, "This cluster is newer"),
    ] {
        let found = conditions(&network, at);
        let cause = &found
            .iter()
            .find(|it| it.kind == ProblemKind::ClusterMismatch)
            .unwrap()
            .cause;
        let parts = [
            RESTORED.to_string(),
            EMPTY.to_string(),
            endpoint(2).to_string(),
            endpoint(3).to_string(),
        ];
        assert!(
            parts.iter().all(|part| cause.contains(part)) && cause.contains(age),
            "{cause}"
        );
        assert!(
            cause.contains("began empty") && cause.contains("began with existing data"),
            "{cause}"
        );
    }
    network.kill(3);
    network.run(5 * SECOND);
    assert_eq!(conditions(&network, 0), []);
}

#[test]
fn member_without_state_file_rejoins_gossip_of_its_cluster() {
    for seed in 0..10 {
        let mut network = formed(seed, 3, 3, None);
        (0..3).for_each(|at| detach(&mut network, at, EMPTY));
        let lost = network.kill(2);
        let state = with_log(&mut network, lost.assigned_node().unwrap());
        network.start(2, Some(state));
        detach(&mut network, 2, EMPTY);
        network.run(REPORT_AFTER);
        let state = network.processes[&2].agent.state();
        assert_eq!(
            state.initial.as_ref().unwrap().cluster,
            lost.initial.unwrap().cluster,
            "seed {seed}"
        );
        assert!(
            (0..3).all(|at| conditions(&network, at).is_empty()),
            "seed {seed}"
        );
    }
}

#[test]
fn state_file_older_than_log_is_replaced() {
    let mut network = formed(1, 3, 3, None);
    (0..3).for_each(|at| detach(&mut network, at, EMPTY));
    let before = network.processes[&0].agent.state().clone();
    assert_eq!(
        before.clone().with_log_of(before.assigned_node().unwrap()),
        before
    );
    let other_node = before.clone().with_log_of(9);
    assert_eq!(
        (other_node.assigned_node(), other_node.initial),
        (Some(9), None)
    );
    detach(&mut network, 0, RESTORED);
    let after = network.processes[&0].agent.state();
    assert!(after.assigned_node() == before.assigned_node() && after.initial != before.initial);
}

#[test]
fn machine_with_other_settings_reports_them_until_restarted() {
    let mut network = Network::new(1, 3, None);
    network.start_with(0, None, Profile::new(1, 1));
    (1..3).for_each(|at| network.start(at, None));
    network.run(20 * SECOND);
    assert!(
        network.is_converged(),
        "the highest number of voters counts"
    );
    assert!(
        conditions(&network, 0)[0].cause.contains("expect 1") && conditions(&network, 1).is_empty()
    );
    let state = network.kill(0);
    network.start(0, Some(state));
    network.run(5 * SECOND);
    assert_eq!(conditions(&network, 0), []);
}

#[test]
fn waiting_machine_names_silent_seeds_and_udp() {
    let mut network = Network::new(1, 3, None);
    network.start(0, None);
    network.run(5 * SECOND);
    let text = waiting_for(&network, 0);
    let silent = format!("(UDP) at {}, {};", endpoint(1), endpoint(2));
    assert!(
        text.starts_with("1 of 3") && text.contains(&silent) && text.contains("for UDP"),
        "{text}"
    );
}

#[test]
fn cluster_without_machine_at_any_seed_reports_seeds() {
    let mut network = formed(1, 4, 3, None);
    (0..3).for_each(|at| drop(network.kill(at)));
    network.run(10 * SECOND);
    assert!(
        conditions(&network, 3)[0]
            .cause
            .starts_with("new machines cannot find the cluster")
    );
    network.start(1, None);
    network.run(5 * SECOND);
    assert_eq!(conditions(&network, 3), []);
}

#[test]
fn debounce_passes_only_uninterrupted_conditions() {
    let mut debounce = Debounce::default();
    let condition = Condition::warning(ProblemKind::Discovery, "", "");
    let passed = [
        (0, true),
        (4, true),
        (5, true),
        (6, false),
        (7, true),
        (12, true),
    ]
    .map(|(at, holds)| {
        debounce
            .lasting(
                at * SECOND,
                Vec::from_iter(holds.then(|| condition.clone())),
            )
            .len()
    });
    assert_eq!(passed, [0, 0, 1, 0, 0, 1]);
}
