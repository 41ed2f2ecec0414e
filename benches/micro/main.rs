//! Microbenchmarks of the engines without a runtime, and of the encoding of entries.
//!
//! `cargo bench --bench micro` prints time, throughput and allocations. `-- engines` runs only the
//! engines.

#[cfg(any(feature = "raft", feature = "multi-paxos"))]
mod engines;
mod records;
#[cfg(any(feature = "raft", feature = "multi-paxos"))]
mod trio;

use divan::AllocProfiler;

#[global_allocator]
static ALLOCATOR: AllocProfiler = AllocProfiler::system();

fn main() {
    divan::main();
}
