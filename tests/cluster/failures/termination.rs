//! Node termination: if a component fails, the node reports the cause, completes all requests, and
//! releases its resources.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use futures::future::{join_all, select_all};
use quorate::admin::{NewCluster, UnsafeRecovery};
use quorate::config::ApplyOn;
use quorate::engine::Engine;
use quorate::local::LocalTransport;
use quorate::machine::Index;
use quorate::transport::SystemClock;
use quorate::{Error, FileLog, NodeConfig, NodeId, Status};
use quorate_tests::nodes::wait_until_stopped;
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, NodeBuilder, TestCluster, short_segments};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::harness::fault_injection::{FaultPoint, FaultSwitch, Faulty};
use crate::harness::ledger::{Ledger, leader, ledgers, number, single_node};

/// A timeout that suffices even on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

fn log(dir: &Path) -> FileLog {
    FileLog::open_with_config(dir, short_segments()).expect("the directory is unlocked")
}

/// Returns a builder for node `id`, whose log, transport, clock and engine are controlled by
/// `switch`.
fn faulty_node<E: Engine, L>(
    setup: &ClusterSetup<Faulty<E>, L>,
    id: u64,
    switch: &FaultSwitch,
) -> NodeBuilder<Ledger, Faulty<E>, Faulty<L>, Faulty<LocalTransport>> {
    setup
        .builder_on(
            id,
            Ledger::default(),
            Faulty::new(setup.log(id), switch.clone()),
        )
        .transport(Faulty::new(setup.network.transport(id), switch.clone()))
        .clock(Faulty::new(SystemClock::new(), switch.clone()))
        .engine_options(Faulty::new(E::Options::default(), switch.clone()))
}

fn three_faulty_nodes<E: Engine>(
    switches: &[FaultSwitch; 3],
    config: NodeConfig,
) -> TestCluster<Ledger> {
    let switches = switches.clone();
    let setup = ledgers::<Faulty<E>>(1..=3).config(config);
    setup
        .start_with(move |setup, id| faulty_node(setup, id, &switches[id as usize - 1]))
        .unwrap()
}

fn assert_stopped_with(status: &Status, fragment: &str) {
    let stopped = status
        .stopped
        .as_ref()
        .expect("the node has stopped")
        .to_string();
    assert!(stopped.contains(fragment), "{fragment}? {stopped}");
    assert_ne!(
        status.role,
        quorate::runtime::Role::Leader,
        "a stopped node is not a leader"
    );
}

pub(crate) async fn component_panic_stops_node_with_cause<E: Engine>() {
    let log_points = [FaultPoint::LogWrite, FaultPoint::LogDurable];
    let others = [
        FaultPoint::Send,
        FaultPoint::TransportEvent,
        FaultPoint::Clock,
        FaultPoint::Timer,
        FaultPoint::Engine,
    ];
    join_all(log_points.into_iter().chain(others).map(async |point| {
        let switches = [(); 3].map(|()| FaultSwitch::default());
        let nodes = three_faulty_nodes::<E>(&switches, NodeConfig::default()).into_nodes::<3>();
        let first = leader(&nodes).await;
        switches[first.id().0 as usize - 1].arm(point);
        let write = first.propose(number(1));
        let read = first.read(|_| ());
        assert_stopped_with(
            &wait_until_stopped(&first).await,
            &format!("{point:?} on purpose"),
        );
        let _ = timeout(TIMEOUT, write)
            .await
            .expect("the write is answered");
        if let Err(error) = timeout(TIMEOUT, read).await.expect("the read is answered") {
            assert!(error.to_string().contains("on purpose"), "{error}");
        }
        let late = first.propose(number(2)).await.unwrap_err();
        assert!(late.to_string().contains("on purpose"), "{late}");
        timeout(TIMEOUT, first.shutdown())
            .await
            .expect("the failed node shuts down");
        // The other nodes keep serving.
        let other = nodes.iter().find(|node| node.id() != first.id()).unwrap();
        while other.propose(number(3)).await.is_err() {}
    }))
    .await;
}

pub(crate) async fn supervised_task_panic_stops_node_with_cause<E: Engine>() {
    // Without the other members, the write waits.
    let node = faulty_node::<E, _>(&ledgers(1..=3), 1, &FaultSwitch::default())
        .start()
        .unwrap();
    node.supervise("a task that ends", async {}).await;
    let write = node.propose(number(1));
    node.supervise("the cleanup task", async { panic!("on purpose") })
        .await;
    assert_stopped_with(
        &wait_until_stopped(&node).await,
        "the cleanup task panicked: on purpose",
    );
    timeout(TIMEOUT, write)
        .await
        .expect("the write is answered")
        .unwrap_err();
}

