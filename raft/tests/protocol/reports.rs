//! Tests of what the node and the engine report to each other about the members, outside of events.

use std::time::Duration;

use quorate_consensus_api::{Engine, Event, Index, NodeId, Role};
use quorate_raft::RaftConfig;
use quorate_testkit::protocol::{timing, voters};

use crate::{Cluster, engine_mut};

/// A time without messages that is just below the minimum election timeout.
const SILENCE: Duration = Duration::from_millis(900);

/// Limits of the silence, each with whether a transmission after [`SILENCE`] counts as contact.
const SILENCE_LIMITS: [(Duration, bool); 3] = [
    (Duration::from_secs(5), true),
    (SILENCE, false),
    (Duration::from_millis(500), false),
];

/// Reports to `to` that bytes of `from` are arriving.
fn transmit(cluster: &mut Cluster, from: u64, to: u64, silence_max: Duration) {
    let now = cluster.member(to).now;
    engine_mut(cluster, to).record_transmission(now, NodeId(from), silence_max);
}

#[test]
fn member_is_reachable_while_it_responds_to_leader() {
    let mut cluster = Cluster::new(3);
    let heard_by = |cluster: &Cluster, id| {
        [1, 2, 3].map(|member| cluster.engine(id).is_reachable(NodeId(member)))
    };
    cluster.elect_without(1, &[3]);
    cluster.run_without(timing().heartbeat, &[3]);
    assert_eq!(heard_by(&cluster, 1), [Some(true), Some(true), None]);
    cluster.run_without(timing().election_timeout_min, &[3]);
    assert_eq!(heard_by(&cluster, 1), [Some(true), Some(true), Some(false)]);
    assert_eq!(heard_by(&cluster, 2), [None; 3]);
}

#[test]
fn configured_priority_is_reported() {
    let cluster = Cluster::with_options(voters([1]), RaftConfig::default().priority(7), 1);
    assert_eq!(cluster.engine(1).priority(), 7);
}

#[test]
fn transmission_of_leader_delays_election_until_silence_limit() {
    for (silence_max, is_contact) in SILENCE_LIMITS {
        let mut cluster = Cluster::with_leader(3);
        let deadline = cluster.engine(2).deadline();
        cluster.advance(2, SILENCE);
        transmit(&mut cluster, 3, 2, silence_max);
        assert_eq!(
            cluster.engine(2).deadline(),
            deadline,
            "node 3 is not the leader"
        );
        transmit(&mut cluster, 1, 2, silence_max);
        let expected = if is_contact {
            deadline + SILENCE
        } else {
            deadline
        };
        assert_eq!(cluster.engine(2).deadline(), expected);
    }
}

#[test]
fn transmission_of_follower_counts_for_quorum_until_silence_limit() {
    for (silence_max, is_contact) in SILENCE_LIMITS {
        let mut cluster = Cluster::with_leader(3);
        cluster.advance(1, SILENCE);
        transmit(&mut cluster, 2, 1, silence_max);
        cluster.advance(1, SILENCE);
        cluster.step(1, Event::Tick);
        assert_eq!(cluster.role(1) == Role::Leader, is_contact);
    }
}

#[test]
fn leader_reported_down_is_replaced_without_election_timeout() {
    let mut cluster = Cluster::with_leader(3);
    let now = cluster.member(2).now;
    let deadline = cluster.engine(2).deadline();
    engine_mut(&mut cluster, 2).record_down(now, NodeId(3));
    assert_eq!(
        cluster.engine(2).deadline(),
        deadline,
        "node 3 is not the leader"
    );
    cluster.crash(1);
    for id in [2, 3] {
        let now = cluster.member(id).now;
        engine_mut(&mut cluster, id).record_down(now, NodeId(1));
    }
    cluster.run(timing().heartbeat);
    assert!(cluster.leader().is_some());
}

#[test]
fn learner_is_promoted_only_after_its_state_machine_catches_up() {
    let mut cluster = Cluster::with_leader(3);
    cluster.join(4);
    engine_mut(&mut cluster, 1).record_applied(NodeId(4), Index::ZERO);
    let change = cluster.change(1, &[1, 2, 3, 4], &[]);
    cluster.run(timing().heartbeat * 3);
    assert_eq!((cluster.last(4), cluster.voters(1)), (2, vec![1, 2, 3]));
    engine_mut(&mut cluster, 1).record_applied(NodeId(4), Index(2));
    cluster.run(timing().heartbeat * 3);
    assert!(cluster.is_completed(1, change));
}

#[test]
fn transfer_without_target_avoids_impaired_voter() {
    for (impaired, other) in [(2, 3), (3, 2)] {
        let mut cluster = Cluster::with_leader(3);
        engine_mut(&mut cluster, 1).record_impairment(NodeId(impaired), 1);
        cluster.transfer(1, None);
        cluster.settle();
        assert_eq!(cluster.leader(), Some(other));
    }
}

#[test]
fn member_chosen_to_campaign_first_becomes_leader() {
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        let now = cluster.member(id).now;
        engine_mut(&mut cluster, id).campaign_early(now, id == 3);
    }
    let timeout = cluster.member(1).now + timing().election_timeout_min;
    assert!(cluster.engine(1).deadline() >= timeout);
    cluster.run(timing().heartbeat);
    assert_eq!(cluster.leader(), Some(3));
}
