//! Tests of leader election: pre-vote, the election restriction, leader stickiness and timeouts.

use std::time::Duration;

use quorate_consensus_api::{Engine, Event, Generation, Index, NodeId, Role, Time};
use quorate_engine::ReadRound;
use quorate_raft::{Body, Candidacy, Term};
use quorate_testkit::protocol::{Image, timing, voters};

use crate::Cluster;
use crate::logs::{hard_state, start_with_log};
use crate::packets::{
    HEARTBEAT, append, inject, is_append, is_granted_vote, is_pre_vote_request, is_vote_request,
};

pub(crate) fn nodes(ids: impl IntoIterator<Item = u64>) -> Vec<NodeId> {
    ids.into_iter().map(NodeId).collect()
}

pub(crate) fn vote_request(pre: bool, last: u64, last_term: u64) -> Body {
    let candidacy = if pre { Candidacy::Pre } else { Candidacy::Open };
    Body::RequestVote {
        candidacy,
        last: Index(last),
        last_term: Term(last_term),
    }
}

/// Completes the writes of the member `from`, and returns whether it has granted a vote.
pub(crate) fn granted(cluster: &mut Cluster, from: u64) -> bool {
    cluster.complete_writes(from);
    !cluster
        .take(|packet| packet.from == from && is_granted_vote(packet))
        .is_empty()
}

#[test]
fn sole_voter_is_elected_immediately() {
    let mut cluster = Cluster::new(1);
    cluster.fire_timer(1);
    assert_eq!(
        cluster.member(1).now,
        Time(1_000_000_000),
        "there is no other voter to wait for"
    );
    assert_eq!(cluster.role(1), Role::Candidate);
    cluster.settle();
    assert_eq!((cluster.role(1), cluster.commit(1)), (Role::Leader, 1));
}

/// Thesis, section 3.4: randomized timeouts resolve split votes, and the elected leader is stable.
#[test]
fn election_with_5_voters_yields_stable_leader() {
    let mut cluster = Cluster::new(5);
    cluster.run(Duration::from_secs(8));
    let leader = cluster.leader().expect("a leader is elected");
    let term = cluster.round(leader);
    cluster.run(Duration::from_secs(20));
    assert_eq!(
        (cluster.leader(), cluster.round(leader)),
        (Some(leader), term)
    );
    for id in 1..=5 {
        assert_eq!(cluster.engine(id).standing().leader, Some(NodeId(leader)));
    }
}

/// etcd#8243: a granted pre-vote must carry the requested term, or the grant of a voter in an
/// earlier term is ignored.
#[test]
fn voter_in_earlier_term_grants_valid_pre_vote() {
    let mut cluster = Cluster::new(3);
    start_with_log(&mut cluster, 1, 0, 5, &[1, 5]);
    start_with_log(&mut cluster, 2, 0, 5, &[1, 5]);
    start_with_log(&mut cluster, 3, 0, 1, &[1]);
    cluster.crash(2);
    cluster.run(Duration::from_secs(6));
    assert_eq!(cluster.leader(), Some(1));
}

/// etcd#8501: the member with the longer log learns the later term from a rejection. The member
/// with the shorter log never wins.
#[test]
fn longer_log_in_earlier_term_wins_election() {
    let mut cluster = Cluster::new(3);
    start_with_log(&mut cluster, 1, 0, 9, &[1]);
    start_with_log(&mut cluster, 3, 0, 1, &[1, 1, 1]);
    cluster.crash(2);
    cluster.run(Duration::from_secs(8));
    assert_eq!(cluster.leader(), Some(3));
    assert!(cluster.round(3) > 9);
}

/// etcd#8334, raft-rs#83: a pre-candidate drops its old leader, so two simultaneous pre-candidates
/// do not block each other.
#[test]
fn simultaneous_pre_candidates_elect_leader() {
    let mut cluster = Cluster::with_leader(3);
    cluster.fire_timer(2);
    cluster.fire_timer(3);
    cluster.run_without(Duration::from_secs(8), &[1]);
    assert!(matches!(cluster.leader(), Some(2 | 3)));
}

