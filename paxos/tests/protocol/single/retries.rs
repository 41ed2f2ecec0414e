//! Retransmission of lost messages, and the backoff after a preemption.

use std::time::Duration;

use quorate_consensus_api::{Engine, Event, Index, NodeId};
use quorate_paxos::single::Body;

use super::{
    Cluster, ClusterExt, PREPARE, Packet, ballot, is_fetch, is_prepare, is_promise, is_status,
    partially_accepted, timing,
};

const PREPARE_SLOT_2: Body = Body::Prepare { slot: Index(2) };

/// Drops the matching packets, and returns their receivers.
fn receivers(cluster: &mut Cluster, which: impl Fn(&Packet) -> bool) -> Vec<u64> {
    cluster.take(which).iter().map(|packet| packet.to).collect()
}

#[test]
fn prepare_is_repeated_after_an_interval_to_silent_voters_only() {
    let mut cluster = Cluster::connected(5);
    let half = timing().heartbeat / 2;
    cluster.pass(half);
    cluster.propose(1);
    cluster.complete_writes(1);
    cluster.deliver_round_where(|packet| packet.to == 2);
    cluster.deliver_only(is_promise);
    cluster.drop_all();
    for expected in [&[][..], &[3, 4, 5], &[], &[3, 4, 5]] {
        cluster.pass(half);
        assert_eq!(receivers(&mut cluster, is_prepare), expected);
    }
}

#[test]
fn status_goes_once_to_each_member() {
    let mut cluster = Cluster::connected(3);
    cluster.fire_timer(1);
    assert_eq!(receivers(&mut cluster, is_status), [2, 3]);
}

#[test]
fn reconnection_of_member_repeats_messages_at_once() {
    let mut cluster = Cluster::connected(3);
    cluster.propose(1);
    cluster.complete_writes(1);
    cluster.drop_all();
    cluster.step(1, Event::Connected(NodeId(9)));
    cluster.pass(Duration::ZERO);
    assert!(cluster.packets.is_empty(), "node 9 is no member");
    cluster.step(1, Event::Connected(NodeId(2)));
    assert_eq!(receivers(&mut cluster, is_status), [2]);
    cluster.pass(Duration::ZERO);
    cluster.settle();
    assert_eq!(cluster.commit(1), 1);
}

#[test]
fn lost_fetch_is_repeated_without_new_ballot() {
    let mut cluster = Cluster::connected(3);
    partially_accepted(&mut cluster, &[]);
    cluster.propose(2);
    cluster.complete_writes(2);
    cluster.deliver_round_where(|packet| packet.to == 1);
    cluster.deliver_only(is_promise);
    let lost = cluster.take(is_fetch).remove(0);
    cluster.pass(timing().heartbeat);
    assert_eq!(cluster.take(is_fetch)[0].message, lost.message);
}

#[test]
fn prepare_preempted_before_it_is_durable_is_not_sent() {
    let mut cluster = Cluster::connected(3);
    cluster.propose(1);
    cluster.inject(2, 1, ballot(1, 2), PREPARE, &[]);
    cluster.complete_writes(1);
    assert!(cluster.take(is_prepare).is_empty());
}

#[test]
fn rejected_proposer_gives_up_its_held_ballot() {
    let mut cluster = Cluster::connected(3);
    cluster.write(1);
    cluster.inject(3, 2, ballot(5, 3), PREPARE_SLOT_2, &[]);
    cluster.propose(1);
    cluster.run_without(timing().heartbeat, &[3]);
    assert_eq!(
        (cluster.commit(1), cluster.engine(1).promised()),
        (2, ballot(6, 1))
    );
}

#[test]
fn rejection_without_higher_ballot_preempts_nothing() {
    let mut cluster = Cluster::connected(3);
    cluster.write(2);
    cluster.write(1);
    let held = cluster.engine(1).promised();
    cluster.propose(1);
    for (rejected, promised) in [(ballot(1, 1), ballot(1, 2)), (held, held)] {
        cluster.inject(2, 1, rejected, Body::Nack { promised }, &[]);
    }
    cluster.settle();
    cluster.write(1);
    assert_eq!((cluster.commit(1), cluster.engine(1).promised()), (4, held));
}

#[test]
fn backoff_restarts_when_next_member_takes_its_turn() {
    let mut cluster = Cluster::connected(3);
    cluster.propose(1);
    cluster.inject(2, 1, ballot(1, 2), PREPARE, &[]);
    let end = cluster.engine(1).deadline();
    cluster.member_mut(1).now = end;
    cluster.inject(3, 1, ballot(2, 3), PREPARE, &[]);
    assert_eq!(cluster.engine(1).promised(), ballot(2, 3));
    assert!(cluster.engine(1).deadline() > end);
}

#[test]
fn backoff_leaves_rival_the_time_that_own_ballot_needed() {
    let mut cluster = Cluster::connected(3);
    let latency = timing().heartbeat / 3;
    cluster.propose(1);
    cluster.pass(latency);
    cluster.settle();
    cluster.propose(1);
    cluster.inject(3, 1, ballot(5, 3), PREPARE_SLOT_2, &[]);
    cluster.pass(latency);
    assert_eq!(cluster.engine(1).promised(), ballot(5, 3));
    cluster.pass(latency * 2);
    assert_eq!(cluster.engine(1).promised(), ballot(6, 1));
}
