//! Counts allocations: `cargo run --release --bin allocations`. This is a separate binary, because counting distorts timing.

use std::alloc::System;
use std::num::NonZeroUsize;

use clap::Parser;
use quorate_peers::Failure;
use quorate_peers::engines;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static COUNTING: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Prints the allocations per command of each engine.
#[derive(Parser)]
struct Options {
    /// Number of commands in each measurement.
    #[arg(long, default_value = "65536")]
    commands: NonZeroUsize,
}

fn count() -> usize {
    let stats = COUNTING.stats();
    stats.allocations + stats.reallocations
}

fn main() -> Result<(), Failure> {
    engines::allocations(Options::parse().commands, count)
}
