//! The proposer of node 1: which responses count, retransmission, and the backoff.

use std::time::Duration;

use bytes::Bytes;
use quorate_consensus_api::Time;
use quorate_paxos::register::{Body, Change, State, Timeouts};

use super::cluster::RegisterCluster;
use crate::logs::ballot;

const PUT: Change = Change::Put(Bytes::from_static(b"first"));

/// Returns three members, of which node 1 is in phase 1 of request 0, at ballot 1. Its messages are
/// lost.
fn preparing() -> RegisterCluster {
    let mut cluster = RegisterCluster::new(3, 1);
    cluster.submit(0, "a", 1, PUT);
    cluster.flush();
    cluster
}

/// Returns the time until node 1 needs its next tick.
fn wait(cluster: &RegisterCluster) -> Duration {
    let member = &cluster.members[0];
    member.core.deadline().since(member.now)
}

#[test]
fn request_of_each_phase_is_repeated_once_per_interval() {
    let mut cluster = preparing();
    let interval = Timeouts::default().retry_after;
    for response in [Body::Promise(None), Body::Accepted] {
        for _ in 0..2 {
            assert_eq!(wait(&cluster), interval);
            cluster.pass(0, interval);
            assert_eq!(cluster.flush().len(), 2);
        }
        cluster.inject(2, "a", ballot(1, 1), response);
        cluster.flush();
    }
    assert_eq!(cluster.response(0).version, 1);
    assert_eq!(cluster.members[0].core.deadline(), Time::MAX);
}

#[test]
fn response_to_other_ballot_does_not_count() {
    let mut cluster = preparing();
    cluster.inject(2, "a", ballot(0, 1), Body::Promise(None));
    assert_eq!(cluster.flush(), []);
    cluster.inject(2, "a", ballot(1, 1), Body::Promise(None));
    assert_eq!(cluster.flush().len(), 2);
    cluster.inject(2, "a", ballot(0, 1), Body::Accepted);
    assert_eq!(cluster.history[0].ended, None);
}

#[test]
fn response_to_earlier_read_does_not_count() {
    let mut cluster = RegisterCluster::new(3, 1);
    cluster.flush();
    cluster.submit(0, "a", 1, Change::Read);
    let earlier = cluster.flush()[0].ballot;
    cluster.inject(2, "a", earlier, Body::Seen(None));
    assert_eq!(cluster.response(0).version, 0);
    let later = cluster.submit(0, "a", 2, Change::Read);
    cluster.inject(3, "a", earlier, Body::Seen(None));
    assert_eq!(cluster.history[later].ended, None);
}

#[test]
fn rejection_without_higher_ballot_does_not_end_the_attempt() {
    let mut cluster = preparing();
    cluster.inject(2, "a", ballot(0, 1), Body::Nack(ballot(0, 2)));
    cluster.inject(2, "a", ballot(1, 1), Body::Nack(ballot(1, 1)));
    cluster.inject(2, "a", ballot(1, 1), Body::Promise(None));
    assert_eq!(cluster.flush().len(), 2, "phase 2 has begun");
}

#[test]
fn request_at_higher_ballot_ends_own_attempt() {
    for request in [Body::Prepare, Body::Accept(State::default())] {
        let mut cluster = preparing();
        cluster.inject(3, "a", ballot(2, 3), request);
        cluster.flush();
        cluster.inject(2, "a", ballot(1, 1), Body::Promise(None));
        assert_eq!(cluster.flush(), []);
        cluster.submit(0, "a", 2, PUT);
        assert_eq!(cluster.flush(), [], "a request does not end the backoff");
    }
}

/// A busy rival must not keep this member waiting.
#[test]
fn backoff_restarts_only_when_next_member_takes_its_turn() {
    let mut cluster = preparing();
    cluster.inject(2, "a", ballot(2, 2), Body::Prepare);
    cluster.members[0].now = cluster.members[0].core.deadline();
    cluster.inject(2, "a", ballot(3, 2), Body::Prepare);
    assert_eq!(wait(&cluster), Duration::ZERO);
    cluster.inject(3, "a", ballot(4, 3), Body::Prepare);
    assert!(wait(&cluster) > Duration::ZERO);
}

#[test]
fn backoff_after_slow_ballots_ends_before_the_request_times_out() {
    let mut cluster = RegisterCluster::new(3, 1);
    let timeout = Timeouts::default().deadline;
    for number in 1..=10 {
        cluster.submit(0, "a", number.into(), PUT);
        cluster.pass(0, timeout * 9 / 10);
        cluster.inject(3, "a", ballot(2 * number, 3), Body::Prepare);
        cluster.pass(0, timeout);
    }
    cluster.submit(0, "a", 11, PUT);
    cluster.inject(3, "a", ballot(99, 3), Body::Prepare);
    assert!(wait(&cluster) < timeout);
}

#[test]
fn request_behind_timed_out_request_gets_its_own_response() {
    let mut cluster = preparing();
    let half = Timeouts::default().deadline / 2;
    cluster.inject(2, "a", ballot(1, 1), Body::Promise(None));
    cluster.pass(0, half);
    let value = Bytes::from_static(b"second");
    let second = cluster.submit(0, "a", 2, Change::Put(value.clone()));
    cluster.pass(0, half);
    cluster.run();
    assert_eq!(cluster.response(second).value, Some(value));
}
