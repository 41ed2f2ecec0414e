//! Tests of partial connectivity (Ng, Haridi, Carbone 2023, "Omni-Paxos", section 2) with three and
//! five members. This file has the constrained election, which Raft's election restriction can
//! block. The other two scenarios are among the tests for all leader-based engines.

use quorate_consensus_api::{Engine, Membership, NodeId};
use quorate_testkit::protocol::{Links, one_timeout, timing};

use crate::Cluster;

/// Constrained election: all members reach only a hub, the old leader is gone, and the hub's log is
/// behind. With three members, the hub votes for the remaining member. With five, only the hub
/// reaches a quorum but gets no votes, so there is no leader until another link is restored.
#[test]
fn constrained_election_never_elects_stale_hub() {
    for count in [3, 5] {
        for mut cluster in Cluster::many(count) {
            cluster.elect(2);
            cluster.write_without(2, 5, &[1]);
            let mut star = Links::star(1, 3..=count);
            if count == 5 {
                assert_eq!(cluster.until_committed(&star), None, "no member can lead");
                star = star.and(Links::between([(3, 4)]));
            }
            let (leader, took) = cluster.until_committed(&star).expect("a leader is elected");
            println!(
                "engine raft, constrained, {count} members: node {leader} leads after {took:?}"
            );
            let holds_the_newest = leader == 3 || (count, leader) == (5, 4);
            assert!(holds_the_newest, "the leader lacks entries: {leader}");
            // With five members, the election timeout elapsed before the link was restored.
            let waited = count == 5 || took >= *one_timeout().start();
            assert!(waited && took <= *one_timeout().end(), "{took:?}");
            cluster.assert_stays(&star, leader);
        }
    }
}

/// A learner that kept its unresponsive leader would never report that it was removed, nor contact
/// another member.
#[test]
fn learner_partitioned_from_leader_reports_no_leader() {
    let voters = [1, 2, 3].map(NodeId);
    let initial_members =
        Membership::new(voters, [], [NodeId(4)]).expect("the membership is valid");
    let mut cluster = Cluster::with_members(initial_members, 1);
    cluster.elect(1);
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.engine(4).standing().leader, Some(NodeId(1)));
    cluster.run_without(timing().election_timeout_max * 2, &[4]);
    assert_eq!(cluster.engine(4).standing().leader, None);
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.engine(4).standing().leader, Some(NodeId(1)));
}
