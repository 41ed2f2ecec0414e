//! Membership changes. A membership that is chosen in a slot takes effect one window later.

use std::time::Duration;

use quorate_consensus_api::{
    Effects, Engine, EntryKind, Event, Index, NodeId, Outcome, Refusal, Role,
};
use quorate_engine::ReadRound;
use quorate_paxos::{Body, MultiPaxosConfig};

use crate::multi::{
    Cluster, ClusterExt, ballot, is_accepted, is_ask, is_learn, is_prepare, is_promise, timing,
    voters, windowed, with_learners, with_single_vote,
};

/// Returns the slot of the newest membership entry in a member's log.
fn slot_of_membership(cluster: &Cluster, id: u64) -> u64 {
    let entries = cluster.member(id).disk.view().entries();
    let found = entries
        .values()
        .rev()
        .find(|entry| entry.kind == EntryKind::Membership);
    found.expect("the log has a membership entry").index.0
}

/// Changes the voters to `ids`, and asserts that the change completes.
fn change_voters(cluster: &mut Cluster, leader: u64, ids: impl IntoIterator<Item = u64>) {
    let change = cluster.change_to(leader, voters(ids));
    cluster.run(timing().heartbeat * 8);
    assert!(cluster.is_completed(leader, change));
}

/// The cluster grows and shrinks by several members at a time, with writes in between.
#[test]
fn cluster_grows_to_five_voters_and_shrinks_to_one() {
    for window in [1, 4, 1024] {
        let mut cluster = windowed(1, window);
        (2..=5).for_each(|id| cluster.join(id));
        cluster.elect(1);
        for ids in [&[1, 2, 3][..], &[1, 2, 3, 4, 5], &[1, 3, 5], &[1]] {
            cluster.write(1);
            change_voters(&mut cluster, 1, ids.iter().copied());
            assert_eq!(cluster.voters(1), ids);
            let before = cluster.commit(1);
            cluster.write(1);
            assert_eq!(cluster.commit(1), before + 1, "window {window}, {ids:?}");
        }
    }
}

/// frankenpaxos horizontal/Leader.scala:784: neither client commands nor filler no-ops are proposed
/// in a slot whose configuration is not known yet.
#[test]
fn proposals_beyond_window_are_queued() {
    let mut cluster = windowed(3, 4);
    cluster.elect(1);
    let chosen = cluster.commit(1);
    let outcomes: Vec<Outcome> = (0..6)
        .map(|_| {
            let proposal = cluster.propose(1);
            cluster.outcomes(1, proposal)[0]
        })
        .collect();
    // A rejected proposal could be overtaken by the next proposal of the same member.
    assert!(
        outcomes
            .iter()
            .all(|outcome| matches!(outcome, Outcome::Accepted(_)))
    );
    assert!(
        !cluster.engine(1).takes_proposals(),
        "the node queues further proposals"
    );
    assert_eq!(cluster.last(1), chosen + 4);
    cluster.settle();
    assert!(cluster.engine(1).takes_proposals());
    assert_eq!(cluster.commit(1), chosen + 6);
}

/// Lamport, Malkhi, Zhou 2009: the old voters decide the slots before the change takes effect,
/// whatever the new voters accept. The new voters decide the later slots.
#[test]
fn change_moves_quorum_to_new_voters_after_window() {
    let mut cluster = with_learners(windowed(3, 8));
    let change = cluster.change_to(1, voters([1, 4, 5]));
    cluster.settle();
    cluster.run_without(timing().heartbeat * 4, &[2, 3]);
    let slot = slot_of_membership(&cluster, 1);
    let first = slot + 8;
    assert!(cluster.commit(1) >= slot, "{}", cluster.commit(1));
    cluster.run(timing().heartbeat * 4);
    assert!(cluster.commit(1) >= first);
    assert_eq!(cluster.outcomes(1, change)[1..], [Outcome::Completed]);
    cluster.propose(1);
    let before = cluster.commit(1);
    cluster.settle_without(&[4, 5]);
    assert_eq!(
        cluster.commit(1),
        before,
        "removed members decide nothing any more"
    );
    cluster.run_without(timing().heartbeat * 3, &[2, 3]);
    assert_eq!(cluster.commit(1), before + 1);
}

