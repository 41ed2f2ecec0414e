//! Shared tests of leader election.

use std::time::Duration;

use super::{Members, Subject};
use crate::protocol::timing;

/// Checks that a cluster elects a leader within one heartbeat interval after all members start,
/// because there is no leader to wait for.
pub fn cluster_after_start_elects_within_a_heartbeat<S: Subject>() {
    let mut cluster = Members::<S>::new(3);
    for round in 1..=2 {
        cluster.run(timing().heartbeat);
        assert_eq!((cluster.leader(), cluster.round(1)), (Some(1), round));
        (1..=3).for_each(|id| cluster.restart(id));
    }
}

/// Checks that a leader whose disk hangs is replaced, although it still sends heartbeats
/// (hashicorp/raft#503, #683).
pub fn leader_with_hung_disk_is_replaced<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.hung.insert(1);
    cluster.propose(1);
    cluster.run(2 * timing().election_timeout_max);
    let leader = cluster
        .leader()
        .filter(|leader| *leader != 1)
        .expect("another member is the leader");
    let round = cluster.round(leader);
    cluster.run(Duration::from_secs(10));
    let leader = cluster.leader().expect("there is still a leader");
    assert_eq!(
        cluster.round(leader),
        round,
        "the old leader causes no further election"
    );
}

/// Checks that a restarted majority does not depose a live leader whose heartbeats have not reached
/// it yet.
pub fn restarted_majority_keeps_live_leader<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.write(1);
    let round = cluster.round(1);
    [2, 3].into_iter().for_each(|id| cluster.restart(id));
    cluster.run_without(timing().heartbeat * 2, &[1]);
    cluster.run(Duration::from_secs(1));
    assert_eq!((cluster.leader(), cluster.round(1)), (Some(1), round));
}

/// Checks that no member waits for an election timeout after all members restart.
pub fn cluster_after_full_restart_elects_without_timeout<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.run(timing().heartbeat * 3);
    assert!(cluster.leader().is_some());
}
