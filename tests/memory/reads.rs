//! Memory use of reads that time out while the state machine is blocked.

use std::sync::mpsc;
use std::time::Duration;

use futures::future::join_all;
use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::{Error, ReadLevel};
use quorate_tests::ClusterSetup;
use tokio::sync::oneshot;

use crate::{MIB, SERIAL, Weight, allocated_bytes, assert_within, config};

async fn timed_out_reads_behind_blocked_machine_are_freed<E: Engine>() {
    let _serial = SERIAL.lock().await;
    let local = ReadLevel::AtLeast(Index::ZERO);
    let config = config()
        .heartbeat(Duration::from_millis(20))
        .election_timeout_min(Duration::from_millis(50))
        .election_timeout_max(Duration::from_millis(100))
        .request_timeout(Duration::from_millis(100));
    let setup = ClusterSetup::<E>::new("weights", [1]).config(config);
    let node = setup.start_node(1, Weight::default());
    let (release, _blocking) = loop {
        let (release, released) = mpsc::channel::<()>();
        let (begin, begun) = oneshot::channel();
        let blocking = node.read_at(local, move |_| (begin.send(()), released.recv()));
        // On a slow machine, this read may time out too.
        if begun.await.is_ok() {
            break (release, blocking);
        }
    };
    let before = allocated_bytes();
    for _ in 0..15 {
        let reads = join_all((0..4000).map(|_| node.read_at(local, |_| ()))).await;
        let is_lagging = |read| matches!(read, Err(Error::Lagging { .. }));
        assert!(reads.into_iter().all(is_lagging));
    }
    let growth = allocated_bytes().saturating_sub(before);
    assert_within("after 60,000 reads", growth, MIB);
    drop(release);
    node.shutdown().await;
}

quorate_tests::on_every_engine! { quorate_tests::each: async
    timed_out_reads_behind_blocked_machine_are_freed,
}
