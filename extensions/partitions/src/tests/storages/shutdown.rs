//! Tests of the directory's lock at a shutdown, with real threads.

use std::pin::pin;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use ::tests::ClusterSetup;
use consensus_api::{Index, StateMachine};
use futures::FutureExt;
use quorate::Raft;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::FIRST;
use super::database::opened;
use super::disk_table::DiskTable;
use crate::directories::Directories;
use crate::shard::backend::Disk as _;
use crate::{KeyRange, Partitions};

/// Time for which a test checks that a shutdown does not return.
const OBSERVATION_TIME: Duration = Duration::from_millis(500);

#[tokio::test]
async fn shutdown_waits_for_database_that_is_being_opened() {
    let root = tempfile::tempdir().unwrap();
    let setup = ClusterSetup::<Raft>::new("table", [1]).for_hosts();
    let host = setup.host_builder(1).start().unwrap();
    let [begun, resumed] = [(); 2].map(|()| Arc::new(Barrier::new(2)));
    let barriers = [begun.clone(), resumed.clone()];
    let builder = Partitions::open_on_disk(&host, root.path(), move |directory| {
        for barrier in &barriers {
            barrier.wait();
        }
        // After a success, a new database would be opened a second time.
        Err::<DiskTable, _>(format!("{} is unreadable", directory.display()).into())
    });
    let partitions = builder.unwrap().hosts([1]).by_hash(1).start().unwrap();
    spawn_blocking(move || begun.wait()).await.unwrap();
    let mut shutdown = pin!(partitions.shutdown());
    let early = timeout(OBSERVATION_TIME, &mut shutdown).await;
    assert!(early.is_err(), "the shutdown has not waited");
    resumed.wait();
    shutdown.await;
    Partitions::open_on_disk(&host, root.path(), DiskTable::open).unwrap();
    host.shutdown().await;
}

#[tokio::test]
async fn shutdown_after_cancelled_shutdown_waits_for_replicas() {
    let root = tempfile::tempdir().unwrap();
    let setup = ClusterSetup::<Raft>::new("table", [1]).for_hosts();
    let host = setup.host_builder(1).start().unwrap();
    let builder = Partitions::open_on_disk(&host, root.path(), DiskTable::open);
    let partitions = builder.unwrap().hosts([1]).by_hash(1).start().unwrap();
    partitions.ready().await.unwrap();
    let replica = partitions.context().replica(FIRST).unwrap();
    let [begun, resumed] = [(); 2].map(|()| Arc::new(Barrier::new(2)));
    let barriers = [begun.clone(), resumed.clone()];
    let read = replica.read(move |_| barriers.map(|barrier| barrier.wait()).len());
    let shut_down_twice = async {
        spawn_blocking(move || begun.wait()).await.unwrap();
        let first = timeout(OBSERVATION_TIME, partitions.shutdown()).await;
        let second = timeout(OBSERVATION_TIME, partitions.shutdown()).await;
        resumed.wait();
        assert!(first.is_err() && second.is_err(), "{first:?}, {second:?}");
    };
    let _ = tokio::join!(read, shut_down_twice);
    partitions.shutdown().await;
    host.shutdown().await;
}

#[test]
fn release_ends_export_and_then_unlocks_directory() {
    let root = tempfile::tempdir().unwrap();
    opened(root.path()).flush(Index(1)).unwrap();
    let open = || Directories::new(root.path(), Arc::new(DiskTable::open));
    let disk = open().unwrap();
    let state = disk.open(FIRST, true).unwrap();
    let export = state.database().unwrap().export().unwrap();
    let lock = disk.lock().releaser();
    let export_and_release = Box::new(move |directory: &_| {
        assert!(lock.release().now_or_never().is_none());
        export(directory)
    });
    let path = disk.host_disk().path_of(FIRST);
    let spool = disk.spool(&path, export_and_release, KeyRange::all(), 1);
    assert_eq!(spool.err().unwrap().0, "the partitions have stopped");
    open().unwrap();
}
