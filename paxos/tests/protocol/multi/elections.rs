//! Elections and leader stability.

use std::time::Duration;

use quorate_consensus_api::{Role, Setup, StartError};
use quorate_paxos::{Body, MultiPaxosConfig};

use crate::multi::{
    Cluster, ClusterExt, PREPARE, ballot, is_prepare, timing, voters, with_learners,
};

const LONG: Duration = Duration::from_secs(20);

/// caspaxos-kv PR #11 treated equal ballots as higher. Here a ballot includes its owner's node id,
/// so two ballots are never equal.
#[test]
fn two_candidates_in_same_round_elect_higher_node_id() {
    let mut cluster = Cluster::new(3);
    cluster.campaign(1);
    cluster.fire_timer(3);
    cluster.deliver_only(|packet| matches!(packet.message.body, Body::PreElect { .. }));
    cluster.deliver_round_where(|packet| matches!(packet.message.body, Body::PreElectAck { .. }));
    assert_eq!(
        (cluster.engine(1).promised(), cluster.engine(3).promised()),
        (ballot(1, 1), ballot(1, 3))
    );
    cluster.settle();
    let leaders: Vec<u64> = (1..=3)
        .filter(|id| cluster.role(*id) == Role::Leader)
        .collect();
    assert_eq!(leaders, [3], "the higher number wins the round");
}

/// Lamport 2001, section 2.4: two proposers may duel for ever. A random timeout after each defeat
/// ends the duel. phxpaxos also waits; frankenpaxos retries at once.
#[test]
fn duelling_candidates_elect_leader() {
    let mut slow = 0;
    for seed in 0..200 {
        let mut cluster = Cluster::with_members(voters(1..=3), seed);
        let mut rounds = 0;
        while cluster.leader().is_none() {
            rounds += 1;
            cluster.run(timing().election_timeout_max);
            assert!(rounds < 20, "seed {seed} duels for ever");
        }
        slow += u32::from(rounds > 2);
    }
    assert!(slow <= 2, "{slow} of 200 took longer than two timeouts");
}

/// A leader must not raise its ballot when a follower has promised a higher ballot, because that
/// skips phase 1 (trex `TrexNode`).
#[test]
fn leader_seeing_higher_ballot_steps_down_and_reruns_phase_one() {
    let mut cluster = Cluster::with_leader(3);
    cluster.inject(3, 2, ballot(9, 3), PREPARE, &[]);
    cluster.write(1);
    assert_eq!(cluster.role(1), Role::Follower);
    assert_eq!(
        cluster.engine(1).promised(),
        ballot(1, 1),
        "a refusal is no promise"
    );
    cluster.campaign(1);
    cluster.settle();
    assert_eq!((cluster.role(1), cluster.round(1)), (Role::Leader, 10));
}

/// omnipaxos #1: ballots that spread by gossip depose healthy leaders. Nodes 1 and 3 reach node 2,
/// but not each other.
#[test]
fn chain_topology_keeps_leader_and_far_end_catches_up() {
    let mut cluster = Cluster::with_leader(3);
    let is_connected = |from: u64, to: u64| from.abs_diff(to) != 2;
    for _ in 0..10 {
        cluster.propose(1);
        cluster.run_where(timing().election_timeout_max, is_connected);
    }
    assert_eq!(
        (cluster.leader(), cluster.round(1), cluster.round(2)),
        (Some(1), 1, 1)
    );
    assert!(
        cluster.commit(3) >= 8,
        "node 3 learns node 1's chosen values from node 2"
    );
}

/// A member that cannot win the pre-vote starts no ballot, so it does not depose the leader when it
/// reconnects.
#[test]
fn isolated_member_reconnecting_does_not_depose_leader() {
    let mut cluster = Cluster::with_leader(3);
    cluster.run_without(LONG, &[3]);
    assert_eq!(cluster.role(3), Role::Candidate);
    cluster.run(LONG);
    assert_eq!(
        (cluster.leader(), cluster.round(1), cluster.role(3)),
        (Some(1), 1, Role::Follower)
    );
}

