//! Membership changes without a leader.

use std::time::Duration;

use quorate_consensus_api::{Engine, Event, Membership, NodeId, Outcome, Refusal, Role, StoreId};
use quorate_paxos::PaxosConfig;

use super::{
    Cluster, ClusterExt, Packet, ballot, is_accept, is_accepted, is_polled, is_promise, timing,
    voters,
};

const SECOND: Duration = Duration::from_secs(1);

/// Returns a cluster in which node 1 has become the only voter, and has written slot 2. Nodes 2 and
/// 3 are learners, but only node 2 has accepted that membership, and neither knows it as chosen.
fn with_lagging_members() -> Cluster {
    let mut cluster = Cluster::connected(3);
    cluster.change(1, &[1], &[2, 3]);
    cluster.complete_writes(1);
    while cluster.commit(1) == 0 {
        cluster.deliver_round_where(|packet| !(is_accept(packet) && packet.to == 3));
    }
    cluster.propose(1);
    cluster.complete_writes(1);
    cluster.drop_all();
    assert_eq!([1, 2, 3].map(|id| cluster.commit(id)), [2, 0, 0]);
    cluster
}

fn with_store(membership: Membership, node: u64, store: u128) -> Membership {
    let with_store = membership.with_store(NodeId(node), StoreId(store));
    with_store.expect("a member")
}

fn report_store(cluster: &mut Cluster, id: u64, member: u64, store: u128) {
    let member = NodeId(member);
    let store = StoreId(store);
    cluster.step(id, Event::StoreMet { member, store });
}

#[test]
fn completed_replacement_survives_power_failure_without_old_voters() {
    let mut cluster = Cluster::connected(3);
    let before = cluster.write(2);
    (4..=6).for_each(|id| cluster.join(id));
    let change = cluster.change(1, &[4, 5, 6], &[]);
    cluster.turn_until_completed(1, change, Duration::from_millis(20));
    (1..=3).for_each(|id| cluster.crash(id));
    (4..=6).for_each(|id| cluster.restart(id));
    cluster.drop_all();
    cluster.run(SECOND);
    let after = cluster.write(4);
    cluster.run(SECOND);
    for id in 4..=6 {
        assert_eq!(cluster.shape(id), "CMMC");
        assert_eq!(cluster.voters(id), [4, 5, 6]);
        let proposals = [1, 4].map(|slot| cluster.held(id, slot).map(|entry| entry.proposal));
        assert_eq!(proposals, [Some(before), Some(after)]);
    }
}

#[test]
fn change_completes_only_once_new_voters_know_it_durably() {
    let mut cluster = Cluster::connected(3);
    cluster.hung.insert(3);
    let change = cluster.change(1, &[3], &[]);
    cluster.run(SECOND / 2);
    assert_eq!(cluster.voters(3), [3]);
    assert!(!cluster.is_completed(1, change));
    cluster.hung.clear();
    cluster.run(SECOND / 2);
    assert!(cluster.is_completed(1, change));
}

#[test]
fn read_on_lagging_member_polls_the_new_voters() {
    let mut cluster = with_lagging_members();
    cluster.read(3, 1);
    cluster.run_without(SECOND / 2, &[1]);
    assert_eq!(cluster.commit(3), 1, "the read has finished the open slot");
    assert_eq!(cluster.answer(3, 1), None);
    cluster.run(SECOND / 2);
    assert_eq!(cluster.answer(3, 1), Some(Ok(2)));
}

#[test]
fn lagging_proposer_runs_phase_1_with_the_new_voters() {
    let mut cluster = with_lagging_members();
    cluster.restart(1);
    assert_eq!(cluster.commit(1), 1, "node 1 forgot that slot 2 is chosen");
    let proposal = cluster.propose(3);
    cluster.settle_without(&[1]);
    assert_eq!(cluster.commit(3), 1, "the old voters decide no further");
    cluster.run(SECOND);
    assert_eq!(cluster.shape(3), "MCC");
    assert_eq!(cluster.held(3, 3).map(|it| it.proposal), Some(proposal));
}

