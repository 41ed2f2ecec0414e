//! What several benchmarks measure with: clusters, clients, processes that take orders. The harness of `benches/peers` takes
//! some of these files one by one.

pub mod ceiling;
#[cfg(all(feature = "__engine", feature = "tcp", feature = "file"))]
pub mod clusters;
pub mod load;
pub mod median;
pub mod process;
pub mod sink;
#[cfg(feature = "file")]
pub mod slow_disk;

/// Whatever ends a run.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