/// frankenpaxos #20 and others: quorum sizes that may not intersect are rejected at startup.
#[test]
fn startup_with_non_intersecting_quorums_fails() {
    for members in 1..=7_usize {
        let cluster = Cluster::new(members as u64);
        for (first, second) in (0..=8).flat_map(|first| (0..=8).map(move |second| (first, second)))
        {
            let options = MultiPaxosConfig::default()
                .phase_1_quorum(Some(first))
                .phase_2_quorum(Some(second));
            let started = cluster.recover(Setup {
                options,
                ..cluster.setup(1)
            });
            let intersect = (1..=members).contains(&first) && (1..=members).contains(&second);
            let intersect = intersect && first + second > members;
            assert_eq!(
                started.is_ok(),
                intersect,
                "{first} and {second} of {members}"
            );
            let names_quorum_option = matches!(started, Err(StartError::Options { field, .. }) if field.ends_with("_quorum"));
            assert_eq!(names_quorum_option, !intersect);
        }
    }
}

/// Howard, Malkhi, Spiegelman 2016: a smaller phase 2 quorum needs a larger phase 1 quorum.
#[test]
fn flexible_quorums_commit_with_two_of_five_and_elect_with_four() {
    let options = MultiPaxosConfig::default()
        .phase_1_quorum(Some(4))
        .phase_2_quorum(Some(2));
    let mut cluster = Cluster::with_options(voters(1..=5), options, 1);
    cluster.elect(1);
    cluster.write_without(1, 1, &[3, 4, 5]);
    assert_eq!(cluster.commit(1), 2, "two of five accept");
    cluster.crash(1);
    cluster.run_without(LONG, &[5]);
    assert_eq!(cluster.leader(), None, "three of five do not elect");
    cluster.run(LONG);
    let leader = cluster.leader().expect("four of five elect");
    assert!(cluster.commit(leader) >= 2);
}

/// A node id is not a position in a list.
#[test]
fn cluster_with_sparse_node_ids_commits() {
    let mut cluster = Cluster::with_members(voters([1, 2, 1 << 40]), 1);
    cluster.elect(1 << 40);
    cluster.write_many(1 << 40, 3);
    assert_eq!(cluster.commit(1 << 40), 4);
}

/// A single member is a quorum, and leads as soon as its own promise is durable.
#[test]
fn single_member_leads_once_own_promise_is_durable() {
    let mut cluster = Cluster::new(1);
    cluster.fire_timer(1);
    assert_eq!(
        cluster.role(1),
        Role::Candidate,
        "the member's own promise is not durable"
    );
    cluster.settle();
    cluster.write(1);
    assert_eq!((cluster.role(1), cluster.commit(1)), (Role::Leader, 2));
    cluster.restart(1);
    cluster.run(timing().heartbeat * 3);
    assert_eq!((cluster.shape(1).as_str(), cluster.commit(1)), ("nCn", 3));
    assert!(cluster.take(is_prepare).is_empty());
}

/// The voters would grant a pre-vote, because their leader has timed out.
#[test]
fn learner_without_leader_starts_no_ballot() {
    let mut cluster = with_learners(Cluster::new(3));
    cluster.crash(1);
    cluster.campaign(4);
    cluster.settle();
    assert_eq!(
        (cluster.role(4), cluster.engine(4).promised()),
        (Role::Learner, ballot(1, 1))
    );
}

#[test]
fn learners_get_no_requests_for_votes() {
    let mut cluster = with_learners(Cluster::new(3));
    cluster.campaign(2);
    let receivers: Vec<u64> = cluster.packets.iter().map(|packet| packet.to).collect();
    assert_eq!(receivers, [1, 3]);
}

#[test]
fn late_rejection_of_earlier_ballot_does_not_depose_leader() {
    let mut cluster = Cluster::with_leader(3);
    cluster.elect(2);
    cluster.elect(1);
    let promised = ballot(2, 2);
    cluster.inject(3, 1, ballot(1, 1), Body::Nack { promised }, &[]);
    assert_eq!(cluster.role(1), Role::Leader);
}
