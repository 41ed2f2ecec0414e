//! A slow state machine: deadlines, errors and promotions.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::{Error, NodeId, ReadLevel};
use quorate_tests::jobs::{Command, Jobs};
use quorate_tests::stop;
use quorate_tests::wait::eventually;

use super::disk::add_all;
use super::site::{Site, numbers};

/// Returns a site with one initial member, whose requests time out after 2 s.
fn short_timeout() -> Site {
    let mut site = Site::new(&[1]);
    site.setup.config.request_timeout = Duration::from_secs(2);
    site
}

pub(crate) async fn requests_during_slow_apply_time_out_with_that_cause<E: Engine>() {
    let site = short_timeout();
    let node = site.start::<E>(1).await;
    let probe = site.probe(1);
    while node.read_barrier(ReadLevel::Linearizable).await.is_err() {}
    probe.blocks.store(true, SeqCst);
    let writes = (
        node.propose(Command::Add(0)),
        node.propose_batch([1, 2].map(Command::Add)),
    );
    eventually("the command blocks", async || probe.is_blocked.load(SeqCst)).await;
    let read = node.read(|_| ());
    for error in [writes.0.await.unwrap_err(), writes.1.await.unwrap_err()] {
        assert!(
            error.may_have_happened() && error.to_string().contains("applies slowly"),
            "{error}"
        );
    }
    assert!(matches!(read.await, Err(Error::Lagging { .. })));
    probe.blocks.store(false, SeqCst);
    assert_eq!(numbers(&node).await, [0, 1, 2]);
    node.shutdown().await;
}

pub(crate) async fn read_behind_slow_read_times_out_without_running<E: Engine>() {
    let site = short_timeout();
    let node = site
        .start_with::<E, Jobs>(1, Jobs::default())
        .await
        .unwrap();
    let local = ReadLevel::AtLeast(Index::ZERO);
    let (release, released) = mpsc::channel::<()>();
    let slow = node.read_at(local, move |_| released.recv());
    let has_run = Arc::new(AtomicBool::new(false));
    let flag = has_run.clone();
    let queued = node.read_at(local, move |_| flag.store(true, SeqCst));
    assert!(
        node.read_barrier(local).await.is_ok(),
        "a barrier does not wait for the state machine's thread"
    );
    assert!(matches!(queued.await, Err(Error::Lagging { .. })));
    release.send(()).unwrap();
    assert_eq!(slow.await, Ok(Ok(())));
    assert_eq!(
        node.query(local, ()).await,
        Ok(Some("quorate-read".to_owned())),
        "a view is read on the pool"
    );
    assert!(!has_run.load(SeqCst));
    node.shutdown().await;
}

pub(crate) async fn learner_with_slow_state_machine_is_not_promoted<E: Engine>() {
    let site = Site::new(&[1]);
    let nodes = [site.start::<E>(1).await, site.start::<E>(2).await];
    site.probe(2).blocks.store(true, SeqCst);
    add_all(&nodes[0], 0..3).await;
    nodes[0].add_learner(2, "").await.unwrap();
    eventually("the learner has the log", async || {
        nodes[1].status().commit >= nodes[0].status().commit
    })
    .await;
    let mut promotion = Box::pin(nodes[0].promote(2));
    let early = tokio::time::timeout(Duration::from_secs(2), &mut promotion).await;
    site.probe(2).blocks.store(false, SeqCst);
    assert!(
        early.is_err(),
        "the promotion ended while the learner applied nothing: {early:?}"
    );
    promotion.await.unwrap();
    assert!(nodes[0].members().await.unwrap().is_voter(NodeId(2)));
    stop(nodes).await;
}