/// hashicorp/raft#609, RATIS-2008: neither a pre-vote nor a rejected vote resets the election
/// timeout.
#[test]
fn rejected_vote_requests_do_not_reset_election_timer() {
    let mut cluster = Cluster::with_leader(5); // with three members, node 2 would campaign at once (see the next test)
    cluster.write(1);
    cluster.crash(1);
    let deadline = cluster.engine(2).deadline();
    cluster.member_mut(2).now = Time(deadline.0 - 1);
    for term in 2..50 {
        inject(&mut cluster, 3, 2, term, vote_request(true, 1, 1), &[]);
        inject(&mut cluster, 3, 2, term, vote_request(false, 1, 1), &[]);
        assert_eq!(cluster.engine(2).deadline(), deadline);
    }
    cluster.drop_all();
    cluster.complete_writes(2);
    cluster.fire_timer(2);
    (3..=5).for_each(|id| cluster.member_mut(id).now = cluster.member(2).now);
    cluster.settle();
    assert_eq!(cluster.role(2), Role::Leader);
}

/// Under load, a follower's log is usually behind, so only the other follower can succeed the
/// leader.
#[test]
fn only_electable_follower_campaigns_after_peer_pre_vote() {
    for is_leader_silent in [false, true] {
        let mut cluster = Cluster::with_leader(3);
        cluster.write_without(1, 1, &[3]);
        cluster.crash(1);
        cluster.drop_all();
        cluster.fire_timer(3);
        if is_leader_silent {
            cluster.member_mut(2).now = Time(cluster.engine(2).deadline().0 - 1);
        }
        cluster.settle();
        assert_eq!(
            cluster.role(2),
            if is_leader_silent {
                Role::Leader
            } else {
                Role::Follower
            }
        );
    }
}

/// redpanda#30817: a rejected append still resets the election timer.
#[test]
fn follower_rejecting_appends_does_not_campaign() {
    let mut cluster = Cluster::with_leader(3);
    let append = append(100, Generation::new(1, NodeId(1)), 100);
    for _ in 0..20 {
        cluster.member_mut(3).now = Time(cluster.engine(3).deadline().0 - 1);
        inject(&mut cluster, 1, 3, 1, append, &[]);
        assert!(cluster.engine(3).deadline() > cluster.member(3).now);
    }
    assert_eq!(
        (cluster.role(3), cluster.round(3), cluster.commit(3)),
        (Role::Follower, 1, 1)
    );
}

/// hashicorp/raft#477, jraft 1.2.4; thesis, section 4.2.3: messages from a non-member are ignored
/// while the leader is live.
#[test]
fn unknown_node_with_high_term_does_not_disrupt_leader() {
    let mut cluster = Cluster::with_leader(3);
    for to in 1..=3 {
        inject(&mut cluster, 9, to, 50, vote_request(true, 99, 49), &[]);
        inject(&mut cluster, 9, to, 50, vote_request(false, 99, 49), &[]);
        inject(
            &mut cluster,
            9,
            to,
            50,
            Body::Heard {
                round: ReadRound(0),
                priority: 0,
            },
            &[],
        );
        inject(
            &mut cluster,
            9,
            to,
            50,
            Body::Vote {
                pre: false,
                granted: false,
            },
            &[],
        );
    }
    assert!(
        cluster.packets.is_empty(),
        "the unknown node gets no response"
    );
    assert_eq!(
        (cluster.role(1), [1, 2, 3].map(|id| cluster.round(id))),
        (Role::Leader, [1; 3])
    );
}

/// NuRaft#531: two leaders in a term mean that a member voted twice. The engine stops instead of
/// choosing a leader.
#[test]
fn second_leader_in_same_term_is_fatal_without_panic() {
    let mut cluster = Cluster::with_leader(3);
    for to in 1..=2 {
        assert_eq!(cluster.member(to).fatal, None);
        inject(&mut cluster, 3, to, 1, HEARTBEAT, &[]);
        let fatal = cluster
            .member(to)
            .fatal
            .clone()
            .expect("the engine reports a fatal error");
        assert!(fatal.contains("both claim to lead in term 1"), "{fatal}");
    }
}

