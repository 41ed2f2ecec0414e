//! Raft-specific tests of leadership transfer. The tests for all leader-based engines are in `testkit::protocol`.

use std::time::Duration;

use consensus_api::Role;
use quorate_raft::Options;
use testkit::protocol::timing;

use crate::Cluster;
use crate::packets::{is_order, is_vote_request};

/// etcd#11417: the target cannot be removed during a transfer, because transfers and membership changes never overlap.
#[test]
fn a_transfer_and_a_change_of_membership_refuse_each_other() {
    let mut cluster = Cluster::led(3);
    let change = cluster.change(1, &[1, 2], &[]);
    let refused = cluster.transfer(1, Some(3));
    assert!(cluster.refusal(1, refused).contains("a change of membership is under way"));
    cluster.settle();
    assert!(cluster.is_completed(1, change));
    cluster.transfer(1, Some(2));
    let refused = cluster.change(1, &[1], &[]);
    assert!(cluster.refusal(1, refused).contains("leadership is being handed over"));
    cluster.settle();
    let next = cluster.change(2, &[2], &[]);
    cluster.settle();
    assert!(cluster.is_completed(2, next), "and nothing stays blocked");
}

/// A delayed `TimeoutNow` starts an ordinary election. A `TimeoutNow` of an earlier term is ignored.
#[test]
fn a_late_transfer_request_elects_and_one_of_an_earlier_term_does_not() {
    let mut cluster = Cluster::led(3);
    cluster.transfer(1, Some(2));
    let orders = cluster.take(is_order);
    cluster.drop_all();
    cluster.run_without(2 * timing().election_timeout_min, &[2]);
    assert_eq!(cluster.role(1), Role::Leader);
    orders.iter().for_each(|packet| cluster.deliver(packet));
    cluster.settle();
    assert!(cluster.leader().is_some(), "a member with a shorter log is not elected");
    let term = cluster.round(2);
    orders.iter().for_each(|packet| cluster.deliver(packet));
    cluster.settle();
    assert_eq!(cluster.round(2), term);
}

/// A target with a stalled disk cannot persist its vote, so another member is elected.
#[test]
fn a_member_whose_disk_hangs_does_not_take_over() {
    let mut cluster = Cluster::led(3);
    cluster.hung.insert(2);
    let transfer = cluster.transfer(1, Some(2));
    cluster.settle();
    assert!(cluster.take(is_vote_request).is_empty(), "its own vote is not durable");
    cluster.run(3 * timing().election_timeout_max);
    let leader = cluster.leader().expect("one of the others leads");
    assert!(leader != 2 && !cluster.is_completed(1, transfer));
    cluster.write(leader);
    assert_eq!(cluster.commit(leader), cluster.last(leader));
}

/// A leader transfers leadership to a higher-priority voter, but only once that voter has caught up.
#[test]
fn the_voter_of_the_highest_priority_comes_to_lead() {
    let mut cluster = Cluster::new(3);
    for (id, priority) in [(2, 5), (3, 9)] {
        cluster.options_of.insert(id, Options::default().priority(priority));
        cluster.restart(id);
    }
    cluster.elect(1);
    cluster.run_without(Duration::from_secs(15), &[3]);
    assert_eq!(cluster.leader(), Some(2));
    cluster.run(Duration::from_secs(15));
    assert_eq!(cluster.leader(), Some(3));
    let term = cluster.round(3);
    cluster.run(Duration::from_secs(30));
    assert_eq!((cluster.leader(), cluster.round(3)), (Some(3), term), "and there it stays");
}
