//! The log and the results of calls while a host stops. All tasks run on the test's thread.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use quorate::local::{LocalNetwork, SharedMemoryLog};
use quorate::{ApplyContext, Host, Queryable, Raft, StateMachine, snapshot_with_serde};
use quorate_partitions::{Key, Partition, Partitions};
use quorate_test_base::captured_log::CapturedLog;
use quorate_test_base::wait::eventually;
use serde::{Deserialize, Serialize};

/// A partition without a state.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Empty;

impl StateMachine for Empty {
    type Command = Key;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: Key) {}

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Empty {
    type Query = Key;
    type Answer = ();

    fn query(&self, _: Key) {}
}

impl Partition for Empty {
    fn keys(key: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn query_keys(key: &Key) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [key]
    }

    fn split_off(&mut self, _: &[u8]) -> Self {
        Self
    }
}

fn start_host() -> Host<Raft> {
    let host = Host::builder("empty", 1)
        .storage(SharedMemoryLog::new())
        .transport(LocalNetwork::new().transport(1));
    host.engine::<Raft>().start().unwrap()
}

#[tokio::test]
async fn replica_start_that_host_shutdown_interrupts_logs_no_error() {
    let log = CapturedLog::start();
    let host = start_host();
    let has_started = Arc::new(AtomicBool::new(false));
    let stops_host = has_started.clone();
    let stopping = host.clone();
    let builder = Partitions::open_with(&host, move || {
        if stops_host.load(Ordering::Relaxed) {
            let _ = stopping.shutdown().now_or_never();
        }
        Empty
    });
    let partitions = builder.hosts([1]).by_hash(1).start().unwrap();
    has_started.store(true, Ordering::Relaxed);
    partitions.ready().await.unwrap_err();
    assert!(host.status().stopped.is_some());
    partitions.shutdown().await;
    host.shutdown().await;
    assert_eq!(log.count("ERROR"), 0);
}

#[tokio::test]
async fn split_that_completes_before_shutdown_returns_ok() {
    let host = start_host();
    let builder = Partitions::<Empty>::open(&host);
    let partitions = builder.hosts([1]).by_range(["t"]).start().unwrap();
    partitions.ready().await.unwrap();
    let is_complete = || partitions.map().partitions().len() == 3;
    let mut split = pin!(partitions.split("i"));
    eventually("the start of the split", async || {
        let map = partitions.map();
        let has_begun = is_complete() || map.partitions().iter().any(|it| it.split.is_some());
        if !has_begun {
            assert_eq!(split.as_mut().now_or_never(), None);
        }
        has_begun
    })
    .await;
    // The caller is not scheduled again until the partitions have stopped.
    eventually("the end of the split", async || is_complete()).await;
    partitions.shutdown().await;
    assert_eq!(split.await, Ok(()));
    partitions.ready().await.unwrap_err();
    host.shutdown().await;
}
