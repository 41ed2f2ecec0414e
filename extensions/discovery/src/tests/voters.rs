//! Simulation tests of the choice of voters: handovers, their number, and zones. All tests run at
//! 10 % packet loss.

use std::collections::BTreeSet;

use crate::autopilot::MembershipStep;
use crate::profile::{Departure, Profile};
use crate::state_file::State;
use crate::tests::network::Network;
use crate::tests::simulated::{SECOND, formed};

fn is_voter(network: &Network, at: usize) -> bool {
    network.processes[&at]
        .node()
        .is_some_and(|node| network.log.voters().any(|voter| voter == node))
}

fn running_voters(network: &Network) -> Vec<usize> {
    network
        .processes
        .keys()
        .copied()
        .filter(|at| is_voter(network, *at))
        .collect()
}

/// Stops a machine as `Discovery::prepare_stop` does. If `awaits_handover` is set, the machine must
/// lose its vote first.
fn stop(network: &mut Network, at: usize, departure: Departure, awaits_handover: bool) -> State {
    for announcements in 0.. {
        if announcements >= 3 && !(awaits_handover && is_voter(network, at)) {
            break;
        }
        assert!(announcements < 200, "the vote has not moved");
        network
            .processes
            .get_mut(&at)
            .unwrap()
            .agent
            .announce_departure(departure);
        network.send(at);
        network.run(SECOND / 20);
    }
    network.kill(at)
}

fn restart_with(network: &mut Network, at: usize, profile: &Profile) {
    let state = network.kill(at);
    network.start_with(at, Some(state), profile.clone());
    network.run(5 * SECOND);
}

fn start_in_zone(network: &mut Network, at: usize, zone: &str) {
    network.start_with(
        at,
        None,
        Profile {
            zone: Some(zone.to_owned()),
            ..network.profile.clone()
        },
    );
}

fn voter_zones(network: &Network) -> BTreeSet<String> {
    let zone = |at| network.processes[&at].agent.gossip().profile().zone.clone();
    running_voters(network)
        .into_iter()
        .filter_map(zone)
        .collect()
}

#[test]
fn machines_replaced_one_by_one_keep_all_voters_running() {
    for seed in 0..10 {
        let mut network = formed(seed, 3, 3, None);
        let departure = if seed % 2 == 0 {
            Departure::Leaving
        } else {
            Departure::Stopping
        };
        for old in 0..3 {
            network.start(old + 3, None);
            network.run(5 * SECOND);
            stop(&mut network, old, departure, true);
            assert_eq!(running_voters(&network).len(), 3, "seed {seed}");
        }
        network.run(10 * SECOND);
        assert_eq!(
            network.log.members.len(),
            if departure == Departure::Leaving {
                3
            } else {
                6
            },
            "seed {seed}"
        );
    }
}

#[test]
fn voter_stopped_before_its_successor_starts_loses_vote_later() {
    for seed in 0..10 {
        let mut network = formed(seed, 3, 3, None);
        stop(&mut network, 0, Departure::Leaving, false);
        network.run(10 * SECOND);
        assert_eq!(network.log.steps, [], "the number of voters never changes");
        network.start(3, None);
        network.run(8 * SECOND);
        assert!(network.is_converged(), "seed {seed}");
    }
}

#[test]
fn rolling_restart_keeps_members_and_ends_departure() {
    for seed in 0..12 {
        let machines = 3 + seed as usize % 2;
        let mut network = formed(seed, machines, 3, None);
        for at in 0..machines {
            let state = stop(&mut network, at, Departure::Stopping, machines > 3);
            network.start(at, Some(state));
            network.run(4 * SECOND);
            assert!(network.is_converged(), "seed {seed}");
        }
        let steps = network.log.steps.len();
        network.start(machines, None);
        network.run(10 * SECOND);
        assert!(
            matches!(network.log.steps[steps..], [MembershipStep::Add { .. }]),
            "seed {seed}"
        );
    }
}

