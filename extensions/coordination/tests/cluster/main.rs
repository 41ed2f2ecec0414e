//! Tests of [`Coordination`] on 3 in-process nodes, with every engine.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod guards;
mod members;

use std::time::Duration;

use bytes::Bytes;
use quorate::{Engine, LocalNetwork, LogStorage, MemoryLog};
use quorate_coordination::{Coordination, KeyRange, RangeQuery, Store};
use tokio::time::{sleep, timeout};

/// Generates a test for each listed function and each engine, with a timeout of 2 minutes.
macro_rules! on_every_engine {
    ($($chapter:ident { $($test:ident),+ $(,)? })+) => {
        on_every_engine!(raft, quorate::Raft: $($chapter { $($test),+ })+);
        on_every_engine!(multi_paxos, paxos::MultiPaxos: $($chapter { $($test),+ })+);
        on_every_engine!(leaderless_paxos, paxos::Paxos: $($chapter { $($test),+ })+);
    };
    ($name:ident, $engine:ty: $($chapter:ident { $($test:ident),+ })+) => {
        mod $name {
            $($(#[test]
            fn $test() {
                super::run(super::$chapter::$test::<$engine>());
            })+)+
        }
    };
}

on_every_engine! {
    members {
        any_member_takes_any_request,
        a_restarted_member_misses_nothing,
        a_member_that_stops_says_so_to_those_who_watch,
        time_passes_if_only_one_member_sees_to_it,
    }
    guards {
        who_asks_for_a_lock_first_has_it_first,
        a_lock_is_lost_before_another_one_holds_it,
        a_holder_that_was_paused_changes_nothing,
        a_dropped_future_leaves_no_key_in_the_queue,
        a_leader_proclaims_resigns_and_is_succeeded,
        a_lease_outlasts_its_ttl_while_it_is_renewed,
        a_lock_whose_key_was_deleted_is_lost,
    }
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { timeout(Duration::from_secs(120), test).await.expect("it ends in time") });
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
