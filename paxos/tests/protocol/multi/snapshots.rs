//! Installation of snapshots: which state they replace, and which they keep.

use std::time::Duration;

use quorate_consensus_api::{Engine, Index, Role};
use quorate_paxos::Body;

use crate::multi::{
    ACCEPT, Cluster, ClusterExt, PREPARE, Packet, ballot, is_ask, is_take_over, timing, voters,
};

/// TigerBeetle PR #364. Raft truncates the entries after a conflicting snapshot; in Paxos those
/// entries may be chosen.
#[test]
fn snapshot_keeps_promise_and_higher_slots() {
    let mut cluster = Cluster::new(3);
    for slot in [2, 4, 5, 9] {
        let entry = cluster.placed(slot, ballot(1, 2));
        cluster.inject(2, 1, ballot(1, 2), ACCEPT, &[entry]);
    }
    cluster.inject(3, 1, ballot(7, 3), PREPARE, &[]);
    cluster.receive_snapshot((2, 1), 4, ballot(3, 2), &voters(1..=3));
    cluster.complete_writes(1);
    cluster.restart(1);
    let engine = cluster.engine(1);
    assert_eq!(
        (engine.promised(), cluster.commit(1), cluster.last(1)),
        (ballot(7, 3), 4, 9)
    );
    assert_eq!(engine.accepted_at(Index(2)), None);
    assert_eq!(engine.accepted_at(Index(5)), Some(ballot(1, 2)));
    assert_eq!(engine.accepted_at(Index(9)), Some(ballot(1, 2)));
}

/// A member that lacks entries that all others have compacted gets a snapshot, and continues from
/// there.
#[test]
fn member_lacking_compacted_entries_gets_snapshot() {
    let mut cluster = Cluster::with_leader(3);
    cluster.crash(3);
    cluster.propose_many(1, 9);
    cluster.run(timing().heartbeat * 2);
    cluster.snapshot(1, 2);
    cluster.snapshot(2, 0);
    cluster.settle();
    cluster.restart(3);
    cluster.propose(1);
    cluster.run(timing().heartbeat * 4);
    assert!(cluster.member(1).snapshots_needed.contains(&3));
    cluster.carry_snapshot(1, 3);
    cluster.run(timing().heartbeat * 3);
    assert_eq!((cluster.commit(3), cluster.commit(1)), (11, 11));
    assert_eq!(
        cluster.member(3).restored.as_ref().map(|mark| mark.index),
        Some(Index(10))
    );
}

/// An old or repeated snapshot changes nothing.
#[test]
fn snapshot_below_commit_index_is_ignored() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_many(1, 4);
    cluster.snapshot(1, 0);
    cluster.run(timing().heartbeat * 2);
    cluster.carry_snapshot(1, 2);
    assert_eq!((cluster.commit(2), cluster.shape(2).as_str()), (5, "nCCCC"));
    assert!(cluster.member(2).restored.is_none());
    cluster.write(1);
    assert_eq!(
        (cluster.commit(1), cluster.engine(1).accepted_at(Index(5))),
        (6, None)
    );
}

/// A restart recovers the membership from the snapshot, or from a chosen entry.
#[test]
fn restart_recovers_membership_from_snapshot() {
    let mut cluster = Cluster::new(3);
    let membership = voters(1..=5);
    cluster.receive_snapshot((2, 1), 8, ballot(1, 2), &membership);
    assert_eq!(cluster.engine(1).membership(), &membership);
    cluster.complete_writes(1);
    cluster.restart(1);
    assert_eq!(cluster.engine(1).membership(), &membership);
    assert_eq!(
        cluster.engine(1).promised(),
        ballot(1, 2),
        "installing a snapshot promises its ballot"
    );
}

/// Delivers all messages except `TakeOver` requests, and returns those requests.
fn settle_except_take_over(cluster: &mut Cluster) -> Vec<Packet> {
    let mut requests = Vec::new();
    loop {
        requests.extend(cluster.take(is_take_over));
        let delivered = !cluster.deliver_only(|_| true).is_empty();
        if !cluster.complete_all_writes() && !delivered {
            return requests;
        }
    }
}

/// A leader that installs its successor's snapshot must step down. Otherwise it would announce the
/// successor's slots as chosen at its own ballot, and a member that holds the old leader's
/// proposals would apply different values than all other members.
#[test]
fn leader_installing_snapshot_of_higher_ballot_steps_down() {
    let mut cluster = Cluster::new(5);
    // Node 1 lacks a few entries when it is elected, and asks node 4 for them. The network delivers
    // that request twice.
    cluster.elect(3);
    cluster.write_without(3, 4, &[1]);
    cluster.run_without(timing().heartbeat * 2, &[1]);
    cluster.drop_all();
    cluster.campaign(1);
    cluster.deliver_only(|packet| matches!(packet.message.body, Body::PreElect { .. }));
    cluster.deliver_only(|packet| {
        matches!(packet.message.body, Body::PreElectAck { .. }) && packet.from == 4
    });
    let request = cluster
        .packets
        .iter()
        .find(|packet| is_ask(packet))
        .expect("node 1 requests the missing entries")
        .clone();
    assert_eq!((request.from, request.to), (1, 4));
    cluster.settle();
    cluster.run(timing().heartbeat * 3);
    // An operator transfers leadership to node 3. The transfer requests are late, so node 1
    // continues to lead.
    cluster.transfer(1, Some(3));
    let mut requests = settle_except_take_over(&mut cluster);
    for _ in 0..60 {
        cluster.pass(Duration::from_millis(20));
        requests.extend(settle_except_take_over(&mut cluster));
    }
    assert_eq!(cluster.leader(), Some(1));
    // Its next proposals reach node 2 only. Then a transfer request arrives, and 3, 4 and 5 choose
    // other values there.
    let open = cluster.commit(1) + 1;
    cluster.propose_many(1, 4);
    cluster.settle_where(|from, to| from + to == 3);
    cluster.deliver(&requests[0]);
    cluster.settle_without(&[1, 2]);
    cluster.write_without(3, 1, &[1, 2]);
    assert!(cluster.commit(4) > open && cluster.commit(4) < cluster.last(1));
    // Node 4 compacts them, and the old request arrives for the second time.
    cluster.snapshot(4, 0);
    cluster.settle_without(&[1, 2]);
    cluster.deliver(&request);
    cluster.carry_snapshot(4, 1);
    assert_eq!(
        (cluster.role(1), cluster.commit(1)),
        (Role::Follower, cluster.commit(4))
    );
    cluster.settle_where(|from, to| from + to == 3);
}