#[test]
fn new_store_in_membership_of_lost_store_does_not_take_part() {
    let initial_members = (1..=3).fold(voters(1..=3), |it, id| with_store(it, id, id.into()));
    let mut cluster = Cluster::with_members(initial_members, 1);
    cluster.exchange_status();
    report_store(&mut cluster, 3, 3, 33);
    assert_eq!(cluster.role(3), Role::Learner);
    assert!(!cluster.engine(3).takes_proposals());
    cluster.read(3, 1);
    assert_eq!(cluster.answer(3, 1), Some(Err(Refusal::NotLeader)));
    cluster.propose(1);
    cluster.read(1, 1);
    let is_vote = |packet: &Packet| is_promise(packet) || is_accepted(packet) || is_polled(packet);
    for _ in 0..10 {
        let packets = cluster.deliver_round();
        assert!(!packets.iter().any(|it| it.from == 3 && is_vote(it)));
    }
    assert_eq!(cluster.commit(3), 1, "the new store still learns");
}

#[test]
fn ballot_of_a_replaced_store_is_overtaken() {
    let mut cluster = Cluster::with_members(with_store(voters(1..=3), 3, 33), 1);
    cluster.exchange_status();
    for id in [1, 2] {
        cluster.inject(3, id, ballot(9, 3), super::PREPARE, &[]);
    }
    cluster.propose(3);
    cluster.run(SECOND);
    assert_eq!((cluster.commit(3), &cluster.member(3).fatal), (1, &None));
}

#[test]
fn concurrent_changes_do_not_undo_each_other() {
    let mut cluster = Cluster::connected(4);
    let changes = [(1, [1, 2, 3]), (2, [1, 2, 4])];
    let changes = changes.map(|(id, voters)| (id, cluster.change(id, &voters, &[])));
    cluster.run(SECOND);
    assert_eq!(cluster.shape(1), "M");
    let mut outcomes = changes.map(|(id, change)| cluster.outcomes(id, change)[1]);
    outcomes.sort_by_key(|outcome| *outcome != Outcome::Completed);
    assert!(
        matches!(
            outcomes,
            [Outcome::Completed, Outcome::Refused(Refusal::NotYet(_))]
        ),
        "{outcomes:?}"
    );
}

#[test]
fn promotion_keeps_store_that_another_member_records() {
    let mut cluster = Cluster::with_members(with_store(voters(1..=3), 1, 1), 1);
    cluster.exchange_status();
    cluster.join(4);
    let change = cluster.change(1, &[1, 2, 3, 4], &[]);
    cluster.run(SECOND);
    assert_eq!(cluster.voters(1), [1, 2, 3], "node 4 has no store yet");
    report_store(&mut cluster, 2, 4, 44);
    cluster.run(SECOND);
    assert!(cluster.is_completed(1, change));
    let membership = cluster.engine(3).membership();
    assert_eq!(membership.store(NodeId(4)), Some(StoreId(44)));
}

#[test]
fn promotion_overtaken_by_a_removal_is_refused() {
    let mut cluster = Cluster::connected(3);
    cluster.join(4);
    let promotion = cluster.change(1, &[1, 2, 3, 4], &[]);
    cluster.run_without(SECOND, &[4]);
    let removal = cluster.change(2, &[1, 2], &[4]);
    cluster.run_without(SECOND, &[4]);
    cluster.run(SECOND);
    assert!(cluster.is_completed(2, removal));
    assert!(cluster.refusal(1, promotion).contains("meanwhile"));
    assert_eq!(cluster.voters(4), [1, 2]);
}

#[test]
fn new_voter_that_never_catches_up_is_removed_again() {
    let mut cluster = Cluster::connected(3);
    let change = cluster.change(1, &[1, 2, 3, 4], &[]);
    cluster.join(4);
    cluster.run_without(6 * timing().election_timeout_max, &[4]);
    let refusal = Outcome::Refused(Refusal::NotCaughtUp(NodeId(4)));
    assert_eq!(cluster.outcomes(1, change)[1..], [refusal]);
    assert_eq!(cluster.engine(2).membership(), &cluster.initial_members);
}

