//! The testkit's conformance suites, run on every built-in backend, and on deliberately broken
//! backends that the suites must reject.

mod broken;
mod engines_and_machines;
mod reopenable_log;
mod services;

use std::time::Duration;

use quorate::config::{FileLogConfig, TcpConfig};
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::transport::{Frame, Incoming, Lane, Secret};
use quorate::{FileLog, NodeId, Tcp};
use quorate_storage_file::internal::simulated::{Faults, SimulatedDisk};
use quorate_testkit::conformance;
use quorate_tests::duplex_network::DuplexNetwork;
use quorate_tests::watched::Watched;

/// A small segment size, so that a short test spans many segments.
const SEGMENT_BYTES: u64 = 16 << 10;

fn in_a_directory() -> impl FnMut() -> FileLog {
    let directory = tempfile::tempdir().expect("a directory");
    let config = FileLogConfig::default()
        .segment_bytes(SEGMENT_BYTES)
        .inline(false);
    move || {
        FileLog::open_with_config(directory.path().join("log"), config).expect("the log was closed")
    }
}

#[test]
fn file_log() {
    conformance::log_storage(in_a_directory);
}

#[test]
fn file_snapshots() {
    conformance::snapshot_storage(in_a_directory);
}

#[test]
fn file_log_when_the_power_fails() {
    conformance::crashing_log_storage(|| {
        let disk = SimulatedDisk::new(1);
        move |fails_at| {
            disk.crash();
            let power_off_at = fails_at.map(|n| disk.counts().operations + n);
            disk.set_faults(Faults {
                power_off_at,
                ..Faults::default()
            });
            let config = FileLogConfig::default()
                .segment_bytes(SEGMENT_BYTES)
                .inline(true);
            FileLog::open_in_with_config(disk.folder("/log"), config)
        }
    });
}

#[test]
fn memory_log() {
    conformance::volatile_log_storage(MemoryLog::new);
}

#[test]
fn memory_snapshots() {
    conformance::volatile_snapshot_storage(MemoryLog::new);
}

#[tokio::test]
async fn local_network() {
    let make = async || {
        let network = LocalNetwork::new();
        [1, 2, 3].map(|node| network.transport(node))
    };
    conformance::transport(make).await;
}

async fn over_tcp() -> [Tcp; 3] {
    over_tcp_with(|_, tcp| tcp).await
}

async fn over_tcp_with(secure: impl Fn(NodeId, Tcp) -> Tcp) -> [Tcp; 3] {
    let mut listeners = Vec::new();
    for node in [1, 2, 3].map(NodeId) {
        listeners.push((node, Tcp::listen("127.0.0.1:0").await.expect("a free port")));
    }
    let peers: Vec<_> = listeners
        .iter()
        .map(|(node, listener)| (*node, listener.local_addr()))
        .collect();
    let ends = listeners.into_iter();
    let ends = ends.map(|(node, listener)| secure(node, listener.with_peers(node, &peers)));
    ends.collect::<Vec<_>>().try_into().expect("three ends")
}

#[tokio::test]
async fn tcp() {
    conformance::transport(over_tcp).await;
}

#[tokio::test]
async fn tcp_with_a_secret() {
    let secret = Secret::new("a secret that all members share").expect("the secret is long enough");
    conformance::transport(async || over_tcp_with(|_, tcp| tcp.with_secret(secret.clone())).await)
        .await;
}

#[tokio::test]
async fn tcp_on_in_memory_streams() {
    conformance::transport(async || {
        let network = DuplexNetwork::default();
        let peers = [(1, "one"), (2, "two"), (3, "three")];
        let config = TcpConfig::default()
            .data_queue_bytes_max(24 << 20)
            .bulk_queue_bytes_max(24 << 20);
        peers.map(|(node, address)| {
            let (sender, incoming) = Incoming::channel();
            network.listen(address, move |stream| sender.send(stream));
            Tcp::from_incoming(node, peers, incoming.trusted())
                .with_dialer(network.dialer())
                .with_config(config.clone())
        })
    })
    .await;
}

/// Some nodes of the suite belong to another cluster, for which their certificates must be valid.
#[cfg(feature = "tls")]
#[tokio::test]
async fn tcp_with_tls() {
    let authority = quorate_tests::authority::Authority::default();
    let certificate = |node: NodeId| {
        let names = ["conformance", "another"].map(|cluster| {
            let cluster = quorate::runtime::ClusterName::new(cluster).expect("a short name");
            quorate::transport::Tls::name_of(&cluster, node)
        });
        let [certificate, key] = authority.issue(&[&names[0], &names[1]]);
        quorate::transport::Tls::from_pem(&certificate, &key, &authority.pem())
            .expect("the certificate and the key match")
    };
    let certificates = [1, 2, 3].map(|node| certificate(NodeId(node)));
    let secure = |node: NodeId, tcp: Tcp| tcp.with_tls(&certificates[node.0 as usize - 1]);
    conformance::transport(async || over_tcp_with(secure).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tcp_on_several_threads() {
    conformance::transport(over_tcp).await;
}

/// The other threads deliver each frame before the next one is sent, until the receiver's inbox is
/// full.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lanes_of_tcp_pass_with_a_slow_sender() {
    let pause = |_: Lane, _: &Frame| std::thread::sleep(Duration::from_millis(5));
    let mut make = async || over_tcp().await.map(|tcp| Watched(tcp, pause));
    conformance::transport::lanes(&mut make).await.unwrap();
}
