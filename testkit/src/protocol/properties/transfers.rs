//! Shared tests of leadership transfer.

use std::time::Duration;

use quorate_consensus_api::{Engine, NodeId, Outcome, Refusal, Role};

use super::{Kind, Members, Subject, is};
use crate::protocol::timing;

/// Checks that a transfer takes one election and no timeout: the target skips pre-vote, and voters
/// grant their votes although they have a leader (dragonboat 1c7ebd3; etcd 36d7d43; Raft thesis,
/// section 3.10).
pub fn transfer_takes_one_election_and_no_timeout<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.propose(1);
    let transfer = cluster.transfer(1, Some(3));
    cluster.settle();
    assert_eq!((cluster.role(3), cluster.round(3)), (Role::Leader, 2));
    assert!(cluster.is_completed(1, transfer));
    assert_eq!(cluster.engine(2).standing().leader, Some(NodeId(3)));
}

/// Checks that the leader refuses proposals during a transfer, and resumes if the target does not
/// take over (hashicorp/raft#493, #581).
pub fn transfer_to_dead_target_ends_within_election_timeout<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.crash(3);
    cluster.write(1);
    let transfer = cluster.transfer(1, Some(3));
    let meanwhile = cluster.propose(1);
    assert_eq!(
        cluster.outcomes(1, meanwhile),
        [Outcome::Refused(Refusal::NotLeader)]
    );
    cluster.run(timing().election_timeout_min + Duration::from_millis(20));
    assert!(
        cluster
            .refusal(1, transfer)
            .contains("did not take over in time")
    );
    let later = cluster.propose(1);
    assert!(matches!(
        cluster.outcomes(1, later)[..],
        [Outcome::Accepted(_)]
    ));
    cluster.settle();
    assert_eq!(
        (cluster.role(1), cluster.commit(1)),
        (Role::Leader, cluster.last(1))
    );
}

/// Checks that 100 transfers with writes in between lose no accepted write (hashicorp/raft#487,
/// RATIS-1796).
pub fn transfers_under_load_lose_no_write<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    let mut accepted = Vec::new();
    for turn in 0..100 {
        let leader = cluster.leader().expect("there is a leader");
        let next = leader % 3 + 1;
        accepted.push((leader, cluster.propose(leader)));
        let transfer = cluster.transfer(leader, Some(next));
        let refused = cluster.propose(leader);
        assert_eq!(
            cluster.outcomes(leader, refused),
            [Outcome::Refused(Refusal::NotLeader)]
        );
        cluster.settle();
        assert!(cluster.is_completed(leader, transfer), "transfer {turn}");
        assert_eq!(cluster.leader(), Some(next));
    }
    for (leader, proposal) in accepted {
        assert!(matches!(
            cluster.outcomes(leader, proposal)[..],
            [Outcome::Accepted(_)]
        ));
        assert!(
            cluster
                .committed
                .values()
                .any(|entry| entry.proposal == proposal)
        );
    }
}

/// Checks that a transfer is refused with its own reason on a follower, to a non-member, and during
/// another transfer.
pub fn invalid_transfer_is_refused_with_reason<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    let refused = cluster.transfer(2, None);
    assert!(cluster.refusal(2, refused).contains("does not lead"));
    let refused = cluster.transfer(1, Some(9));
    assert!(
        cluster
            .refusal(1, refused)
            .contains("only a voter can lead")
    );
    let itself = cluster.transfer(1, Some(1));
    assert!(
        cluster.is_completed(1, itself),
        "the target is already the leader"
    );
    let first = cluster.transfer(1, Some(2));
    let second = cluster.transfer(1, Some(3));
    assert!(
        cluster
            .refusal(1, second)
            .contains("another leadership transfer is in progress")
    );
    cluster.settle();
    assert!(cluster.is_completed(1, first));
}

/// Checks that a transfer to a learner is refused.
pub fn transfer_to_learner_is_refused<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.join(4);
    cluster.change(1, &[1, 2, 3], &[4]);
    cluster.run(timing().heartbeat * 4);
    let refused = cluster.transfer(1, Some(4));
    assert!(
        cluster
            .refusal(1, refused)
            .contains("only a voter can lead")
    );
}

/// Checks that the target receives all committed entries before the request to take over.
pub fn transfer_to_lagging_target_replicates_first<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.write_without(1, 20, &[3]);
    let transfer = cluster.transfer(1, Some(3));
    assert!(
        !cluster.packets.iter().any(is::<S>(Kind::TakeOver)),
        "the target's log is not complete yet"
    );
    cluster.run(timing().heartbeat * 4);
    assert_eq!(
        (cluster.leader(), cluster.commit(3)),
        (Some(3), cluster.last(1))
    );
    assert!(cluster.is_completed(1, transfer));
}

/// Checks that a lost request to take over is resent with the next heartbeat.
pub fn transfer_with_lost_request_is_retried<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    let transfer = cluster.transfer(1, Some(2));
    assert_eq!(cluster.take(is::<S>(Kind::TakeOver)).len(), 1);
    cluster.settle();
    assert_eq!(cluster.role(1), Role::Leader);
    cluster.run(2 * timing().heartbeat);
    assert!(cluster.is_completed(1, transfer));
}

/// Checks that a transfer without a target chooses a recently active voter with the longest log.
pub fn transfer_without_target_picks_longest_log<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.write_without(1, 5, &[2]);
    let transfer = cluster.transfer(1, None);
    cluster.settle();
    assert_eq!(cluster.leader(), Some(3));
    assert!(cluster.is_completed(1, transfer));
}
