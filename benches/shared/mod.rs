//! Helpers that several benchmarks share: clusters, baselines and child processes.

#[cfg(all(feature = "__engine", feature = "tcp", feature = "file"))]
pub mod clients;
#[cfg(all(feature = "__engine", feature = "tcp", feature = "file"))]
pub mod clusters;
#[cfg(all(feature = "__engine", feature = "tcp", feature = "file"))]
pub mod member;
pub mod sink;
#[cfg(feature = "file")]
pub mod slow_disk;
pub mod sync_latency;
pub mod write_set;

pub use quorate_load as load;
pub use quorate_test_base::{Failure, benchmark_process as process, median};
