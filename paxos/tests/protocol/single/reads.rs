//! Linearizable reads, without a leader and without writing.

use consensus_api::{Engine, Refusal};

use super::{Ballots, Cluster, half_done, is_poll, is_polled, timing};

#[test]
fn any_member_reads_what_was_answered_at_any_other() {
    let mut cluster = Cluster::met(3);
    for (round, (writer, reader)) in (1..).zip([(1, 2), (2, 3), (3, 1)]) {
        cluster.write_without(writer, 1, &[6 - writer - reader]);
        cluster.read(reader, round);
        cluster.settle();
        assert_eq!(cluster.answer(reader, round), Some(Ok(round)));
    }
}

#[test]
fn a_read_needs_answers_of_a_quorum_that_were_given_after_it_began() {
    let mut cluster = Cluster::met(3);
    cluster.read(2, 1);
    cluster.deliver_only(is_poll);
    let earlier = cluster.take(is_polled);
    cluster.settle();
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.answer(2, 1), Some(Ok(0)));
    cluster.read(2, 2);
    cluster.drop_all();
    earlier.iter().for_each(|packet| cluster.deliver(packet));
    assert_eq!(cluster.answer(2, 2), None, "these are answers to an earlier question");
    cluster.run(timing().heartbeat * 2);
    assert_eq!(cluster.answer(2, 2), Some(Ok(0)));
}

/// tsoracle #224: request ids that restart with the process let responses to an earlier incarnation through.
#[test]
fn answers_to_an_earlier_incarnation_are_ignored() {
    let mut cluster = Cluster::met(3);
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

/// CASSANDRA-12126; scylladb #6299: one read saw a value, and a later read did not. The second read must agree with the first, whichever
/// quorum the first read used.
#[test]
fn a_read_finishes_what_is_half_done_before_it_answers() {
    let mut cluster = Cluster::met(3);
    half_done(&mut cluster, &[]);
    // A read at the quorum {2, 3} does not see the value, and need not.
    cluster.read(2, 1);
    cluster.settle_without(&[1]);
    assert_eq!(cluster.answer(2, 1), Some(Ok(0)));
    // A read at the quorum {1, 2} sees the value, and completes once the value is chosen. From then on, all members see the value.
    cluster.read(2, 2);
    cluster.settle_without(&[3]);
    cluster.run_without(timing().election_timeout_max, &[3]);
    assert_eq!(cluster.answer(2, 2), Some(Ok(1)));
    cluster.crash(1);
    cluster.read(3, 3);
    cluster.run(timing().heartbeat * 3);
    assert_eq!(cluster.answer(3, 3), Some(Ok(1)));
}

/// A reader finishes the write of a crashed proposer. The value stays visible after the other acceptor crashes too.
#[test]
fn a_reader_finishes_for_a_proposer_that_is_gone() {
    let mut cluster = Cluster::met(3);
    half_done(&mut cluster, &[3]);
    cluster.crash(1);
    cluster.read(2, 1);
    cluster.run(timing().heartbeat * 4);
    assert_eq!(cluster.answer(2, 1), Some(Ok(1)), "node 3 had accepted it");
    cluster.crash(3);
    cluster.restart(1);
    cluster.read(1, 2);
    cluster.run(timing().heartbeat * 4);
    assert_eq!(cluster.answer(1, 2), Some(Ok(1)));
}

/// omnipaxos before 0.2.4: a partitioned member served reads from its own state.
#[test]
fn a_member_that_is_cut_off_answers_nothing() {
    let mut cluster = Cluster::met(3);
    cluster.write(2);
    cluster.read(1, 1);
    cluster.propose(2);
    cluster.run_without(timing().election_timeout_max + timing().heartbeat, &[1]);
    assert_eq!(cluster.answer(1, 1), Some(Err(Refusal::NotLeader)), "the node asks again");
    assert_eq!(cluster.commit(2), 2);
}

/// One poll serves all waiting reads.
#[test]
fn many_reads_share_a_question() {
    let mut cluster = Cluster::met(3);
    (1..=50).for_each(|read| cluster.read(1, read));
    assert_eq!(cluster.packets.iter().filter(|packet| is_poll(packet)).count(), 2);
    cluster.deliver_only(is_poll);
    cluster.deliver_only(is_polled);
    assert_eq!(cluster.packets.iter().filter(|packet| is_poll(packet)).count(), 2);
    cluster.settle();
    assert!((1..=50).all(|read| cluster.answer(1, read) == Some(Ok(0))));
}

/// A single member is a quorum.
#[test]
fn one_member_is_a_cluster() {
    let mut cluster = Cluster::met(1);
    cluster.write(1);
    cluster.read(1, 1);
    assert_eq!((cluster.answer(1, 1), cluster.commit(1)), (Some(Ok(1)), 1));
    assert!(cluster.engine(1).takes_proposals());
}
