//! Linearizable reads, without a leader and without writing.

use quorate_consensus_api::{Engine, Refusal};

use super::{Cluster, ClusterExt, is_poll, is_polled, partially_accepted, timing};

#[test]
fn read_at_any_member_sees_completed_write() {
    let mut cluster = Cluster::connected(3);
    for (round, (writer, reader)) in (1..).zip([(1, 2), (2, 3), (3, 1)]) {
        cluster.write_without(writer, 1, &[6 - writer - reader]);
        cluster.read(reader, round);
        cluster.settle();
        assert_eq!(cluster.answer(reader, round), Some(Ok(round)));
    }
}

#[test]
fn read_ignores_responses_to_earlier_poll() {
    let mut cluster = Cluster::connected(3);
    cluster.read(2, 1);
    cluster.deliver_only(is_poll);
    let earlier = cluster.take(is_polled);
    cluster.settle();
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.answer(2, 1), Some(Ok(0)));
    cluster.read(2, 2);
    cluster.drop_all();
    earlier.iter().for_each(|packet| cluster.deliver(packet));
    assert_eq!(
        cluster.answer(2, 2),
        None,
        "these are responses to an earlier poll"
    );
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.answer(2, 2), Some(Ok(0)));
}

/// tsoracle #224: request ids that restart with the process let responses to an earlier incarnation
/// through.
#[test]
fn read_ignores_responses_to_earlier_incarnation() {
    let mut cluster = Cluster::connected(3);
    cluster.read(2, 1);
    cluster.deliver_only(is_poll);
    let earlier = cluster.take(is_polled);
    cluster.restart(2);
    cluster.write_without(1, 1, &[2]);
    cluster.read(2, 2);
    cluster.drop_all();
    earlier.iter().for_each(|packet| cluster.deliver(packet));
    assert_eq!(cluster.answer(2, 2), None);
    cluster.run(timing().heartbeat * 3);
    assert_eq!(cluster.answer(2, 2), Some(Ok(1)));
}

/// CASSANDRA-12126; scylladb #6299: one read saw a value, and a later read did not. The second read
/// must agree with the first, whichever quorum the first read used.
#[test]
fn read_of_partially_accepted_slot_finishes_write() {
    let mut cluster = Cluster::connected(3);
    partially_accepted(&mut cluster, &[]);
    // A read at the quorum {2, 3} does not see the value, and need not.
    cluster.read(2, 1);
    cluster.settle_without(&[1]);
    assert_eq!(cluster.answer(2, 1), Some(Ok(0)));
    // A read at the quorum {1, 2} sees the value, and completes once the value is chosen. From then
    // on, all members see the value.
    cluster.read(2, 2);
    cluster.settle_without(&[3]);
    cluster.run_without(timing().election_timeout_max, &[3]);
    assert_eq!(cluster.answer(2, 2), Some(Ok(1)));
    cluster.crash(1);
    cluster.read(3, 3);
    cluster.run(timing().heartbeat * 3);
    assert_eq!(cluster.answer(3, 3), Some(Ok(1)));
}

/// A reader finishes the write of a crashed proposer. The value stays visible after the other
/// acceptor crashes too.
#[test]
fn read_finishes_write_of_crashed_proposer() {
    let mut cluster = Cluster::connected(3);
    partially_accepted(&mut cluster, &[3]);
    cluster.crash(1);
    cluster.read(2, 1);
    cluster.run(timing().heartbeat * 4);
    assert_eq!(
        cluster.answer(2, 1),
        Some(Ok(1)),
        "node 3 had accepted the value"
    );
    cluster.crash(3);
    cluster.restart(1);
    cluster.read(1, 2);
    cluster.run(timing().heartbeat * 4);
    assert_eq!(cluster.answer(1, 2), Some(Ok(1)));
}

/// omnipaxos before 0.2.4: a partitioned member served reads from its own state.
#[test]
fn partitioned_member_rejects_read() {
    let mut cluster = Cluster::connected(3);
    cluster.write(2);
    cluster.read(1, 1);
    cluster.propose(2);
    cluster.run_without(timing().election_timeout_max + timing().heartbeat, &[1]);
    assert_eq!(
        cluster.answer(1, 1),
        Some(Err(Refusal::NotLeader)),
        "the node asks again"
    );
    assert_eq!(cluster.commit(2), 2);
}

#[test]
fn poll_response_counts_for_earlier_reads_only() {
    let mut cluster = Cluster::connected(3);
    (1..49).for_each(|read| cluster.read(1, read));
    cluster.drop_all();
    cluster.read(1, 49);
    assert_eq!(cluster.deliver_only(is_poll).len(), 2);
    cluster.read(1, 50);
    cluster.deliver_only(is_polled);
    assert!((1..50).all(|read| cluster.answer(1, read) == Some(Ok(0))));
    assert_eq!(cluster.answer(1, 50), None);
    cluster.settle();
    assert_eq!(cluster.answer(1, 50), Some(Ok(0)));
}

/// A single member is a quorum.
#[test]
fn single_member_serves_writes_and_reads() {
    let mut cluster = Cluster::connected(1);
    cluster.write(1);
    cluster.read(1, 1);
    assert_eq!((cluster.answer(1, 1), cluster.commit(1)), (Some(Ok(1)), 1));
    assert!(cluster.engine(1).takes_proposals());
}

#[test]
fn read_with_lost_poll_is_answered_exactly_once() {
    let mut cluster = Cluster::connected(3);
    cluster.run(timing().election_timeout_max);
    cluster.read(1, 1);
    cluster.drop_all();
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.answer(1, 1), Some(Ok(0)));
    assert_eq!(cluster.member(1).reads.len(), 1);
}

/// Without a read, the member leaves the slot to its proposer for an election timeout.
#[test]
fn open_slot_is_finished_early_only_for_a_read() {
    let mut cluster = Cluster::connected(3);
    partially_accepted(&mut cluster, &[3]);
    cluster.crash(1);
    cluster.run(timing().heartbeat * 3);
    assert_eq!(cluster.commit(3), 0);
    cluster.read(3, 1);
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.answer(3, 1), Some(Ok(1)));
}
