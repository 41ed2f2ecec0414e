//! The leader records the store of a member, which is the ID of its disk, in a membership entry.

use quorate_consensus_api::{Engine, NodeId, Outcome, Refusal};
use quorate_engine::MembershipChange;

use crate::multi::{Cluster, ClusterExt, idle, is_accepted, is_learn, with_learners};

/// Returns the store that node 1 knows for `member`.
fn store_of(cluster: &Cluster, member: u64) -> Option<u128> {
    let store = cluster.engine(1).membership().store(NodeId(member));
    store.map(|store| store.0)
}

#[test]
fn first_store_of_member_is_recorded_and_not_replaced() {
    let mut cluster = idle();
    for store in [7, 8] {
        cluster.meet_store(1, 2, store);
        cluster.settle();
        assert_eq!(store_of(&cluster, 2), Some(7));
    }
}

/// The second membership would not contain the first store. The node reports the store again.
#[test]
fn store_met_while_membership_is_open_is_ignored() {
    for open_slots in [0, 1] {
        let mut cluster = idle();
        cluster.propose_many(1, open_slots);
        cluster.meet_store(1, 2, 7);
        cluster.meet_store(1, 3, 8);
        cluster.settle();
        assert_eq!([2, 3].map(|id| store_of(&cluster, id)), [Some(7), None]);
    }
}

/// A new entry would leave the target of the transfer behind.
#[test]
fn store_met_during_transfer_is_ignored() {
    let mut cluster = idle();
    cluster.transfer(1, Some(2));
    cluster.meet_store(1, 3, 7);
    assert_eq!(cluster.shape(1), "n");
}

#[test]
fn change_and_transfer_while_store_is_recorded_must_be_retried() {
    let mut cluster = idle();
    cluster.meet_store(1, 2, 7);
    let change = cluster.change(1, &[1, 2], &[3]);
    assert_eq!(
        cluster.outcomes(1, change),
        [Outcome::Refused(MembershipChange::ENDING)]
    );
    let transfer = cluster.transfer(1, Some(2));
    assert!(matches!(
        cluster.outcomes(1, transfer)[..],
        [Outcome::Refused(Refusal::NotYet(_))]
    ));
}

#[test]
fn progress_of_member_survives_recording_of_its_store() {
    let mut cluster = idle();
    let before = cluster.progress(1, 2).matched;
    cluster.meet_store(1, 2, 7);
    cluster.deliver_round();
    cluster.deliver_only(is_accepted);
    assert_eq!(store_of(&cluster, 2), Some(7));
    assert!(cluster.progress(1, 2).matched >= before);
}

#[test]
fn store_met_before_catch_up_keeps_completed_change() {
    let mut cluster = with_learners(Cluster::new(3));
    let change = cluster.change(1, &[1, 2, 3], &[5]);
    cluster.settle_without(&[3]);
    assert!(cluster.is_completed(1, change));
    cluster.crash(1);
    cluster.campaign(3);
    for _ in 0..8 {
        cluster.deliver_round_where(|packet| !is_learn(packet));
    }
    assert_eq!(cluster.leader(), Some(3));
    cluster.meet_store(3, 2, 7);
    cluster.settle();
    let members: Vec<u64> = cluster
        .engine(3)
        .membership()
        .members()
        .map(|id| id.0)
        .collect();
    assert_eq!(members, [1, 2, 3, 5], "{}", cluster.shape(3));
}
