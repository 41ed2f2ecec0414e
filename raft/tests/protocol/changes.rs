//! Tests of membership changes: their steps, and their interaction with elections, snapshots and
//! reads.

use std::time::Duration;

use quorate_consensus_api::{Engine, EntryKind, Membership, NodeId, Outcome, Role, StoreId, Time};
use quorate_engine::MembershipChange;
use quorate_raft::RaftConfig;
use quorate_testkit::protocol::{timing, voters};

use crate::Cluster;
use crate::election::{nodes, vote_request};
use crate::packets::{inject, is_append, is_timeout_now};

const LONG: Duration = Duration::from_secs(3);

/// Returns the memberships that were committed, in order.
fn committed_memberships(cluster: &Cluster) -> Vec<Membership> {
    let entries = cluster
        .committed
        .values()
        .filter(|entry| entry.kind == EntryKind::Membership);
    entries
        .map(|entry| Membership::decode(&entry.body).expect("the entry holds a membership"))
        .collect()
}

/// Returns a cluster of `voters` voters led by node 1, plus `joining` nodes that are not yet
/// members.
fn led_with_joining_nodes(voters: u64, joining: u64) -> Cluster {
    let mut cluster = Cluster::new(voters);
    (voters + 1..=voters + joining).for_each(|id| cluster.join(id));
    cluster.elect(1);
    cluster
}

/// Thesis, chapter 4: from one member to three to five and back, while entries are committed.
#[test]
fn cluster_grows_from_1_to_5_and_shrinks_under_load() {
    let mut cluster = led_with_joining_nodes(1, 4);
    for ids in [&[1, 2, 3][..], &[1, 2, 3, 4, 5], &[1, 3, 5], &[1]] {
        let change = cluster.change(1, ids, &[]);
        for _ in 0..10 {
            cluster.propose(1);
            cluster.run(Duration::from_millis(100));
        }
        assert!(
            cluster.is_completed(1, change),
            "{ids:?}: {:?}",
            cluster.outcomes(1, change)
        );
        for id in ids {
            assert_eq!(
                (&cluster.voters(*id)[..], cluster.commit(*id)),
                (ids, cluster.last(1))
            );
        }
    }
    let committed = committed_memberships(&cluster);
    let joint = committed
        .iter()
        .filter(|membership| membership.is_joint())
        .count();
    assert_eq!(
        (joint, committed.len()),
        (4, 10),
        "new members are learners first, and every change of voters is joint"
    );
}

/// A learner that responds but does not catch up fails the change only after `catch_up_timeout`.
#[test]
fn stalled_learner_fails_change_after_catch_up_timeout() {
    let options = RaftConfig::default().catch_up_timeout(Duration::from_secs(60));
    let mut cluster = Cluster::with_options(voters([1]), options, 1);
    cluster.join(2);
    cluster.elect(1);
    cluster.hung.insert(2); // node 2 responds to heartbeats, but cannot acknowledge entries
    let change = cluster.change(1, &[1, 2], &[]);
    cluster.run(Duration::from_secs(58));
    assert_eq!(cluster.outcomes(1, change).len(), 1);
    cluster.run(Duration::from_secs(4));
    assert!(
        cluster
            .refusal(1, change)
            .contains("node 2 did not catch up")
    );
}

/// raft-dev t4xj6dJTP6E, hashicorp raft.go:658: a leader must not change the membership before its
/// first commit. An earlier leader's change is void once its entry is overwritten.
#[test]
fn change_before_first_commit_of_term_is_rejected() {
    let mut cluster = Cluster::new(4);
    cluster.join(5);
    cluster.elect(1);
    // The leader of term 1 appends a change that reaches no follower.
    let lost = cluster.change(1, &[1, 2, 3, 4, 5], &[]);
    cluster.complete_writes(1);
    cluster.drop_all();
    cluster.crash(1);
    cluster.campaign(2);
    for _ in 0..4 {
        cluster.deliver_round_where(|packet| !is_append(packet));
    }
    assert_eq!(cluster.role(2), Role::Leader);
    let early = cluster.change(2, &[2, 3, 4], &[]);
    assert!(
        cluster
            .refusal(2, early)
            .contains("yet to commit the first entry of its term")
    );
    cluster.run(LONG);
    let removal = cluster.change(2, &[2, 3, 4], &[]);
    cluster.run(LONG);
    assert!(cluster.is_completed(2, removal));
    cluster.restart(1);
    assert!(
        cluster.engine(1).membership().contains(NodeId(5)),
        "node 1 still holds its uncommitted membership"
    );
    cluster.run(LONG);
    assert!(!cluster.is_completed(2, lost));
    let is_never_committed = committed_memberships(&cluster)
        .iter()
        .all(|membership| !membership.contains(NodeId(5)));
    assert!(
        is_never_committed,
        "the change of term 1 must never be committed"
    );
}

