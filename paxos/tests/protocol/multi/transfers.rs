//! Leadership transfer, beyond the properties that all leader-based engines share.

use std::time::Duration;

use quorate_consensus_api::{Outcome, Refusal, Role};
use quorate_paxos::Body;

use crate::multi::{
    Cluster, ClusterExt as _, Packet, ballot, is_accept, is_commit, is_prepare, is_take_over,
    leader_info, sizes, timing, windowed,
};

/// The new leader knows that a slot is chosen, and does not propose it again. A member that lacks
/// the slot, or holds it from the previous ballot, catches up without waiting for a heartbeat.
#[test]
fn follower_after_transfer_catches_up_without_heartbeat() {
    for rounds in 0..3 {
        for holds_entry in [false, true] {
            let mut cluster = Cluster::with_leader(3);
            cluster.propose(1);
            let to_second = |packet: &Packet| packet.to == 2;
            if !holds_entry {
                assert_eq!(
                    cluster
                        .take(|packet| is_accept(packet) && to_second(packet))
                        .len(),
                    1
                );
            }
            for _ in 0..rounds {
                cluster.deliver_round();
            }
            cluster.take(|packet| is_commit(packet) && to_second(packet));
            cluster.transfer(1, Some(3));
            cluster.settle();
            assert_eq!(cluster.leader(), Some(3));
            let known = [1, 2, 3].map(|id| cluster.commit(id));
            assert_eq!(
                known,
                [cluster.last(3); 3],
                "{rounds} rounds, holds the entry: {holds_entry}"
            );
        }
    }
}

/// A leader without a recent response from any follower has no transfer target.
#[test]
fn transfer_without_responsive_follower_is_rejected() {
    let mut cluster = Cluster::with_leader(3);
    cluster.wait_long();
    let transfer = cluster.transfer(1, None);
    assert!(
        cluster
            .refusal(1, transfer)
            .contains("no other voter that could lead")
    );
}

/// A late or repeated request has an old ballot, and is ignored.
#[test]
fn late_take_over_request_is_ignored() {
    let mut cluster = Cluster::with_leader(3);
    cluster.transfer(1, Some(3));
    let requests = cluster.take(is_take_over);
    cluster.run_without(
        timing().election_timeout_min + Duration::from_millis(20),
        &[3],
    );
    cluster.transfer(1, Some(2));
    cluster.settle();
    assert_eq!((cluster.leader(), cluster.round(2)), (Some(2), 2));
    requests.iter().for_each(|packet| cluster.deliver(packet));
    cluster.settle();
    assert_eq!((cluster.leader(), cluster.round(3)), (Some(2), 2));
}

/// The client learns which member finally leads, even if the old leader lost an election of its own
/// meanwhile.
#[test]
fn transfer_request_gets_response_after_failed_ballot() {
    let mut cluster = Cluster::with_leader(3);
    let transfer = cluster.transfer(1, Some(2));
    cluster.deliver_only(is_take_over);
    cluster.complete_writes(2);
    cluster.deliver_round_where(is_prepare);
    cluster.drop_all(); // node 1 follows node 2, whose messages are lost
    cluster.begin_ballot(1);
    cluster.drop_all();
    cluster.begin_ballot(3);
    cluster.settle();
    assert_eq!(cluster.leader(), Some(3));
    assert!(
        cluster
            .refusal(1, transfer)
            .contains("another member was elected")
    );
}

#[test]
fn transfer_during_phase_1_is_rejected() {
    let mut cluster = Cluster::new(3);
    cluster.begin_ballot(1);
    let transfer = cluster.transfer(1, Some(2));
    assert!(cluster.refusal(1, transfer).contains("still recovering"));
}

/// The change could remove the target of the transfer.
#[test]
fn change_during_transfer_is_rejected() {
    let mut cluster = Cluster::with_leader(3);
    cluster.run(timing().heartbeat * 4);
    let transfer = cluster.transfer(1, Some(2));
    let change = cluster.change(1, &[1, 3], &[]);
    assert!(
        cluster
            .refusal(1, change)
            .contains("transferring leadership")
    );
    cluster.settle();
    assert!(cluster.is_completed(1, transfer));
}

/// The catch-up may take minutes, so the node must not keep retrying the request.
#[test]
fn transfer_while_new_voter_catches_up_is_rejected_for_good() {
    let mut cluster = Cluster::with_leader(3);
    cluster.change(1, &[1, 2, 3, 4], &[]);
    cluster.settle();
    let transfer = cluster.transfer(1, Some(2));
    assert!(matches!(
        cluster.outcomes(1, transfer)[..],
        [Outcome::Refused(Refusal::Invalid(_))]
    ));
}

/// Either proposer may still fail while it recovers. Here the old leader is elected again.
#[test]
fn transfer_request_gets_no_response_until_leader_serves() {
    let mut cluster = windowed(3, 1);
    cluster.elect(1);
    cluster.propose(1);
    let transfer = cluster.transfer(1, Some(2));
    let recovering = Body::Heartbeat(leader_info(sizes(1)));
    cluster.inject(2, 1, ballot(2, 2), recovering, &[]);
    cluster.complete_writes(1);
    cluster.drop_all();
    cluster.begin_ballot(1);
    for _ in 0..10 {
        let has_response = cluster.outcomes(1, transfer).len() > 1;
        assert_eq!(has_response, cluster.role(1) == Role::Leader);
        cluster.deliver_round();
    }
    assert_eq!(cluster.leader(), Some(1));
    assert!(!cluster.is_completed(1, transfer));
}
