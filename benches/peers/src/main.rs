//! One command per comparison: `cargo run --release -- cluster`, and `-- damage`.

use clap::Parser;
#[cfg(target_os = "linux")]
use quorate_peers::cluster;
use quorate_peers::{Failure, wal};

/// Compares quorate with other libraries, and prints Markdown tables.
#[derive(Parser)]
enum Comparison {
    /// Measures the rate and latency of synced writes, for three processes of quorate and of
    /// openraft. Needs root for the emulated network.
    #[cfg(target_os = "linux")]
    Cluster(cluster::Options),
    /// Checks whether durable logs lose entries when a file is damaged.
    Damage {
        /// Distance in bytes between the offsets at which a bit is flipped or the file is
        /// truncated. A distance of 1 tries every offset.
        #[arg(long, default_value_t = 61)]
        step: u64,
    },
}

fn main() -> Result<(), Failure> {
    #[cfg(target_os = "linux")]
    if let Some(arguments) = quorate_peers::process::arguments() {
        return cluster::member::run(&arguments);
    }
    match Comparison::parse() {
        #[cfg(target_os = "linux")]
        Comparison::Cluster(options) => cluster::compare(&options),
        Comparison::Damage { step } => wal::damage::table(step),
    }
}
