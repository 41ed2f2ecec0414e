//! Tests of the directory and its lock at a shutdown, with real threads.

use std::path::Path;
use std::pin::pin;
use std::sync::{Arc, Barrier};
use std::time::Duration;

use ::quorate_tests::ClusterSetup;
use ::quorate_tests::wait::eventually;
use futures::FutureExt;
use quorate::Raft;
use quorate_consensus_api::{Index, StateMachine};
use quorate_node::internal::HostInternals;
use quorate_node::{Choice, Host, OnDisk};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::FIRST;
use super::database::opened;
use super::disk_table::DiskTable;
use crate::directories::Directories;
use crate::handle::{AnyPartitions, listener_factory};
use crate::replica_manager::{ReplicaManager, TypedShards};
use crate::router::Router;
use crate::shard::backend::Disk as _;
use crate::shard::factory::Factory;
use crate::{KeyRange, Partitions};

/// Time for which a test checks that a shutdown does not return.
const OBSERVATION_TIME: Duration = Duration::from_millis(500);

/// Starts one partition on one host, with its database in `root`, and waits until it is ready.
async fn ready_on_one_host(root: &Path) -> (quorate::Host<Raft>, Partitions<OnDisk<DiskTable>>) {
    let setup = ClusterSetup::<Raft>::new("table", [1]).for_hosts();
    let host = setup.start_host(1);
    let builder = Partitions::open_on_disk(&host, root, DiskTable::open);
    let partitions = builder.unwrap().hosts([1]).by_hash(1).start().unwrap();
    partitions.ready().await.unwrap();
    (host, partitions)
}

/// Returns a second manager for the host of `router`, so that a test chooses when the manager acts. The
/// manager has its databases in `root`.
fn replica_manager<D: 'static, E: Choice + 'static>(
    router: &Router,
    host: &Host<D, E>,
    root: &Path,
) -> ReplicaManager {
    let disk = Directories::new(root, Arc::new(DiskTable::open)).unwrap();
    let shards = TypedShards {
        host: host.clone(),
        factory: Factory::Disk(Arc::new(disk)),
        configure: Box::new(|builder| builder),
    };
    ReplicaManager::new(router.context.clone(), host.erased(), Arc::new(shards))
}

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
    let (host, partitions) = ready_on_one_host(root.path()).await;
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

#[tokio::test]
async fn shutdown_after_cancelled_shutdown_waits_for_tasks() {
    let root = tempfile::tempdir().unwrap();
    let setup = ClusterSetup::<Raft>::new("table", [1]).for_hosts();
    let host = setup.host_builder(1).start().unwrap();
    let builder = Partitions::open_on_disk(&host, root.path(), DiskTable::open);
    let started = builder.unwrap().hosts([1]).by_hash(1).start().unwrap();
    let (begin, begun) = oneshot::channel();
    let (resume, resumed) = oneshot::channel::<()>();
    // Like a task that another thread is polling, this task does not end when it is aborted.
    let task = spawn_blocking(move || _ = (begin.send(()), resumed.blocking_recv()));
    begun.await.unwrap();
    let listeners = listener_factory(host.erased());
    let partitions = AnyPartitions::new(started.router().clone(), listeners, vec![task], None);
    for call in 1..=2 {
        let early = timeout(OBSERVATION_TIME, partitions.shutdown()).await;
        assert!(early.is_err(), "call {call} has not waited");
    }
    drop(resume);
    partitions.shutdown().await;
    host.shutdown().await;
}

#[tokio::test]
async fn shutdown_waits_for_replica_that_is_being_removed() {
    let root = tempfile::tempdir().unwrap();
    let setup = ClusterSetup::<Raft>::new("table", [1, 2, 3, 4]).for_hosts();
    let hosts = [1, 2, 3, 4].map(|id| setup.host_builder(id).start().unwrap());
    let handles = hosts.each_ref().map(|host| {
        let directory = root.path().join(host.id().to_string());
        let builder = Partitions::open_on_disk(host, directory, DiskTable::open).unwrap();
        builder.hosts([1, 2, 3, 4]).by_hash(1).start().unwrap()
    });
    for partitions in &handles {
        partitions.ready().await.unwrap();
    }
    let map = handles[0].current_map().await.unwrap();
    let placement = map.placement(FIRST).unwrap();
    let (with_replica, without_replica): (Vec<_>, Vec<_>) = handles
        .iter()
        .map(|partitions| (partitions, partitions.context()))
        .partition(|(_, context)| placement.has_replica_on(context.id));
    let (partitions, source) = with_replica[0];
    let (_, target) = without_replica[0];
    let replica = eventually("the replica runs", async || source.replica(FIRST)).await;
    let (begin, begun) = oneshot::channel();
    let (resume, resumed) = oneshot::channel::<()>();
    let read = replica.read(move |_| _ = (begin.send(()), resumed.blocking_recv()));
    let move_and_shut_down = async {
        begun.await.unwrap();
        let moved = partitions.move_replica(FIRST, source.id, target.id).await;
        moved.unwrap();
        eventually("the removal begins", async || {
            source.replica(FIRST).is_none()
        })
        .await;
        let early = timeout(OBSERVATION_TIME, partitions.shutdown()).await;
        assert!(early.is_err(), "the shutdown has not waited");
        drop(resume);
    };
    let _ = tokio::join!(read, move_and_shut_down);
    for (partitions, host) in handles.iter().zip(&hosts) {
        partitions.shutdown().await;
        host.shutdown().await;
    }
}

#[tokio::test]
async fn refused_removal_waits_for_replica() {
    let [root, other_root] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (host, partitions) = ready_on_one_host(root.path()).await;
    let mut manager = replica_manager(partitions.router(), &host, other_root.path());
    let replica = partitions.context().replica(FIRST).unwrap();
    let (begin, begun) = oneshot::channel();
    let (resume, resumed) = oneshot::channel::<()>();
    let read = replica.read(move |_| _ = (begin.send(()), resumed.blocking_recv()));
    let stop_and_remove = async {
        begun.await.unwrap();
        assert!(host.shutdown().now_or_never().is_none());
        let mut removal = pin!(manager.remove(FIRST));
        let early = timeout(OBSERVATION_TIME, &mut removal).await;
        assert!(early.is_err(), "the removal has not waited");
        drop(resume);
        removal.await.unwrap_err();
    };
    let _ = tokio::join!(read, stop_and_remove);
    partitions.shutdown().await;
    host.shutdown().await;
}

#[tokio::test]
async fn map_after_shutdown_of_host_sets_no_database_aside() {
    let [root, other_root] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (host, partitions) = ready_on_one_host(root.path()).await;
    opened(other_root.path()).flush(Index(1)).unwrap();
    let manager = replica_manager(partitions.router(), &host, other_root.path());
    partitions.context().replicas_mut().remove(&FIRST);
    host.shutdown().await;
    manager.run().await.unwrap_err();
    let orphan = other_root.path().join(format!("orphan-{}-1", FIRST.0));
    assert!(!orphan.exists(), "the database is set aside");
    partitions.shutdown().await;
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
    let spool = disk.spool(&path, export_and_release, 0, KeyRange::all(), 1);
    assert_eq!(spool.err().unwrap().0, "the partitions have stopped");
    open().unwrap();
}