/// While a change waits to take effect, the new voters alone cannot get a slot of the old voters
/// chosen.
#[test]
fn change_before_effective_slot_needs_old_voters() {
    let mut cluster = with_learners(windowed(3, 8));
    cluster.change_to(1, voters([1, 4, 5]));
    let slot = cluster.last(1);
    while cluster.commit(1) < slot {
        cluster.deliver_round();
    }
    cluster.settle_without(&[2, 3]);
    assert!(
        cluster.commit(1) < slot + 7,
        "only 1, 4 and 5 have accepted the slots below {}",
        slot + 8
    );
    let knows_2 = |cluster: &Cluster| cluster.engine(1).membership().contains(NodeId(2));
    assert!(
        knows_2(&cluster),
        "outgoing members are known, with address and disk, until the change is over"
    );
    cluster.run(timing().heartbeat * 4);
    assert!(cluster.commit(1) >= slot + 8 && !knows_2(&cluster));
}

/// scylladb #5251, Cassandra CEP-14: two of three voters are replaced while values are in flight,
/// and the leader crashes at each step in turn. Chosen values must stay and the cluster must make
/// progress, whichever member leads next.
#[test]
#[ignore = "takes long"]
fn voter_replacement_with_leader_crash_at_any_step_recovers() {
    for window in [1, 3, 10] {
        for crash_step in 0..40 {
            let mut cluster = windowed(3, window);
            cluster.join(4);
            cluster.join(5);
            cluster.elect(1);
            cluster.propose_many(1, 3);
            cluster.change_to(1, voters([1, 4, 5]));
            cluster.run(timing().heartbeat * 2);
            for _ in 0..crash_step {
                cluster.propose(1);
                cluster.deliver_round();
                cluster.pass(Duration::from_millis(10));
            }
            cluster.crash(1);
            cluster.run(timing().election_timeout_max * 6);
            let leader = cluster
                .leader()
                .unwrap_or_else(|| panic!("no member leads: {window}, {crash_step}"));
            cluster.restart(1);
            cluster.run(timing().election_timeout_max * 2);
            let before = cluster.committed.len();
            let leader = cluster.leader().unwrap_or(leader);
            cluster.propose(leader);
            cluster.run(timing().heartbeat * 4);
            assert!(
                cluster.committed.len() > before,
                "window {window}, crash step {crash_step}"
            );
        }
    }
}

/// Only the new voters can report a value that an earlier leader got chosen in their slots, so the
/// leader runs phase 1 with them.
#[test]
fn new_voters_are_sent_prepare_at_current_ballot() {
    let mut cluster = with_learners(windowed(3, 4));
    cluster.change_to(1, voters([1, 4, 5]));
    let prepares = |cluster: &mut Cluster| {
        let recipients = cluster.take(is_prepare);
        recipients.iter().for_each(|packet| cluster.deliver(packet));
        recipients
            .iter()
            .map(|packet| packet.to)
            .collect::<Vec<_>>()
    };
    let mut recipients = Vec::new();
    for _ in 0..40 {
        recipients.extend(prepares(&mut cluster));
        cluster.deliver_round();
    }
    recipients.sort_unstable();
    recipients.dedup();
    assert_eq!(recipients, [4, 5], "only the new voters are sent `Prepare`");
    cluster.run(timing().heartbeat * 4);
    assert_eq!(
        (cluster.leader(), cluster.round(1)),
        (Some(1), 1),
        "one ballot"
    );
}

#[test]
fn removed_leader_completes_change_and_transfers_leadership() {
    let mut cluster = windowed(3, 16);
    cluster.elect(1);
    cluster.write(1);
    change_voters(&mut cluster, 1, [2, 3]);
    cluster.run(timing().heartbeat * 4);
    let leader = cluster.leader().expect("another member leads");
    assert!(leader != 1 && cluster.role(1) == Role::Learner);
    let round = cluster.round(leader);
    cluster.run(timing().election_timeout_max * 4);
    assert_eq!(
        (cluster.leader(), cluster.round(leader)),
        (Some(leader), round),
        "the removed member does not disrupt the leader"
    );
}