/// Returns true if this process has a thread called `name`. Always false without `/proc`.
fn has_thread(name: &str) -> bool {
    let threads = std::fs::read_dir("/proc/self/task")
        .into_iter()
        .flatten()
        .flatten();
    let mut names =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
    names.any(|running| running.trim() == name)
}

pub(crate) async fn panicked_node_releases_lock_and_thread<E: Engine>() {
    // The thread is named after the node ID, so the ID must differ from those of concurrent tests.
    let id = 7000 + E::NAME.0.len() as u64;
    let setup = ledgers([id]).on_files();
    for point in [FaultPoint::LogWrite, FaultPoint::Timer] {
        let switch = FaultSwitch::default();
        let node = faulty_node::<E, _>(&setup, id, &switch).start().unwrap();
        node.propose(number(1)).await.unwrap();
        switch.arm(point);
        drop(node.propose(number(2)));
        wait_until_stopped(&node).await;
        timeout(TIMEOUT, node.shutdown()).await.unwrap();
        eventually("the thread ends", async || {
            !has_thread(&format!("apply-{id}"))
        })
        .await;
    }
    drop(setup.log(id));
}

pub(crate) async fn snapshot_storage_panic_stops_node_with_cause<E: Engine>() {
    for point in [FaultPoint::Snapshots, FaultPoint::SnapshotAppended] {
        let switch = FaultSwitch::default();
        let cause = format!("{point:?} on purpose");
        let node = faulty_node::<E, _>(&ledgers([1]), 1, &switch)
            .start()
            .unwrap();
        node.propose(number(1)).await.unwrap();
        switch.arm(point);
        let error = timeout(TIMEOUT, node.take_snapshot())
            .await
            .expect("the request completes")
            .unwrap_err();
        assert!(error.to_string().contains(&cause), "{error}");
        assert_stopped_with(&wait_until_stopped(&node).await, &cause);
    }
}

pub(crate) async fn runtime_dropped_stops_node_and_completes_requests<E: Engine>() {
    let dir = tempfile::tempdir().unwrap();
    for apply_on in [ApplyOn::Thread, ApplyOn::Inline] {
        let (answer, answered) = mpsc::channel();
        let path = dir.path().to_owned();
        let config = NodeConfig::default().apply_on(Some(apply_on));
        // Use a separate thread, because dropping the runtime might hang.
        thread::spawn(move || {
            let runtime = current_thread();
            let node = runtime.block_on(async {
                let node = single_node::<E>(on_runtime(log(&path)), &config);
                node.propose(number(1)).await.unwrap();
                node
            });
            let mut snapshot = Box::pin(node.take_snapshot());
            // Give the snapshot write time to start.
            let _ =
                runtime.block_on(async { timeout(Duration::from_millis(3), &mut snapshot).await });
            let read = node.read(|_| ());
            drop(runtime);
            let reopened = FileLog::open_with_config(&path, short_segments()).map(drop);
            let other = current_thread();
            let errors = other.block_on(async { [snapshot.await.err(), read.await.err()] });
            let _ = answer.send((node.status(), reopened, errors));
        });
        let (status, reopened, errors) = answered
            .recv_timeout(TIMEOUT)
            .expect("the runtime can be dropped");
        assert_stopped_with(&status, "its runtime is gone");
        assert!(reopened.is_ok(), "{reopened:?}");
        for error in errors.into_iter().flatten() {
            assert!(matches!(error, Error::Stopped { .. }), "{error:?}");
        }
    }
}

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Wraps `log` so that each snapshot operation awaits a timer of the runtime.
fn on_runtime<L>(log: L) -> Faulty<L> {
    Faulty::new(log, FaultSwitch::on_runtime())
}

/// The snapshot storage needs the runtime's only thread, so a node that blocked that thread on the
/// storage would deadlock.
pub(crate) async fn snapshot_storage_on_single_thread_does_not_deadlock<E: Engine>() {
    for apply_on in [ApplyOn::Thread, ApplyOn::Inline] {
        let (done, is_done) = mpsc::channel();
        thread::spawn(move || {
            let dir = tempfile::tempdir().unwrap();
            let config = NodeConfig::default().apply_on(Some(apply_on));
            current_thread().block_on(async {
                for written in [1, 3] {
                    let node = single_node::<E>(on_runtime(log(dir.path())), &config);
                    assert_eq!(node.propose(number(1)).await, Ok(written));
                    node.take_snapshot().await.unwrap();
                    node.propose(number(0)).await.unwrap();
                    // Stop the node while another snapshot is being written.
                    let _ = timeout(Duration::from_millis(1), node.take_snapshot()).await;
                    node.shutdown().await;
                    let _ = done.send("a start and a stop");
                }
                let survivor =
                    UnsafeRecovery::<E, _>::open("ledger", 1, on_runtime(log(dir.path())))
                        .await
                        .unwrap();
                let new = NewCluster {
                    name: "anew".to_owned(),
                    members: vec![NodeId(1)],
                };
                let to = (NodeId(1), on_runtime(log(&dir.path().join("new"))));
                let store = survivor.store();
                let state = survivor
                    .unsafe_bootstrap(&new, to, store, Ledger::default())
                    .await
                    .unwrap();
                assert_eq!(state.0.len(), 4);
            });
            let _ = done.send("a new cluster");
        });
        for what in ["a start and a stop", "a start and a stop", "a new cluster"] {
            assert_eq!(is_done.recv_timeout(TIMEOUT), Ok(what));
        }
    }
}

