//! Compares quorate with other libraries.
//!
//! * [`cluster`]: latency against the rate of writes, for 3 processes of quorate and of openraft on
//!   an emulated network.
//! * [`wal`]: the damage detection of durable logs, with raft-engine, okaywal and storage-file.

#[cfg(target_os = "linux")]
pub mod cluster;
#[path = "../../../tests/support/benchmark_process.rs"]
pub mod process;
#[path = "../../shared/sync_latency.rs"]
pub mod sync_latency;
pub mod wal;

/// An error that ends a benchmark.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