/// Values below the change may be only on the disks of the removed voters, and the commit index is
/// mostly in memory. The removed voters may be shut down as soon as the change is complete, and the
/// new voters may crash.
#[test]
fn completed_change_survives_loss_of_removed_voters() {
    let mut cluster = windowed(1, 8);
    (2..=4).for_each(|id| cluster.join(id));
    cluster.elect(1);
    cluster.write_many(1, 5);
    let change = cluster.change_to(1, voters([2, 3, 4]));
    cluster.turn_until_completed(1, change, Duration::from_millis(5));
    let done = cluster.commit(1);
    cluster.crash(1);
    (2..=4).for_each(|id| cluster.restart(id));
    cluster.run_without(timing().election_timeout_max * 6, &[1]);
    let leader = cluster
        .leader()
        .expect("the new voters need no other member");
    assert!(cluster.commit(leader) >= done);
}

/// A later leader may still adopt a value that a crashed leader left. If that value is a
/// membership, a later membership would record the wrong previous voters. So a membership waits
/// until all lower slots are chosen, and later proposals queue behind it.
#[test]
fn membership_waits_until_lower_slots_are_chosen() {
    let mut cluster = windowed(3, 16);
    cluster.elect(1);
    cluster.run(timing().heartbeat * 2);
    cluster.change_to(1, voters([1, 2]));
    let slot = cluster.last(1);
    cluster.deliver_only(|packet| packet.to == 3);
    cluster.complete_writes(3);
    cluster.crash(1);
    cluster.drop_all();
    cluster.restart(1);
    assert!(
        cluster.held(1, slot).is_none() && cluster.held(3, slot).is_some(),
        "only node 3 holds the membership"
    );

    cluster.begin_ballot(2);
    cluster.deliver_only(|packet| is_prepare(packet) && packet.to == 1);
    cluster.complete_writes(1);
    cluster.deliver_only(is_promise);
    cluster.drop_all();
    assert_eq!(
        (cluster.role(2), cluster.last(2)),
        (Role::Leader, slot),
        "node 2 holds an undecided no-op in the slot"
    );
    let early = cluster.change_to(2, voters([2, 3]));
    assert!(cluster.refusal(2, early).contains("still recovering"));
    cluster.run(timing().heartbeat * 4);
    cluster.propose(2);
    let slot = cluster.last(2);
    let change = cluster.change_to(2, voters([2, 3]));
    cluster.propose(2);
    assert_eq!(
        cluster.last(2),
        slot,
        "neither the membership nor the second command is proposed yet"
    );
    cluster.run(timing().heartbeat * 8);
    assert_eq!(slot_of_membership(&cluster, 2), slot + 1);
    assert_eq!(cluster.outcomes(2, change)[1..], [Outcome::Completed]);
    assert_eq!(
        (cluster.voters(2), cluster.voters(3)),
        (vec![2, 3], vec![2, 3])
    );
}

/// A leader neither starts nor completes another change until the new voters have persisted what
/// the old voters decided.
#[test]
fn repeated_change_completes_only_once_new_voters_persist_commit() {
    let mut cluster = windowed(3, 4);
    cluster.elect(1);
    cluster.run(timing().heartbeat * 2);
    cluster.change_to(1, voters([1, 2]));
    // The new voters receive the filled window, but cannot write it.
    while cluster.commit(1) < slot_of_membership(&cluster, 1) + 4 {
        cluster.deliver_round();
    }
    cluster.complete_writes(1);
    cluster.hung.insert(2);
    let again = cluster.change_to(1, voters([1, 2]));
    assert_ne!(cluster.outcomes(1, again).last(), Some(&Outcome::Completed));
    cluster.hung.clear();
    cluster.run(timing().heartbeat * 4);
    let again = cluster.change_to(1, voters([1, 2]));
    assert_eq!(cluster.outcomes(1, again)[1..], [Outcome::Completed]);
}

