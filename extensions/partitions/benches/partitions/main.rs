//! Benchmarks of partitions: the pause of a split, and time and memory as the data grows.
//!
//! ```sh
//! cargo bench -p quorate-partitions --bench partitions -- split --help
//! cargo bench -p quorate-partitions --bench partitions -- scale --help
//! ```

mod meter;
mod network;
mod scale;
mod split;
mod store;

use clap::{Parser, Subcommand};
use quorate::disk::DiskError;

type Result<T = ()> = std::result::Result<T, DiskError>;

#[derive(Parser)]
struct Arguments {
    /// Without a command, each benchmark runs once with little data.
    #[command(subcommand)]
    command: Option<Command>,
    /// Passed by `cargo bench`.
    #[arg(long, global = true, hide = true)]
    bench: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Splits a range on three hosts, and measures how long writes wait.
    Split(split::Options),
    /// Loads, restarts, moves and splits partitions on disk.
    Scale(scale::Options),
}

#[tokio::main]
async fn main() -> Result {
    match Arguments::parse().command {
        Some(Command::Split(options)) => split::run(options).await,
        Some(Command::Scale(options)) => scale::run(options).await,
        None => {
            split::run(split::Options::parse_from(["split", "--mib=1"])).await?;
            split::run(split::Options::parse_from([
                "split",
                "--mib=1",
                "--on-disk",
            ]))
            .await?;
            scale::run(scale::Options::parse_from([
                "scale",
                "--partitions=4",
                "--mib=2",
            ]))
            .await
        }
    }
}