/// raft-rs#83, etcd-io/raft#83; thesis, section 4.2.2: a leader that removes itself completes the
/// change without counting itself, transfers leadership, and sends nothing more.
#[test]
fn leader_removing_itself_transfers_and_never_leads_again() {
    let mut cluster = Cluster::with_leader(3);
    let change = cluster.change(1, &[2, 3], &[]);
    let before: Vec<Time> = cluster
        .ids()
        .into_iter()
        .map(|id| cluster.member(id).now)
        .collect();
    cluster.settle();
    assert!(cluster.is_completed(1, change));
    let leader = cluster.leader().expect("no member waited for a timeout");
    assert_ne!(leader, 1);
    let after: Vec<Time> = cluster
        .ids()
        .into_iter()
        .map(|id| cluster.member(id).now)
        .collect();
    assert_eq!(before, after);
    assert_eq!(
        (cluster.role(1), cluster.engine(1).deadline()),
        (Role::Learner, Time::MAX)
    );
    let term = cluster.round(leader);
    cluster.run(Duration::from_secs(10));
    assert_eq!(
        (cluster.leader(), cluster.round(leader)),
        (Some(leader), term)
    );
}

/// A removed leader steps down even if its leadership transfer fails.
#[test]
fn removed_leader_with_failed_transfer_steps_down() {
    let mut cluster = Cluster::with_leader(3);
    let change = cluster.change(1, &[2, 3], &[]);
    // All transfer requests are lost.
    for _ in 0..100 {
        cluster.pass(Duration::from_millis(20));
        cluster.take(is_timeout_now);
        cluster.settle();
        cluster.take(is_timeout_now);
    }
    assert!(cluster.is_completed(1, change));
    cluster.run(LONG);
    assert!(matches!(cluster.leader(), Some(2 | 3)));
}

/// hashicorp/raft#477, #526, jraft 1.2.4: a member that was removed during a partition comes back,
/// with its old term or a higher term.
#[test]
fn removed_member_reconnecting_does_not_disrupt_leader() {
    let mut cluster = Cluster::with_leader(3);
    let change = cluster.change(1, &[1, 2], &[]);
    cluster.run_without(LONG, &[3]);
    assert!(cluster.is_completed(1, change));
    let term = cluster.round(1);
    assert_eq!(
        cluster.voters(3),
        [1, 2, 3],
        "node 3 has not learned of its removal"
    );
    cluster.run(Duration::from_secs(20));
    assert_eq!(
        (cluster.leader(), cluster.round(1), cluster.round(2)),
        (Some(1), term, term)
    );
    for to in 1..=2 {
        inject(
            &mut cluster,
            3,
            to,
            term + 9,
            vote_request(false, 99, 99),
            &[],
        );
    }
    assert_eq!((cluster.leader(), cluster.round(1)), (Some(1), term));
}

/// A member loses its disk, and is removed and added again while the leader still has its old match
/// index.
#[test]
fn member_readded_with_empty_disk_receives_whole_log() {
    let mut cluster = Cluster::with_leader(3);
    cluster.write_many(1, 5);
    cluster.crash(3);
    for learners in [&[][..], &[3]] {
        let change = cluster.change(1, &[1, 2], learners);
        cluster.settle_without(&[3]);
        assert!(
            cluster.is_completed(1, change),
            "{:?}",
            cluster.outcomes(1, change)
        );
    }
    cluster.join(3);
    cluster.run(LONG);
    assert_eq!(cluster.commit(3), cluster.last(1));
}

/// A member that receives its own removal stops campaigning.
#[test]
fn removed_member_learns_of_removal_and_stops_campaigning() {
    let mut cluster = Cluster::with_leader(3);
    let change = cluster.change(1, &[1, 2], &[]);
    cluster.run(LONG);
    assert!(cluster.is_completed(1, change));
    assert_eq!(
        (cluster.voters(3), cluster.role(3)),
        (vec![1, 2], Role::Learner)
    );
    assert_eq!(
        cluster.commit(3),
        cluster.commit(1),
        "node 3 learns that its removal is committed"
    );
    assert_eq!(cluster.engine(3).deadline(), Time::MAX);
    cluster.drop_all();
    cluster.run(LONG);
    cluster.fire_timer(1);
    assert!(
        cluster.packets.iter().all(|packet| packet.to != 3),
        "node 3 is sent nothing more"
    );
}

