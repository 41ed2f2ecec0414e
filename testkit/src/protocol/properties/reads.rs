//! Shared tests of linearizable reads. Node 1 is the leader. `read` and `answer` take a node and
//! the ID of a read, and a successful answer is the read index.

use quorate_consensus_api::{Refusal, Role};

use super::{Kind, Members, Subject, is};
use crate::protocol::timing;

/// Checks that the leader serves a read only after a quorum has responded to a heartbeat sent after
/// the read began. A follower refuses the read.
pub fn read_waits_for_quorum_contacted_after_it_began<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.write(1);
    cluster.fire_timer(1);
    cluster.deliver_only(is::<S>(Kind::Heartbeat));
    let earlier = cluster.take(is::<S>(Kind::Heard));
    cluster.read(1, 1);
    earlier.iter().for_each(|packet| cluster.deliver(packet));
    assert_eq!(
        cluster.answer(1, 1),
        None,
        "responses to earlier heartbeats must not confirm the read"
    );
    cluster.settle_without(&[3]);
    assert_eq!(cluster.answer(1, 1), Some(Ok(2)));
    cluster.read(2, 2);
    assert_eq!(cluster.answer(2, 2), Some(Err(Refusal::NotLeader)));
}

/// Checks that a lease read falls back to a quorum read if leases are disabled.
pub fn lease_read_without_leases_asks_a_quorum<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    assert_eq!(
        cluster.lease_read(1, 1),
        None,
        "a quorum has yet to confirm"
    );
    cluster.settle();
    assert_eq!(cluster.answer(1, 1), Some(Ok(1)));
    assert_eq!(cluster.lease_read(2, 2), Some(Err(Refusal::NotLeader)));
}

/// Checks that a heartbeat round confirms all reads that began before the round, also if their own
/// rounds are lost, and no later read.
pub fn reads_share_rounds<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    (1..50).for_each(|read| cluster.read(1, read));
    cluster.drop_all();
    cluster.fire_timer(1);
    cluster.deliver_only(is::<S>(Kind::Heartbeat));
    cluster.read(1, 50);
    cluster.deliver_only(is::<S>(Kind::Heard));
    assert!((1..50).all(|read| cluster.answer(1, read) == Some(Ok(1))));
    assert_eq!(cluster.answer(1, 50), None);
    cluster.settle();
    assert_eq!(cluster.answer(1, 50), Some(Ok(1)));
}

/// Checks that a read on a new leader waits until the leader's first entry is committed. Until then
/// the leader does not know the commit index (etcd#7331; tsoracle #209, #224; Raft thesis, section
/// 6.4).
pub fn read_on_new_leader_waits_for_first_commit<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.write(1);
    cluster.crash(1);
    cluster.campaign(2);
    let is_entries = is::<S>(Kind::Entries);
    for _ in 0..20 {
        cluster.deliver_round_where(|packet| packet.to != 1 && !is_entries(packet));
    }
    assert_eq!((cluster.role(2), cluster.last(2)), (Role::Leader, 3));
    cluster.read(2, 1);
    for _ in 0..5 {
        cluster.deliver_only(|packet| packet.to != 1 && !is_entries(packet));
    }
    assert_eq!(
        cluster.answer(2, 1),
        None,
        "a quorum has confirmed, and the entry is not committed"
    );
    cluster.settle_without(&[1]);
    assert_eq!(cluster.answer(2, 1), Some(Ok(3)));
}

/// Checks that a partitioned leader serves no read from its local state (a bug in omnipaxos before
/// 0.2.4).
pub fn read_on_partitioned_leader_is_refused<S: Subject>() {
    let mut cluster = Members::<S>::with_leader(3);
    cluster.write(1);
    cluster.run_without(timing().election_timeout_min / 2, &[1]);
    cluster.read(1, 1);
    cluster.elect_without(2, &[1]);
    cluster.write_without(2, 1, &[1]);
    cluster.run_without(timing().election_timeout_max * 2, &[1]);
    assert_eq!(cluster.answer(1, 1), Some(Err(Refusal::NotLeader)));
}
