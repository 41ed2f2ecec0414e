//! Raft-specific tests of leadership transfer. The tests for all leader-based engines are in
//! `quorate_testkit::protocol`.

use std::time::Duration;

use quorate_consensus_api::{Engine, Outcome, Role};
use quorate_engine::TransferRequest;
use quorate_raft::{Body, RaftConfig};
use quorate_testkit::protocol::timing;

use crate::Cluster;
use crate::packets::{inject, is_timeout_now, is_vote_request};

/// etcd#11417: the target cannot be removed during a transfer, because transfers and membership
/// changes never overlap.
#[test]
fn transfer_and_membership_change_exclude_each_other() {
    let mut cluster = Cluster::with_leader(3);
    let change = cluster.change(1, &[1, 2], &[]);
    let refused = cluster.transfer(1, Some(3));
    assert!(
        cluster
            .refusal(1, refused)
            .contains("a membership change is in progress")
    );
    cluster.settle();
    assert!(cluster.is_completed(1, change));
    cluster.transfer(1, Some(2));
    let refused = cluster.change(1, &[1], &[]);
    assert!(
        cluster
            .refusal(1, refused)
            .contains("a leadership transfer is in progress")
    );
    cluster.settle();
    let next = cluster.change(2, &[2], &[]);
    cluster.settle();
    assert!(
        cluster.is_completed(2, next),
        "a change succeeds after the transfer"
    );
}

/// A delayed `TimeoutNow` starts an ordinary election. A `TimeoutNow` of an earlier term is
/// ignored.
#[test]
fn delayed_timeout_now_is_ignored_only_in_later_term() {
    let mut cluster = Cluster::with_leader(3);
    cluster.transfer(1, Some(2));
    let timeout_nows = cluster.take(is_timeout_now);
    cluster.drop_all();
    cluster.run_without(2 * timing().election_timeout_min, &[2]);
    assert_eq!(cluster.role(1), Role::Leader);
    timeout_nows
        .iter()
        .for_each(|packet| cluster.deliver(packet));
    cluster.settle();
    assert!(
        cluster.leader().is_some(),
        "a member with a shorter log is not elected"
    );
    let term = cluster.round(2);
    timeout_nows
        .iter()
        .for_each(|packet| cluster.deliver(packet));
    cluster.settle();
    assert_eq!(cluster.round(2), term);
}

/// A target with a stalled disk cannot persist its vote, so another member is elected.
#[test]
fn transfer_to_member_with_stalled_disk_fails() {
    let mut cluster = Cluster::with_leader(3);
    cluster.hung.insert(2);
    let transfer = cluster.transfer(1, Some(2));
    let delivered: Vec<_> = (0..4).flat_map(|_| cluster.deliver_round()).collect();
    assert!(delivered.iter().any(is_timeout_now));
    assert!(
        !delivered.iter().any(is_vote_request),
        "the target's own vote is not durable"
    );
    cluster.run(3 * timing().election_timeout_max);
    let leader = cluster.leader().expect("one of the others leads");
    assert!(leader != 2 && !cluster.is_completed(1, transfer));
    cluster.write(leader);
    assert_eq!(cluster.commit(leader), cluster.last(leader));
}

/// A leader transfers leadership to a higher-priority voter, but only once that voter has caught
/// up.
#[test]
fn highest_priority_voter_becomes_leader() {
    let mut cluster = Cluster::new(3);
    for (id, priority) in [(2, 5), (3, 9)] {
        cluster
            .options_of
            .insert(id, RaftConfig::default().priority(priority));
        cluster.restart(id);
    }
    cluster.elect(1);
    cluster.run_without(Duration::from_secs(15), &[3]);
    assert_eq!(cluster.leader(), Some(2));
    cluster.run(Duration::from_secs(15));
    assert_eq!(cluster.leader(), Some(3));
    let term = cluster.round(3);
    cluster.run(Duration::from_secs(30));
    assert_eq!(
        (cluster.leader(), cluster.round(3)),
        (Some(3), term),
        "the leader is stable"
    );
}

#[test]
fn timeout_now_to_learner_is_ignored() {
    let mut cluster = Cluster::with_leader(3);
    cluster.change(1, &[1, 2], &[3]);
    cluster.run(timing().heartbeat * 4);
    inject(&mut cluster, 1, 3, 1, Body::TimeoutNow, &[]);
    assert_eq!((cluster.role(3), cluster.round(3)), (Role::Learner, 1));
}

#[test]
fn transfer_timing_out_between_heartbeats_keeps_leader() {
    let mut cluster = Cluster::with_leader(3);
    let elected = cluster.member(1).now;
    cluster.crash(2);
    cluster.advance(1, timing().heartbeat / 2);
    let transfer = cluster.transfer(1, Some(2));
    for _ in 0..10 {
        cluster.fire_timer(1);
        cluster.settle();
    }
    assert_eq!(cluster.outcomes(1, transfer).len(), 1);
    cluster.fire_timer(1);
    assert_eq!(
        cluster.outcomes(1, transfer)[1..],
        [Outcome::Refused(TransferRequest::NOT_TAKEN)]
    );
    assert_eq!(cluster.role(1), Role::Leader);
    assert_eq!(
        cluster.engine(1).deadline(),
        elected + timing().heartbeat * 11,
        "the heartbeats keep their interval"
    );
}

/// Returns a cluster of `count` voters, of which node 2 has the highest priority.
fn preferring_node_2(count: u64) -> Cluster {
    let mut cluster = Cluster::new(count);
    cluster
        .options_of
        .insert(2, RaftConfig::default().priority(1));
    cluster.restart(2);
    cluster
}

/// The leader accepts no proposals during a transfer, so continuous attempts would stop all writes.
#[test]
fn failed_transfer_by_priority_is_retried_after_backoff() {
    let mut cluster = preferring_node_2(2);
    cluster.elect(1);
    let mut sent_at = Vec::new();
    for _ in 0..120 {
        cluster.fire_timer(1);
        if !cluster.take(is_timeout_now).is_empty() {
            sent_at.push(cluster.member(1).now);
        }
        cluster.settle();
    }
    let longest_pause = sent_at.windows(2).map(|pair| pair[1].since(pair[0])).max();
    assert!(
        longest_pause > Some(timing().election_timeout_max * 2),
        "{longest_pause:?}"
    );
}

#[test]
fn transfer_by_priority_waits_for_membership_change() {
    let mut cluster = preferring_node_2(3);
    cluster.elect(1);
    cluster.change(1, &[1, 2, 3, 4], &[]);
    cluster.run_without(timing().heartbeat * 3, &[4]);
    assert_eq!(cluster.leader(), Some(1));
}

#[test]
fn transfer_by_priority_waits_for_first_commit_of_term() {
    let mut cluster = preferring_node_2(5);
    cluster.campaign(1);
    while cluster.role(1) != Role::Leader {
        assert!(!cluster.deliver_round().is_empty(), "the election proceeds");
    }
    cluster.run_without(timing().heartbeat * 3, &[3, 4, 5]);
    assert_eq!((cluster.leader(), cluster.commit(1)), (Some(1), 0));
    cluster.run(timing().heartbeat * 3);
    assert_eq!(cluster.leader(), Some(2));
}