#[test]
fn member_removed_while_away_refuses_its_proposal_and_gets_no_more() {
    let mut cluster = Cluster::connected(3);
    cluster.change(1, &[1, 2], &[]);
    cluster.run_without(SECOND / 2, &[3]);
    let proposal = cluster.propose(3);
    cluster.run(SECOND);
    let refusal = Outcome::Refused(Refusal::NotLeader);
    assert_eq!(cluster.outcomes(3, proposal)[1..], [refusal]);
    assert_eq!(cluster.engine(3).standing().leader, None);
    cluster.write(1);
    cluster.run(SECOND);
    assert_eq!([1, 3].map(|id| cluster.shape(id)), ["MC", "M"]);
}

#[test]
fn snapshot_carries_membership_and_ends_open_change_as_unknown() {
    let mut cluster = with_lagging_members();
    let change = cluster.change(3, &[2, 3], &[]);
    cluster.snapshot(1, 0);
    cluster.carry_snapshot(1, 3);
    assert_eq!(cluster.outcomes(3, change)[1..], [Outcome::Unknown]);
    assert_eq!(cluster.voters(3), [1]);
    cluster.complete_writes(3);
    cluster.restart(3);
    assert_eq!(cluster.voters(3), [1]);
}

#[test]
fn invalid_change_is_refused_with_reason() {
    let options = PaxosConfig::default()
        .phase_1_quorum(Some(2))
        .phase_2_quorum(Some(2));
    let mut cluster = Cluster::with_options(voters(1..=3), options, 1);
    cluster.exchange_status();
    let joint = Membership::new([NodeId(1)], [NodeId(2)], []).expect("two members");
    let with_learner =
        Membership::new([1, 2, 3].map(NodeId), [], [NodeId(4)]).expect("four members");
    for (target, reason) in [
        (Membership::default(), "without voters"),
        (joint, "without outgoing voters"),
        (voters(1..=4), "would not intersect"),
        (voters(1..=1), "larger than the remaining voters"),
        (with_learner, "no learner is added"),
    ] {
        let change = cluster.change_to(1, target);
        assert!(cluster.refusal(1, change).contains(reason));
    }
    cluster.change(1, &[1, 2], &[]);
    let second = cluster.change(1, &[1, 3], &[]);
    assert!(cluster.refusal(1, second).contains("in progress"));
}

#[test]
fn configured_quorums_allow_a_learner_after_a_removal() {
    let options = PaxosConfig::default()
        .phase_1_quorum(Some(2))
        .phase_2_quorum(Some(2));
    let mut cluster = Cluster::with_options(voters(1..=3), options, 1);
    cluster.exchange_status();
    cluster.join(4);
    for (voters, learners) in [(&[1, 2][..], &[][..]), (&[1, 2], &[4]), (&[1, 2, 4], &[])] {
        let change = cluster.change(1, voters, learners);
        cluster.run(SECOND);
        assert!(cluster.is_completed(1, change), "{voters:?} {learners:?}");
    }
}

#[test]
fn change_of_member_that_loses_its_quorum_is_not_resumed_at_its_return() {
    for (target, lost) in [(&[1, 2][..], &[2][..]), (&[1, 2, 3, 4], &[2, 4])] {
        let mut cluster = Cluster::connected(3);
        cluster.join(4);
        let change = cluster.change(2, target, &[]);
        if target.contains(&4) {
            cluster.run_without(SECOND / 10, &[4]); // node 4 is a learner that lags
        }
        cluster.run_without(timing().election_timeout_max, lost);
        assert_eq!(cluster.outcomes(2, change)[1..], [Outcome::Unknown]);
        cluster.write(1);
        cluster.run(2 * SECOND);
        assert_eq!(cluster.voters(2), [1, 2, 3], "{target:?}");
    }
}

/// The node refuses a change that needs an unreachable member.
#[test]
fn silent_member_is_unreachable_only_a_timeout_after_the_start() {
    let mut cluster = Cluster::new(3);
    assert_eq!(cluster.engine(1).is_reachable(NodeId(3)), None);
    cluster.run_without(2 * SECOND, &[3]);
    let hears = [2, 3].map(|id| cluster.engine(1).is_reachable(NodeId(id)));
    assert_eq!(hears, [Some(true), Some(false)]);
}
