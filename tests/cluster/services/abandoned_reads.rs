//! Reads whose callers have stopped waiting.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::{Node, ReadLevel, StateMachine};
use quorate_tests::jobs::Jobs;
use quorate_tests::wait::eventually;

use super::site::Site;

const LEVELS: [ReadLevel; 4] = [
    ReadLevel::Linearizable,
    ReadLevel::Lease,
    ReadLevel::AtLeast(Index::ZERO),
    ReadLevel::Stale {
        max_lag: Duration::from_secs(60),
    },
];

/// Starts a read at each level that sets `has_run`, and returns the futures.
fn reads<S: StateMachine>(node: &Node<S>, has_run: &Arc<AtomicBool>) -> [impl Future + use<S>; 4] {
    LEVELS.map(|level| {
        let has_run = has_run.clone();
        node.read_at(level, move |_| has_run.store(true, SeqCst))
    })
}

async fn assert_dropped_without_running(has_run: &Arc<AtomicBool>) {
    let are_dropped = async || Arc::strong_count(has_run) == 1;
    eventually("the reads are dropped", are_dropped).await;
    assert!(!has_run.load(SeqCst));
}

pub(crate) async fn read_abandoned_behind_slow_read_does_not_run<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start_with::<E, Jobs>(1, Jobs::default());
    let node = node.await.unwrap();
    node.read(|_| ()).await.unwrap();
    let (release, released) = mpsc::channel::<()>();
    let slow = node.read_at(ReadLevel::AtLeast(Index::ZERO), move |_| released.recv());
    let local = ReadLevel::AtLeast(Index::ZERO);
    node.read_barrier(local).await.unwrap();
    let has_run = Arc::default();
    let abandoned = reads(&node, &has_run);
    let wanted = node.read(|_| 7);
    node.read_barrier(local).await.unwrap();
    drop(abandoned);
    release.send(()).unwrap();
    assert_eq!(tokio::join!(slow, wanted), (Ok(Ok(())), Ok(7)));
    assert_dropped_without_running(&has_run).await;
    node.shutdown().await;
}

pub(crate) async fn read_of_database_abandoned_at_once_does_not_run<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    node.read(|_| ()).await.unwrap();
    let has_run = Arc::default();
    drop(reads(&node, &has_run));
    assert_dropped_without_running(&has_run).await;
    node.shutdown().await;
}