#[test]
fn voters_grow_with_any_member_and_shrink_only_with_all() {
    for seed in 0..10 {
        let mut network = formed(seed, 5, 3, None);
        let with_voters = |voters| Profile {
            demotes: true,
            ..Profile::new(3, voters)
        };
        restart_with(&mut network, 4, &with_voters(5));
        assert_eq!(running_voters(&network).len(), 5, "seed {seed}");
        for at in [4, 3, 2, 1] {
            restart_with(&mut network, at, &with_voters(3));
            assert_eq!(running_voters(&network).len(), 5, "seed {seed}");
        }
        restart_with(&mut network, 0, &with_voters(3));
        assert!(network.is_converged(), "seed {seed}");
    }
}

#[test]
fn bootstrap_with_zones_takes_a_voter_from_each() {
    for seed in 0..20 {
        let mut network = Network::new(seed, 3, None);
        for (at, zone) in ["a", "a", "a", "a", "b", "c"].into_iter().enumerate() {
            start_in_zone(&mut network, at, zone);
        }
        network.run(12 * SECOND);
        assert_eq!(voter_zones(&network).len(), 3, "seed {seed}");
        assert!(
            network
                .log
                .steps
                .iter()
                .all(|step| matches!(step, MembershipStep::Add { .. })),
            "seed {seed}"
        );
    }
}

#[test]
fn zone_with_majority_gives_votes_to_standbys_and_then_rests() {
    for seed in 0..10 {
        let mut network = Network::new(seed, 3, None);
        (0..3).for_each(|at| start_in_zone(&mut network, at, "a"));
        network.run(10 * SECOND);
        for (at, zone, zones) in [(3, "a", 1), (4, "b", 2), (5, "b", 2), (6, "c", 3)] {
            start_in_zone(&mut network, at, zone);
            network.run(10 * SECOND);
            assert_eq!(voter_zones(&network).len(), zones, "seed {seed}");
        }
        let swaps = network
            .log
            .steps
            .iter()
            .filter(|step| matches!(step, MembershipStep::Swap { .. }))
            .count();
        assert!(
            swaps == 2 && network.is_converged(),
            "seed {seed}: {:?}",
            network.log.steps
        );
    }
}

#[test]
fn successor_of_stopping_voter_comes_from_missing_zone() {
    for seed in 0..10 {
        let mut network = Network::new(seed, 3, None);
        for (at, zone) in ["a", "b", "c", "a", "b", "c"].into_iter().enumerate() {
            start_in_zone(&mut network, at, zone);
            network.run(3 * SECOND);
        }
        network.run(5 * SECOND);
        let steps = network.log.steps.len();
        let voter = running_voters(&network)[2];
        stop(&mut network, voter, Departure::Stopping, true);
        assert_eq!(
            (voter_zones(&network).len(), network.log.steps.len()),
            (3, steps + 1),
            "seed {seed}"
        );
    }
}

fn permanent_learner(network: &Network) -> Profile {
    Profile {
        zone: Some("far".to_owned()),
        departure: Some(Departure::Stopping),
        ..network.profile.clone()
    }
}

#[test]
fn permanent_learner_neither_bootstraps_nor_takes_a_vote() {
    for seed in 0..10 {
        let mut network = Network::new(seed, 3, Some(10 * SECOND));
        // The learner is a seed, and may be the oldest machine.
        network.start_with(0, None, permanent_learner(&network));
        (1..3).for_each(|at| start_in_zone(&mut network, at, "a"));
        network.run(15 * SECOND);
        assert!(network.log.members.is_empty(), "seed {seed}");
        start_in_zone(&mut network, 3, "a");
        network.run(20 * SECOND);
        assert_eq!(running_voters(&network), [1, 2, 3], "seed {seed}");
        assert_eq!(network.log.members.len(), 4, "seed {seed}");
        stop(&mut network, 3, Departure::Stopping, false);
        network.run(30 * SECOND);
        assert_eq!(running_voters(&network), [1, 2], "seed {seed}");
    }
}

#[test]
fn voter_restarted_as_permanent_learner_gives_vote_to_standby() {
    for seed in 0..10 {
        let mut network = formed(seed, 4, 3, None);
        let voter = running_voters(&network)[1];
        let profile = permanent_learner(&network);
        restart_with(&mut network, voter, &profile);
        network.run(5 * SECOND);
        let voters = running_voters(&network);
        assert!(voters.len() == 3 && !voters.contains(&voter), "seed {seed}");
    }
}
