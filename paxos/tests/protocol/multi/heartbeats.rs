//! Values that replace heartbeats, in the cases that only Multi-Paxos has. The tests for all
//! leader-based engines are in `quorate_testkit::protocol`.

use quorate_consensus_api::{Engine, Event, NodeId};

use crate::multi::{Cluster, idle, timing, windowed, with_learners};

/// Asserts that a write of node 1, halfway to its next heartbeats, does not postpone them.
fn assert_write_postpones_nothing(cluster: &mut Cluster) {
    let due = cluster.engine(1).deadline();
    cluster.advance(1, due.since(cluster.member(1).now) / 2);
    cluster.write(1);
    assert_eq!(cluster.engine(1).deadline(), due);
}

/// A follower with a gap accepts every new value, but requests the missing values only at a
/// heartbeat. The leader sees the gap in the follower's commit index.
#[test]
fn acceptance_with_older_commit_index_postpones_no_heartbeat() {
    let mut cluster = idle();
    cluster.propose(1);
    cluster.deliver_round();
    cluster.deliver_round();
    cluster.take(|packet| packet.to == 3);
    cluster.settle();
    assert!(cluster.commit(3) < cluster.commit(1));
    assert_write_postpones_nothing(&mut cluster);
}

/// The leader sends no values to an unreachable peer until that peer responds to a heartbeat.
#[test]
fn value_not_sent_to_unreachable_peer_postpones_no_heartbeat() {
    let mut cluster = idle();
    cluster.step(1, Event::Unreachable(NodeId(3)));
    assert_write_postpones_nothing(&mut cluster);
}

/// The change is complete once heartbeat responses report the persisted commit indexes.
#[test]
fn change_of_voters_completes_while_leader_is_busy() {
    let mut cluster = with_learners(windowed(3, 16));
    let change = cluster.change(1, &[1, 2, 3, 4, 5], &[]);
    for _ in 0..6 {
        cluster.write(1);
        cluster.pass(timing().heartbeat / 2);
        cluster.settle();
    }
    assert!(cluster.is_completed(1, change));
}
