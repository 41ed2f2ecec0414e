//! Raft-specific tests of linearizable reads. The tests for all leader-based engines are in
//! `quorate_testkit::protocol`.

use std::time::Duration;

use quorate_consensus_api::Refusal;
use quorate_raft::Body;

use crate::Cluster;
use crate::packets::{Packet, is_heartbeat};

fn is_heartbeat_response(packet: &Packet) -> bool {
    matches!(packet.message.body, Body::Heard { .. })
}

#[test]
fn read_completes_after_1_round_without_disk() {
    let mut cluster = Cluster::with_leader(3);
    cluster.hung.extend([1, 2, 3]);
    cluster.read(1, 1);
    assert_eq!(cluster.answer(1, 1), None);
    cluster.deliver_only(is_heartbeat);
    cluster.deliver_only(is_heartbeat_response);
    assert_eq!(cluster.answer(1, 1), Some(Ok(1)));
}

/// jraft#1109: after a restart, a sole voter serves reads as soon as its first entry is durable,
/// and they cover its earlier commits.
#[test]
fn sole_voter_serves_reads_before_and_after_restart() {
    let mut cluster = Cluster::with_leader(1);
    cluster.write(1);
    cluster.read(1, 1);
    assert_eq!(cluster.answer(1, 1), Some(Ok(2)));
    cluster.restart(1);
    cluster.fire_timer(1);
    cluster.complete_write(1);
    cluster.read(1, 2);
    assert_eq!(
        cluster.answer(1, 2),
        None,
        "the leader's first entry is not durable yet"
    );
    cluster.settle();
    assert_eq!(cluster.answer(1, 2), Some(Ok(3)));
}

/// etcd-io/raft#397, etcd#20418: responses to earlier messages do not confirm a later read.
#[test]
fn stale_heartbeat_responses_do_not_confirm_later_read() {
    let mut cluster = Cluster::with_leader(3);
    cluster.read(1, 1);
    cluster.deliver_only(is_heartbeat);
    let responses = cluster.take(is_heartbeat_response);
    assert_eq!(responses.len(), 2);
    // Meanwhile the other members elect node 2, which commits a write.
    cluster.campaign(2);
    cluster.settle_without(&[1]);
    cluster.write_without(2, 1, &[1]);
    assert_eq!(cluster.commit(2), 3);
    // The deposed leader starts another read. Then duplicates of the old responses arrive.
    cluster.read(1, 2);
    for _ in 0..3 {
        responses.iter().for_each(|packet| cluster.deliver(packet));
    }
    assert_eq!(
        cluster.answer(1, 1),
        Some(Ok(1)),
        "read 1 began before the new leader's write"
    );
    assert_eq!(cluster.answer(1, 2), None);
    cluster.run(Duration::from_secs(1));
    assert_eq!(cluster.answer(1, 2), Some(Err(Refusal::NotLeader)));
}

/// The next heartbeat replaces a lost read round. Appends and their acknowledgements confirm reads
/// too.
#[test]
fn read_with_lost_round_completes_after_next_heartbeat() {
    let mut cluster = Cluster::with_leader(3);
    cluster.read(1, 1);
    cluster.drop_all();
    cluster.fire_timer(1);
    cluster.settle();
    assert_eq!(cluster.answer(1, 1), Some(Ok(1)));
    cluster.read(1, 2);
    cluster.drop_all();
    cluster.write(1);
    assert_eq!(cluster.answer(1, 2), Some(Ok(1)));
}

#[test]
fn deposed_leader_rejects_pending_reads() {
    let mut cluster = Cluster::with_leader(3);
    cluster.read(1, 1);
    cluster.drop_all();
    cluster.elect_without(2, &[1]);
    cluster.fire_timer(2);
    cluster.settle();
    assert_eq!(cluster.answer(1, 1), Some(Err(Refusal::NotLeader)));
}

#[test]
fn read_with_entries_in_flight_starts_own_round() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    cluster.read(1, 1);
    cluster.deliver_only(is_heartbeat);
    cluster.deliver_only(is_heartbeat_response);
    assert_eq!(cluster.answer(1, 1), Some(Ok(1)));
}