/// The only remaining voter lacks the entry that makes it a voter. The removed member has no vote
/// either, so without an exchange of commit indices neither member would start an election.
#[test]
fn sole_voter_unaware_of_promotion_catches_up_and_leads() {
    let mut cluster = windowed(1, 4);
    cluster.join(2);
    cluster.elect(1);
    cluster.change(1, &[1], &[2]);
    cluster.run(timing().heartbeat * 4);
    cluster.change(1, &[2], &[]);
    let slot = cluster.last(1);
    cluster.take(|packet| packet.to == 2); // the membership entry is lost in transit
    while cluster.commit(1) < slot + 4 {
        cluster.complete_all_writes();
        cluster.deliver_only(|packet| !is_ask(packet));
    }
    cluster.complete_all_writes();
    cluster.drop_all();
    [1, 2].into_iter().for_each(|id| cluster.crash(id));
    [1, 2].into_iter().for_each(|id| cluster.restart(id));
    assert!(cluster.commit(2) < slot && cluster.engine(2).standing().role == Role::Learner);
    cluster.run(timing().election_timeout_max * 6);
    assert_eq!(cluster.leader(), Some(2));
    assert!(cluster.commit(2) >= slot + 4);
}

/// A learner that is removed by a change must be sent the end of the change. Otherwise it considers
/// the change in progress for ever.
#[test]
fn learner_removed_by_change_learns_of_completion() {
    let mut cluster = windowed(3, 8);
    cluster.join(4);
    cluster.elect(1);
    cluster.change(1, &[1, 2, 3], &[4]);
    cluster.run(timing().heartbeat * 4);
    // Nodes 1 and 3 decide the old voters' slots. The first slot of the new voters waits for node
    // 2, whose disk hangs.
    cluster.hung.insert(2);
    cluster.change_to(1, voters([1, 2]));
    cluster.run(timing().heartbeat * 4);
    assert!(
        cluster.engine(4).membership().is_joint(),
        "the learner knows of the change"
    );
    cluster.hung.clear();
    cluster.run(timing().heartbeat * 4);
    assert!(
        cluster
            .engine(4)
            .membership()
            .has_same_members(&voters([1, 2])),
        "the learner knows that the change is complete"
    );
}

#[test]
fn change_with_non_intersecting_quorums_is_rejected() {
    let options = MultiPaxosConfig::default()
        .phase_1_quorum(Some(2))
        .phase_2_quorum(Some(2));
    let mut cluster = Cluster::with_options(voters(1..=3), options, 1);
    cluster.join(4);
    cluster.elect(1);
    let two_and_two_of_four = cluster.change_to(1, voters(1..=4));
    assert!(
        cluster
            .refusal(1, two_and_two_of_four)
            .contains("would not intersect")
    );
}

/// pikiwidb-raft #385, omnipaxos PR #58: a snapshot taken while a change waits to take effect
/// records both memberships, and the slot at which the new membership takes effect.
#[test]
fn snapshot_during_pending_change_keeps_both_memberships() {
    let mut cluster = windowed(3, 4);
    let both = voters([3, 4])
        .with_effect_from([1, 2, 3].map(NodeId), Index(11))
        .expect("the membership is valid");
    cluster.receive_snapshot((2, 3), 8, ballot(1, 2), &both);
    cluster.complete_writes(3);
    for _ in 0..2 {
        assert_eq!(cluster.voters(3), [3, 4]);
        cluster.wait_long();
        cluster.drop_all();
        cluster.fire_timer(3);
        let mut recipients: Vec<u64> = cluster
            .take(|_| true)
            .iter()
            .map(|packet| packet.to)
            .collect();
        recipients.sort_unstable();
        assert_eq!(
            recipients,
            [1, 2, 4],
            "the old voters decide about slots 9 and 10, the new ones from 11 on"
        );
        cluster.restart(3);
    }
}

