//! Tests of partitions whose replicas have different states.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate::{ApplyContext, Queryable, StateMachine, snapshot_with_serde};
use quorate_partitions::{Key, Partition};
use quorate_tests::wait::eventually;
use serde::{Deserialize, Serialize};

use crate::partitions::Hosts;
use crate::run_until;

/// Counts the replicas that have applied a command, separately for each test.
static APPLIED: [AtomicU64; 2] = [AtomicU64::new(0), AtomicU64::new(0)];

/// Stores under a key how many replicas have applied the command before, up to `TEST + 1`.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Ranks<const TEST: usize>(BTreeMap<Key, u64>);

impl<const TEST: usize> StateMachine for Ranks<TEST> {
    type Command = Key;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, key: Key) {
        let rank = APPLIED[TEST].fetch_add(1, Ordering::Relaxed);
        self.0.insert(key, rank.min(TEST as u64 + 1));
    }

    snapshot_with_serde!();
}

impl<const TEST: usize> Queryable for Ranks<TEST> {
    type Query = Key;
    type Answer = Option<u64>;

    fn query(&self, key: Key) -> Option<u64> {
        self.0.get(&key).copied()
    }
}

impl<const TEST: usize> Partition for Ranks<TEST> {
    fn keys(key: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn query_keys(key: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn split_off(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(at))
    }
}

/// The leader applies first, so it differs from the majority.
#[tokio::test]
async fn split_never_copies_the_state_of_a_minority() {
    let hosts = Hosts::<Ranks<0>>::start(3, 0, &[]).await;
    let partitions = &hosts.partitions[0];
    partitions.propose("x".into()).await.unwrap();
    eventually("the split", async || partitions.split("m").await).await;
    let rank = eventually("a query", async || partitions.query("x".into()).await).await;
    assert_eq!(rank, Some(1));
}

#[tokio::test]
async fn dispute_is_a_problem_of_the_partition_until_a_host_is_trusted() {
    let hosts = Hosts::<Ranks<1>>::start(3, 0, &[]).await;
    let (partitions, endpoint) = (&hosts.partitions[0], hosts.endpoint());
    partitions.propose("x".into()).await.unwrap();
    run_until(&endpoint, "compare --group 1000000", "DIVERGED").await;
    let (code, output) = run_until(&endpoint, "partitions --check", "without a quorum").await;
    assert!(code != 0 && output.contains("`quorate status`"), "{output}");
    let trust = "compare --group 1000000 --trust 2";
    run_until(&endpoint, trust, "differ from node 2 now copy").await;
    run_until(&endpoint, "compare --group 1000000", "1, 2, 3 are equal").await;
    run_until(&endpoint, "partitions --check", "No problems").await;
    eventually("a query", async || partitions.query("x".into()).await).await;
}
