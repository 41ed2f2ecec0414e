//! Tests of [`Coordination`] on three in-process nodes, with every engine.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod guards;
mod members;

use bytes::Bytes;
use quorate::engine::Engine;
use quorate_coordination::{Coordination, KeyRange, RangeQuery, Store};
use quorate_tests::ClusterSetup;
use quorate_tests::wait::eventually;

/// Generates a test for each listed function and each engine, with a timeout of 2 minutes.
macro_rules! on_every_engine {
    ($($module:ident { $($test:ident),+ $(,)? })+) => {
        on_every_engine!(raft, quorate::Raft: $($module { $($test),+ })+);
        on_every_engine!(multi_paxos, quorate_paxos::MultiPaxos: $($module { $($test),+ })+);
        on_every_engine!(leaderless_paxos, quorate_paxos::Paxos: $($module { $($test),+ })+);
    };
    ($name:ident, $engine:ty: $($module:ident { $($test:ident),+ })+) => {
        mod $name {
            $($(#[test]
            fn $test() {
                quorate_tests::in_time(120, super::$module::$test::<$engine>());
            })+)+
        }
    };
}

on_every_engine! {
    members {
        requests_on_any_member_succeed,
        watch_on_restarted_member_misses_no_change,
        watch_on_stopped_member_returns_error,
        lease_expires_when_only_a_follower_ticks,
        restored_cluster_repeats_no_revision,
    }
    guards {
        lock_contended_is_granted_in_request_order,
        lock_of_partitioned_holder_is_lost_before_next_grant,
        lock_holder_with_revoked_lease_cannot_write,
        lock_future_dropped_leaves_no_queue_key,
        election_leader_resigns_and_next_candidate_leads,
        lease_renewed_outlives_its_ttl,
        lock_with_deleted_key_is_lost,
        lock_waiter_with_deleted_key_fails_before_release,
    }
}

fn settings<E>() -> ClusterSetup<E> {
    ClusterSetup::new("settings", 1..=3)
}

fn start<E: Engine>(setup: &ClusterSetup<E>) -> [Coordination; 3] {
    setup
        .start(Store::default)
        .into_nodes()
        .map(|node| Coordination::new(node).unwrap())
}

/// Waits until exactly `count` keys start with `prefix`.
async fn until_count(coordination: &Coordination, prefix: impl Into<Bytes>, count: u64) {
    let all = RangeQuery::new(KeyRange::prefix(prefix));
    let has_count = async || coordination.range(all.clone()).await.unwrap().count == count;
    eventually("the number of keys", has_count).await;
}
