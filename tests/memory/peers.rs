//! Memory use of a cluster in which a member stays connected but stops processing frames.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use quorate::config::TcpConfig;
use quorate::engine::Engine;
use quorate::{FileLog, Node, NodeId};
use quorate_storage_file::disk::RealFolder;
use quorate_storage_file::internal::faulty::{FaultPlan, Operation};
use quorate_tests::proxy::{Fault, Wire};
use quorate_tests::wait::Wait;
use quorate_tests::{ClusterSetup, TcpNetwork, TestCluster, short_segments};

use crate::{
    BUDGETS_BYTES, CONSTANT_BYTES, MIB, SERIAL, Weight, allocated_bytes, assert_within, config,
    peak_allocated, write,
};

const LIMIT_BYTES: usize = 3 * (BUDGETS_BYTES + CONSTANT_BYTES);
/// The bytes that a node queues for its disk before it stops accepting frames.
const DISK_QUEUE_BYTES: usize = 64 * MIB;
const NEVER: Duration = Duration::from_secs(3600);

/// A 3-node cluster in which node 3 can be made slow.
struct SlowMember {
    members: TestCluster<Weight>,
    /// The proxy for the connections to node 3.
    wire: Wire,
    disk_hangs: Arc<AtomicBool>,
}

impl SlowMember {
    async fn start<E: Engine>() -> Self {
        let network = TcpNetwork::new(1..=3);
        let wire = Wire::to(network.address(3));
        let mut peers = network.peers();
        peers.set(3, wire.address());
        // Disable the silence timeout, because closing a connection would free its queues.
        let tcp = TcpConfig::default()
            .idle_timeout(NEVER)
            .inbox_bytes_max(MIB);
        let tcp = tcp
            .control_queue_bytes_max(MIB)
            .data_queue_bytes_max(MIB)
            .bulk_queue_bytes_max(MIB);
        let disk_hangs = Arc::new(AtomicBool::new(false));
        let shared = disk_hangs.clone();
        let setup = ClusterSetup::<E>::new("weights", 1..=3)
            .config(config())
            .transports(move |id| {
                network
                    .listen(id)
                    .with_peers(id, &peers)
                    .with_config(tcp.clone())
            });
        let members = setup
            .start_with(move |setup, id| {
                let disk = FaultPlan::default();
                let hangs = shared.clone();
                disk.listen(move |operation, _| {
                    while id == 3 && operation == Operation::Sync && hangs.load(Relaxed) {
                        std::thread::sleep(Duration::from_millis(10));
                    }
                });
                let directory =
                    disk.over(Arc::new(RealFolder::open(&setup.directory(id)).unwrap()));
                let log = FileLog::open_in_with_config(directory, short_segments()).unwrap();
                setup.builder_on(id, Weight::default(), log)
            })
            .unwrap();
        let nodes = members.nodes();
        for node in nodes {
            write(node, 1).await;
        }
        // Node 3 must not lead, because a slow leader would just be replaced.
        while E::CAPABILITIES.leadership_transfer && nodes[0].status().leader == Some(NodeId(3)) {
            let _ = nodes[0].transfer_leadership(Some(NodeId(1))).await;
        }
        Self {
            members,
            wire,
            disk_hangs,
        }
    }

    /// Writes large values on nodes 1 and 2, and asserts that the heap grows by less than
    /// `limit_bytes`.
    async fn write_within(&self, what: &str, limit_bytes: usize) {
        // A node that buffered everything for the slow member would exceed the limit of the whole
        // cluster.
        let written_bytes = limit_bytes + 8 * MIB;
        let before = allocated_bytes();
        let peak = peak_allocated(async {
            for _ in 0..written_bytes / MIB / 4 {
                join_all((0..4).map(|at| write(&self.members.nodes()[at % 2], MIB - 64))).await;
            }
        });
        assert_within(what, peak.await.saturating_sub(before), limit_bytes);
    }

    async fn stop(&self) {
        join_all(self.members.nodes().iter().map(Node::shutdown)).await;
    }
}

impl Drop for SlowMember {
    /// Unblocks the log's thread, so that it also exits after a failed test.
    fn drop(&mut self) {
        self.disk_hangs.store(false, Relaxed);
    }
}

async fn cluster_with_stalled_peer_stays_within_budgets<E: Engine>() {
    let _serial = SERIAL.lock().await;
    let cluster = SlowMember::start::<E>().await;
    cluster.wire.set(Fault::Delay(NEVER));
    cluster
        .write_within("a peer that reads nothing", LIMIT_BYTES)
        .await;
    cluster.stop().await;
}

async fn cluster_with_hung_peer_disk_stays_within_budgets<E: Engine>() {
    let _serial = SERIAL.lock().await;
    let cluster = SlowMember::start::<E>().await;
    cluster.disk_hangs.store(true, Relaxed);
    cluster
        .write_within("a peer whose disk hangs", LIMIT_BYTES + DISK_QUEUE_BYTES)
        .await;
    cluster.disk_hangs.store(false, Relaxed);
    let weight = async |id| {
        let read = async || cluster.members.node(id).read(|weight| weight.0).await;
        Wait {
            timeout: Duration::from_secs(240),
            ..Wait::DEFAULT
        }
        .until("the node catches up", read)
        .await
    };
    let written = weight(1).await;
    assert!(weight(3).await >= written);
    cluster.stop().await;
}

quorate_tests::on_every_engine! { quorate_tests::each: async
    cluster_with_stalled_peer_stays_within_budgets,
    cluster_with_hung_peer_disk_stays_within_budgets,
}
