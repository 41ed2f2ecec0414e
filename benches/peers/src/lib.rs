//! Compares quorate with other libraries.
//!
//! * [`cluster`]: the rate and latency of writes, for three processes of quorate and of openraft on
//!   an emulated network.
//! * [`wal`]: the damage detection of durable logs, with raft-engine, okaywal and storage-file.

#[cfg(target_os = "linux")]
pub mod cluster;
#[path = "../../../tests/base/src/benchmark_process.rs"]
pub mod process;
pub mod wal;

/// An error that ends a benchmark.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
