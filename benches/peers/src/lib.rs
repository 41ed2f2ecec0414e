//! Compares quorate with other libraries.
//!
//! * [`cluster`]: the rate and latency of writes, for three processes of quorate and of openraft on
//!   an emulated network.
//! * [`wal`]: the damage detection of durable logs, with raft-engine, okaywal and storage-file.

#[cfg(target_os = "linux")]
pub mod cluster;
pub mod wal;

pub use quorate_test_base::{Failure, benchmark_process as process};
