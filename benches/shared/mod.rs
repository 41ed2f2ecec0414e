//! Helpers that several benchmarks share: clusters, baselines and child processes. `benches/peers`
//! includes some of these files by path.

#[cfg(all(feature = "__engine", feature = "tcp", feature = "file"))]
pub mod clients;
#[cfg(all(feature = "__engine", feature = "tcp", feature = "file"))]
pub mod clusters;
#[path = "../../tests/base/src/median.rs"]
pub mod median;
#[cfg(all(feature = "__engine", feature = "tcp", feature = "file"))]
pub mod member;
#[path = "../../tests/base/src/benchmark_process.rs"]
pub mod process;
pub mod sink;
#[cfg(feature = "file")]
pub mod slow_disk;
pub mod sync_latency;
pub mod write_set;

pub use quorate_load as load;

/// An error that ends a benchmark.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