/// hashicorp/raft#94: terms are compared before indices.
#[test]
fn vote_is_granted_only_to_up_to_date_log() {
    // The voter's log ends with entry 5 of term 3.
    let cases = [
        ((3, 5), true),
        ((3, 6), true),
        ((3, 4), false),
        ((4, 1), true),
        ((4, 9), true),
        ((2, 9), false),
        ((2, 5), false),
        ((0, 0), false),
    ];
    for ((last_term, last), wanted) in cases {
        for pre in [true, false] {
            let mut cluster = Cluster::new(3);
            start_with_log(&mut cluster, 2, 0, 3, &[1, 1, 3, 3, 3]);
            inject(
                &mut cluster,
                1,
                2,
                9,
                vote_request(pre, last, last_term),
                &[],
            );
            cluster.complete_writes(2);
            let body = Body::Vote {
                pre,
                granted: wanted,
            };
            assert_eq!(
                cluster.packets[0].message.body, body,
                "term {last_term}, entry {last}"
            );
            assert_eq!(
                cluster.round(2),
                if pre { 3 } else { 9 },
                "a pre-vote changes nothing"
            );
        }
    }
}

/// hashicorp/raft#50: members that are given equal seeds still draw different timeouts.
#[test]
fn equal_seeds_give_different_timeouts() {
    let cluster = Cluster::with_members(voters(1..=20), 0);
    let mut deadlines: Vec<Time> = cluster
        .ids()
        .into_iter()
        .map(|id| cluster.engine(id).deadline())
        .collect();
    deadlines.sort_unstable();
    deadlines.dedup();
    assert!(deadlines.len() >= 19);
    let start = Time(1_000_000_000);
    let soonest = start;
    let latest = start + timing().election_timeout_max;
    assert!(
        deadlines
            .iter()
            .all(|deadline| *deadline >= soonest && *deadline <= latest)
    );
}

/// MicroRaft e34e831: the term never wraps around.
#[test]
fn term_overflow_stops_engine() {
    let mut cluster = Cluster::new(3);
    let mut image = Image::default();
    image.write([hard_state(u64::MAX, None)].into_iter().collect());
    cluster.add(1, image);
    cluster.fire_timer(1);
    assert!(
        cluster
            .member(1)
            .fatal
            .as_ref()
            .is_some_and(|cause| cause.contains("exhausted"))
    );
    let huge = append(
        u64::MAX,
        Generation::new(u64::MAX, NodeId(u64::MAX)),
        u64::MAX,
    );
    inject(&mut cluster, 2, 3, u64::MAX, huge, &[]);
    assert_eq!(cluster.commit(3), 0);
}

/// CCF#8094: a candidate that steps down within its term has still voted in that term.
#[test]
fn candidate_stepping_down_keeps_its_vote() {
    let mut cluster = Cluster::new(3);
    cluster.fire_timer(1);
    cluster.deliver_only(|packet| packet.from == 1);
    cluster.deliver_only(|packet| packet.to == 1);
    cluster.complete_writes(1);
    assert_eq!((cluster.role(1), cluster.round(1)), (Role::Candidate, 1));
    inject(&mut cluster, 2, 1, 1, HEARTBEAT, &[]);
    assert_eq!(cluster.role(1), Role::Follower);
    cluster.drop_all();
    inject(&mut cluster, 3, 1, 1, vote_request(false, 9, 1), &[]);
    assert!(!granted(&mut cluster, 1));
}

/// Duplicated votes of a member count once.
#[test]
fn duplicated_vote_counts_once() {
    let mut cluster = Cluster::new(5);
    cluster.fire_timer(1);
    for _ in 0..3 {
        inject(
            &mut cluster,
            2,
            1,
            1,
            Body::Vote {
                pre: true,
                granted: true,
            },
            &[],
        );
    }
    assert_eq!(cluster.round(1), 0);
    inject(
        &mut cluster,
        3,
        1,
        1,
        Body::Vote {
            pre: true,
            granted: true,
        },
        &[],
    );
    cluster.complete_writes(1);
    assert!(!cluster.take(is_vote_request).is_empty());
    for _ in 0..3 {
        inject(
            &mut cluster,
            2,
            1,
            1,
            Body::Vote {
                pre: false,
                granted: true,
            },
            &[],
        );
    }
    assert_eq!(cluster.role(1), Role::Candidate);
    assert!(cluster.take(is_append).is_empty());
}