/// A read that began under the old voters is not confirmed by the new voters' responses to messages
/// sent before the change took effect.
#[test]
fn read_confirmation_restarts_when_voters_change() {
    let mut cluster = with_learners(windowed(3, 2));
    cluster.change_to(1, voters([1, 4, 5]));
    cluster.read(1, 1);
    let began = cluster.commit(1);
    // The old voters acknowledge only rounds from before the read began. The new voters acknowledge
    // later rounds.
    for _ in 0..100 {
        for mut packet in cluster.take(|packet| [2, 3].contains(&packet.from)) {
            if let Body::Accepted { round, .. } | Body::Heard { round, .. } =
                &mut packet.message.body
            {
                *round = ReadRound(0);
            }
            cluster.deliver(&packet);
        }
        cluster.deliver_round();
        cluster.pass(Duration::from_millis(10));
    }
    let read_index = cluster
        .answer(1, 1)
        .expect("the read completes")
        .expect("the read succeeds");
    assert!(
        read_index > slot_of_membership(&cluster, 1),
        "{read_index}: at an index that the new voters confirmed"
    );
    assert!(read_index > began);
}

/// A later leader may hear from any phase 1 quorum, even if the phase 2 quorum is smaller.
#[test]
fn change_completes_only_once_larger_quorum_persists_commit() {
    let mut cluster = with_single_vote(4);
    cluster.join(4);
    cluster.elect(1);
    cluster.hung.insert(2);
    let change = cluster.change(1, &[1, 2, 4], &[]);
    cluster.run(timing().heartbeat * 8);
    assert_eq!(cluster.voters(1), [1, 2, 4]);
    assert!(!cluster.is_completed(1, change));
    cluster.hung.clear();
    cluster.turn_until_completed(1, change, timing().heartbeat);
}

#[test]
fn last_vote_of_old_voters_also_commits_slots_of_new_voters() {
    let mut cluster = windowed(3, 4);
    cluster.elect(1);
    cluster.change(1, &[1], &[2, 3]);
    for _ in 0..3 {
        cluster.deliver_round();
    }
    assert_eq!(
        (cluster.shape(1).as_str(), cluster.commit(1)),
        ("nMnnnn", 2)
    );
    // The cluster would follow the vote with further steps, so the test steps the engine itself.
    let mut leader = cluster.engine(1).clone();
    let vote = Event::Message {
        from: NodeId(2),
        message: cluster.take(is_accepted)[0].message,
        entries: &mut [],
    };
    leader.step(cluster.member(1).now, vote, &mut Effects::new());
    assert_eq!(leader.standing().commit, Index(6));
}

/// Node 3 gets the request before it has learnt that an earlier leader has replaced the voters.
#[test]
fn change_on_leader_that_lacks_chosen_slots_must_be_retried() {
    let mut cluster = with_learners(windowed(3, 4));
    cluster.change(1, &[3, 4, 5], &[1, 2]);
    let slot = cluster.commit(1) + 1;
    while cluster.commit(1) < slot {
        cluster.pass(timing().heartbeat);
        cluster.deliver_round_where(|packet| packet.to != 3);
    }
    // Node 2 learns that the membership is chosen, but gets none of the no-ops after it.
    cluster.drop_all();
    cluster.fire_timer(1);
    cluster.deliver_only(|packet| packet.to == 2);
    cluster.crash(1);
    cluster.drop_all();
    assert_eq!((cluster.commit(2), cluster.last(2)), (slot, slot));
    cluster.campaign(3);
    for _ in 0..8 {
        cluster.deliver_round_where(|packet| packet.to <= 3 && !is_learn(packet));
    }
    assert_eq!(
        (cluster.role(3), cluster.commit(3)),
        (Role::Leader, slot - 1)
    );
    let change = cluster.change(3, &[1, 2, 3], &[4]);
    let outcomes = cluster.outcomes(3, change);
    assert!(matches!(
        outcomes[..],
        [Outcome::Refused(Refusal::NotYet(_))]
    ));
}
