//! Tests of the active membership: which members count in a quorum, and from when.

use std::time::Duration;

use quorate_consensus_api::{
    Engine, Entry, EntryKind, Generation, Index, LogTime, Membership, NodeId, Op, ProposalId, Role,
    Time,
};
use quorate_testkit::protocol::{Image, timing, voters};

use crate::Cluster;
use crate::election::{granted, nodes, vote_request};
use crate::logs::{generation_of, log_of, start_with_log};
use crate::packets::{append, inject, is_append};

fn membership_entry(generation: Generation, index: u64, membership: &Membership) -> Entry {
    let mut entry = Entry::new(
        EntryKind::Membership,
        0,
        ProposalId::default(),
        LogTime::ZERO,
        membership.encode(),
    );
    (entry.generation, entry.index) = (generation, Index(index));
    entry
}

/// Returns a disk in `term` whose log has an entry of term 1, followed by the uncommitted
/// `membership`.
fn log_with(membership: &Membership, term: u64, initial_members: &Membership) -> Image {
    let mut image = log_of(0, term, &[1], initial_members);
    image.write(
        [Op::Put(membership_entry(generation_of(1), 2, membership))]
            .into_iter()
            .collect(),
    );
    image
}

/// etcd#10998: a learner that has not received its promotion yet is already a voter for the members
/// that have.
#[test]
fn learner_asked_for_vote_grants_it() {
    let membership =
        Membership::new(nodes([1, 2]), [], nodes([3])).expect("the membership is valid");
    let mut cluster = Cluster::with_members(membership, 1);
    assert_eq!(cluster.role(3), Role::Learner);
    inject(&mut cluster, 2, 3, 1, vote_request(true, 0, 0), &[]);
    assert!(
        !cluster.packets.is_empty(),
        "a learner responds to a pre-vote"
    );
    inject(&mut cluster, 2, 3, 1, vote_request(false, 0, 0), &[]);
    assert!(granted(&mut cluster, 3));
}

/// hashicorp/raft#308, #483: learners count in no quorum, whether for elections, commits or reads.
#[test]
fn learners_count_in_no_quorum_and_never_campaign() {
    let membership =
        Membership::new(nodes([1, 2, 3]), [], nodes([4, 5])).expect("the membership is valid");
    let mut cluster = Cluster::with_members(membership, 1);
    assert_eq!(
        cluster.engine(4).deadline(),
        Time::MAX,
        "a learner never campaigns"
    );
    cluster.elect(1);
    cluster.write(1);
    assert_eq!(cluster.commit(5), 2, "a learner receives the log");
    cluster.propose(1);
    cluster.read(1, 7);
    cluster.settle_without(&[2, 3]);
    assert_eq!(cluster.last(4), 3);
    assert_eq!((cluster.commit(1), cluster.answer(1, 7)), (2, None));
    cluster.run_without(Duration::from_secs(10), &[2, 3]);
    assert_eq!(
        cluster.leader(),
        None,
        "without a quorum of voters there is no leader"
    );
}

/// NuRaft#67; thesis, section 4.1: a membership is active as soon as it is appended.
#[test]
fn candidate_counts_votes_by_uncommitted_membership() {
    let joint = Membership::new(nodes(1..=5), nodes(1..=3), []).expect("the membership is valid");
    let mut cluster = Cluster::new(3);
    cluster.add(1, log_with(&joint, 1, &voters(1..=3)));
    cluster.add(4, Image::default());
    cluster.add(5, Image::default());
    cluster.fire_timer(1);
    cluster.settle_without(&[3, 4, 5]);
    assert_eq!(
        cluster.role(1),
        Role::Candidate,
        "two of three is not three of five"
    );
    cluster.fire_timer(1);
    cluster.settle_without(&[2, 3, 5]);
    assert_eq!(cluster.role(1), Role::Candidate);
    cluster.fire_timer(1);
    cluster.settle_without(&[3, 5]);
    assert_eq!(cluster.role(1), Role::Leader);
}

/// Thesis, section 4.3: under a joint membership both majorities must agree.
#[test]
fn joint_membership_needs_both_majorities_to_elect_and_commit() {
    let joint =
        Membership::new(nodes([1, 4, 5]), nodes([1, 2, 3]), []).expect("the membership is valid");
    let mut cluster = Cluster::with_members(joint, 1);
    cluster.fire_timer(1);
    cluster.settle_without(&[4, 5]);
    assert_eq!(cluster.role(1), Role::Candidate);
    cluster.fire_timer(1);
    for _ in 0..4 {
        cluster
            .deliver_round_where(|packet| !is_append(packet) && packet.to != 3 && packet.to != 5);
    }
    assert_eq!(cluster.role(1), Role::Leader);
    cluster.settle_without(&[2, 3]);
    assert_eq!(
        (cluster.last(4), cluster.commit(1)),
        (1, 0),
        "the old majority lacks the entry"
    );
    cluster.run_without(Duration::from_millis(300), &[3, 5]);
    assert!(cluster.commit(1) >= 1);
}

/// Thesis, section 4.1: truncating a membership entry restores the previous membership.
#[test]
fn truncated_membership_is_rolled_back() {
    let joint = Membership::new(nodes(1..=5), nodes(1..=3), []).expect("the membership is valid");
    let mut cluster = Cluster::new(3);
    cluster.add(3, log_with(&joint, 1, &voters(1..=3)));
    assert_eq!(cluster.engine(3).membership(), &joint);
    (1..=2).for_each(|id| start_with_log(&mut cluster, id, 0, 2, &[1, 2]));
    cluster.elect(1);
    assert_eq!(cluster.engine(3).membership(), &cluster.initial_members);
    assert_eq!(cluster.rounds(3), [1, 2, 3]);
}

/// raft-rs#226: a member does not campaign while a committed membership is not applied.
#[test]
fn member_with_unapplied_membership_does_not_campaign() {
    let mut cluster = Cluster::new(3);
    cluster.applying = false;
    let generation = Generation::new(1, NodeId(1));
    let entries = [
        Entry::noop(generation, Index(1)),
        membership_entry(generation, 2, &cluster.initial_members),
    ];
    inject(
        &mut cluster,
        1,
        2,
        1,
        append(0, Generation::ZERO, 2),
        &entries,
    );
    cluster.complete_writes(2);
    cluster.drop_all();
    cluster.fire_timer(2);
    assert!(cluster.packets.is_empty());
    assert_eq!(cluster.role(2), Role::Follower);
    cluster.applying = true;
    cluster.apply(2);
    cluster.fire_timer(2);
    assert_eq!(cluster.role(2), Role::Candidate);
}

/// openraft#1796, etcd#12359: some members have long logs with a joint membership in early terms,
/// and the other members have short logs in late terms.
#[test]
fn divergent_terms_logs_and_memberships_elect_leader() {
    let old = voters(1..=6);
    let joint = Membership::new(nodes(1..=5), nodes(1..=6), []).expect("the membership is valid");
    for seed in 1..=5 {
        let mut cluster = Cluster::with_members(old.clone(), seed);
        for id in 1..=3 {
            cluster.add(id, log_with(&joint, id, &old));
        }
        for id in 4..=6 {
            start_with_log(&mut cluster, id, 0, id + 10, &[1]);
        }
        cluster.run(4 * timing().election_timeout_max);
        assert!(cluster.leader().is_some(), "seed {seed}");
    }
}
