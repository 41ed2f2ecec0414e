//! Raft-specific tests of lease reads. The tests for all leader-based engines are in
//! `quorate_testkit::protocol`.

use std::time::Duration;

use quorate_consensus_api::{Engine, Role};
use quorate_raft::{Body, Candidacy};
use quorate_testkit::protocol::properties::Subject as _;
use quorate_testkit::protocol::{timing, voters};

use crate::Cluster;
use crate::election::{granted, vote_request};
use crate::packets::{Packet, RaftSubject, inject, is_timeout_now};

/// Returns a cluster of `count` voters with leases for a clock drift of 10 %. Node 1 is leader, and
/// all followers have just responded.
fn leased(count: u64, seed: u64) -> Cluster {
    let mut cluster =
        Cluster::with_options(voters(1..=count), RaftSubject::with_leases(100_000), seed);
    cluster.elect(1);
    cluster
}

/// raft-rs#234, tikv#1593, etcd#12704: a transfer request may arrive at any later time, and its
/// election ignores leases.
#[test]
fn leader_after_starting_transfer_has_no_lease() {
    let mut cluster = leased(3, 1);
    let transfer = cluster.transfer(1, Some(3));
    let timeout_nows = cluster.take(is_timeout_now);
    cluster.run_without(2 * timing().election_timeout_min, &[3]);
    assert!(cluster.refusal(1, transfer).contains("did not take over"));
    cluster.drop_all();
    timeout_nows
        .iter()
        .for_each(|packet| cluster.deliver(packet));
    cluster.settle_without(&[1]);
    assert_eq!(
        (cluster.role(1), cluster.role(3)),
        (Role::Leader, Role::Leader)
    );
    cluster.write_without(3, 1, &[1]);
    assert_eq!(
        cluster.lease_read(1, 1),
        None,
        "node 3 is the leader by now"
    );
}

#[test]
fn leader_before_first_commit_has_no_lease() {
    let mut cluster = leased(3, 1);
    for id in 2..=3 {
        cluster.advance(id, 2 * timing().election_timeout_max);
    }
    cluster.fire_timer(2);
    for _ in 0..6 {
        cluster.deliver_round_where(|packet| {
            let acknowledges = matches!(packet.message.body, Body::Accepted { .. });
            packet.to != 1 && packet.from != 1 && !acknowledges
        });
    }
    assert_eq!((cluster.role(2), cluster.commit(2)), (Role::Leader, 1));
    assert_eq!(cluster.lease_read(2, 1), None);
}

/// A restarted voter does not remember which lease it supported, so it waits before it votes for
/// any candidate.
#[test]
fn restarted_voter_withholds_vote_for_election_timeout() {
    let mut cluster = leased(3, 1);
    cluster.restart(2);
    for pre in [true, false] {
        inject(&mut cluster, 3, 2, 9, vote_request(pre, 9, 9), &[]);
    }
    cluster.complete_writes(2);
    assert!(cluster.take(|packet| packet.from == 2).is_empty());
    assert_eq!(cluster.round(2), 1);
    cluster.advance(2, timing().election_timeout_min);
    inject(&mut cluster, 3, 2, 9, vote_request(false, 9, 9), &[]);
    assert!(granted(&mut cluster, 2));
}

/// Learners do not count towards the quorum of a lease.
#[test]
fn learners_do_not_renew_lease() {
    let mut cluster = leased(3, 1);
    cluster.join(4);
    cluster.change(1, &[1, 2, 3], &[4]);
    cluster.settle();
    cluster.run_without(timing().election_timeout_min * 95 / 100, &[2, 3]);
    assert_eq!(cluster.role(1), Role::Leader);
    assert_eq!(cluster.lease_read(1, 1), None);
}

#[test]
fn sole_voter_has_lease() {
    let mut cluster = leased(1, 1);
    assert_eq!(cluster.lease_read(1, 1), Some(Ok(1)));
}

