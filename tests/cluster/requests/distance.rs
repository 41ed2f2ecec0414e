//! Requests on links with a long round trip, in virtual time.

use std::time::Duration;

use futures::future::join_all;
use quorate::engine::Engine;
use quorate::{Error, Node};
use quorate_tests::TestCluster;
use quorate_tests::links::Links;
use tokio::time::{Instant, pause, sleep};

use crate::harness::distant::distant_cluster;
use crate::harness::ledger::{Ledger, number};

const ROUND_TRIP: Duration = Duration::from_millis(60);
/// Tokio rounds each timer up to 1 ms, so each of up to four frames may be late by that time.
const ROUNDING: Duration = Duration::from_millis(4);
const REQUESTS: u32 = 300;

async fn cluster<E: Engine>(round_trip: Duration) -> (TestCluster<Ledger>, Links) {
    pause();
    distant_cluster::<E>(3, round_trip, E::Options::default()).await
}

/// Starts a request every 2 ms, regardless of the earlier requests. Returns the highest latency.
async fn latency_max<T>(request: impl AsyncFn() -> Result<T, Error>) -> Duration {
    let request = &request;
    let latencies = (0..REQUESTS).map(|position| async move {
        sleep(Duration::from_millis(2) * position).await;
        let begun = Instant::now();
        request().await.unwrap();
        begun.elapsed()
    });
    join_all(latencies).await.into_iter().max().unwrap()
}

async fn read(node: &Node<Ledger>) -> Result<usize, Error> {
    node.read(|ledger| ledger.0.len()).await
}

#[track_caller]
fn assert_round_trips(latency: Duration, round_trips: u32) {
    let expected = ROUND_TRIP * round_trips;
    assert!(
        (expected..=expected + ROUNDING).contains(&latency),
        "{latency:?} instead of {expected:?}"
    );
}

pub(crate) async fn overlapping_writes_wait_for_no_earlier_round_trip<E: Engine>() {
    let (cluster, _) = cluster::<E>(ROUND_TRIP).await;
    let [leader, follower] = cluster.roles().await.map(|id| cluster.node(id));
    assert_round_trips(
        latency_max(async || leader.propose(number(1)).await).await,
        1,
    );
    assert_round_trips(
        latency_max(async || follower.propose(number(2)).await).await,
        2,
    );
}

pub(crate) async fn overlapping_reads_wait_for_no_earlier_round_trip<E: Engine>() {
    let (cluster, _) = cluster::<E>(ROUND_TRIP).await;
    let [leader, follower] = cluster.roles().await.map(|id| cluster.node(id));
    assert_round_trips(latency_max(async || read(leader).await).await, 1);
    assert_round_trips(
        latency_max(async || read(follower).await).await,
        1 + u32::from(E::CAPABILITIES.leader),
    );
}

/// The responses to earlier read rounds arrive while an entry is in flight. They do not show that
/// the entry is lost.
pub(crate) async fn entries_beside_reads_are_sent_once<E: Engine>() {
    const WRITES: usize = 8;
    const BYTES: usize = 100_000;
    let (cluster, network) = cluster::<E>(ROUND_TRIP).await;
    let [leader] = cluster.roles().await.map(|id| cluster.node(id));
    let before = network.bytes_sent(leader.id());
    let writes = async {
        for _ in 0..WRITES {
            leader.propose((1, vec![0; BYTES])).await.unwrap();
        }
    };
    tokio::join!(writes, latency_max(async || read(leader).await));
    let copies = (network.bytes_sent(leader.id()) - before) / BYTES;
    assert_eq!(copies, 2 * WRITES);
}

/// A loaded machine has the same effect as a long round trip.
pub(crate) async fn writers_on_all_members_with_round_trip_above_heartbeat_succeed<E: Engine>() {
    let (cluster, _) = cluster::<E>(Duration::from_millis(400)).await;
    let writers = cluster.nodes().iter().map(async |node| {
        for _ in 0..5 {
            node.propose(number(1)).await.unwrap();
        }
    });
    join_all(writers).await;
}
