//! Fixtures that depend on no crate of quorate, so that the tests and benchmarks of every crate can
//! use them. Fixtures with nodes are in `quorate-tests`.

#[cfg(feature = "authority")]
pub mod authority;
#[cfg(feature = "tokio")]
pub mod benchmark_process;
#[cfg(feature = "captured-log")]
pub mod captured_log;
#[cfg(feature = "tokio")]
pub mod duplex_network;
pub mod files;
pub mod generated;
pub mod median;
pub mod small_disk;
pub mod sqlite_accounts;
#[cfg(target_os = "linux")]
pub mod strace;
#[cfg(feature = "tokio")]
pub mod wait;

/// An error that ends a benchmark.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
