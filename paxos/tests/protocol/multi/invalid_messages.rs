//! Input that no correct member sends, next to the smallest input that is valid.

use quorate_consensus_api::{Index, Role};
use quorate_engine::ReadRound;
use quorate_paxos::{Body, NOOPS_MAX};

use crate::multi::{ACCEPT, Cluster, ClusterExt, ballot, is_prepare, leader_info, sizes, voters};

#[test]
fn accept_with_gap_or_entry_of_other_ballot_is_ignored() {
    let leader = ballot(2, 3);
    for (slot, second) in [(3, leader), (2, ballot(1, 2))] {
        let mut cluster = Cluster::new(3);
        let entries = [cluster.placed(1, leader), cluster.placed(slot, second)];
        cluster.inject(3, 1, leader, ACCEPT, &entries);
        cluster.complete_writes(1);
        assert_eq!((cluster.last(1), cluster.packets.len()), (0, 0));
    }
}

#[test]
fn noop_range_gets_response_only_if_neither_empty_nor_too_long() {
    for (first, last, responses) in [(5, 5, 1), (6, 5, 0), (1, NOOPS_MAX + 1, 0)] {
        let mut cluster = Cluster::new(3);
        let range = Body::AcceptNoops {
            tidings: leader_info(sizes(1024)),
            first: Index(first),
            last: Index(last),
        };
        cluster.inject(3, 1, ballot(2, 3), range, &[]);
        cluster.complete_writes(1);
        assert_eq!(cluster.packets.len(), responses, "{first} to {last}");
    }
}

#[test]
fn acknowledgement_from_slot_zero_does_not_count() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    cluster.complete_writes(1);
    let body = Body::Accepted {
        first: Index::ZERO,
        last: Index(2),
        commit: Index(1),
        round: ReadRound(0),
    };
    cluster.inject(2, 1, ballot(1, 1), body, &[]);
    assert_eq!(cluster.commit(1), 1);
}

#[test]
fn rejection_without_higher_promise_does_not_depose_leader() {
    let mut cluster = Cluster::with_leader(3);
    let promised = cluster.engine(1).promised();
    cluster.inject(2, 1, promised, Body::Nack { promised }, &[]);
    assert_eq!(cluster.role(1), Role::Leader);
}

/// The proposer has proposed nothing in the slot, so no member can have accepted that value.
#[test]
fn reported_value_of_current_ballot_is_not_adopted() {
    let mut cluster = Cluster::new(3);
    let own = cluster.begin_ballot(1);
    cluster.deliver_round_where(is_prepare);
    cluster.drop_all();
    let slot = Index(1);
    let body = Body::Promise {
        from: slot,
        upto: slot,
        accepted: own,
        commit: Index::ZERO,
        last: slot,
    };
    let entry = cluster.placed(1, own);
    cluster.inject(2, 1, own, body, &[entry]);
    assert_eq!(cluster.shape(1), "nn");
}

/// Only a later leader can have filled those slots, whichever ballot the snapshot names.
#[test]
fn leader_installing_snapshot_beyond_its_proposals_steps_down() {
    let mut cluster = Cluster::with_leader(3);
    cluster.receive_snapshot((2, 1), 2, ballot(1, 1), &voters(1..=3));
    assert_eq!(cluster.role(1), Role::Follower);
}
