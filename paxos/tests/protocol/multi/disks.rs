//! Promises of a member whose disk is replaced.

use quorate_consensus_api::{Engine, Membership, NodeId, Role, StoreId};

use crate::multi::{Cluster, ClusterExt, is_prepare, is_promise, voters};

/// Returns five voters, with `store` recorded as the disk of node 3.
fn with_disk_of_third(store: u128) -> Membership {
    voters(1..=5)
        .with_store(NodeId(3), StoreId(store))
        .expect("the node is a member")
}

/// During phase 1, a snapshot from a lower ballot shows that a member that has promised now has a
/// different disk. No report covers what the new disk accepts below the promised ballot, so the
/// member has to promise again.
#[test]
fn promise_of_replaced_disk_is_discarded() {
    let mut cluster = Cluster::with_members(with_disk_of_third(7), 1);
    let ballot = cluster.begin_ballot(5);
    let prepares = cluster.take(is_prepare);
    let ask = |cluster: &mut Cluster, id| {
        let asked = prepares
            .iter()
            .find(|packet| packet.to == id)
            .expect("the node was sent `Prepare`");
        cluster.deliver(asked);
        cluster.complete_writes(id);
        cluster.deliver_only(|packet| is_promise(packet) && packet.to == 5);
    };
    ask(&mut cluster, 3);
    cluster.elect_without(2, &[3, 5]);
    assert!(cluster.engine(2).promised() < ballot);
    cluster.change_to(2, with_disk_of_third(8));
    cluster.settle_without(&[3, 5]);
    cluster.snapshot(2, 0);
    cluster.carry_snapshot(2, 5);
    cluster.complete_writes(5);
    assert_eq!(
        cluster.engine(5).membership().store(NodeId(3)),
        Some(StoreId(8))
    );
    ask(&mut cluster, 4);
    assert_eq!(
        (cluster.engine(5).promised(), cluster.role(5)),
        (ballot, Role::Candidate)
    );
    ask(&mut cluster, 3);
    assert_eq!(cluster.role(5), Role::Leader);
}
