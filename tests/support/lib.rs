//! Shared support code for tests of whole clusters. The test suites are the other directories of
//! `tests/`. `tests/Cargo.toml` lists the suites and the features that each requires.

pub mod blocked_log;
pub mod browser;
#[cfg(feature = "__engine")]
mod cluster_setup;
pub mod counters;
pub mod engines;
pub mod faulty_log;
pub mod first_process;
pub mod help;
pub mod http;
pub mod jobs;
#[cfg(target_os = "linux")]
pub mod keepalive;
pub mod ledger;
pub mod links;
pub mod nodes;
pub mod ports;
pub mod process;
pub mod process_cluster;
pub mod programs;
pub mod proxy;
#[cfg(feature = "__engine")]
pub mod selected;
#[cfg(feature = "simulation")]
pub mod simulation;
pub mod skewed_clock;
pub mod sum;
#[cfg(feature = "tcp")]
mod tcp_network;
#[cfg(feature = "__engine")]
mod test_cluster;
#[cfg(feature = "tcp")]
pub mod thin_network;
pub mod virtual_clock;
pub mod watched;

use std::path::Path;
use std::time::Duration;

use quorate::{Node, StateMachine};
pub use quorate_test_base::files::copy_directory;
#[cfg(target_os = "linux")]
pub use quorate_test_base::strace;
pub use quorate_test_base::{authority, duplex_network, files, generated, small_disk, wait};

#[cfg(all(feature = "__engine", feature = "file"))]
pub use crate::cluster_setup::short_segments;
#[cfg(feature = "__engine")]
pub use crate::cluster_setup::{ClusterSetup, NodeBuilder, lone_node};
#[cfg(feature = "tcp")]
pub use crate::tcp_network::TcpNetwork;
#[cfg(feature = "__engine")]
pub use crate::test_cluster::TestCluster;

/// Returns the root directory of the workspace.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("the package is inside the workspace")
}

/// Runs `test` on a current-thread runtime. Panics after `seconds`.
pub fn in_time(seconds: u64, test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    let test = async { tokio::time::timeout(Duration::from_secs(seconds), test).await };
    runtime.block_on(test).expect("the test ends in time");
}

/// Shuts down `nodes` in order.
pub async fn stop<S: StateMachine>(nodes: impl IntoIterator<Item = Node<S>>) {
    for node in nodes {
        node.shutdown().await;
    }
}
