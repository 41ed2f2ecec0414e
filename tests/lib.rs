//! What the tests of whole clusters share. The tests themselves are the files and folders beside this one, and
//! `Cargo.toml` lists them with the features that each needs.

pub mod authority;
pub mod browser;
pub mod engines;
pub mod imagined;
#[cfg(target_os = "linux")]
pub mod keepalive;
#[cfg(feature = "__engine")]
pub mod nodes;
pub mod ports;
pub mod process;
pub mod programs;
pub mod proxy;
#[cfg(feature = "__engine")]
pub mod selected;
pub mod sum;
pub mod watched;

use std::path::Path;
use std::time::Duration;

use quorate::{Node, StateMachine};

/// The folder that holds the whole project.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this folder lies in it")
}

/// Runs a test on a runtime of one thread, for so many seconds at most.
pub fn in_time(seconds: u64, test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let test = async { tokio::time::timeout(Duration::from_secs(seconds), test).await };
    runtime.block_on(test).expect("the test ends in time");
}

/// Shuts these nodes down, one after the other.
pub async fn stop<S: StateMachine>(nodes: impl IntoIterator<Item = Node<S>>) {
    for node in nodes {
        node.shutdown().await;
    }
}

/// Waits as long as this holds.
pub async fn wait_while(holds: impl Fn() -> bool) {
    while holds() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
