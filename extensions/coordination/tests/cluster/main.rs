//! Tests of [`Coordination`] on 3 in-process nodes, with every engine.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod guards;
mod members;

use std::time::Duration;

use bytes::Bytes;
use quorate::engine::Engine;
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::storage::LogStorage;
use quorate_coordination::{Coordination, KeyRange, RangeQuery, Store};
use tokio::time::{sleep, timeout};

/// Generates a test for each listed function and each engine, with a timeout of 2 minutes.
macro_rules! on_every_engine {
    ($($module:ident { $($test:ident),+ $(,)? })+) => {
        on_every_engine!(raft, quorate::Raft: $($module { $($test),+ })+);
        on_every_engine!(multi_paxos, paxos::MultiPaxos: $($module { $($test),+ })+);
        on_every_engine!(leaderless_paxos, paxos::Paxos: $($module { $($test),+ })+);
    };
    ($name:ident, $engine:ty: $($module:ident { $($test:ident),+ })+) => {
        mod $name {
            $($(#[test]
            fn $test() {
                super::run(super::$module::$test::<$engine>());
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
    }
    guards {
        lock_contended_is_granted_in_request_order,
        lock_of_partitioned_holder_is_lost_before_next_grant,
        lock_holder_with_revoked_lease_cannot_write,
        lock_future_dropped_leaves_no_queue_key,
        election_leader_resigns_and_next_candidate_leads,
        lease_renewed_outlives_its_ttl,
        lock_with_deleted_key_is_lost,
    }
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { timeout(Duration::from_secs(120), test).await.expect("the test timed out") });
}

/// Starts node `id` of a 3-node cluster.
fn start<E: Engine>(network: &LocalNetwork, id: u64, log: impl LogStorage) -> node::Node<Store> {
    let node = node::Node::builder("settings", id, [1, 2, 3], Store::default()).engine::<E>();
    node.storage(log).transport(network.transport(id)).start().unwrap()
}

fn cluster<E: Engine>(network: &LocalNetwork) -> [Coordination; 3] {
    [1, 2, 3].map(|id| Coordination::new(start::<E>(network, id, MemoryLog::new())).unwrap())
}

/// Waits until exactly `count` keys start with `prefix`.
async fn until_count(coordination: &Coordination, prefix: impl Into<Bytes>, count: u64) {
    let all = RangeQuery::new(KeyRange::prefix(prefix));
    while coordination.range(all.clone()).await.unwrap().count != count {
        sleep(Duration::from_millis(10)).await;
    }
}
