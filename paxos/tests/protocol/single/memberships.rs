//! The stores and addresses in a membership, and the conditions for each step of a change.

use quorate_consensus_api::{Engine, Event, Index, Membership, NodeId, Outcome, Role, StoreId};
use quorate_engine::MembershipChange;
use quorate_paxos::PaxosConfig;

use super::{Cluster, ClusterExt, timing, voters};

const ADDRESS: &str = "node-3:7000";

/// Returns the voters 1 to 3, with an address for node 3.
fn with_address() -> Membership {
    let with_address = voters(1..=3).with_address(NodeId(3), ADDRESS);
    with_address.expect("a member")
}

fn store_of_node_3(store: StoreId) -> Event<'static, quorate_paxos::single::Message> {
    Event::StoreMet {
        member: NodeId(3),
        store,
    }
}

#[test]
fn unrecorded_store_votes_only_if_stores_are_not_in_use() {
    let recorded = voters(1..=3).with_store(NodeId(1), StoreId(1)).unwrap();
    for (initial_members, store, role) in [
        (voters(1..=3), StoreId(33), Role::Peer),
        (recorded.clone(), StoreId::default(), Role::Peer),
        (recorded, StoreId(33), Role::Learner),
    ] {
        let mut cluster = Cluster::with_members(initial_members, 1);
        cluster.step(3, store_of_node_3(store));
        assert_eq!(cluster.role(3), role, "{store}");
    }
}

#[test]
fn change_while_a_store_is_being_recorded_is_postponed() {
    let mut cluster = Cluster::connected(3);
    cluster.step(1, store_of_node_3(StoreId(33)));
    let change = cluster.change(1, &[1, 2], &[]);
    let postponed = Outcome::Refused(MembershipChange::ENDING);
    assert_eq!(cluster.outcomes(1, change), [postponed]);
}

#[test]
fn address_change_overtaken_by_a_store_keeps_both() {
    let mut cluster = Cluster::connected(3);
    let change = cluster.change_to(1, with_address());
    cluster.step(2, store_of_node_3(StoreId(33)));
    cluster.settle_without(&[1]);
    cluster.run(timing().heartbeat * 5);
    assert!(cluster.is_completed(1, change));
    let both = with_address().with_store(NodeId(3), StoreId(33)).unwrap();
    assert_eq!(cluster.engine(2).membership(), &both);
}

#[test]
fn change_with_unequal_quorums_completes_once_the_larger_knows_it() {
    let options = PaxosConfig::default()
        .phase_1_quorum(Some(3))
        .phase_2_quorum(Some(1));
    let mut cluster = Cluster::with_options(voters(1..=3), options, 1);
    cluster.exchange_status();
    cluster.write(1);
    let change = cluster.change_to(1, with_address());
    cluster.run_without(timing().heartbeat * 2, &[3]);
    assert_eq!(cluster.engine(2).membership(), &with_address());
    assert!(!cluster.is_completed(1, change));
    cluster.run(timing().heartbeat * 5);
    assert!(cluster.is_completed(1, change));
}

#[test]
fn learner_is_promoted_only_once_its_state_machine_has_caught_up() {
    let mut cluster = Cluster::connected(3);
    cluster.write(1);
    cluster.join(4);
    let change = cluster.change(1, &[1, 2, 3, 4], &[]);
    for (applied, is_promoted) in [(0, false), (2, true)] {
        let engine = cluster.member_mut(1).engine.as_mut().unwrap();
        engine.record_applied(NodeId(4), Index(applied));
        cluster.run(timing().heartbeat * 4);
        assert_eq!(cluster.is_completed(1, change), is_promoted);
    }
}
