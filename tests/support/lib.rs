//! Shared support code for tests of whole clusters. The test suites are the other directories of `tests/`.
//! `tests/Cargo.toml` lists the suites and the features that each requires.

pub mod authority;
pub mod browser;
pub mod duplex_network;
pub mod engines;
pub mod http;
#[cfg(target_os = "linux")]
pub mod keepalive;
pub mod links;
#[cfg(feature = "__engine")]
pub mod nodes;
pub mod ports;
pub mod process;
pub mod process_cluster;
pub mod programs;
pub mod proxy;
#[cfg(feature = "__engine")]
pub mod selected;
pub mod sum;
pub mod virtual_clock;
pub mod wait;
pub mod watched;

use std::path::Path;
use std::time::Duration;

use quorate::{Node, StateMachine};

/// Returns the root directory of the workspace.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is inside the workspace")
}

/// Runs `test` on a current-thread runtime. Panics after `seconds`.
pub fn in_time(seconds: u64, test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let test = async { tokio::time::timeout(Duration::from_secs(seconds), test).await };
    runtime.block_on(test).expect("the test ends in time");
}

/// Shuts down `nodes` in order.
pub async fn stop<S: StateMachine>(nodes: impl IntoIterator<Item = Node<S>>) {
    for node in nodes {
        node.shutdown().await;
    }
}

/// Polls `holds` every 5 ms until it returns false.
pub async fn wait_while(holds: impl Fn() -> bool) {
    while holds() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
