//! Tests of how a leader records the store IDs of the members.

use quorate_consensus_api::{Engine, Event, Index, NodeId, Outcome, Role, StoreId};
use quorate_engine::{MembershipChange, TransferRequest};

use crate::Cluster;

/// Reports the store of `member` to node 1, and returns the store that its membership then records.
fn meet(cluster: &mut Cluster, member: u64, store: u128) -> Option<StoreId> {
    let (member, store) = (NodeId(member), StoreId(store));
    cluster.step(1, Event::StoreMet { member, store });
    cluster.engine(1).membership().store(member)
}

#[test]
fn first_store_of_member_is_recorded_and_never_replaced() {
    let mut cluster = Cluster::with_leader(3);
    assert_eq!(meet(&mut cluster, 2, 7), Some(StoreId(7)));
    assert_eq!(
        cluster.progress(1, 2).matched,
        Index(1),
        "the member keeps its progress"
    );
    cluster.settle();
    assert_eq!(meet(&mut cluster, 2, 8), Some(StoreId(7)));
    assert_eq!(cluster.shape(3), "nM");
}

/// No log may hold two uncommitted memberships.
#[test]
fn uncommitted_store_delays_other_stores_changes_and_transfers() {
    let mut cluster = Cluster::with_leader(3);
    meet(&mut cluster, 2, 7);
    assert_eq!(meet(&mut cluster, 3, 8), None);
    let change = cluster.change(1, &[1, 2], &[]);
    assert_eq!(
        cluster.outcomes(1, change),
        [Outcome::Refused(MembershipChange::ENDING)]
    );
    let transfer = cluster.transfer(1, Some(2));
    assert_eq!(
        cluster.outcomes(1, transfer),
        [Outcome::Refused(TransferRequest::SETTLING)]
    );
    cluster.settle();
    assert_eq!(meet(&mut cluster, 3, 8), Some(StoreId(8)));
}

#[test]
fn store_is_not_recorded_during_transfer() {
    let mut cluster = Cluster::with_leader(3);
    cluster.transfer(1, Some(2));
    assert_eq!(meet(&mut cluster, 3, 7), None);
}

#[test]
fn store_is_not_recorded_before_first_commit_of_term() {
    let mut cluster = Cluster::new(3);
    cluster.campaign(1);
    while cluster.role(1) != Role::Leader {
        assert!(!cluster.deliver_round().is_empty(), "the election proceeds");
    }
    assert_eq!(meet(&mut cluster, 2, 7), None);
    cluster.write(1);
    assert_eq!(meet(&mut cluster, 2, 7), Some(StoreId(7)));
}
