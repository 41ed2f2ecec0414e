//! Memory use of a cluster in which a member stays connected but stops processing frames.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use quorate::config::{FileLogConfig, TcpConfig};
use quorate::engine::Engine;
use quorate::{FileLog, Node, NodeId, Tcp};
use storage_file::disk::RealFolder;
use storage_file::faulty::{FaultPlan, Operation};
use tempfile::TempDir;
use tests::proxy::{Fault, Wire};
use tokio::time::timeout;

use crate::{
    BUDGETS_BYTES, CONSTANT_BYTES, MIB, SERIAL, Weight, allocated_bytes, assert_within, config,
    peak_allocated, write,
};

const LIMIT_BYTES: usize = 3 * (BUDGETS_BYTES + CONSTANT_BYTES);
/// The bytes that a node queues for its disk before it stops accepting frames.
const DISK_QUEUE_BYTES: usize = 64 * MIB;
const NEVER: Duration = Duration::from_secs(3600);

/// A 3-node cluster in which node 3 can be made slow.
struct Cluster {
    nodes: Vec<Node<Weight>>,
    /// The proxy for the connections to node 3.
    wire: Wire,
    disk_hangs: Arc<AtomicBool>,
    _dir: TempDir,
}

impl Cluster {
    async fn start<E: Engine>() -> Self {
        let listeners = try_join_all((0..3).map(|_| Tcp::listen("127.0.0.1:0"))).await.unwrap();
        let mut peers: Vec<_> =
            (1_u64..).zip(listeners.iter().map(quorate::transport::TcpListener::local_addr)).collect();
        let (wire, dir) = (Wire::to(peers[2].1), tempfile::tempdir().unwrap());
        peers[2].1 = wire.address();
        // Disable the silence timeout, because closing a connection would free its queues.
        let tcp = TcpConfig::default().silence_max(NEVER).inbox_bytes_max(MIB);
        let tcp = tcp.control_queue_bytes_max(MIB).data_queue_bytes_max(MIB).bulk_queue_bytes_max(MIB);
        let (disk_hangs, mut nodes) = (Arc::new(AtomicBool::new(false)), Vec::new());
        for (id, listener) in (1_u64..).zip(listeners) {
            let (disk, hangs) = (FaultPlan::default(), disk_hangs.clone());
            disk.listen(move |operation, _| {
                while id == 3 && operation == Operation::Sync && hangs.load(Relaxed) {
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
            let directory = disk.over(Arc::new(RealFolder::open(&dir.path().join(id.to_string())).unwrap()));
            let log =
                FileLog::open_in_with_config(directory, FileLogConfig::default().segment_bytes(MIB as u64));
            let node = Node::builder("weights", id, [1, 2, 3], Weight::default())
                .storage(log.unwrap())
                .transport(listener.with_peers(id, peers.clone()).with_config(tcp.clone()));
            nodes.push(node.engine::<E>().config(config()).start().unwrap());
        }
        for node in &nodes {
            write(node, 1).await;
        }
        // Node 3 must not lead, because a slow leader would just be replaced.
        while E::CAPABILITIES.leadership_transfer && nodes[0].status().leader == Some(NodeId(3)) {
            let _ = nodes[0].transfer_leadership(Some(NodeId(1))).await;
        }
        Self { nodes, wire, disk_hangs, _dir: dir }
    }

    /// Writes large values on nodes 1 and 2, and asserts that the heap grows by less than `limit_bytes`.
    async fn write_within(&self, what: &str, limit_bytes: usize) {
        // A node that buffered everything for the slow member would exceed the limit of the whole cluster.
        let written_bytes = limit_bytes + 8 * MIB;
        let before = allocated_bytes();
        let peak = peak_allocated(async {
            for _ in 0..written_bytes / MIB / 4 {
                join_all((0..4).map(|at| write(&self.nodes[at % 2], MIB - 64))).await;
            }
        });
        assert_within(what, peak.await.saturating_sub(before), limit_bytes);
    }

    async fn stop(&self) {
        join_all(self.nodes.iter().map(Node::shutdown)).await;
    }
}

impl Drop for Cluster {
    /// Unblocks the log's thread, so that it also exits after a failed test.
    fn drop(&mut self) {
        self.disk_hangs.store(false, Relaxed);
    }
}

async fn cluster_with_stalled_peer_stays_within_budgets<E: Engine>() {
    let _serial = SERIAL.lock().await;
    let cluster = Cluster::start::<E>().await;
    cluster.wire.set(Fault::Delay(NEVER));
    cluster.write_within("a peer that reads nothing", LIMIT_BYTES).await;
    cluster.stop().await;
}

async fn cluster_with_hung_peer_disk_stays_within_budgets<E: Engine>() {
    let _serial = SERIAL.lock().await;
    let cluster = Cluster::start::<E>().await;
    cluster.disk_hangs.store(true, Relaxed);
    cluster.write_within("a peer whose disk hangs", LIMIT_BYTES + DISK_QUEUE_BYTES).await;
    cluster.disk_hangs.store(false, Relaxed);
    let weight = async |node: &Node<Weight>| loop {
        if let Ok(weight) = node.read(|weight| weight.0).await {
            break weight;
        }
    };
    let written = weight(&cluster.nodes[0]).await;
    let caught_up = timeout(Duration::from_secs(240), weight(&cluster.nodes[2])).await;
    assert!(caught_up.expect("node 3 catches up") >= written);
    cluster.stop().await;
}

tests::on_every_engine! { tests::each: async
    cluster_with_stalled_peer_stays_within_budgets,
    cluster_with_hung_peer_disk_stays_within_budgets,
}
