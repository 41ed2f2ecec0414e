//! Helpers that several benchmarks share: clusters, load generators and child processes. `benches/peers` includes some of these files by path.

pub mod ceiling;
#[cfg(all(feature = "__engine", feature = "tcp", feature = "file"))]
pub mod clusters;
pub mod load;
pub mod median;
pub mod process;
pub mod sink;
#[cfg(feature = "file")]
pub mod slow_disk;

/// An error that ends a benchmark.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
