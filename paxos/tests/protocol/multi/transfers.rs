//! Leadership transfer, beyond the properties that all leader-based engines share.

use std::time::Duration;

use crate::multi::{Ballots as _, Cluster, Packet, is_accept, is_commit, is_order, is_prepare, timing};

/// The new leader knows that a slot is chosen, and does not propose it again. A member that lacks the slot, or holds it from the previous
/// ballot, catches up without waiting for a heartbeat.
#[test]
fn a_transfer_does_not_wait_for_what_was_chosen_before() {
    for turns in 0..3 {
        for holds_it in [false, true] {
            let mut cluster = Cluster::led(3);
            cluster.propose(1);
            let to_second = |packet: &Packet| packet.to == 2;
            if !holds_it {
                assert_eq!(cluster.take(|packet| is_accept(packet) && to_second(packet)).len(), 1);
            }
            for _ in 0..turns {
                cluster.turn();
            }
            cluster.take(|packet| is_commit(packet) && to_second(packet));
            cluster.transfer(1, Some(3));
            cluster.settle();
            assert_eq!(cluster.leader(), Some(3));
            let known = [1, 2, 3].map(|id| cluster.commit(id));
            assert_eq!(known, [cluster.last(3); 3], "{turns} turns, holds it: {holds_it}");
        }
    }
}

/// A leader without a recent response from any follower has no transfer target.
#[test]
fn a_leader_that_hears_no_follower_knows_no_successor() {
    let mut cluster = Cluster::led(3);
    cluster.wait_long();
    let transfer = cluster.transfer(1, None);
    assert!(cluster.refusal(1, transfer).contains("no other voter that could lead"));
}

/// A late or repeated request has an old ballot, and is ignored.
#[test]
fn a_request_to_take_over_that_comes_late_starts_nothing() {
    let mut cluster = Cluster::led(3);
    cluster.transfer(1, Some(3));
    let orders = cluster.take(is_order);
    cluster.run_without(timing().election_timeout_min + Duration::from_millis(20), &[3]);
    cluster.transfer(1, Some(2));
    cluster.settle();
    assert_eq!((cluster.leader(), cluster.round(2)), (Some(2), 2));
    orders.iter().for_each(|packet| cluster.deliver(packet));
    cluster.settle();
    assert_eq!((cluster.leader(), cluster.round(3)), (Some(2), 2));
}

/// The client learns which member finally leads, even if the old leader lost an election of its own meanwhile.
#[test]
fn a_ballot_that_came_to_nothing_leaves_no_client_without_an_answer() {
    let mut cluster = Cluster::led(3);
    let transfer = cluster.transfer(1, Some(2));
    cluster.deliver_only(is_order);
    cluster.complete_writes(2);
    cluster.turn_where(is_prepare);
    cluster.drop_all(); // node 1 follows node 2, whose messages are lost
    cluster.begin_ballot(1);
    cluster.drop_all();
    cluster.begin_ballot(3);
    cluster.settle();
    assert_eq!(cluster.leader(), Some(3));
    assert!(cluster.refusal(1, transfer).contains("another member was elected"));
}
