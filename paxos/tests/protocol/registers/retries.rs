//! Changes that a client requests again under the same id, and the record of recent changes.

use bytes::{BufMut as _, Bytes, BytesMut};
use quorate_consensus_api::{Membership, Wire as _};
use quorate_paxos::register::{Change, RECENT_CHANGES_MAX, RequestOutcome, State};

use super::cluster::RegisterCluster;

const fn set_at(version: u64) -> Change {
    Change::CompareAndSet {
        version,
        value: Bytes::new(),
    }
}

/// Makes `count` changes at node 1, each under a new id.
fn put_many(cluster: &mut RegisterCluster, count: usize) {
    for _ in 0..count {
        let id = 100 + cluster.history.len() as u128;
        cluster.execute(0, "a", id, Change::Put(Bytes::new()));
    }
}

#[test]
fn retry_is_recognised_until_the_limit_of_later_changes() {
    let mut cluster = RegisterCluster::new(3, 1);
    cluster.execute(0, "a", 1, set_at(0));
    put_many(&mut cluster, RECENT_CHANGES_MAX - 1);
    assert!(cluster.execute(0, "a", 1, set_at(0)).changed);
    put_many(&mut cluster, 1);
    let late = cluster.submit(0, "a", 1, set_at(0));
    cluster.run();
    assert!(matches!(
        cluster.history[late].ended,
        Some((_, RequestOutcome::Forgotten))
    ));
}

#[test]
fn retry_of_change_that_provably_had_no_effect_is_executed() {
    let mut cluster = RegisterCluster::new(3, 1);
    put_many(&mut cluster, 2 * RECENT_CHANGES_MAX);
    let current = 2 * RECENT_CHANGES_MAX as u64;
    for (id, version, changed) in [(1, current - 1, false), (2, current, true)] {
        cluster.submit(0, "a", id, set_at(version));
        cluster.crash(0);
        let retry = cluster.execute(0, "a", id, set_at(version));
        assert_eq!(retry.changed, changed);
    }
}

/// A state records the recent changes, and at most one further change for each member.
#[test]
fn state_with_impossibly_many_recent_changes_does_not_decode() {
    let decodes = |count: usize| {
        let mut bytes = BytesMut::new();
        quorate_consensus_api::Wire::put(&(0_u64, None::<Bytes>), &mut bytes);
        bytes.put_u16_le(count as u16);
        bytes.put_bytes(0, count * 32); // an id, a version and a node each
        State::take_all(bytes.freeze()).is_ok()
    };
    let most = RECENT_CHANGES_MAX + Membership::MEMBERS_MAX;
    assert!(decodes(most) && !decodes(most + 1));
}
