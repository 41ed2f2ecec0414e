//! Quiescence: while a group is idle, host heartbeats replace the group's own heartbeats.

use quorate_consensus_api::{Engine, Index, NodeId, Role};
use quorate_paxos::Body;

use crate::multi::{
    Cluster, ClusterExt, ballot, idle, is_accept, is_heartbeat, timing, windowed, with_learners,
};

#[test]
fn members_may_rest_only_with_leader() {
    let quiescent = |cluster: &Cluster| [1, 2, 3].map(|id| cluster.engine(id).may_quiesce());
    let mut cluster = Cluster::new(3);
    assert_eq!(quiescent(&cluster), [false; 3]);
    cluster.begin_ballot(1);
    assert_eq!(quiescent(&cluster), [false; 3]);
    cluster.run(timing().heartbeat * 2);
    assert_eq!(quiescent(&cluster), [true; 3]);
}

#[test]
fn leader_with_request_in_progress_may_not_quiesce() {
    let requests: [fn(&mut Cluster); 4] = [
        |cluster| _ = cluster.propose(1),
        |cluster| cluster.read(1, 1),
        |cluster| _ = cluster.transfer(1, Some(2)),
        |cluster| _ = cluster.change(1, &[1, 2], &[3]),
    ];
    for (at, request) in requests.into_iter().enumerate() {
        let mut cluster = idle();
        request(&mut cluster);
        assert!(!cluster.engine(1).may_quiesce(), "request {at}");
    }
}

#[test]
fn member_loading_requested_entries_may_not_quiesce() {
    for id in [1, 2] {
        let mut cluster = idle();
        cluster.slow_readers.insert(id);
        cluster.inject(3, id, ballot(1, 1), Body::Ask { from: Index(1) }, &[]);
        assert!(!cluster.engine(id).may_quiesce(), "node {id}");
        cluster.load(id);
        assert!(cluster.engine(id).may_quiesce(), "node {id}");
    }
}

#[test]
fn follower_lacking_chosen_entry_may_not_quiesce() {
    let mut cluster = idle();
    cluster.propose(1);
    cluster.take(|packet| is_accept(packet) && packet.to == 3);
    cluster.settle();
    assert!(cluster.engine(2).may_quiesce());
    assert!(!cluster.engine(3).may_quiesce());
}

#[test]
fn leader_with_lagging_member_may_rest_once_member_is_silent() {
    let mut cluster = idle();
    cluster.write_without(1, 1, &[3]);
    cluster.run_without(timing().heartbeat * 2, &[3]);
    assert!(!cluster.engine(1).may_quiesce());
    cluster.run_without(timing().election_timeout_min, &[3]);
    assert!(cluster.engine(1).may_quiesce());
}

#[test]
fn heartbeat_for_host_exists_only_from_leader_to_member() {
    let mut cluster = Cluster::new(3);
    cluster.begin_ballot(1);
    assert_eq!(cluster.engine(1).heartbeat(NodeId(2)), None);
    cluster.settle();
    cluster.fire_timer(1);
    let periodic = cluster.take(is_heartbeat)[0].message;
    assert_eq!(cluster.engine(1).heartbeat(NodeId(2)), Some(periodic));
    assert_eq!(cluster.engine(1).heartbeat(NodeId(9)), None);
    assert_eq!(cluster.engine(2).heartbeat(NodeId(3)), None);
}

#[test]
fn host_heartbeat_postpones_election_only_if_from_leader() {
    for (sender, is_postponed) in [(1, true), (3, false)] {
        let mut cluster = idle();
        let follower = cluster.engine_mut(2);
        let due = follower.deadline();
        follower.record_host_heartbeat(NodeId(sender), due);
        assert_eq!(follower.deadline() > due, is_postponed, "from {sender}");
    }
}

/// The host of a lagging member may have no replica of the group.
#[test]
fn host_heartbeat_keeps_leader_only_if_member_is_up_to_date() {
    for (sender, role) in [(2, Role::Leader), (3, Role::Follower)] {
        let mut cluster = idle();
        cluster.write_without(1, 1, &[3]);
        cluster.run_without(timing().heartbeat * 2, &[3]);
        cluster.wait_long();
        let now = cluster.member(1).now;
        cluster
            .engine_mut(1)
            .record_host_heartbeat(NodeId(sender), now);
        cluster.fire_timer(1);
        assert_eq!(cluster.role(1), role, "from {sender}");
    }
}

/// The learner has the whole log, and the new voters are a quorum without it.
#[test]
fn host_heartbeat_alone_does_not_get_learner_promoted() {
    let mut cluster = with_learners(windowed(3, 4));
    cluster.run_without(timing().election_timeout_max, &[4]);
    let now = cluster.member(1).now;
    cluster.engine_mut(1).record_host_heartbeat(NodeId(4), now);
    let change = cluster.change(1, &[1, 2, 3, 4], &[5]);
    cluster.run_without(timing().heartbeat * 4, &[4]);
    assert_eq!(cluster.voters(1), [1, 2, 3]);
    cluster.run(timing().heartbeat * 4);
    assert!(cluster.is_completed(1, change), "the learner has responded");
}
