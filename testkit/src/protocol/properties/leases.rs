//! Shared tests of lease reads, which are served locally and are never stale.

use std::time::Duration;

use quorate_consensus_api::{Engine, NodeId, Refusal, Role};

use super::{Members, Subject};
use crate::protocol::{Cluster, timing, voters};

/// Returns three voters with leases for a clock drift of 10 %. Node 1 is the leader, and has just
/// received heartbeat responses from all.
fn leased<S: Subject>() -> Members<S> {
    let mut cluster = Cluster::with_options(voters(1..=3), S::with_leases(100_000), 1);
    cluster.elect(1);
    cluster.fire_timer(1);
    cluster.settle();
    cluster
}

/// Checks that the leader serves a lease read without sending a message, and that a follower
/// refuses it.
pub fn lease_read_on_leader_needs_no_message<S: Subject>() {
    let mut cluster = leased::<S>();
    cluster.write(1);
    assert_eq!(cluster.lease_read(1, 1), Some(Ok(2)));
    assert!(cluster.packets.is_empty());
    assert_eq!(cluster.lease_read(2, 2), Some(Err(Refusal::NotLeader)));
}

/// Checks that a lease starts when the heartbeats are sent, is shortened by the drift bound, and is
/// renewed by responses (Raft thesis, section 6.4.1).
pub fn lease_expires_after_election_timeout_minus_drift<S: Subject>() {
    let mut cluster = leased::<S>();
    cluster.advance(1, timing().election_timeout_min * 899 / 1000);
    assert_eq!(cluster.lease_read(1, 1), Some(Ok(1)));
    cluster.advance(1, timing().election_timeout_min / 1000);
    assert_eq!(
        cluster.lease_read(1, 2),
        None,
        "the lease has expired, so the read needs a quorum"
    );
    cluster.settle();
    assert_eq!(cluster.answer(1, 2), Some(Ok(1)));
    cluster.run(Duration::from_secs(5));
    assert_eq!(
        cluster.lease_read(1, 3),
        Some(Ok(1)),
        "heartbeats renew the lease"
    );
}

/// Checks that a late heartbeat response does not extend the lease, which starts when the heartbeat
/// is sent (tikv#964, jraft#24).
pub fn lease_after_late_response_is_not_extended<S: Subject>() {
    let mut cluster = leased::<S>();
    cluster.fire_timer(1);
    cluster.deliver_only(|packet| packet.to != 1);
    let answers = cluster.take(|packet| packet.to == 1);
    cluster.advance(1, timing().election_timeout_min);
    answers.iter().for_each(|packet| cluster.deliver(packet));
    assert_eq!(cluster.lease_read(1, 1), None);
}

/// Checks that a leader that was paused beyond its lease, and replaced meanwhile, serves no lease
/// read (tikv#964).
pub fn lease_of_paused_leader_expires<S: Subject>() {
    let mut cluster = leased::<S>();
    (1..=3).for_each(|id| cluster.advance(id, 2 * timing().election_timeout_max));
    cluster.fire_timer(2);
    cluster.settle_without(&[1]);
    assert_eq!(cluster.role(2), Role::Leader);
    cluster.write_without(2, 1, &[1]);
    assert_eq!(cluster.lease_read(1, 1), None);
    cluster.run(Duration::from_secs(1));
    assert_eq!(cluster.answer(1, 1), Some(Err(Refusal::NotLeader)));
}

/// Checks that followers start no election while the lease is valid, even if their transports
/// report the leader as down. Such a report can be wrong.
pub fn lease_of_leader_reported_down_delays_election<S: Subject>() {
    let mut cluster = leased::<S>();
    for id in [2, 3] {
        let member = cluster.member_mut(id);
        member
            .engine
            .iter_mut()
            .for_each(|engine| engine.record_down(member.now, NodeId(1)));
    }
    cluster.run_without(timing().election_timeout_min / 2, &[1]);
    assert_eq!(cluster.lease_read(1, 1), Some(Ok(1)));
    assert_eq!([cluster.role(2), cluster.role(3)], [Role::Follower; 2]);
}