/// The number of values to write, which makes a snapshot longer than one chunk.
const MANY: usize = 150_000;

/// Starts three members. Nodes 1 and 2 have compacted their logs. Node 3 is isolated, and needs a
/// snapshot once the network heals.
async fn lagging_cluster<E: Engine>(
    switches: &[FaultSwitch; 3],
    apply_on: ApplyOn,
) -> TestCluster<Ledger> {
    let config = NodeConfig::default()
        .apply_on(Some(apply_on))
        .keep_bytes(0)
        .keep_bytes_max(0)
        .heartbeat(Duration::from_millis(20))
        .election_timeout_min(Duration::from_millis(100))
        .election_timeout_max(Duration::from_millis(300));
    let cluster = three_faulty_nodes::<E>(switches, config);
    let nodes = cluster.nodes();
    nodes[0].propose(number(1)).await.unwrap();
    cluster.network.isolate(3);
    for _ in 0..3 {
        while nodes[0]
            .propose_batch(vec![number(u64::MAX); MANY / 3])
            .await
            .is_err()
        {}
    }
    for node in &nodes[..2] {
        node.read(|_| ()).await.unwrap();
        node.take_snapshot().await.unwrap();
    }
    cluster
}

pub(crate) async fn snapshot_transfer_panic_stops_node_with_cause<E: Engine>() {
    for (point, members) in [
        (FaultPoint::SnapshotSent, 0..2),
        (FaultPoint::SnapshotReceived, 2..3),
    ] {
        let switches = [(); 3].map(|()| FaultSwitch::default());
        let cluster = lagging_cluster::<E>(&switches, ApplyOn::Thread).await;
        switches.iter().for_each(|switch| switch.arm(point));
        cluster.network.heal();
        // Node 1 or node 2 may be the sender.
        let ends = cluster.nodes()[members]
            .iter()
            .map(|node| Box::pin(wait_until_stopped(node)));
        let (status, ..) = select_all(ends).await;
        assert_stopped_with(
            &status,
            &format!("its snapshot storage panicked: {point:?} on purpose"),
        );
    }
}

/// All nodes share a single thread, so a receiver that blocked on its snapshot storage would
/// deadlock.
pub(crate) async fn snapshot_install_on_single_thread_does_not_deadlock<E: Engine>() {
    let (done, is_done) = mpsc::channel();
    thread::spawn(move || {
        current_thread().block_on(async {
            let switches = [
                FaultSwitch::default(),
                FaultSwitch::default(),
                FaultSwitch::on_runtime(),
            ];
            let cluster = lagging_cluster::<E>(&switches, ApplyOn::Inline).await;
            cluster.network.heal();
            let read = async || {
                cluster
                    .node(3)
                    .read(|ledger| ledger.0.len())
                    .await
                    .ok()
                    .filter(|count| *count > MANY)
            };
            let count = eventually("node 3 catches up", read).await;
            let _ = done.send((count, cluster.node(3).status().snapshot));
        });
    });
    let (count, snapshot) = is_done
        .recv_timeout(TIMEOUT)
        .expect("the node installs the snapshot");
    assert!(
        count > MANY && snapshot > Index(0),
        "{count} numbers, and a snapshot of entry {snapshot}"
    );
}

/// A peer becomes unreachable during a snapshot transfer, and does not return.
pub(crate) async fn snapshot_without_receivers_is_closed<E: Engine>() {
    let switches = [(); 3].map(|()| FaultSwitch::default());
    let cluster = lagging_cluster::<E>(&switches, ApplyOn::Thread).await;
    switches[..2]
        .iter()
        .for_each(|switch| switch.arm(FaultPoint::Bulk));
    cluster.network.heal();
    let open = || {
        switches
            .iter()
            .map(|switch| switch.open.load(Ordering::SeqCst))
            .sum::<usize>()
    };
    eventually("a snapshot transfer starts", async || open() > 0).await;
    cluster.network.isolate(3);
    switches[..2]
        .iter()
        .for_each(|switch| switch.lost.store(3, Ordering::SeqCst));
    eventually("no snapshot stays open", async || open() == 0).await;
}