fn is_pre_vote(packet: &Packet) -> bool {
    matches!(
        packet.message.body,
        Body::RequestVote {
            candidacy: Candidacy::Pre,
            ..
        }
    )
}

/// Nodes 2 and 3 lose contact with the leader and send each other pre-votes. Node 3 campaigns, and
/// rejects the pre-vote of node 2 with its later term. By the time the rejection arrives, node 2
/// has leader contact again and has renewed the leader's lease.
#[test]
fn pre_vote_rejection_with_later_term_keeps_lease_safe() {
    let mut tried = 0;
    for seed in 0..20 {
        let mut cluster = leased(3, seed);
        cluster.run(timing().heartbeat * 10);
        while cluster.packets.is_empty() {
            cluster.pass(Duration::from_millis(20));
        }
        cluster.deliver_only(|packet| packet.from == 1);
        let mut slow = cluster.take(|packet| packet.to == 1);
        let waits = |id| cluster.engine(id).deadline().since(cluster.member(id).now);
        let silence = waits(2).max(waits(3)) + Duration::from_millis(20);
        if silence > timing().election_timeout_min * 8 / 5 {
            continue; // the leader would step down first
        }
        tried += 1;
        let mut passed = Duration::ZERO;
        let mut from_2 = Vec::new();
        let mut from_3 = Vec::new();
        while passed < silence {
            cluster.pass(Duration::from_millis(20));
            passed += Duration::from_millis(20);
            if passed >= timing().election_timeout_min * 4 / 5 {
                slow.drain(..).for_each(|packet| cluster.deliver(&packet));
            }
            from_2.extend(cluster.take(|packet| packet.from == 2 && packet.to == 3));
            from_3.extend(cluster.take(|packet| packet.from == 3 && packet.to == 2));
            cluster.drop_all();
        }
        assert!(from_2.iter().chain(&from_3).all(is_pre_vote) && cluster.role(1) == Role::Leader);
        from_3.iter().for_each(|packet| cluster.deliver(packet));
        cluster.deliver_only(|packet| packet.from == 2 && packet.to == 3);
        assert_eq!((cluster.role(3), cluster.round(3)), (Role::Candidate, 2));
        from_2.iter().for_each(|packet| cluster.deliver(packet));
        let refusal = cluster.take(|packet| packet.from == 3 && packet.to == 2);
        while !cluster
            .packets
            .iter()
            .any(|packet| packet.from == 1 && packet.to == 2)
        {
            cluster.pass(Duration::from_millis(20));
        }
        cluster.deliver_only(|packet| packet.from == 1 && packet.to == 2);
        cluster.deliver_only(|packet| packet.from == 2 && packet.to == 1);
        cluster.drop_all();
        assert!(
            matches!(cluster.lease_read(1, 1), Some(Ok(_))),
            "node 1 has a lease"
        );

        refusal.iter().for_each(|packet| cluster.deliver(packet));
        cluster.settle_without(&[1]);
        assert_eq!(
            (cluster.round(2), cluster.role(3)),
            (1, Role::Candidate),
            "node 2 stays with its leader"
        );
    }
    assert!(tried > 0);
}

/// In a cluster of two, node 1 removes itself, and never learns that the removal is committed. From
/// then on, node 2 alone is a quorum.
#[test]
fn restarted_sole_voter_waits_for_removed_leaders_lease() {
    let mut cluster = leased(2, 1);
    cluster.run(timing().heartbeat * 2);
    cluster.change(1, &[2], &[]);
    while cluster.voters(1) != [2] || cluster.engine(1).membership().is_joint() {
        cluster.deliver_round();
    }
    cluster.deliver_only(|packet| packet.to == 2);
    cluster.complete_writes(2);
    cluster.drop_all();
    cluster.restart(2);
    assert_eq!(cluster.voters(2), [2]);
    let waits = cluster.engine(2).deadline().since(cluster.member(2).now);
    assert!(
        waits >= timing().election_timeout_min,
        "node 2 waits only {waits:?}"
    );
}