/// etcd bd3c759, #12136: whichever leaders are elected during a change, the joint membership is
/// left exactly once.
#[test]
fn joint_membership_across_leaders_is_left_exactly_once() {
    for stop_after in 0..8 {
        let mut cluster = led_with_joining_nodes(3, 2);
        cluster.change(1, &[1, 4, 5], &[]);
        for _ in 0..stop_after {
            cluster.deliver_round();
        }
        cluster.crash(1);
        cluster.drop_all();
        cluster.run(3 * timing().election_timeout_max);
        cluster.restart(1);
        cluster.run(3 * timing().election_timeout_max);
        let leader = cluster.leader().expect("a leader is elected");
        assert!(
            !cluster.engine(leader).membership().is_joint(),
            "stopped after {stop_after}"
        );
        let committed = committed_memberships(&cluster);
        let joint = committed
            .iter()
            .filter(|membership| membership.is_joint())
            .count();
        let left = committed
            .iter()
            .filter(|membership| membership.voters() == nodes([1, 4, 5]))
            .count()
            - joint;
        assert_eq!(left, joint, "stopped after {stop_after}: {committed:?}");
    }
}

/// Thesis, section 4.2.2: only removed members hold the final membership entry, so their logs are
/// longer than the logs of all remaining voters. A removed member must therefore be elected.
#[test]
fn member_removed_by_uncommitted_entry_can_be_elected() {
    let mut cluster = led_with_joining_nodes(3, 1);
    cluster.change(1, &[2, 4], &[]);
    while !cluster.engine(1).membership().is_joint() {
        cluster.deliver_round();
    }
    while cluster.engine(1).membership().is_joint() {
        cluster.deliver_round();
    }
    // The entry that ends the joint membership reaches only node 3, which it removes.
    cluster.settle_without(&[2, 4]);
    assert_eq!(
        (cluster.voters(3), cluster.engine(2).membership().is_joint()),
        (vec![2, 4], true)
    );
    cluster.crash(1);
    cluster.run(6 * timing().election_timeout_max);
    let leader = cluster
        .leader()
        .expect("node 3 was elected and transferred leadership");
    assert_eq!(
        (cluster.voters(leader), cluster.commit(leader)),
        (vec![2, 4], cluster.last(leader))
    );
    assert!(matches!(leader, 2 | 4));
}

/// raft-rs#416, etcd e515a67: a member that restarts from a snapshot in the middle of a change
/// completes it.
#[test]
fn change_resumes_from_snapshot_with_joint_membership() {
    let joint = Membership::new(nodes([1, 2]), nodes([1, 2, 3]), nodes([3]))
        .expect("the membership is valid");
    let mut cluster = Cluster::with_members(joint.clone(), 1);
    for id in 1..=3 {
        let image = crate::logs::log_of(10, 1, &[], &joint);
        cluster.add(id, image);
    }
    assert_eq!(cluster.engine(2).membership(), &joint);
    cluster.elect(1);
    let settled = Membership::new(nodes([1, 2]), [], nodes([3])).expect("the membership is valid");
    assert_eq!(
        cluster.engine(1).membership(),
        &settled,
        "an outgoing voter may remain as a learner"
    );
    assert_eq!(cluster.role(3), Role::Learner);
}

/// Permanent learners are added in one step, and a voter may become one.
#[test]
fn learner_is_added_in_1_entry_and_roles_can_change() {
    let mut cluster = led_with_joining_nodes(3, 1);
    let before = cluster.last(1);
    let added = cluster.change(1, &[1, 2, 3], &[4]);
    cluster.settle();
    assert!(cluster.is_completed(1, added));
    assert_eq!(
        cluster.last(1),
        before + 1,
        "no vote changes, so one entry is enough"
    );
    assert_eq!(
        (cluster.role(4), cluster.commit(4)),
        (Role::Learner, cluster.commit(1))
    );
    let demoted = cluster.change(1, &[1, 2], &[3, 4]);
    cluster.settle();
    assert!(cluster.is_completed(1, demoted));
    assert_eq!(
        (cluster.role(3), cluster.voters(4)),
        (Role::Learner, vec![1, 2])
    );
    let promoted = cluster.change(1, &[1, 2, 4], &[3]);
    cluster.settle();
    assert!(
        cluster.is_completed(1, promoted),
        "a learner that is up to date votes at once"
    );
}

