//! What the node tells the engine about connections, processes and state machines.

use quorate_consensus_api::{Engine, Event, Index, NodeId, Role};

use crate::multi::{Cluster, ClusterExt, idle, is_heartbeat, timing, windowed, with_learners};

#[test]
fn transmission_postpones_election_only_if_from_leader() {
    for (sender, is_postponed) in [(1, true), (3, false)] {
        let mut cluster = idle();
        let now = cluster.member(2).now + timing().heartbeat;
        let follower = cluster.engine_mut(2);
        let before = follower.deadline();
        follower.record_transmission(now, NodeId(sender), timing().election_timeout_max);
        assert_eq!(follower.deadline() > before, is_postponed, "from {sender}");
    }
}

#[test]
fn transmission_keeps_leader_in_office_until_silence_limit() {
    let silence = timing().election_timeout_min;
    for (silence_max, role) in [(silence * 2, Role::Leader), (silence, Role::Follower)] {
        let mut cluster = Cluster::with_leader(3);
        cluster.advance(1, silence);
        let now = cluster.member(1).now;
        cluster
            .engine_mut(1)
            .record_transmission(now, NodeId(2), silence_max);
        cluster.fire_timer(1);
        assert_eq!(cluster.role(1), role);
    }
}

#[test]
fn ended_process_hastens_election_only_if_it_led() {
    for (ended, campaigns_early) in [(1, true), (3, false)] {
        let mut cluster = idle();
        let now = cluster.member(2).now;
        let follower = cluster.engine_mut(2);
        let before = follower.deadline();
        follower.record_down(now, NodeId(ended));
        assert_eq!(
            follower.deadline() < before,
            campaigns_early,
            "node {ended}"
        );
    }
}

#[test]
fn started_member_campaigns_early_only_if_chosen_as_first() {
    let mut cluster = Cluster::new(3);
    let now = cluster.member(1).now;
    cluster.engine_mut(1).campaign_early(now, false);
    cluster.engine_mut(3).campaign_early(now, true);
    assert!(cluster.engine(1).deadline() >= now + timing().election_timeout_min);
    cluster.run(timing().heartbeat);
    assert_eq!(cluster.leader(), Some(3));
}

#[test]
fn learner_is_promoted_only_once_state_machine_has_caught_up() {
    let mut cluster = with_learners(windowed(3, 4));
    cluster.engine_mut(1).record_applied(NodeId(4), Index::ZERO);
    let change = cluster.change(1, &[1, 2, 3, 4], &[5]);
    cluster.run(timing().heartbeat * 4);
    assert_eq!(cluster.voters(1), [1, 2, 3]);
    let applied = cluster.member(4).applied;
    cluster.engine_mut(1).record_applied(NodeId(4), applied);
    cluster.turn_until_completed(1, change, timing().heartbeat);
}

#[test]
fn transfer_without_target_avoids_impaired_voter() {
    for (impaired, successor) in [(2, 3), (3, 2)] {
        let mut cluster = idle();
        cluster.engine_mut(1).record_impairment(NodeId(impaired), 1);
        cluster.transfer(1, None);
        cluster.settle();
        assert_eq!(cluster.leader(), Some(successor));
    }
}

#[test]
fn new_connection_gets_heartbeat_only_from_leader_to_member() {
    let mut cluster = Cluster::new(3);
    let connect = |cluster: &mut Cluster, id| {
        cluster.step(1, Event::Connected(NodeId(id)));
        cluster.take(is_heartbeat).len()
    };
    cluster.begin_ballot(1);
    assert_eq!(connect(&mut cluster, 2), 0, "no quorum has promised");
    cluster.settle();
    assert_eq!(connect(&mut cluster, 2), 1);
    assert_eq!(connect(&mut cluster, 9), 0, "not a member");
}
