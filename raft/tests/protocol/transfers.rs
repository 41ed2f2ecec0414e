//! Raft-specific tests of leadership transfer. The tests for all leader-based engines are in
//! `testkit::protocol`.

use std::time::Duration;

use consensus_api::Role;
use quorate_raft::{Body, RaftConfig};
use testkit::protocol::timing;

use crate::Cluster;
use crate::packets::{inject, is_timeout_now, is_vote_request};

/// etcd#11417: the target cannot be removed during a transfer, because transfers and membership
/// changes never overlap.
#[test]
fn transfer_and_membership_change_exclude_each_other() {
    let mut cluster = Cluster::led(3);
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
    let mut cluster = Cluster::led(3);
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
    let mut cluster = Cluster::led(3);
    cluster.hung.insert(2);
    let transfer = cluster.transfer(1, Some(2));
    let delivered: Vec<_> = (0..4).flat_map(|_| cluster.turn()).collect();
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
    let mut cluster = Cluster::led(3);
    cluster.change(1, &[1, 2], &[3]);
    cluster.run(timing().heartbeat * 4);
    inject(&mut cluster, 1, 3, 1, Body::TimeoutNow, &[]);
    assert_eq!((cluster.role(3), cluster.round(3)), (Role::Learner, 1));
}
