//! Tests of quiescence: when a replica may go without ticks, and how host heartbeats replace the
//! heartbeats of its group.

use quorate_consensus_api::{Engine, Event, NodeId, Role};
use quorate_testkit::protocol::timing;

use crate::packets::is_append;
use crate::{Cluster, engine_mut};

/// Returns whether each of the nodes 1 to 3 may quiesce.
fn may_quiesce(cluster: &Cluster) -> [bool; 3] {
    [1, 2, 3].map(|id| cluster.engine(id).may_quiesce())
}

/// Delivers a host heartbeat of `from` to `to`.
fn host_heartbeat(cluster: &mut Cluster, from: u64, to: u64) {
    let now = cluster.member(to).now;
    engine_mut(cluster, to).record_host_heartbeat(NodeId(from), now);
}

#[test]
fn member_without_leader_does_not_quiesce() {
    let mut cluster = Cluster::new(3);
    cluster.campaign(1);
    assert_eq!(may_quiesce(&cluster), [false; 3]);
    cluster.settle();
    assert_eq!(may_quiesce(&cluster), [true; 3]);
}

#[test]
fn member_with_uncommitted_entry_does_not_quiesce() {
    let mut cluster = Cluster::with_leader(3);
    cluster.propose(1);
    cluster.deliver_round_where(is_append);
    assert_eq!(may_quiesce(&cluster), [false; 3]);
    cluster.settle();
    assert_eq!(may_quiesce(&cluster), [true; 3]);
}

#[test]
fn leader_with_pending_write_does_not_quiesce() {
    let mut cluster = Cluster::with_leader(3);
    cluster.hung.insert(1);
    cluster.write(1);
    assert_eq!(may_quiesce(&cluster), [false, true, true]);
}

#[test]
fn leader_with_pending_request_does_not_quiesce() {
    let mut reading = Cluster::with_leader(3);
    reading.read(1, 1);
    assert!(!reading.engine(1).may_quiesce());

    let mut transferring = Cluster::with_leader(3);
    transferring.transfer(1, Some(2));
    assert!(!transferring.engine(1).may_quiesce());

    let mut changing = Cluster::with_leader(3);
    changing.change(1, &[1, 2, 3, 4], &[]);
    changing.run_without(timing().election_timeout_max, &[4]);
    assert_eq!(may_quiesce(&changing), [false, true, true]);
}

#[test]
fn lagging_member_prevents_quiescence_until_it_is_unresponsive() {
    let mut cluster = Cluster::with_leader(3);
    cluster.crash(3);
    cluster.write(1);
    assert!(!cluster.engine(1).may_quiesce());
    cluster.run(timing().election_timeout_min);
    assert!(cluster.engine(1).may_quiesce());
}

#[test]
fn heartbeat_on_request_equals_periodic_heartbeat() {
    let mut cluster = Cluster::with_leader(3);
    let heartbeat = cluster.engine(1).heartbeat(NodeId(2));
    cluster.fire_timer(1);
    let sent = cluster.take(|packet| packet.to == 2);
    assert_eq!(heartbeat, Some(sent[0].message));
    assert_eq!(cluster.engine(3).heartbeat(NodeId(2)), None);
}

#[test]
fn host_heartbeat_delays_election_only_if_from_leader() {
    let mut cluster = Cluster::with_leader(3);
    let deadline = cluster.engine(2).deadline();
    cluster.wait_long();
    host_heartbeat(&mut cluster, 3, 2);
    assert_eq!(cluster.engine(2).deadline(), deadline);
    host_heartbeat(&mut cluster, 1, 2);
    assert!(cluster.engine(2).deadline() >= cluster.member(2).now + timing().election_timeout_min);
}

/// The host of a lagging member may have no replica of the group.
#[test]
fn host_heartbeat_counts_for_quorum_only_if_member_is_up_to_date() {
    for (from, role) in [(2, Role::Leader), (3, Role::Follower)] {
        let mut cluster = Cluster::with_leader(3);
        cluster.write_without(1, 1, &[3]);
        cluster.wait_long();
        host_heartbeat(&mut cluster, from, 1);
        cluster.step(1, Event::Tick);
        assert_eq!(cluster.role(1), role);
    }
}

/// A host outlives its replicas.
#[test]
fn host_heartbeat_alone_leaves_reachability_unknown() {
    let mut cluster = Cluster::with_leader(3);
    cluster.wait_long();
    host_heartbeat(&mut cluster, 2, 1);
    assert_eq!(cluster.engine(1).is_reachable(NodeId(2)), None);
    assert_eq!(cluster.engine(1).is_reachable(NodeId(3)), Some(false));
}

/// The learner has the whole log, and the new voters are a quorum without it.
#[test]
fn host_heartbeat_alone_does_not_get_learner_promoted() {
    let mut cluster = Cluster::with_leader(3);
    cluster.change(1, &[1, 2], &[3]);
    cluster.settle();
    cluster.run_without(timing().election_timeout_max, &[3]);
    host_heartbeat(&mut cluster, 3, 1);
    let change = cluster.change(1, &[1, 2, 3], &[]);
    cluster.run_without(timing().heartbeat * 4, &[3]);
    assert_eq!(cluster.voters(1), [1, 2]);
    cluster.run(timing().heartbeat * 4);
    assert!(cluster.is_completed(1, change), "the learner has responded");
}