/// The first early election may fail because the members are not connected yet.
#[test]
fn member_connected_late_campaigns_early() {
    let mut cluster = Cluster::new(3);
    cluster.run_without(timing().heartbeat * 3, &[1, 2, 3]);
    assert_eq!(cluster.leader(), None);
    cluster.step(1, Event::Connected(NodeId(2)));
    cluster.run(timing().heartbeat);
    assert_eq!(cluster.leader(), Some(1));
}

/// A restarted follower that reaches the other follower before the leader does not depose the
/// leader.
#[test]
fn restarted_follower_does_not_disrupt_leader() {
    let mut cluster = Cluster::with_leader(3);
    let leader = cluster.leader().expect("a leader is elected");
    let term = cluster.round(leader);
    let follower = leader % 3 + 1;
    cluster.restart(follower);
    cluster.run_without(timing().heartbeat * 3, &[leader]);
    cluster.run(timing().heartbeat * 3);
    assert_eq!(
        (cluster.leader(), cluster.round(leader)),
        (Some(leader), term)
    );
}

const fn granted_vote(pre: bool) -> Body {
    Body::Vote { pre, granted: true }
}

#[test]
fn failed_pre_vote_is_retried_after_new_timeout() {
    let mut cluster = Cluster::new(3);
    cluster.campaign(1);
    assert!(cluster.engine(1).deadline() >= cluster.member(1).now + timing().election_timeout_min);
}

/// The rejection tells the candidate the current term.
#[test]
fn pre_vote_for_current_term_is_rejected_and_keeps_leader() {
    for last in [0, 1] {
        let mut cluster = Cluster::with_leader(3);
        inject(&mut cluster, 3, 2, 1, vote_request(true, last, last), &[]);
        let sent: Vec<_> = cluster
            .packets
            .iter()
            .map(|packet| (packet.message.term, packet.message.body))
            .collect();
        assert_eq!(
            sent,
            [(
                Term(1),
                Body::Vote {
                    pre: true,
                    granted: false
                }
            )]
        );
        assert_eq!(cluster.engine(2).standing().leader, Some(NodeId(1)));
    }
}

#[test]
fn follower_granting_pre_vote_does_not_compete() {
    let mut cluster = Cluster::with_leader(3);
    cluster.wait_long();
    inject(&mut cluster, 3, 2, 2, vote_request(true, 1, 1), &[]);
    assert_eq!(cluster.packets[0].message.body, granted_vote(true));
    assert_eq!(cluster.role(2), Role::Follower);
}

/// The rival may have ignored the first request, because it still had a leader then.
#[test]
fn pre_candidate_asks_again_if_lagging_rival_has_not_granted() {
    for has_granted in [false, true] {
        let mut cluster = Cluster::with_leader(5);
        cluster.campaign(2);
        cluster.drop_all();
        if has_granted {
            inject(&mut cluster, 3, 2, 2, granted_vote(true), &[]);
        }
        inject(&mut cluster, 3, 2, 2, vote_request(true, 0, 0), &[]);
        assert_eq!(cluster.take(is_pre_vote_request).is_empty(), has_granted);
    }
}

#[test]
fn votes_and_pre_votes_do_not_count_for_each_other() {
    let mut cluster = Cluster::new(3);
    cluster.campaign(1);
    inject(&mut cluster, 2, 1, 1, granted_vote(true), &[]);
    cluster.complete_writes(1);
    inject(&mut cluster, 2, 1, 2, granted_vote(true), &[]);
    assert_eq!((cluster.role(1), cluster.round(1)), (Role::Candidate, 1));
    cluster.fire_timer(1);
    inject(&mut cluster, 2, 1, 1, granted_vote(false), &[]);
    assert_eq!((cluster.role(1), cluster.round(1)), (Role::Candidate, 1));
}