/// Addresses and stores follow their members through changes. Changing only an address or store
/// needs no joint membership.
#[test]
fn addresses_and_stores_follow_members_through_changes() {
    let mut cluster = led_with_joining_nodes(3, 1);
    let with_details = cluster
        .initial_members
        .clone()
        .with_address(NodeId(2), "b:1")
        .expect("the node is a member");
    let with_details = with_details
        .with_store(NodeId(3), StoreId(9))
        .expect("the node is a member");
    let before = cluster.last(1);
    let change = cluster.change_to(1, with_details.clone());
    cluster.settle();
    assert!(cluster.is_completed(1, change));
    assert_eq!(
        (cluster.last(1), cluster.engine(3).membership()),
        (before + 1, &with_details)
    );
    let target = voters([1, 2, 4])
        .with_address(NodeId(4), "d:1")
        .expect("the node is a member");
    let change = cluster.change_to(1, target);
    cluster.run(LONG);
    assert!(cluster.is_completed(1, change));
    let membership = cluster.engine(4).membership();
    assert_eq!(
        (membership.address(NodeId(4)), membership.address(NodeId(2))),
        (Some("d:1"), Some("b:1"))
    );
    assert_eq!(
        membership.store(NodeId(3)),
        None,
        "the store was removed with its member"
    );
}

/// A learner that needs a snapshot receives the snapshot before it is promoted.
#[test]
fn learner_behind_compaction_catches_up_by_snapshot() {
    let mut cluster = led_with_joining_nodes(1, 1);
    cluster.write_many(1, 50);
    cluster.snapshot(1, 0);
    let change = cluster.change(1, &[1, 2], &[]);
    for _ in 0..100 {
        cluster.run(Duration::from_millis(40));
        if cluster.member_mut(1).snapshots_needed.pop().is_some() {
            cluster.carry_snapshot(1, 2);
        }
    }
    assert!(
        cluster.is_completed(1, change),
        "{:?}",
        cluster.outcomes(1, change)
    );
    assert_eq!(cluster.commit(2), cluster.commit(1));
}

/// raft-rs#363: a pending read completes as soon as a smaller quorum suffices.
#[test]
fn pending_read_completes_when_quorum_shrinks() {
    let mut cluster = Cluster::with_leader(4);
    cluster.read(1, 1);
    cluster.drop_all();
    let change = cluster.change(1, &[1], &[]);
    // Nodes 3 and 4 acknowledge entries, but nothing that confirms the read comes from node 4.
    cluster.run_without(Duration::from_millis(60), &[4]);
    assert!(
        cluster.is_completed(1, change),
        "{:?}",
        cluster.outcomes(1, change)
    );
    assert!(matches!(cluster.answer(1, 1), Some(Ok(_))));
    assert_eq!(cluster.voters(1), [1]);
    assert_eq!(cluster.last(1), cluster.commit(1));
}

/// A node that waits to be added neither bootstraps nor campaigns.
#[test]
fn joining_node_never_campaigns() {
    let mut cluster = Cluster::new(1);
    cluster.join(2);
    assert_eq!(
        (cluster.role(2), cluster.engine(2).deadline()),
        (Role::Learner, Time::MAX)
    );
    cluster.run_without(Duration::from_secs(10), &[1]);
    assert_eq!((cluster.role(2), cluster.round(2)), (Role::Learner, 0));
}

/// The node retries a request only if the change in progress is about to complete.
#[test]
fn change_during_other_change_is_rejected() {
    for (voters, learners, refusal) in [
        (&[1, 2, 3][..], &[4][..], MembershipChange::ENDING),
        (&[1, 2], &[], MembershipChange::IN_PROGRESS),
    ] {
        let mut cluster = Cluster::with_leader(3);
        cluster.join(4);
        let first = cluster.change(1, voters, learners);
        let second = cluster.change(1, &[1, 3], &[]);
        assert_eq!(cluster.outcomes(1, second), [Outcome::Refused(refusal)]);
        cluster.run(LONG);
        assert!(cluster.is_completed(1, first));
    }
}

#[test]
fn removed_member_is_contacted_until_it_learns_or_times_out() {
    let mut cluster = Cluster::with_leader(3);
    cluster.change(1, &[1, 2], &[]);
    cluster.settle_without(&[3]);
    cluster.write_without(1, 1, &[3]);
    cluster.run_without(timing().heartbeat * 3, &[3]);

    let mut returning = cluster.clone();
    returning.run(timing().heartbeat * 3);
    assert_eq!(
        (returning.voters(3), returning.commit(3)),
        (vec![1, 2], returning.commit(1))
    );
    assert_eq!(returning.engine(1).heartbeat(NodeId(3)), None);

    cluster.run_without(timing().election_timeout_max, &[3]);
    assert_eq!(cluster.engine(1).heartbeat(NodeId(3)), None);
}

#[test]
fn change_of_crashed_leader_is_reported_complete_by_successor() {
    let mut cluster = Cluster::with_leader(3);
    let change = cluster.change(1, &[2, 3], &[]);
    cluster.deliver_round_where(is_append);
    cluster.crash(1);
    cluster.elect(2);
    assert_eq!(cluster.outcomes(2, change), [Outcome::Completed]);
}
